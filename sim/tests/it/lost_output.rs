//! `sim` with outputs that cannot be written, and with an impatient user.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use villein_testing::{cpu_time, poll, repetitions, wait_until};

use super::{incident, joined, replay, write};

const SIM: &str = env!("CARGO_BIN_EXE_sim");

/// Returns a directory with a scenario that passes, one that fails, and one that is invalid.
fn scenarios() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let passes = joined("a b", "5s", "[[expect]]\nconverged = true");
    write(&dir, "ok.toml", &passes);
    let fails = joined("a b", "5s", "[[expect]]\nsees = { b = 'failed' }");
    write(&dir, "fails.toml", &fails);
    write(&dir, "bad.toml", "junk");
    dir
}

fn sim(dir: &TempDir, line: &str) -> Command {
    let mut command = Command::new(SIM);
    command.args(line.split(' ')).current_dir(dir);
    command
}

/// Runs `sim` so that every write to a regular file fails. Returns its exit code.
fn without_space(dir: &TempDir, line: &str) -> Option<i32> {
    let script = format!("ulimit -f 0; exec \"$0\" {line}");
    let mut shell = Command::new("sh");
    let shell = shell.args(["-c", &script, SIM]).current_dir(dir);
    shell.output().unwrap().status.code()
}

fn files(dir: &TempDir, below: &str) -> BTreeSet<String> {
    let entries = fs::read_dir(dir.path().join(below)).unwrap();
    BTreeSet::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()))
}

fn read(dir: &TempDir, file: &str) -> String {
    fs::read_to_string(dir.path().join(file)).unwrap()
}

fn full() -> File {
    File::options().write(true).open("/dev/full").unwrap()
}

fn closed_pipe() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

#[test]
fn lost_output_fails_every_command_unless_the_pipe_was_closed() {
    let dir = scenarios();
    let crash = joined("a b", "90s", "[[step]]\nat = '1s'\ncrash = 'b'");
    write(&dir, "crash.toml", &crash);
    fs::create_dir(dir.path().join("recording")).unwrap();
    replay::eventful(&dir.path().join("recording"), 1);
    let log = sim(&dir, "sweep --seeds 49..50 --format json").output();
    fs::write(dir.path().join("log"), log.unwrap().stdout).unwrap();
    let lines = [
        "--help",
        "--version",
        "completion bash",
        "help scenario",
        "merge log",
        "replay recording",
        "run --example",
        "run ok.toml",
        "run ok.toml --format=json",
        "run ok.toml --format=snapshot",
        "run ok.toml --seeds 0..2",
        "run crash.toml --suggest",
        "scenario",
        "serve ok.toml",
        "shrink fails.toml",
        "speed --nodes 3 --seconds 1",
        "sweep --seeds 49..50",
        // These three simulate for a second each, so only a thorough run includes them.
        "experiment why --seeds 0..1",
        "init --nodes 3",
        "tune --nodes 3 --seeds 1",
    ];
    let help = incident::sim(&dir, "--help").1;
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    for row in listed.take_while(|line| !line.is_empty()) {
        let name = row[2..].split(' ').next().unwrap();
        assert!(lines.iter().any(|line| line.starts_with(name)), "{name}");
    }
    for line in repetitions(lines.len() - 3, lines) {
        let output = sim(&dir, line).stdout(full()).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}: {stderr}");
        assert!(stderr.contains("No space left"), "{line}: {stderr}");
        // The server would keep running.
        if !line.starts_with("serve") {
            let mut command = sim(&dir, line);
            let status = command.stdout(closed_pipe()).stderr(closed_pipe()).status();
            assert_eq!(status.unwrap().code(), Some(0), "{line}");
        }
    }
}

#[test]
fn an_error_that_cannot_be_printed_keeps_its_exit_code_and_its_report() {
    let dir = scenarios();
    for (file, code) in [("bad.toml", 2), ("nosuch", 2), ("fails.toml", 1)] {
        for [stdout, stderr] in [
            [(); 2].map(|()| full().into()),
            [closed_pipe(), closed_pipe()],
        ] {
            let mut command = sim(&dir, &format!("run {file} --junit sim.xml"));
            let status = command.stdout::<Stdio>(stdout).stderr(stderr).status();
            assert_eq!(status.unwrap().code(), Some(code), "{file}");
            let report = read(&dir, "sim.xml");
            assert!(report.contains(file) && !report.contains("has ended"));
        }
    }
}

