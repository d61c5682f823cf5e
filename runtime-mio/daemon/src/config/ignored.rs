//! The parts of a command line and of configuration files that have no effect.
//!
//! HashiCorp's agent ignores its first positional argument and all flags after it, and so does this one
//! (U-109). In `serf agent -rejoin true -join=a`, both `true` and `-join` are ignored. The same goes for what
//! follows the first object of a file, for a repeated key, and for files whose names do not end in `.json`.
//!
//! Such a part gets a warning. But if it has a key or a token, the operator expects a protection that the agent
//! would lack. So the agent then refuses to start, unless another source supplies that kind of secret.

use super::HIDDEN;
use super::refusal::Refusal;
use super::secrets::Secrets;
use super::values::Settings;
use crate::seed_command::{is_mentioned, may_have_secrets};

/// A part of the command line or of a file that has no effect.
#[derive(Clone, Debug)]
pub struct IgnoredPart {
    /// The place and the fix, without a full stop and without any secret.
    pub text: String,
    /// What that part would have supplied.
    pub secrets: Secrets,
}

impl IgnoredPart {
    /// Returns the warning about it.
    ///
    /// # Errors
    /// Returns an error if it has a kind of secret that `settings` lacks.
    pub(super) fn warning(&self, settings: &Settings) -> Result<String, Refusal> {
        let (text, supplied) = (&self.text, Secrets::of(settings));
        if self.secrets.key && !supplied.key {
            Err(format!(
                "Refusing to start, because a key would be ignored and gossip would not be encrypted\n    {text}\n    \
                 If the running cluster was started like this, it is probably not encrypted, and this host cannot \
                 join it with a key. Then remove the key here, or encrypt all hosts: docs/operators/key-rotation.md"
            )
            .into())
        } else if self.secrets.token && !supplied.token {
            Err(format!(
                "Refusing to start, because a token would be ignored and RPC would not be protected\n    {text}\n    \
                 If RPC should need no token, remove the token there"
            )
            .into())
        } else {
            Ok(text.clone())
        }
    }
}

/// The first positional argument, and the flags after it.
#[derive(Clone, Debug)]
pub struct IgnoredArguments {
    /// The argument that ended the flags.
    pub first: String,
    /// The names of the flags after it, with their dash.
    pub names: Vec<String>,
    /// What all these arguments would have supplied.
    pub secrets: Secrets,
}

impl IgnoredArguments {
    /// Describes them. The `settings` tell whether they may belong to a command.
    pub(super) fn part(&self, settings: &Settings) -> IgnoredPart {
        let mut targets = settings.retry_join.iter().chain(&settings.start_join);
        let may_be_target = targets.clone().next().is_some() && self.first.contains(' ');
        let has_command = may_be_target
            || is_mentioned(&self.first)
            || targets.any(|target| is_mentioned(target) || may_have_secrets(target));
        // It may be a secret argument of a command without quotes.
        let word = if has_command { "..." } else { &self.first };
        let remedy = match word {
            "" => "A variable in quotes may be empty",
            "..." => "Put all of exec=COMMAND in quotes",
            "--" => "Remove it",
            HIDDEN => {
                "It lacks its flag: look for a space after '=', or for an unset variable before it"
            }
            "true" => "A boolean flag takes its value as in -rejoin=true",
            "false" => "A boolean flag takes its value as in -rejoin=false",
            _ => "Remove it, or write a flag before it",
        };
        let flags = self.names.join(", ");
        let behind = if flags.is_empty() || has_command {
            String::new()
        } else {
            format!(" and the flags after it, which have no effect: {flags}")
        };
        IgnoredPart {
            text: format!("Ignoring the argument '{word}'{behind}. {remedy}"),
            secrets: self.secrets,
        }
    }
}
