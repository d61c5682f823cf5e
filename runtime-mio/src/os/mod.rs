//! Operating system interfaces: addresses, clocks, signals and sockets.

pub mod address;
pub(crate) mod background;
pub(crate) mod clock;
pub(crate) mod dns;
pub(crate) mod errors;
pub(crate) mod interfaces;
pub(crate) mod listener;
pub(crate) mod local_time;
pub(crate) mod names;
pub(crate) mod pause;
#[cfg(feature = "daemon")]
pub(crate) mod signals;
pub(crate) mod sockets;
// Each system has the whole interface, of which the library alone needs a part.
#[cfg_attr(not(feature = "daemon"), allow(dead_code, unused_imports))]
pub mod sys;
pub(crate) mod threads;
pub(crate) mod tokens;

/// Waits up to 10 s for an event. Other tests of the process cause signals, which interrupt a poll.
#[cfg(test)]
pub(crate) fn wait(poll: &mut mio::Poll, events: &mut mio::Events) {
    while let Err(error) = poll.poll(events, Some(std::time::Duration::from_secs(10))) {
        assert_eq!(error.kind(), std::io::ErrorKind::Interrupted, "{error}");
    }
}
