//! Operating system interfaces: addresses, clocks, threads and sockets.

pub mod address;
pub mod background;
pub mod clock;
pub mod dns;
pub mod errors;
pub mod interfaces;
pub mod listener;
pub mod local_time;
pub(crate) mod names;
pub(crate) mod pause;
pub mod sockets;
pub mod sys;
pub mod threads;
pub mod tokens;
