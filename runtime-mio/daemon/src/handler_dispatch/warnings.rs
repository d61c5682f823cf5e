//! Warns about risky event handler configurations (U-69, U-70), at the start and after each reload:
//!
//! - A shell that executes its input, while anybody can send events because gossip is unencrypted.
//! - A program that is missing or cannot be executed.
//! - Tags whose names give the same environment variable, so that handlers see only one of them.

use villein::internal::log::Logger;
use villein_core::Tags;
use villein_core::internal::go::quoted::GoQuoted;

use crate::config::CheckedSettings;
use crate::context::Context;
use crate::handler_dispatch::Dispatcher;
use crate::handlers::event_script::EventScript;
use crate::handlers::invocation;

impl Dispatcher {
    /// Warns about risky event handlers, except for those in `known`, which were checked before.
    pub(crate) fn warn(
        &mut self,
        context: &mut Context<'_>,
        settings: &CheckedSettings,
        known: &[EventScript],
    ) {
        let new: Vec<_> = settings
            .event_handlers
            .iter()
            .filter(|handler| !known.contains(handler))
            .cloned()
            .collect();
        if !context.node.stats().encrypted {
            warn_of_shells(&new, context.logger);
        }
        // Missing programs are logged later, by `poll_check`.
        self.check.request(new);
        self.warn_of_tags(context, settings);
    }

    /// Warns about tags that share an environment variable in handlers. Repeats the warning only
    /// when these tags change. Without handlers there is no warning.
    pub(crate) fn warn_of_tags(&mut self, context: &mut Context<'_>, settings: &CheckedSettings) {
        let shared = if settings.event_handlers.is_empty() {
            Vec::new()
        } else {
            shared_lines(&context.node.tags())
        };
        if shared != self.shared_variables {
            for line in &shared {
                context.logger.warn(format_args!("agent: {line}"));
            }
            self.shared_variables = shared;
        }
    }

    /// Warns about handlers whose program is missing or not executable.
    pub(super) fn poll_check(&mut self, logger: &mut Logger) {
        for problem in self.check.take() {
            logger.warn(format_args!("agent: {problem}"));
        }
    }
}

/// Warns about handlers that execute their input, because gossip is unencrypted.
fn warn_of_shells(handlers: &[EventScript], logger: &mut Logger) {
    for handler in handlers.iter().filter(|handler| handler.runs_its_input()) {
        let problem = format_args!(
            "agent: Event handler '{}={}' executes its input and gossip is unencrypted: anyone who can reach this port can \
             run commands. Set encrypt_key.",
            handler.filter(),
            handler.script
        );
        logger.warn(problem);
    }
}

/// Returns a warning for each environment variable that several tags map to.
fn shared_lines(tags: &Tags) -> Vec<String> {
    let mut lines = Vec::new();
    for (variable, tags) in invocation::shared_variables(tags) {
        let Some((last, others)) = tags.split_last() else {
            continue;
        };
        let last = GoQuoted(last);
        let others: Vec<String> = others.iter().map(|tag| GoQuoted(tag).to_string()).collect();
        let others = others.join(", ");
        lines.push(format!(
            "The tags {others} and {last} are one variable for event handlers: {variable} is that of {last}"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tags_of_a_variable_are_named_and_the_one_that_counts() {
        let tags = |names: &[&str]| {
            names
                .iter()
                .map(|name| (name.as_bytes().to_vec(), Vec::new()))
                .collect()
        };
        assert_eq!(shared_lines(&tags(&["a-b", "a", "role"])), [""; 0]);
        let wanted = [
            "The tags \"A_B\", \"a-b\" and \"a_b\" are one variable for event handlers: SERF_TAG_A_B is that of \"a_b\"",
            "The tags \"X\" and \"x\" are one variable for event handlers: SERF_TAG_X is that of \"x\"",
        ];
        assert_eq!(
            shared_lines(&tags(&["x", "a_b", "A_B", "X", "a-b", "y"])),
            wanted
        );
    }
}