#[test]
fn a_failed_write_keeps_the_old_file_and_leaves_no_new_one() {
    let dir = scenarios();
    let writers = [
        ("run ok.toml --snapshot=update", "ok.snap"),
        ("run ok.toml --report page.html", "page.html"),
        ("run ok.toml --junit sim.xml", "sim.xml"),
        ("shrink fails.toml --out small.toml", "small.toml"),
    ];
    for (line, file) in writers {
        let before = files(&dir, ".");
        assert_eq!(without_space(&dir, line), Some(2), "{line}");
        assert_eq!(files(&dir, "."), before, "{line}");
        write(&dir, file, "old");
        assert_eq!(without_space(&dir, line), Some(2), "{line}");
        fs::hard_link(dir.path().join(file), dir.path().join("twin")).unwrap();
        assert_eq!(without_space(&dir, line), Some(2), "{line}");
        assert_eq!(read(&dir, file), "old", "{line}");
        fs::remove_file(dir.path().join("twin")).unwrap();
    }
    assert_eq!(without_space(&dir, "init --nodes 3"), Some(2));
    assert!(files(&dir, "tests").is_empty());
}

#[test]
fn a_replaced_file_keeps_its_links_and_its_mode() {
    let dir = scenarios();
    let path = |file| dir.path().join(file);
    let update = || assert_eq!(incident::sim(&dir, "run ok.toml --snapshot=update").0, 0);
    write(&dir, "real", "old");
    fs::set_permissions(path("real"), Permissions::from_mode(0o660)).unwrap();
    symlink("real", path("ok.snap")).unwrap();
    update();
    let snapshot = read(&dir, "real");
    assert!(snapshot.starts_with("at 0s") && path("ok.snap").is_symlink());
    let mode = fs::metadata(path("real")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660);

    fs::hard_link(path("real"), path("twin")).unwrap();
    for old in ["short".to_owned(), "long".repeat(1_000)] {
        write(&dir, "real", &old);
        update();
        assert_eq!(read(&dir, "twin"), snapshot);
    }
}

#[test]
fn a_report_to_standard_output_is_written_in_place() {
    let dir = scenarios();
    let line = "run ok.toml --junit /dev/stdout";
    let piped = incident::sim(&dir, line).1;
    assert_eq!(piped.matches("<testsuites>").count(), 1, "{piped}");
    let file = File::create(dir.path().join("out")).unwrap();
    assert!(sim(&dir, line).stdout(file).status().unwrap().success());
    let without_times = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
    assert_eq!(without_times(&read(&dir, "out")), without_times(&piped));
    let status = sim(&dir, line).stdout(closed_pipe()).status();
    assert!(status.unwrap().success());

    let run = "\"$0\" run ok.toml --junit /dev/fd/3";
    let mut shell = Command::new("sh");
    let shell = shell.args(["-c", &format!("exec 3>out; {run}; {run}"), SIM]);
    assert!(shell.current_dir(&dir).output().unwrap().status.success());
    assert_eq!(read(&dir, "out").matches("<testsuites>").count(), 1);
}

/// Waits until `sim` has used more CPU time than its start takes.
fn wait_for_a_seed(child: &Child) {
    wait_until(|| cpu_time(child.id()) >= Duration::from_millis(200));
}

/// Sends SIGINT, and returns whether that has worked.
fn interrupt(child: &Child) -> bool {
    let mut kill = Command::new("sh");
    kill.args(["-c", "kill -INT $0", &child.id().to_string()]);
    kill.status().unwrap().success()
}

#[test]
fn a_second_interrupt_ends_a_long_seed_and_leaves_no_old_report() {
    let dir = scenarios();
    let long = "[run]\nuntil = '240h'\n[cluster]\ncount = 50\nstart = 'joined'";
    write(&dir, "long.toml", long);
    let mut command = sim(&dir, "run long.toml --seeds 0..2 --jobs 2 --junit sim.xml");
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    // A thread that has not begun its seed would obey the first interrupt.
    wait_for_a_seed(&child);
    let has_ended = poll(
        || interrupt(&child) && child.try_wait().unwrap().is_some(),
        |&has_ended| has_ended,
    );
    child.kill().unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!((has_ended, output.status.code()), (Ok(true), Some(130)));
    assert!(String::from_utf8_lossy(&output.stderr).contains("press Ctrl-C again"));
    assert!(read(&dir, "sim.xml").contains("sim has ended before"));
}

#[test]
fn an_interrupted_check_does_not_pass() {
    let dir = scenarios();
    let checks = [
        ("experiment why --combined --jobs 1", "interrupted"),
        (
            "experiment lifeguard --quick --rows SWIM --repetitions 0..1000 --jobs 1",
            "interrupted",
        ),
        (
            "run ok.toml --seeds 0..1000000 --jobs 1 --format json",
            "were not run",
        ),
    ];
    for (line, wanted) in checks {
        let log = File::create(dir.path().join("log")).unwrap();
        let mut command = sim(&dir, line);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let mut child = command.spawn().unwrap();
        wait_for_a_seed(&child);
        assert!(interrupt(&child));
        assert_eq!(child.wait().unwrap().code(), Some(1), "{line}");
        assert!(read(&dir, "log").contains(wanted), "{line}");
    }
}
