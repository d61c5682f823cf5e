//! What becomes of a script's output: log lines, and the response to a query (cli.md 4.4).
//!
//! Serf keeps the last [`SCRIPT_OUTPUT_BYTES_MAX`] bytes of the output. Our agent can send longer
//! responses, but only the core knows whether one fits: the limit depends on the encoding and on
//! the member that sent the query. So the whole output is tried first. If the core refuses it as
//! too long, the part that Serf would have sent follows.
//!
//! A script that fails, or writes nothing, does not respond.

use villein::internal::log::Logger;
use villein_core::error::CommandError;
use villein_core::internal::escape::Breaks;
use villein_core::{Command, Level, Reply};

use super::Dispatcher;
use crate::context::{Context, Response, Ticket};
use crate::handlers::invocation::Invocation;
use crate::handlers::pipes::Tail;
use crate::handlers::process::Ended;
use crate::limits::SCRIPT_OUTPUT_BYTES_MAX;

impl Dispatcher {
    /// Handles the core's reply to a response. If that was too long, sends the shorter one. Logs any
    /// other failure.
    pub(crate) fn on_reply(
        &mut self,
        context: &mut Context<'_>,
        response: &Response,
        reply: &Reply,
    ) {
        let Reply::Failed(error) = reply else { return };
        let invocation = &response.invocation;
        let is_too_long = matches!(error, CommandError::ResponseTooLong { .. });
        if is_too_long && let Some(shorter) = &response.shorter {
            warn_if_truncated(invocation, shorter, context.logger);
            return respond(invocation.clone(), shorter.clone(), context);
        }
        // One log line is enough for a process that goes on writing.
        self.handlers.discard_output(invocation);
        let line = &invocation.line;
        let query = &invocation.name;
        // The core removes a query some time after its deadline.
        let error = if *error == CommandError::UnknownQuery {
            &CommandError::PastDeadline
        } else {
            error
        };
        let remedy = if is_too_long {
            ". Print less, or raise query_response_size_limit".to_owned()
        } else if invocation.is_late {
            format!(". A background process wrote it after script '{line}' had ended")
        } else {
            String::new()
        };
        let problem = format_args!(
            "agent: Failed to respond to query 'query: {query}': failed to respond to key query: {error}{remedy}"
        );
        context.logger.warn(problem);
    }
}

/// Logs the result of a script and responds to its query, if there is one.
pub(super) fn on_ended(invocation: Invocation, mut ended: Ended, context: &mut Context<'_>) {
    let line = &invocation.line;
    let seconds = ended.took.as_secs_f64();
    context.logger.debug(format_args!(
        "agent: Script '{line}' ended after {seconds:.3} s"
    ));
    trim_and_log(&invocation, &mut ended.output, context.logger);
    if let Some(problem) = ended.problem {
        let mut output = match ended.errors {
            Some(errors) if errors.total > 0 => errors,
            Some(_) | None => ended.output,
        };
        let detail = failure_detail(output.bytes.make_contiguous(), ended.hint);
        context.logger.error(format_args!(
            "agent: Error invoking script '{line}': {problem}{detail}"
        ));
    } else if ended.output.total > 0 {
        respond(invocation, ended.output, context);
    }
}

/// Responds with what a background process has written after the end of its script.
pub(super) fn on_late_output(invocation: Invocation, mut output: Tail, context: &mut Context<'_>) {
    trim_and_log(&invocation, &mut output, context.logger);
    respond(invocation, output, context);
}

fn warn_if_truncated(invocation: &Invocation, output: &Tail, logger: &mut Logger) {
    if output.is_truncated() {
        let line = &invocation.line;
        let Tail { total, limit, .. } = output;
        let problem = format_args!(
            "agent: Script '{line}' generated {total} bytes of output, truncated to {limit}"
        );
        logger.warn(problem);
    }
}

/// Logs a script's output. If it exceeds the limit of a query's response, it is first cut to the
/// size that Serf keeps.
fn trim_and_log(invocation: &Invocation, output: &mut Tail, logger: &mut Logger) {
    if invocation.query.is_some() && output.is_truncated() {
        *output = output.shortened();
    }
    warn_if_truncated(invocation, output, logger);
    let bytes = output.bytes.make_contiguous();
    let start = bytes.len().saturating_sub(SCRIPT_OUTPUT_BYTES_MAX);
    let text = String::from_utf8_lossy(&bytes[start..]);
    let text = text.trim_suffix('\n');
    let kind = invocation.kind.as_str();
    let lines = format_args!("agent: Event '{kind}' script output: {text}");
    logger.log_lines(Level::Debug, Breaks::None, lines);
}

/// Sends output as the response, if the script was run for a query.
fn respond(invocation: Invocation, output: Tail, context: &mut Context<'_>) {
    let Some(query) = invocation.query else {
        return;
    };
    let shorter = if output.bytes.len() > SCRIPT_OUTPUT_BYTES_MAX {
        Some(output.shortened())
    } else {
        None
    };
    let payload = Vec::from(output.bytes).into();
    context.command(
        Ticket::Handler(Response {
            invocation,
            shorter,
        }),
        Command::Respond { query, payload },
    );
}

/// Returns the last line of a failed script's output, and the cause if it is known. The whole
/// output is only logged at the level DEBUG. Its last line usually has the reason.
fn failure_detail(output: &[u8], hint: Option<String>) -> String {
    let output = String::from_utf8_lossy(output);
    let last = output.lines().next_back().unwrap_or_default().trim();
    // Upstream's packages run the agent as root, ours does not.
    let is_denied =
        last.to_ascii_lowercase().contains("permission denied") && crate::sys::is_unprivileged();
    let hint = match hint {
        Some(hint) => format!(": {hint}"),
        None if is_denied => {
            ". Scripts run as the agent's user, which is not root. Check that the file is executable, too".to_owned()
        }
        None => String::new(),
    };
    if last.is_empty() {
        hint
    } else {
        format!(" ({last:.200}){hint}")
    }
}
