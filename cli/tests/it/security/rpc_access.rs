//! Access to an agent's RPC: over a Unix socket, disabled, or with a token. Also warnings about
//! secret files that every user can read.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::process::Signal;
use villein_testing::{Folder, KEY};

use crate::support::process::{Agent, Net, Process, Program};
use crate::support::serf::Finished;

fn start(net: Net, words: &[&str]) -> Process {
    let bind = net.ip(11);
    let process = Process::spawn(
        &mut Program::Ours.command(&[&["agent", "-node=n1", "-bind", &bind], words].concat()),
    );
    process
        .output
        .wait_for("[INFO] agent: Received event: member-join\n");
    process
}

#[test]
fn an_agent_serves_its_user_at_a_socket_file_which_goes_with_it() {
    let net = net!();
    let folder = Folder::new();
    let path = folder.path("serf.sock");
    let addr = format!("unix:{path}");
    let process = start(net, &["-rpc-addr", &addr]);
    assert!(
        process
            .output
            .text()
            .contains(&format!("RPC addr: '{addr}'\n")),
        "{}",
        process.output.text()
    );
    let run = Program::Ours.client(&addr, &["members"]);
    assert_eq!(net.normalised(&run.stdout), "n1  127.0.0.11:7946  alive\n");
    let run = Program::Ours.client("unused", &["leave", "-rpc-addr", &addr]);
    assert_eq!(run.stdout, "Graceful leave complete\n");
    process.end_with(0);
    assert!(!Path::new(&path).exists(), "the file is left behind");
    let run = Program::Ours.client(&addr, &["members"]);
    let refusal = format!(
        "Error connecting to Serf agent: dial unix {path}: connect: no such file or directory\n"
    );
    assert_eq!((run.code, run.stdout), (Some(1), refusal));
}

#[cfg(target_os = "linux")] // Only there can a single thread change its user.
#[test]
fn a_command_sends_nothing_to_another_users_socket_file() {
    use std::io::Read as _;
    use std::os::unix::net::UnixListener;
    use std::thread;
    /// User ID of `nobody`.
    const STRANGER: u32 = 65534;
    if !rustix::process::geteuid().is_root() {
        villein_testing::skip("only root can listen as another user");
        return;
    }
    let folder = Folder::new();
    set_mode(&folder.path(""), 0o777);
    let path = folder.path("serf.sock");
    let at = path.clone();
    let listen = move || {
        let user = rustix::process::Uid::from_raw(STRANGER);
        rustix::thread::set_thread_res_uid(None, user, None).expect("root may");
        UnixListener::bind(at).expect("a socket")
    };
    let listener = thread::spawn(listen).join().expect("listens");
    let received = thread::spawn(move || {
        let (mut client, _) = listener.accept().expect("a client");
        let mut first = [0; 1];
        client.read(&mut first).expect("what it sends, or its end")
    });
    let addr = format!("unix:{path}");
    let run = Program::Ours.client(&addr, &["members", "-rpc-auth", TOKEN]);
    assert_eq!(
        received.join().expect("no panic"),
        0,
        "the client has sent something"
    );
    let refusal = format!(
        "Error connecting to Serf agent: dial unix {path}: the process that listens there belongs to user {STRANGER}; \
         only your own user and root are trusted, and nothing was sent. If it is your agent, run the command as its \
         user: sudo -u '#{STRANGER}' serf ...\n"
    );
    assert_eq!((run.code, run.stdout), (Some(1), refusal));
}

#[test]
fn an_agent_without_rpc_runs_and_leaves_on_a_signal() {
    let net = net!();
    let process = start(net, &["-rpc-addr=off"]);
    let run = Program::Ours.client(&format!("{}:7373", net.ip(11)), &["members"]);
    assert!(run.stdout.contains("connection refused"), "{}", run.stdout);
    process.end_by(Signal::INT, 0);
}

const TOKEN: &str = "rosebud-7f3a";

