//! Every command with a standard output that takes nothing: a full device, and a closed pipe.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Output, Stdio};

use rustix::process::Signal;
use villein_testing::{KEY, OTHER_KEY, side_by_side};

use crate::support::process::{Agent, Net};
use crate::support::serf::{command, serf};

/// What a command does if a full device loses its output.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Fails,
    Succeeds,
}

/// `IP` stands for the address of the agent. Without `-once`, `watch` logs a failed write and tries
/// again, so it has no exit code to check.
const LINES: &[(&str, Loss)] = &[
    ("agent -check -bind=127.0.0.1", Loss::Fails),
    ("agent -check-reload -role=web", Loss::Succeeds),
    ("completion bash", Loss::Fails),
    ("demo", Loss::Fails),
    ("event deploy", Loss::Succeeds),
    ("health", Loss::Succeeds),
    ("help", Loss::Fails),
    ("help run", Loss::Fails),
    ("info", Loss::Fails),
    ("join IP", Loss::Succeeds),
    ("keygen", Loss::Fails),
    ("keys -install KEY", Loss::Succeeds),
    ("keys -rotate KEY -grace=1ms", Loss::Succeeds),
    ("keys -list", Loss::Fails),
    ("keys -status", Loss::Fails),
    ("leave", Loss::Succeeds),
    ("members", Loss::Fails),
    ("members -format=json", Loss::Fails),
    ("monitor", Loss::Fails),
    ("query load", Loss::Fails),
    ("reachability", Loss::Fails),
    ("rtt n1", Loss::Fails),
    ("run load", Loss::Fails),
    ("run -dry-run load", Loss::Fails),
    ("status", Loss::Fails),
    ("status -format=ip", Loss::Fails),
    ("status -watch", Loss::Fails),
    ("tags -set a=1", Loss::Succeeds),
    ("version", Loss::Fails),
    ("--version", Loss::Fails),
    ("watch -once", Loss::Fails),
    ("why", Loss::Fails),
    ("xray -encrypt OLD IP", Loss::Fails),
    ("xray -encrypt OLD -watch IP", Loss::Fails),
];

/// These print nothing on standard output if they work.
const SILENT: [&str; 2] = ["check", "force-leave"];

/// Runs a command against an agent of its own.
fn run_into(net: Net, host: u8, line: &str, stdout: Stdio) -> Output {
    let folder = villein_testing::Folder::new();
    let keyring = folder.write("keyring", &format!("[{KEY:?}]"));
    let words = [
        "-keyring-file",
        &keyring,
        "-event-handler=query:load=echo 1",
    ];
    let agent = Agent::start(net, host, "n1", &words);
    let start_witness =
        || Agent::start(net, host + 10, "n2", &["-encrypt", KEY, "-join", &agent.ip]);
    let _witness = line.starts_with("watch").then(start_witness);
    let words = Vec::from_iter(line.split(' ').map(|word| match word {
        "IP" => &agent.ip,
        "OLD" => KEY,
        "KEY" => OTHER_KEY,
        word => word,
    }));
    let mut command = command(&words);
    command.env("SERF_RPC_ADDR", &agent.rpc_addr).stdout(stdout);
    command.output().expect("it starts")
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn lost_output_fails_a_command_that_is_run_for_it_and_never_panics() {
    let usage = serf(&["help"]).stdout;
    let listed = usage.lines().filter(|line| line.starts_with(' '));
    let listed = BTreeSet::from_iter(listed.filter_map(|line| line.split_whitespace().next()));
    let tried = LINES.iter().filter_map(|(line, _)| line.split(' ').next());
    assert!(listed.is_subset(&tried.chain(SILENT).collect()));

    let net = net!();
    side_by_side((11..).zip(LINES.chunks(9)), |(host, lines)| {
        for &(line, loss) in lines {
            let full = File::options().write(true).open("/dev/full").unwrap();
            let Output { status, stderr, .. } = run_into(net, host, line, full.into());
            let stderr = String::from_utf8(stderr).unwrap();
            let fails = loss == Loss::Fails;
            assert_eq!(status.success(), !fails, "{line}: {stderr}");
            assert_eq!(stderr.contains("no space left"), fails, "{line}: {stderr}");
            assert!(!stderr.contains("panicked"), "{line}: {stderr}");

            let (_, closed) = std::io::pipe().unwrap();
            let Output { status, stderr, .. } = run_into(net, host, line, closed.into());
            let stderr = String::from_utf8(stderr).unwrap();
            let has_died = status.signal() == Some(Signal::PIPE.as_raw());
            // `serf run` first prints its report on standard error.
            assert!(
                has_died || status.code() == Some(141),
                "{line}: {status}: {stderr}"
            );
        }
    });
}
