//! Event handlers, with real scripts (cli.md 4).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use villein_daemon::CheckedSettings;
use villein_daemon::sys::Signal;
use villein_testing::{Client, Folder, PATIENCE, Value, is_running, map, text, wait_until};

use crate::support::{Running, handlers, reloaded, with_handlers};

fn start(scripts: &[&str]) -> Running {
    Running::start("t1", |options| with_handlers(options, scripts))
}

/// Sends a query without acks. Returns its sequence number.
fn ask(client: &mut Client, name: &str, payload: &str, millis: u64) -> u64 {
    let timeout = Value::Uint(millis * 1_000_000);
    let body = map([
        ("Name", text(name)),
        ("Payload", text(payload)),
        ("Timeout", timeout),
    ]);
    client.subscribe("query", Some(body))
}

/// Sends a query and returns all responses.
fn query(client: &mut Client, name: &str, payload: &str, millis: u64) -> Vec<String> {
    let seq = ask(client, name, payload, millis);
    answers(client, seq)
}

/// Reads the responses to a query until it ends.
fn answers(client: &mut Client, seq: u64) -> Vec<String> {
    let mut answers = Vec::new();
    loop {
        let record = client.record(seq);
        match record.field("Type").text().as_str() {
            "response" => answers.push(record.field("Payload").text()),
            "done" => return answers,
            other => panic!("a record of type {other}"),
        }
    }
}

const LONG: u64 = 20_000;

#[test]
fn a_script_is_told_of_members_on_its_input() {
    let one = Running::start("t1", |options| {
        with_handlers(
            options,
            &[
                "member-join=echo $SERF_EVENT of $SERF_SELF_NAME, $SERF_SELF_ROLE, $SERF_TAG_MY_TAG; cat",
            ],
        );
        options.driver.config.tags.extend([
            (b"role".to_vec(), b"web".to_vec()),
            (b"my-tag".to_vec(), b"x y".to_vec()),
        ]);
    });
    let said = "member-join of t1, web, x y\\nt1\\t127.0.0.1\\tweb\\tmy-tag=x y,role=web\n";
    one.output.wait_for(&format!(
        "[DEBUG] agent: Event 'member-join' script output: {said}"
    ));
}

#[test]
fn what_a_script_says_answers_a_query() {
    let one =
        start(&["query:load=echo out; echo err >&2; cat; echo $SERF_QUERY_NAME $SERF_QUERY_LTIME"]);
    let answers = query(&mut one.client(), "load", "now", LONG);
    assert_eq!(answers, ["out\nerr\nnow\nload 1\n"]);
}

#[test]
fn a_failure_and_silence_answer_nothing() {
    let one = start(&[
        "query:bad=echo out; exit 3",
        "query:killed=kill -9 $$",
        "query:mute=true",
    ]);
    let mut client = one.client();
    for (name, line) in [
        (
            "bad",
            "[ERR] agent: Error invoking script 'echo out; exit 3': exit status 3 (out)\n",
        ),
        (
            "killed",
            "[ERR] agent: Error invoking script 'kill -9 $$': signal: killed\n",
        ),
        ("mute", "[DEBUG] agent: Event 'query' script output: \n"),
    ] {
        assert_eq!(query(&mut client, name, "", 300), [""; 0], "{name}");
        one.output.wait_for(line);
    }
    let text = one.output.text();
    assert!(
        text.contains("[DEBUG] agent: Event 'query' script output: out\n"),
        "{text}"
    );
    assert!(!text.contains("Failed to respond"), "{text}");
}

