//! The signals that the agent and the commands handle.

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

impl Signal {
    /// Returns the signal's name in upstream's messages (cli.md 3.5).
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
            Self::Hangup => "hangup",
            Self::Measurements => "user defined signal 1",
        }
    }
}
