//! `serf demo`: what it shows, and that it leaves nothing behind.

use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use villein_testing::wait_until;

use crate::support::process::{Process, Program};

fn demo(words: &[&str]) -> Process {
    Process::spawn(&mut Program::Ours.command(&[&["demo"], words].concat()))
}

/// Returns the processes that `process` has started.
fn children(process: &Process) -> Vec<u32> {
    // A minimal Linux has neither pgrep nor ps, and other systems have no /proc.
    let ids = if cfg!(target_os = "linux") {
        let children = crate::support::process::children(process.id());
        Vec::from_iter(children.into_iter().map(|(id, _)| id))
    } else {
        let found = stdout_of("pgrep", &["-P", &process.id().to_string()]);
        Vec::from_iter(found.lines().map(|id| id.parse::<u32>().expect("a number")))
    };
    assert!(ids.len() >= 2, "{ids:?}");
    ids
}

/// The lowest process ID need not be that of n1: IDs wrap around, and can be random on FreeBSD.
fn is_n1(id: &u32) -> bool {
    let line = if cfg!(target_os = "linux") {
        std::fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default()
    } else {
        stdout_of("ps", &["-ww", "-o", "command", "-p", &id.to_string()])
    };
    line.replace('\0', " ").contains(" -node n1 ")
}

fn stdout_of(program: &str, words: &[&str]) -> String {
    let output = Command::new(program).args(words).output();
    String::from_utf8(output.expect("it starts").stdout).expect("text")
}

fn runs(id: &u32) -> bool {
    rustix::process::test_kill_process(Pid::from_raw(id.cast_signed()).expect("a process")).is_ok()
}

#[test]
fn the_demo_shows_a_failure_a_return_and_a_leave() {
    let demo = demo(&[]);
    demo.output.wait_for("n3 is killed");
    let agents = children(&demo);
    let text = demo.end_with(0);
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    let mut rest = &text[..];
    for wanted in [
        "n2 sees n3 join",
        "n3 is killed",
        "n1 sees n3 fail",
        "n3 starts again",
        "n1 sees n3 join",
        "n3 leaves",
        "n2 sees n3 leave",
        "The demo stops n1 and n2.",
    ] {
        rest = rest
            .split_once(wanted)
            .unwrap_or_else(|| panic!("{wanted:?} is missing in its place:\n{text}"))
            .1;
    }
    assert!(!agents.iter().any(runs), "{agents:?}");
}

#[test]
fn kept_agents_answer_the_commands_that_the_demo_prints_until_ctrl_c() {
    let demo = demo(&["-keep"]);
    demo.output.wait_for("run hello\n\n");
    let agents = children(&demo);
    let text = demo.output.text();
    let (_, commands) = text
        .split_once(":\n\n")
        .expect("commands after the last step");
    let shell = Command::new("sh")
        .args(["-ec", commands])
        .output()
        .expect("a shell");
    let printed = String::from_utf8(shell.stdout).expect("text");
    assert!(shell.status.success(), "{printed}");
    assert_eq!(printed.matches("  alive").count(), 3, "{printed}");
    assert!(
        printed.contains("Response from 'n3': hello from n3"),
        "{printed}"
    );
    assert!(printed.contains("3 members: 3 ok"), "{printed}");
    assert!(text.contains("== n3: unreachable, failed for"), "{text}");
    demo.output.wait_for("n2 receives the event deploy");
    demo.end_by(Signal::INT, 0);
    assert!(agents.len() == 3 && !agents.iter().any(runs), "{agents:?}");
}

#[test]
fn a_demo_that_fails_says_why_and_ends_its_agents() {
    let demo = demo(&[]);
    demo.output.wait_for("n3 is killed");
    let agents = children(&demo);
    let n1 = agents.iter().copied().find(is_n1).expect("n1 runs");
    kill_process(
        Pid::from_raw(n1.cast_signed()).expect("a process"),
        Signal::KILL,
    )
    .expect("it runs");
    let text = demo.end_with(1);
    assert!(
        text.contains("The demo has failed: n1 has ended. Its last lines:\n    "),
        "{text}"
    );
    assert!(!agents.iter().any(runs), "{agents:?}");
}

#[test]
fn agents_of_a_killed_demo_end() {
    let demo = demo(&[]);
    demo.output.wait_for("n3 is killed");
    let agents = children(&demo);
    drop(demo);
    wait_until(|| !agents.iter().any(runs));
}