#[test]
fn all_scripts_of_an_event_run_in_order_and_the_first_answer_counts() {
    let one = start(&[
        "query:two=echo 1",
        "user=echo never",
        "*=echo 2",
        "query=echo 3",
    ]);
    assert_eq!(query(&mut one.client(), "two", "", LONG), ["1\n"]);
    let refused =
        "[WARN] agent: Failed to respond to query 'query: two': failed to respond to key query: ";
    one.output.wait_for("script output: 3\n");
    one.output
        .wait_for(&format!("{refused}response already sent\n"));
    let text = one.output.text();
    let at = |said: &str| {
        text.find(&format!("Event 'query' script output: {said}\n"))
            .expect(said)
    };
    assert!(
        at("1") < at("2") && at("2") < at("3") && !text.contains("never"),
        "{text}"
    );
}

#[test]
fn answers_that_are_too_long_or_too_late_are_refused() {
    let one = start(&[
        "query:long=head -c 1000 /dev/zero",
        "query:late=sleep 0.2; echo late",
    ]);
    let mut client = one.client();
    let refused = "failed to respond to key query: ";
    ask(&mut one.client(), "long", "", LONG);
    one.output.wait_for(&format!(
        "'query: long': {refused}response exceeds limit of 1024 bytes. Print less, "
    ));
    assert_eq!(query(&mut client, "late", "", 1), [""; 0]);
    one.output.wait_for(&format!(
        "'query: late': {refused}response is past the deadline\n"
    ));
}

#[test]
fn only_the_last_8_kib_of_output_are_kept() {
    let one = start(&["user=head -c 300000 /dev/zero | tr '\\0' x; echo end"]);
    one.client().event("e", "");
    one.output
        .wait_for("generated 300004 bytes of output, truncated to 8192\n");
    one.output.wait_for(&format!(
        "[DEBUG] agent: Event 'user' script output: {}end\n",
        "x".repeat(8192 - 4)
    ));
}

#[test]
fn a_script_need_not_read_and_may_leave_a_process_behind() {
    let one = start(&["query:bg=sleep 600 & echo $!", "query:next=echo next"]);
    let mut client = one.client();
    let answers = query(&mut client, "bg", &"x".repeat(600), LONG);
    assert_eq!(
        query(&mut client, "next", "", LONG),
        ["next\n"],
        "the background process blocks nothing"
    );
    let pid = answers[0]
        .trim()
        .parse()
        .ok()
        .and_then(rustix::process::Pid::from_raw)
        .expect("a process id");
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).expect("it runs");
}

#[test]
fn output_that_comes_shortly_after_the_end_of_a_script_belongs_to_the_answer() {
    // The background process writes when the script, whose id is `$$`, has ended.
    let late = "(while kill -0 $$ 2>/dev/null; do :; done; echo late) &";
    let one = start(&[
        &format!("query:both=echo now; {late}"),
        &format!("query:late={late}"),
    ]);
    let mut client = one.client();
    assert_eq!(query(&mut client, "both", "", LONG), ["now\nlate\n"]);
    assert_eq!(query(&mut client, "late", "", LONG), ["late\n"]);
}

#[test]
fn the_answer_of_a_silent_script_may_come_from_a_process_that_it_has_started() {
    let folder = Folder::new();
    let path = folder.path("");
    // Each background process writes when its gate opens, and after that it closes the output or
    // keeps it open.
    let late = |name: &str, then: &str| {
        let wait = format!("while [ -d {path} ] && [ ! -e {path}{name} ]; do sleep 0.01; done");
        format!("query:{name}=({wait}; echo {name}; {then}) &")
    };
    let [closes, stays] = [late("closes", "echo end"), late("stays", "exec sleep 30")];
    let one = start(&[&closes, &stays, "query:next=echo next"]);
    let (mut client, mut other) = (one.client(), one.client());
    for (name, answer) in [("closes", "closes\nend\n"), ("stays", "stays\n")] {
        let seq = ask(&mut client, name, "", LONG);
        assert_eq!(
            query(&mut other, "next", "", LONG),
            ["next\n"],
            "other events are handled meanwhile"
        );
        folder.write(name, "");
        assert_eq!(answers(&mut client, seq), [answer]);
    }
}

