//! The log line `agent: Received event: …`, and its parser. `serf demo` parses these lines to see
//! what its agents receive.

use std::fmt;

use villein::internal::log::Logger;

use crate::event_filter::EventKind;
use crate::handlers::invocation::HandlerEvent;

const PREFIX: &str = "agent: Received event: ";
const USER_EVENT: &str = "user-event: ";
const QUERY: &str = "query: ";

/// The name of the event in log lines, worded as in upstream's log.
impl fmt::Display for HandlerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = String::from_utf8_lossy(&self.name);
        match self.kind {
            EventKind::User => write!(f, "{USER_EVENT}{name}"),
            EventKind::Query if self.run.is_some() => write!(f, "run: {name}"),
            EventKind::Query => write!(f, "{QUERY}{name}"),
            EventKind::Any | EventKind::Members(_) => f.write_str(self.kind.as_str()),
        }
    }
}

/// Logs the start of handling as upstream does. Each kind has its own rate limit, so that a flood
/// of one kind does not hide the others. The log is rate-limited per call site, hence the three
/// identical arms.
pub(super) fn log(event: &HandlerEvent, logger: &mut Logger) {
    match event.kind {
        EventKind::Members(_) | EventKind::Any => {
            logger.info(format_args!("{PREFIX}{event}"));
        }
        EventKind::User => logger.info(format_args!("{PREFIX}{event}")),
        EventKind::Query => logger.info(format_args!("{PREFIX}{event}")),
    }
}

/// A user event or a query, by its name, whose handling an agent has logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received<'a> {
    /// A user event.
    UserEvent(&'a str),
    /// A query that is no run.
    Query(&'a str),
}

impl<'a> Received<'a> {
    /// Reads a log line without its time and level. Returns `None` for any other line.
    pub fn read(text: &'a str) -> Option<Self> {
        let event = text.strip_prefix(PREFIX)?;
        match event.strip_prefix(USER_EVENT) {
            Some(name) => Some(Self::UserEvent(name)),
            None => event.strip_prefix(QUERY).map(Self::Query),
        }
    }
}
