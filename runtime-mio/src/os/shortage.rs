//! Recognises the errors of a host that has run out of processes, descriptors, memory or ports.
//!
//! Such an error shows up as a connection that fails or a file that cannot be written, so without a closer
//! look the operator would be sent to a firewall or a disk. An error number means different things for
//! different calls, which is why there is a function for each kind of call.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use villein_core::Report;
use villein_core::diagnosis::Cause;

use crate::os::errors::os_error;
use crate::os::{sockets, sys};

// Linux's error numbers, to which `sys::linux_errno` maps those of every system.
const EAGAIN: i32 = 11;
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// A resource that a system call has lacked. `Display` writes a sentence about it and where to look,
/// without the last full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    resource: Resource,
    /// The system's error, worded as in Go.
    error: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resource {
    Processes,
    Descriptors,
    Memory,
    Ports,
}

impl Shortage {
    fn new(resource: Resource, error: &io::Error) -> Self {
        let error = os_error(error);
        Self { resource, error }
    }

    /// Classifies the error of any call.
    pub fn of(error: &io::Error) -> Option<Self> {
        match sys::linux_errno(error) {
            ENFILE | EMFILE => Some(Self::new(Resource::Descriptors, error)),
            ENOMEM => Some(Self::new(Resource::Memory, error)),
            _ => None,
        }
    }

    /// Classifies the error of starting a process or a thread.
    pub fn of_spawn(error: &io::Error) -> Option<Self> {
        match sys::linux_errno(error) {
            EAGAIN => Some(Self::new(Resource::Processes, error)),
            _ => Self::of(error),
        }
    }

    /// Classifies the error of opening a TCP connection.
    pub fn of_connect(error: &io::Error, to: SocketAddr) -> Option<Self> {
        // A host without a source address for the target gets the same error as one without a port. Only
        // the former cannot connect a UDP socket either.
        let has_source = || match sockets::connect_udp(to) {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::AddrInUse,
        };
        match error.kind() {
            ErrorKind::AddrNotAvailable | ErrorKind::AddrInUse if has_source() => {
                Some(Self::new(Resource::Ports, error))
            }
            _ => Self::of(error),
        }
    }

    /// Returns the request that makes `serf health` and `serf why` name this shortage and its `effect`.
    pub fn report(&self, effect: &str) -> Report {
        Report::Trouble(Cause::Shortage, Some(format!("{effect}: {self}.")))
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, check) = match self.resource {
            // A thread whose stack cannot be mapped gets the same error.
            Resource::Processes => (
                "processes or memory",
                "TasksMax, 'ulimit -u' and 'ulimit -v'",
            ),
            Resource::Descriptors => ("file descriptors", "LimitNOFILE or 'ulimit -n'"),
            Resource::Memory => ("memory", "MemoryMax or 'free'"),
            Resource::Ports => ("local ports", "'ss -s' and net.ipv4.ip_local_port_range"),
        };
        let error = &self.error;
        write!(f, "the host is out of {resource} ({error}). Check {check}")
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn resource(shortage: Option<Shortage>) -> Option<Resource> {
        shortage.map(|it| it.resource)
    }

    #[test]
    fn an_error_means_a_shortage_only_for_the_calls_that_use_it_so() {
        let again = io::Error::from_raw_os_error(EAGAIN);
        assert_eq!(resource(Shortage::of(&again)), None);
        assert_eq!(
            resource(Shortage::of_spawn(&again)),
            Some(Resource::Processes)
        );
        let full_disk = io::Error::from_raw_os_error(28);
        assert_eq!(resource(Shortage::of_spawn(&full_disk)), None);
    }

    #[test]
    fn a_target_without_a_source_address_is_no_lack_of_ports() {
        let error = io::Error::from_raw_os_error(99);
        let of = |to: &str| resource(Shortage::of_connect(&error, to.parse().unwrap()));
        assert_eq!(of("127.0.0.1:9"), Some(Resource::Ports));
        // A link-local address without an interface has no route.
        assert_eq!(of("[fe80::1]:9"), None);
    }
}