#[test]
fn output_after_the_answer_or_the_deadline_is_named_once() {
    let folder = Folder::new();
    let path = folder.path("");
    // Writes when `go` exists, and once more when the agent has read that.
    let wait =
        |name: &str| format!("while [ -d {path} ] && [ ! -e {path}{name} ]; do sleep 0.01; done");
    let late = format!(
        "({}; echo late; {}; echo later; echo > {path}done-$SERF_QUERY_NAME) &",
        wait("go"),
        wait("on")
    );
    let one = start(&[
        &format!("query:said=echo now; {late}"),
        &format!("query:silent={late}"),
        "query:next=echo next",
    ]);
    let mut client = one.client();
    assert_eq!(query(&mut client, "said", "", LONG), ["now\n"]);
    assert_eq!(query(&mut client, "silent", "", 1), [""; 0]);
    assert_eq!(
        query(&mut client, "next", "", LONG),
        ["next\n"],
        "the silent script has ended"
    );
    folder.write("go", "");
    let refused = |name, cause| {
        format!("'query: {name}': failed to respond to key query: {cause}. A background process ")
    };
    let lines = [
        refused("said", "response already sent"),
        refused("silent", "response is past the deadline"),
    ];
    lines.iter().for_each(|line| one.output.wait_for(line));
    folder.write("on", "");
    wait_until(|| {
        ["said", "silent"]
            .iter()
            .all(|name| Path::new(&folder.path(&format!("done-{name}"))).exists())
    });
    assert_eq!(query(&mut client, "next", "", LONG), ["next\n"]);
    let text = one.output.text();
    assert!(
        lines
            .iter()
            .all(|line| text.matches(line.as_str()).count() == 1),
        "{text}"
    );
}

