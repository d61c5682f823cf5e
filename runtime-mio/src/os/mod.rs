//! Interfaces to the operating system.
//!
//! | Files | Contents |
//! |---|---|
//! | `clock.rs`, `local_time.rs` | Time. Only `clock.rs` reads a clock, and `clippy.toml` forbids it elsewhere |
//! | `pause.rs` | Notices that the loop was slow or did not run |
//! | `threads.rs`, `background.rs` | Threads for calls that can block |
//! | `sockets.rs`, `listener.rs`, `tokens.rs` | Opening, accepting and registering sockets |
//! | `address.rs`, `resolve/`, `dns.rs`, `interfaces.rs` | Parsing and resolving addresses, and those of this host |
//! | `default_address.rs`, `paths.rs`, `reachability.rs` | The choice of the address to advertise, and warnings about it |
//! | `bounded.rs` | Reading a file up to a limit |
//! | `stdio.rs` | The standard streams, even if they are non-blocking |
//! | `console.rs` | Escaping for the terminal, and quoting for the shell |
//! | `errors.rs` | System errors in Go's words, which Serf's messages contain |
//! | `shortage.rs` | The errors of a host that is out of processes, descriptors, memory or ports |
//! | `sys/` | All code that differs between operating systems |

pub mod address;
pub mod background;
pub mod bounded;
pub mod clock;
pub mod console;
pub mod default_address;
pub mod dns;
pub mod errors;
pub mod interfaces;
pub mod listener;
pub mod local_time;
pub(crate) mod paths;
pub(crate) mod pause;
pub mod reachability;
pub mod resolve;
pub mod shortage;
pub mod sockets;
pub mod stdio;
pub mod sys;
pub mod threads;
pub mod tokens;
