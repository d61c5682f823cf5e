//! The signals that the agent and the commands handle.

use std::fmt;

use villein_core::internal::phrases;

/// A signal that the agent handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT: leave the cluster, then stop.
    Interrupt,
    /// SIGTERM: stop. Leave the cluster first only if configured.
    Terminate,
    /// SIGHUP: reload the configuration.
    Hangup,
    /// SIGUSR1: dump the metrics.
    Measurements,
}

/// Shows the signal's name in upstream's messages (cli.md 3.5).
impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = match self {
            Self::Interrupt => phrases::Signal::Interrupt,
            Self::Terminate => phrases::Signal::Terminate,
            Self::Hangup => phrases::Signal::Hangup,
            Self::Measurements => phrases::Signal::User1,
        };
        named.fmt(f)
    }
}
