//! Network namespaces for multicast tests, and a small file system that fills up quickly.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdin, Command, Stdio};

use villein_testing::Folder;

use crate::support::process::{Process, Program};
use crate::support::serf::command_of;

/// A user namespace with one or more other namespaces. They exist as long as their holder process.
pub(crate) struct Namespace {
    holder: Child,
    /// The `nsenter` options for the other namespaces, for example `-n`.
    kinds: &'static [&'static str],
    /// Stdin of the holder. The holder ends when this is closed.
    _held: ChildStdin,
}

impl Namespace {
    /// Creates namespaces. `enter` is the command prefix that runs a program in the parent
    /// namespaces, or empty.
    pub(crate) fn new(
        enter: &[String],
        flags: &str,
        kinds: &'static [&'static str],
    ) -> Result<Self, String> {
        let mut words = enter.to_vec();
        words.extend(["unshare", flags, "sh", "-c", "echo up; exec cat"].map(str::to_owned));
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit());
        let mut holder = command
            .spawn()
            .map_err(|error| format!("{}: {error}", words[0]))?;
        let held = holder.stdin.take().expect("a pipe");
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("a pipe");
        let read = BufReader::new(stdout).read_line(&mut line);
        let namespace = Self {
            holder,
            kinds,
            _held: held,
        };
        match read {
            Ok(_) if line == "up\n" => Ok(namespace),
            Ok(_) | Err(_) => Err(format!("{} says {line:?}", words.join(" "))),
        }
    }

    /// Returns the command prefix that runs a program in the namespaces.
    fn enter(&self) -> Vec<String> {
        let target = self.holder.id().to_string();
        let words = [
            &["nsenter", "-U"],
            self.kinds,
            &["--preserve-credentials", "-t", &target],
        ]
        .concat();
        words.into_iter().map(str::to_owned).collect()
    }

    pub(crate) fn command(&self, program: Command) -> Command {
        let enter = self.enter();
        let mut command = command_of(&enter[0]);
        command
            .args(&enter[1..])
            .arg(program.get_program())
            .args(program.get_args());
        command
    }

    pub(crate) fn run(&self, line: &str) -> Result<(), String> {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]);
        let output = self
            .command(shell)
            .output()
            .map_err(|error| format!("nsenter: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!(
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        ))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Fails only if the process has already ended.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Skips the test, and returns `None`.
pub(crate) fn not_permitted<T>(what: &str, reason: &str) -> Option<T> {
    villein_testing::skip(&format!("no {what}: {reason}"));
    None
}

/// Returns a command that runs its arguments as process 1, or `None` if the machine does not permit
/// that. Panics instead if `CI` is `true`.
pub(crate) fn first_process() -> Option<Command> {
    let command = || {
        let mut command = command_of("unshare");
        command.args(["-rpf", "--kill-child"]);
        command
    };
    let reason = match command().arg("true").output() {
        Ok(output) if output.status.success() => return Some(command()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => format!("unshare: {error}"),
    };
    not_permitted("process namespaces", &reason)
}

/// Two hosts, 10.43.0.1 and 10.43.0.2, connected by their interfaces `cable`. Each also has an
/// interface `loose` without addresses.
pub(crate) struct Hosts([Namespace; 2]);

impl Hosts {
    /// Returns `None` if the machine does not permit namespaces. Panics instead if `CI` is `true`.
    pub(crate) fn new() -> Option<Self> {
        match Self::try_new() {
            Ok(hosts) => Some(hosts),
            Err(reason) => not_permitted("network namespaces", &reason),
        }
    }

    fn try_new() -> Result<Self, String> {
        let one = Namespace::new(&[], "-rn", &["-n"])?;
        let two = Namespace::new(&one.enter(), "-n", &["-n"])?;
        one.run(&format!(
            "ip link add cable type veth peer name cable netns {}",
            two.holder.id()
        ))?;
        for (namespace, ip) in [(&one, "10.43.0.1"), (&two, "10.43.0.2")] {
            for line in [
                "ip link set lo up",
                &format!("ip address add {ip}/24 dev cable"),
                // Without this IPv6 works only after a delay, and HashiCorp's Serf retries only a
                // minute later.
                "echo 0 >/proc/sys/net/ipv6/conf/cable/accept_dad",
                "ip link set cable up",
                "ip route add default dev cable",
                "ip link add loose type veth peer name end",
            ] {
                namespace.run(line)?;
            }
        }
        Ok(Self([one, two]))
    }

    /// Starts an agent on one of the hosts.
    pub(crate) fn agent(
        &self,
        program: &Program,
        host: usize,
        name: &str,
        words: &[&str],
    ) -> Process {
        let mut line = vec!["agent", "-node", name, "-log-level=debug"];
        line.extend(words);
        Process::spawn(&mut self.0[host].command(program.command(&line)))
    }

    /// Runs a shell command on one of the hosts.
    pub(crate) fn run(&self, host: usize, line: &str) {
        self.0[host].run(line).expect("is permitted");
    }

    /// Runs a command against the agent on a host. Returns its stdout.
    pub(crate) fn ask(&self, host: usize, words: &[&str]) -> String {
        let output = self.0[host]
            .command(Program::Ours.command(words))
            .output()
            .expect("the binary starts");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// An in-memory file system of a few pages. Only programs in its mount namespace see it.
pub(crate) struct SmallDisk {
    namespace: Namespace,
    folder: Folder,
}

impl SmallDisk {
    /// Returns `None` if the machine does not permit namespaces. Panics instead if `CI` is `true`.
    pub(crate) fn new(pages: usize) -> Option<Self> {
        let folder = Folder::new();
        let mounted = Namespace::new(&[], "-rm", &["-m"]).and_then(|namespace| {
            let mount = format!(
                "mount -t tmpfs -o size={} small {}",
                4096 * pages,
                folder.path("")
            );
            namespace.run(&mount).map(|()| namespace)
        });
        match mounted {
            Ok(namespace) => Some(Self { namespace, folder }),
            Err(reason) => not_permitted("mount namespaces", &reason),
        }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.folder.path(name)
    }

    /// Starts a command in the mount namespace.
    pub(crate) fn spawn(&self, command: Command) -> Process {
        Process::spawn(&mut self.namespace.command(command))
    }

    /// Runs a shell command in the directory.
    pub(crate) fn run(&self, line: &str) {
        self.namespace
            .run(&format!("cd {} && {line}", self.folder.path("")))
            .expect("is permitted");
    }

    pub(crate) fn read(&self, name: &str) -> String {
        let mut cat = Command::new("cat");
        cat.arg(self.path(name));
        let output = self.namespace.command(cat).output().expect("cat starts");
        assert!(
            output.status.success(),
            "{name}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("text")
    }
}