#[cfg(target_os = "linux")]
#[test]
fn key_commands_need_the_token_or_a_privileged_user() {
    use villein_testing::{Client, map, text};
    if !rustix::process::geteuid().is_root() {
        villein_testing::skip("only root can connect as another user");
        return;
    }
    let as_nobody = |agent: &Agent| {
        let addr = agent.rpc_addr.clone();
        let connect = move || {
            let nobody = rustix::process::Uid::from_raw(65534);
            rustix::thread::set_thread_res_uid(None, nobody, None).expect("root may");
            Client::new(addr)
        };
        std::thread::spawn(connect).join().expect("connects")
    };
    let (net, folder) = (net!(), Folder::new());
    let open = Agent::start(net, 11, "n1", &["-encrypt", KEY]);
    let with_key = || Some(map([("Key", text(KEY))]));
    for (command, body) in [
        ("list-keys", None),
        ("key-status", None),
        ("install-key", with_key()),
        ("use-key", with_key()),
        ("remove-key", with_key()),
    ] {
        let mut client = as_nobody(&open);
        let error = client.call(command, body);
        assert!(error.contains("sudo"), "{command}: {error}");
        assert!(!format!("{:?}", client.receive()).contains(KEY));
        assert!(client.members().contains("n1"), "other commands work");
    }
    assert!(open.ask(&["keys", "-list"]).contains(KEY));

    let config = folder.write("agent.json", r#"{"rpc_auth": "token"}"#);
    let flags = ["-encrypt", KEY, "-config-file", &config];
    let guarded = Agent::start(net, 12, "n2", &flags);
    let mut client = as_nobody(&guarded);
    assert_eq!(
        client.call("auth", Some(map([("AuthKey", text("token"))]))),
        ""
    );
    assert_eq!(client.call("list-keys", None), "");
}

#[test]
fn a_written_keyring_is_closed_to_other_users() {
    let folder = Folder::new();
    let path = folder.write("keyring", &format!("[{KEY:?}]"));
    set_mode(&path, 0o644);
    let agent = Agent::start(net!(), 11, "n1", &["-keyring-file", &path]);
    agent.ask(&["keys", "-install", villein_testing::OTHER_KEY]);
    let mode = fs::metadata(&path).expect("exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
}

fn set_mode(path: &str, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("our file");
}

/// Writes the token with a trailing newline, as an editor does. Returns the file's path.
fn token_file(folder: &Folder, mode: u32) -> String {
    let path = folder.write("token", &format!("{TOKEN}\n"));
    set_mode(&path, mode);
    path
}

/// Runs `serf members` with these flags and environment variables.
fn members(agent: &Agent, flags: &[&str], environment: &[(&str, &str)]) -> Finished {
    let words = [&["members", "-rpc-addr", &agent.rpc_addr][..], flags].concat();
    let mut command = Program::Ours.command(&words);
    command.envs(environment.iter().copied());
    Finished::of(&words, command.output().expect("the binary starts"))
}

#[test]
fn a_token_may_stand_in_a_file_and_is_seen_nowhere_else() {
    let net = net!();
    let folder = Folder::new();
    let path = token_file(&folder, 0o600);
    let config = folder.write("agent.json", &format!(r#"{{"rpc_auth_file": "{path}"}}"#));
    let agent = Agent::start(
        net,
        11,
        "n1",
        &["-config-file", &config, "-log-level=trace"],
    );
    let mut monitor =
        Program::Ours.command(&["monitor", "-log-level=trace", "-rpc-addr", &agent.rpc_addr]);
    let monitor = Process::spawn(monitor.env("SERF_RPC_AUTH_FILE", &path));
    monitor
        .output
        .wait_for("[INFO] agent: Serf agent starting\n");

    let run = members(&agent, &[], &[("SERF_RPC_AUTH_FILE", &path)]);
    assert_eq!(
        (run.code, net.normalised(&run.stdout).as_str()),
        (Some(0), "n1  127.0.0.11:7946  alive\n")
    );
    assert_eq!(
        members(
            &agent,
            &[],
            &[("SERF_RPC_AUTH", ""), ("SERF_RPC_AUTH_FILE", &path)]
        )
        .code,
        Some(0)
    );
    assert_eq!(
        members(
            &agent,
            &["-rpc-auth", TOKEN],
            &[("SERF_RPC_AUTH", "w"), ("SERF_RPC_AUTH_FILE", "/w")]
        )
        .code,
        Some(0)
    );
    assert_eq!(
        members(
            &agent,
            &[],
            &[("SERF_RPC_AUTH", TOKEN), ("SERF_RPC_AUTH_FILE", "/no/such")]
        )
        .code,
        Some(0)
    );
    let invalid = "Error connecting to Serf agent: Invalid authentication token\n";
    for (flags, environment) in [
        (
            &["-rpc-auth=wrong-7f3a"][..],
            vec![("SERF_RPC_AUTH", TOKEN), ("SERF_RPC_AUTH_FILE", &path[..])],
        ),
        (
            &[],
            vec![
                ("SERF_RPC_AUTH", "wrong-7f3a"),
                ("SERF_RPC_AUTH_FILE", &path),
            ],
        ),
    ] {
        let run = members(&agent, flags, &environment);
        assert_eq!(
            (run.code, run.stdout.as_str()),
            (Some(1), invalid),
            "{flags:?}"
        );
    }
    assert!(
        members(&agent, &[], &[])
            .stdout
            .contains("Authentication required")
    );
    let run = members(&agent, &[], &[("SERF_RPC_AUTH_FILE", "/no/such")]);
    let refusal = "Error reading RPC token '/no/such': open /no/such: no such file or directory\n";
    assert_eq!((run.code, run.stdout.as_str()), (Some(1), refusal));

    for process in [&agent.process, &monitor] {
        assert!(
            !process.command_line().contains("7f3a"),
            "{}",
            process.command_line()
        );
    }
    agent
        .process
        .output
        .wait_for("agent.ipc: Client sending commands before auth\n");
    monitor
        .output
        .wait_for("agent.ipc: Client sending commands before auth\n");
    agent.process.signal(Signal::TERM);
    for text in [agent.process.end().1, monitor.end().1] {
        assert!(!text.contains("7f3a"), "{text}");
    }
}

#[test]
fn an_agent_warns_of_a_keyring_file_that_everybody_can_read() {
    let folder = Folder::new();
    let path = &folder.write("keyring", &format!("[\"{KEY}\"]"));
    let warning = format!(
        "[WARN] agent: Every user of this host can read the keys in '{path}'. Give it the mode 0600."
    );
    for (mode, warns) in [(0o644, true), (0o640, false)] {
        set_mode(path, mode);
        let agent = Agent::start(net!(), 11, "n1", &["-keyring-file", path]);
        agent
            .process
            .output
            .wait_for("[INFO] serf: EventMemberJoin: n1");
        assert_eq!(
            agent.process.output.text().contains(&warning),
            warns,
            "{mode:o}"
        );
    }
}

#[test]
fn an_agent_says_what_is_wrong_with_its_token_file() {
    let net = net!();
    let folder = Folder::new();
    let path = token_file(&folder, 0o644);
    let start = |settings: &str| {
        let config = folder.write("agent.json", settings);
        Agent::start(net, 11, "n1", &["-config-file", &config])
    };
    let agent = start(&format!(r#"{{"rpc_auth_file": "{path}"}}"#));
    let warning = format!(
        "==> Warning: every user of this host can read the RPC token in '{path}'\n==> Starting Serf agent...\n"
    );
    assert!(
        agent.process.output.text().starts_with(&warning),
        "{}",
        agent.process.output.text()
    );
    assert_eq!(members(&agent, &["-rpc-auth", TOKEN], &[]).code, Some(0));
    drop(agent);

    let agent = start(&format!(
        r#"{{"rpc_auth_file": "{path}", "rpc_auth": "other"}}"#
    ));
    let warning = format!(
        "==> Warning: the RPC token is 'rpc_auth', '{path}' is not read\n==> Starting Serf agent...\n"
    );
    assert!(
        agent.process.output.text().starts_with(&warning),
        "{}",
        agent.process.output.text()
    );
    assert_eq!(members(&agent, &["-rpc-auth", TOKEN], &[]).code, Some(1));
    assert_eq!(members(&agent, &["-rpc-auth=other"], &[]).code, Some(0));
    drop(agent);

    fs::write(&path, "\n").expect("a file");
    let config = folder.write("agent.json", &format!(r#"{{"rpc_auth_file": "{path}"}}"#));
    let refused = Agent::refused(net, 11, "n1", &["-config-file", &config]);
    assert_eq!(
        refused,
        (
            Some(1),
            format!("==> Error reading RPC token '{path}': it is empty\n")
        )
    );
}
