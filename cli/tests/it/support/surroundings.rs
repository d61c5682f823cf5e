//! Hosts as people have them: several interfaces, odd names, a name server. Each is a network
//! namespace of its own, in which HashiCorp's Serf is the measure if it is installed.

use std::process::Command;

use villein_testing::Folder;

use crate::support::namespaces::{Namespace, not_permitted};
use crate::support::process::{Process, Program};

/// A host with its own network and its own files in /etc and /run.
pub(crate) struct Host {
    pub(crate) namespace: Namespace,
    pub(crate) folder: Folder,
}

impl Host {
    /// Creates a host and runs shell commands on it. Returns `None` if the machine does not permit
    /// namespaces. Panics instead if `CI` is `true`.
    pub(crate) fn new(setup: &str) -> Option<Self> {
        // A card whose other end is on the same host is enough to have an address.
        let card = "card() { ip link add $1 type veth peer name at-$1 && ip link set at-$1 up && ip link set $1 up; }";
        let made = Namespace::new(&[], "-rnm", &["-n", "-m"]).and_then(|namespace| {
            namespace
                .run(&format!("set -e; ip link set lo up; {card}; {setup}"))
                .map(|()| namespace)
        });
        match made {
            Ok(namespace) => Some(Self {
                namespace,
                folder: Folder::new(),
            }),
            Err(reason) => not_permitted("host of its own", &reason),
        }
    }

    /// Replaces a file of the host, for example `/etc/hosts`.
    pub(crate) fn replace(&self, path: &str, content: &str) {
        let own = self.folder.write(&path.replace('/', "_"), content);
        self.namespace
            .run(&format!("mount --bind {own} {path}"))
            .expect("is permitted");
    }

    pub(crate) fn spawn(&self, command: Command) -> Process {
        Process::spawn(&mut self.namespace.command(command))
    }

    /// Starts an ignored test that acts as a server.
    pub(crate) fn spawn_test(&self, name: &str) -> Process {
        let mut test = Command::new(std::env::current_exe().expect("has a path"));
        test.args(["--ignored", "--exact", "--nocapture", name]);
        self.spawn(test)
    }

    /// Starts an agent with the settings that a host has without any: it listens on all addresses.
    pub(crate) fn agent(&self, program: &Program, words: &[&str]) -> Process {
        self.spawn(program.command(&[&["agent", "-node=n1"], words].concat()))
    }
}
