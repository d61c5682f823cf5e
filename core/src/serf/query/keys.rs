//! The responder's side of key queries: changes or lists this node's keyring (protocol.md 2.9).
//! `key_operation.rs` is the asker's side.
//!
//! Invariants:
//! - A refused query leaves the keyring unchanged.
//! - With a keyring file, success is reported only after the file is written. The change takes
//!   effect in memory at once, and stays in effect if the write fails.
//!
//! Unlike in Serf, a node can be configured to refuse all key queries (U-92), and it ignores
//! changes from other agents until it has joined a cluster.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::key_payload::{self, KeyAnswer};
use super::{Origin, Queries};
use crate::api::command::CommandError;
use crate::api::io::{Persist, PersistError, PersistId};
use crate::api::log::Log;
use crate::api::phrases::{NoKeyring, TruncatedKeys};
use crate::base::limits;
use crate::state::ctx::Ctx;
use crate::wire::keyring::{Key, KeyError, Keyring};

/// Serf's low estimate of the bytes that one key takes in a list response. Dividing the response's
/// size limit by this gives the most keys that this node tries to list (protocol.md 2.9).
const BYTES_PER_LISTED_KEY: usize = 25;
/// The error message of a node whose configuration refuses key queries.
const KEY_QUERIES_DISABLED: &str = "key queries are disabled on this node (disable_key_queries)";

/// What a key query asks a member to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyTask {
    Install,
    Use,
    Remove,
    List,
}

impl KeyTask {
    /// Returns the task that a query asks for. `name` is the query's name without the prefix.
    pub(super) fn from_name(name: &[u8]) -> Option<Self> {
        [Self::Install, Self::Use, Self::Remove, Self::List]
            .into_iter()
            .find(|task| task.name().as_bytes() == name)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Install => "install-key",
            Self::Use => "use-key",
            Self::Remove => "remove-key",
            Self::List => "list-keys",
        }
    }

    /// Returns the wording for this task in an error log, which is the same as in Serf.
    const fn log_text(self) -> &'static str {
        match self {
            Self::Install => "install key",
            Self::Use => "change primary key",
            Self::Remove => "remove key",
            Self::List => "list keys",
        }
    }
}

impl Queries {
    /// Checks a key query, and carries it out if it is allowed.
    pub(super) fn on_key_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: Origin,
        task: KeyTask,
        payload: &[u8],
    ) {
        if !ctx.config.serf.key_queries {
            ctx.log(Log::KeyQueryRefused(task.name(), origin.node.clone()));
            self.answer_key(ctx, &origin, Err(KEY_QUERIES_DISABLED.into()));
            return;
        }
        // As in Serf, do not decode the payload of a list query, which needs no key.
        let key = if task == KeyTask::List {
            Some(Zeroizing::default())
        } else {
            key_payload::read_request(payload)
        };
        let Some(key) = key else {
            ctx.log(Log::TaskFailed(
                "decode key request",
                "it is no map with a key".into(),
            ));
            self.answer_key(ctx, &origin, Err(String::new()));
            return;
        };
        if ctx.keyring.is_empty() {
            let why = match task {
                KeyTask::List => NoKeyring::ToList,
                KeyTask::Install | KeyTask::Use | KeyTask::Remove => NoKeyring::ToModify,
            };
            ctx.log(Log::NoKeyring(why.as_str()));
            self.answer_key(ctx, &origin, Err(why.as_str().into()));
            return;
        }
        // Ignore key changes from other agents until this node has joined. Before that, it does not
        // know the cluster's query clock, and cannot tell a new query from a replayed one. This
        // node counts as joined while another live member is proven.
        let may_be_replayed =
            !origin.addr.is_same(ctx.config.advertise) && !ctx.table.proofs.has_proven_others();
        if task != KeyTask::List && may_be_replayed {
            ctx.log(Log::TaskFailed(
                task.log_text(),
                "asked before this agent has joined a cluster".into(),
            ));
            return;
        }
        ctx.log(Log::KeyQuery(task.name()));
        if task == KeyTask::List {
            self.list_keys(ctx, &origin);
        } else {
            self.apply_key_change(ctx, origin, task, &key);
        }
    }

    /// Changes the keyring. Responds at once, unless the keyring file must be written first.
    fn apply_key_change(&mut self, ctx: &mut Ctx<'_>, origin: Origin, task: KeyTask, key: &[u8]) {
        let has_file = ctx.config.serf.keyring_file;
        // Check the limit first, because a refused change must not take effect.
        let result = if has_file && self.unsaved.len() >= limits::PERSISTS_MAX {
            Err(CommandError::Busy.to_string())
        } else {
            change_ring(ctx.keyring, task, key).map_err(|error| error.to_string())
        };
        if let Err(message) = &result {
            ctx.log(Log::TaskFailed(task.log_text(), message.clone()));
        }
        if result.is_ok() && has_file {
            let id = ctx.persist(Persist::Keyring(ctx.keyring.keys().cloned().collect()));
            self.unsaved.insert(id, origin);
        } else {
            self.answer_key(ctx, &origin, result);
        }
    }

    /// Responds to a key query with the result of writing the keyring file. Returns `false` if no
    /// key query waits for the write `id`.
    pub(in crate::serf) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: PersistId,
        result: &Result<(), PersistError>,
    ) -> bool {
        let Some(origin) = self.unsaved.remove(&id) else {
            return false;
        };
        let result = result.as_ref().map_err(ToString::to_string).copied();
        if let Err(error) = &result {
            ctx.log(Log::TaskFailed("write keyring file", error.clone()));
        }
        self.answer_key(ctx, &origin, result);
        true
    }

    fn answer_key(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, result: Result<(), String>) {
        let answer = KeyAnswer {
            result: result.is_ok(),
            message: result.err().unwrap_or_default(),
            ..KeyAnswer::default()
        };
        if let Err(error) = self.send_response(ctx, origin, key_payload::write_answer(&answer)) {
            ctx.log(Log::TaskFailed("respond to key query", error.to_string()));
        }
    }

    /// Responds with as many of this node's keys as fit, and with a warning if some are left out.
    fn list_keys(&mut self, ctx: &mut Ctx<'_>, origin: &Origin) {
        let keys: Vec<String> = ctx.keyring.keys().map(Key::to_base64).collect();
        let primary = keys.first().cloned().unwrap_or_default();
        let most = ctx.config.serf.query_response_bytes / BYTES_PER_LISTED_KEY;
        let total = keys.len();
        for shown in (0..=total.min(most)).rev() {
            let message = if shown < total {
                TruncatedKeys { shown, total }.to_string()
            } else {
                String::new()
            };
            let listed = keys.iter().take(shown).cloned().collect();
            let answer = KeyAnswer {
                result: true,
                message,
                keys: listed,
                primary: primary.clone(),
            };
            match self.send_response(ctx, origin, key_payload::write_answer(&answer)) {
                // Try again with one key fewer.
                Err(CommandError::ResponseTooLong { .. }) => (),
                Ok(()) | Err(_) => return,
            }
        }
    }
}

fn change_ring(keyring: &mut Keyring, task: KeyTask, key: &[u8]) -> Result<(), KeyError> {
    match task {
        KeyTask::Install => keyring.add(Key::new(key)?),
        KeyTask::Use => keyring.make_primary(&Key::new(key).map_err(|_| KeyError::Unknown)?),
        // Removing a missing key is not an error (cli.md 2.5), even if its length is invalid.
        KeyTask::Remove => Key::new(key).map_or(Ok(()), |key| keyring.remove(&key)),
        KeyTask::List => Ok(()),
    }
}