#[test]
fn a_process_left_behind_may_go_on_talking() {
    let folder = Folder::new();
    // The background process waits until the agent has read the script's output. Then it writes
    // more than a pipe holds, so it ends only if the agent still reads.
    let script = format!(
        "query=(while [ ! -e {0}gate ]; do sleep 0.01; done; head -c 200000 /dev/zero; echo done > {0}said) & echo started",
        folder.path("")
    );
    let one = start(&[&script]);
    assert_eq!(query(&mut one.client(), "q", "", LONG), ["started\n"]);
    folder.write("gate", "");
    wait_until(|| std::fs::read_to_string(folder.path("said")).is_ok_and(|text| text == "done\n"));
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[test]
fn a_script_that_has_ended_leaves_no_zombie() {
    let one = start(&["query=echo $$"]);
    let pid = query(&mut one.client(), "q", "", LONG).concat();
    assert!(!Path::new(&format!("/proc/{}", pid.trim())).exists());
}

#[test]
fn scripts_run_one_at_a_time_and_others_from_the_next_event_on_after_a_reload() {
    let folder = Folder::new();
    let gate = folder.path("gate");
    let old = format!("user=while [ ! -e {gate} ]; do sleep 0.01; done; echo old $SERF_USER_EVENT");
    let mut reloads = vec![handlers(&["user=echo new $SERF_USER_EVENT"])].into_iter();
    let one = Running::start("t1", |options| {
        with_handlers(options, &[&old]);
        options.daemon.reload = Some(Box::new(move || {
            let event_handlers = reloads.next().expect("one reload");
            reloaded(CheckedSettings {
                event_handlers,
                ..CheckedSettings::default()
            })
        }));
    });
    let mut client = one.client();
    let stream = client.stream("user");
    let mut other = one.client();
    for name in ["a", "b", "c"] {
        other.event(name, "");
        assert_eq!(
            client.record(stream).field("Name").text(),
            name,
            "streams do not wait for scripts"
        );
    }
    one.output.wait_for("[WARN] agent: Script 'while ");
    one.signal(Signal::Hangup);
    one.output.wait_for("==> read again");
    folder.write("gate", "");
    one.output.wait_for("script output: new c\n");
    let text = one.output.text();
    let said: Vec<_> = text
        .lines()
        .filter_map(|line| line.split_once("script output: "))
        .map(|line| line.1)
        .collect();
    assert_eq!(said, ["old a", "new b", "new c"]);
    assert!(text.contains(" slow, execution exceeding 1s\n"));
}

#[test]
fn an_event_is_logged_when_its_turn_comes_and_those_left_at_shutdown_are_counted() {
    let folder = Folder::new();
    let path = folder.path("");
    let script = format!(
        "user=while [ -d {path} ] && [ ! -e {path}$SERF_USER_EVENT ]; do sleep 0.01; done; echo $SERF_USER_EVENT"
    );
    let one = start(&[&script]);
    let mut client = one.client();
    let stream = client.stream("user");
    let mut other = one.client();
    for name in ["a", "b", "c", "d"] {
        other.event(name, "");
        assert_eq!(client.record(stream).field("Name").text(), name);
    }
    one.output.wait_for("Received event: user-event: a\n");
    folder.write("a", "");
    one.output.wait_for("Received event: user-event: b\n");
    one.signal(Signal::Terminate);
    let (_, output) = one.wait();
    folder.write("b", "");
    let text = output.text();
    let events = text.lines().filter_map(|line| {
        line.split_once("user-event: ")
            .or_else(|| line.split_once("output: "))
    });
    assert_eq!(
        events.map(|(_, name)| name).collect::<Vec<_>>(),
        ["a", "a", "b", "c (LTime: 3), user-event: d (LTime: 4)"],
        "{text}"
    );
    assert!(
        text.contains(
            "[WARN] agent: dropped 2 events at shutdown: their handlers had not started\n"
        ),
        "{text}"
    );
}

#[test]
fn an_event_that_no_environment_can_hold_is_an_error_of_its_script() {
    let one = start(&["user=echo $SERF_USER_EVENT", "user=argv:/bin/echo hello"]);
    let mut client = one.client();
    client.event("a\0b", "");
    client.event("fine", "");
    one.output.wait_for("script output: fine\n");
    one.output.wait_for("script output: hello\n");
    let text = one.output.text();
    for (script, program) in [
        ("echo $SERF_USER_EVENT", "/bin/sh"),
        ("argv:/bin/echo hello", "/bin/echo"),
    ] {
        let line = format!(
            "[ERR] agent: Error invoking script '{script}': fork/exec {program}: invalid argument: \
             the value of SERF_USER_EVENT has a zero byte, which no variable can have\n"
        );
        assert!(text.contains(&line), "{text}");
    }
}

#[test]
fn a_script_that_runs_too_long_is_killed_with_all_that_it_has_started() {
    let folder = Folder::new();
    let child = folder.path("child");
    let line = leaves_a_child(&child);
    let one = Running::start("t1", |options| {
        with_handlers(
            options,
            &[&format!("user:slow={line}"), "user:next=echo next"],
        );
        options.daemon.settings.event_handler_timeout = Some(Duration::from_secs(2));
    });
    let mut client = one.client();
    client.event("slow", "");
    let child = pid_in(&child);
    client.event("next", "");
    one.output.wait_for(&format!(
        "[ERR] agent: Error invoking script '{line}': signal: terminated: it ran longer than 2s\n"
    ));
    wait_until(|| !is_running(&child));
    one.output
        .wait_for("[DEBUG] agent: Event 'user' script output: next\n");
}

/// A script that waits for a child process, whose id it writes to a file. The child outlives the
/// patience of a test.
fn leaves_a_child(file: &str) -> String {
    format!(
        "sleep {} & echo $! > {}; wait",
        2 * PATIENCE.as_secs(),
        file
    )
}

/// Waits for the process id that a script writes to a file, and returns it.
fn pid_in(file: &str) -> String {
    let read = || std::fs::read_to_string(file).unwrap_or_default();
    wait_until(|| read().ends_with('\n'));
    read().trim().to_owned()
}

/// Perl can change its process group, which no shell can without a terminal.
#[test]
fn a_script_that_has_left_its_process_group_is_killed_too() {
    if villein_testing::installed("perl").is_none() {
        return;
    }
    let folder = Folder::new();
    let line = format!(
        "argv:perl {}",
        folder.write(
            "script",
            "setpgrp(0, getpgrp(getppid())) or die; sleep 300;\n"
        )
    );
    let one = Running::start("t1", |options| {
        with_handlers(
            options,
            &[&format!("user:slow={line}"), "user:next=echo next"],
        );
        options.daemon.settings.event_handler_timeout = Some(Duration::from_secs(1));
    });
    let mut client = one.client();
    client.event("slow", "");
    client.event("next", "");
    one.output.wait_for(&format!(
        "[ERR] agent: Error invoking script '{line}': signal: terminated: it ran longer than 1s\n"
    ));
    one.output
        .wait_for("[DEBUG] agent: Event 'user' script output: next\n");
}

#[test]
fn a_program_with_arguments_needs_no_shell() {
    let one = start(&[
        "user:argv=argv:/bin/echo $HOME; two",
        "user:none=argv: ",
        "user:gone=argv:/no/such",
    ]);
    let mut client = one.client();
    client.event("argv", "");
    one.output
        .wait_for("[DEBUG] agent: Event 'user' script output: $HOME; two\n");
    client.event("none", "");
    one.output
        .wait_for("[ERR] agent: Error invoking script 'argv: ': argv: names no program\n");
    client.event("gone", "");
    let refusal = "[ERR] agent: Error invoking script 'argv:/no/such': fork/exec /no/such: no such file or directory\n";
    one.output.wait_for(refusal);
}

/// Starts an agent that handles two events at the same time.
fn start_two(scripts: &[&str]) -> Running {
    Running::start("t1", |options| {
        with_handlers(options, scripts);
        options.daemon.settings.event_handler_concurrency = 2;
    })
}

#[test]
fn two_events_are_handled_at_the_same_time_where_that_is_allowed() {
    let folder = Folder::new();
    let path = folder.path("");
    // Each script waits until the other has started.
    let script = format!(
        "user=touch {path}$SERF_USER_EVENT; until [ -e {path}a ] && [ -e {path}b ]; do sleep 0.01; done; \
         echo saw both: $SERF_USER_EVENT"
    );
    let one = start_two(&[&script]);
    let mut client = one.client();
    client.event("a", "");
    client.event("b", "");
    one.output.wait_for("script output: saw both: a\n");
    one.output.wait_for("script output: saw both: b\n");
}

#[test]
fn no_more_events_than_allowed_are_handled_at_the_same_time_and_they_begin_in_order() {
    let folder = Folder::new();
    let path = folder.path("");
    std::fs::create_dir(folder.path("running")).expect("a folder");
    // `a` and `b` run until their `go` file exists. Each script prints which events are handled at
    // the same time.
    let script = format!(
        "user=e=$SERF_USER_EVENT; touch {path}running/$e; \
         case $e in a|b) until [ -e {path}go-$e ]; do sleep 0.01; done;; esac; \
         echo $e: $(ls {path}running); rm {path}running/$e"
    );
    let one = start_two(&[&script, "user=echo $SERF_USER_EVENT: the second script"]);
    let mut client = one.client();
    for (name, begins) in [
        ("a", true),
        ("b", true),
        ("c", false),
        ("d", false),
        ("e", false),
    ] {
        client.event(name, "");
        if begins {
            wait_until(|| Path::new(&folder.path("running")).join(name).exists());
        }
    }
    folder.write("go-b", "");
    one.output.wait_for("script output: e: the second script\n");
    folder.write("go-a", "");
    one.output.wait_for("script output: a: the second script\n");
    let text = one.output.text();
    let said: Vec<_> = text
        .lines()
        .filter_map(|line| line.split_once("script output: "))
        .map(|line| line.1)
        .collect();
    let second = |name: &str| format!("{name}: the second script");
    let wanted = [
        "b: a b".to_owned(),
        second("b"),
        "c: a c".to_owned(),
        second("c"),
        "d: a d".to_owned(),
        second("d"),
        "e: a e".to_owned(),
        second("e"),
        "a: a".to_owned(),
        second("a"),
    ];
    let said: Vec<_> = said.into_iter().filter(|line| !line.is_empty()).collect();
    assert_eq!(said, wanted);
}

#[test]
fn queries_that_are_handled_at_the_same_time_get_their_own_answers() {
    let folder = Folder::new();
    let path = folder.path("");
    // The first query is answered last.
    let script = format!(
        "query=touch {path}$SERF_QUERY_NAME; until [ -e {path}second ]; do sleep 0.01; done; \
         [ $SERF_QUERY_NAME = second ] || until [ -e {path}go ]; do sleep 0.01; done; echo to $SERF_QUERY_NAME: $(cat)"
    );
    let one = start_two(&[&script]);
    let (mut client, mut other) = (one.client(), one.client());
    let first = ask(&mut client, "first", "1", LONG);
    wait_until(|| Path::new(&folder.path("first")).exists());
    assert_eq!(query(&mut other, "second", "2", LONG), ["to second: 2\n"]);
    folder.write("go", "");
    assert_eq!(answers(&mut client, first), ["to first: 1\n"]);
}

#[test]
fn the_time_limit_ends_only_the_script_that_it_is_over_for() {
    let folder = Folder::new();
    let child = folder.path("child");
    let slow = leaves_a_child(&child);
    let one = Running::start("t1", |options| {
        with_handlers(
            options,
            &[&format!("user:slow={slow}"), "user:next=echo next"],
        );
        options.daemon.settings.event_handler_timeout = Some(Duration::from_secs(2));
        options.daemon.settings.event_handler_concurrency = 2;
    });
    let mut client = one.client();
    client.event("slow", "");
    let child = pid_in(&child);
    client.event("next", "");
    let killed =
        format!("Error invoking script '{slow}': signal: terminated: it ran longer than 2s\n");
    one.output.wait_for(&killed);
    let text = one.output.text();
    assert!(
        text.find("script output: next\n") < text.find(&killed)
            && text.contains("script output: next\n"),
        "{text}"
    );
    assert!(
        !text.contains("Error invoking script 'echo next'"),
        "{text}"
    );
    wait_until(|| !is_running(&child));
}

#[test]
fn a_failed_script_with_windows_line_ends_is_named() {
    let folder = Folder::new();
    // Another test's child could inherit a descriptor of ours, and keep the script from starting.
    let text = folder.write("text", "#!/bin/sh\r\necho joined\r\n");
    let script = folder.path("script");
    let copied = std::process::Command::new("cp")
        .args([&text, &script])
        .status();
    assert!(copied.expect("cp starts").success());
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))
        .expect("is executable");
    let one = start(&[
        &format!("user:shell={script}"),
        &format!("user:argv=argv:{script}"),
    ]);
    let cause = format!(
        "the first line of '{script}' ends in a carriage return. Save the file with Unix line ends\n"
    );
    one.output.wait_for(&format!(
        "[WARN] agent: The event handler 'user:shell' will fail: {cause}"
    ));
    let mut client = one.client();
    client.event("shell", "");
    client.event("argv", "");
    one.output.wait_for(&format!(
        "fork/exec {script}: no such file or directory: {cause}"
    ));
    let text = one.output.text();
    // For a missing interpreter, dash exits with 127, and bash 3.2 on macOS with 126.
    let statuses = [": exit status 126 (", ": exit status 127 ("];
    let line = text
        .lines()
        .find(|line| statuses.iter().any(|status| line.contains(status)))
        .expect("it fails");
    assert!(
        line.ends_with(&format!("): {}", cause.trim_end())),
        "{line}"
    );
}
