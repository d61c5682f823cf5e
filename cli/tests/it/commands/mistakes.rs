//! Common mistakes on the command line, and the warnings and hints that they get.

use std::process::Command;

use villein_testing::{Folder, KEY, OTHER_KEY};

use crate::support::process::{Agent, three};
use crate::support::serf::{Finished, command, serf};

fn run(agent: &Agent, line: &str) -> Finished {
    agent.run(&Vec::from_iter(line.split(' ')))
}

#[test]
fn mistakes_are_pointed_out_on_stderr_and_keep_their_exit_code() {
    let agent = Agent::start(net!(), 1, "n1", &["-event-handler=query:deploy=echo ok"]);
    #[rustfmt::skip]
    let rows = [
        ("run deploy -Dry-Run", 1, "before the name"),
        ("run deploy \u{2013}dry-run", 1, "typographic dash"),
        ("members -tag role=web -tag role=db", 0, "only the last -tag for 'role'"),
        ("tags -set a=1,b=2", 0, "repeat -set"),
        ("members -status=alive -status=failed", 0, "only the last -status"),
        ("members -tag role==web", 0, "a second '='"),
        ("members -rpc-addr=./rpc", 1, "such as unix:./rpc"),
        ("members -rpc-addr=http://127.0.0.2", 1, "such as 127.0.0.2:7373"),
        ("run deploy --dryrun", 0, "If you meant -dry-run"),
        ("run deploy -rpc-auth=secret", 1, "put -rpc-auth before"),
        ("event deploy -", 0, "the payload is '-' itself"),
        ("event user:deploy", 0, "part of the name"),
        ("event -tag role=web deploy", 1, "events go to all members"),
        ("run -dry-run no deploy", 0, "write -dry-run=false"),
        ("members -detailed 1", 0, "write -detailed=true"),
        ("members -name -detailed", 0, "-detailed is read as the value of -name"),
        ("members \x1b[2J", 0, "ignoring '\\x1b[2J'"),
        ("event deploy -v", 0, "'serf event' was not run"),
        ("info n2 -format=json", 0, "ignoring 'n2' and everything after it"),
        ("health n2", 0, "ignoring 'n2'"),
        ("keygen -size=16", 0, "ignoring '-size'."),
        ("members -rpc-auth= secret", 0, "-rpc-auth= is empty"),
        ("query -timeout=1h30 x", 1, "takes a duration"),
        ("members -rpc-addr=127.0.0.2", 1, "such as 127.0.0.2:7373"),
        ("leave now -rpc-addr=127.0.0.1:1", 1, "Put flags before"),
        ("tags role=web", 1, "-set KEY=VALUE"),
        ("event deploy -node=n1", 0, "events go to all members"),
        ("join 7946", 1, "write HOST:7946"),
        ("xray -watch 5", 1, "write -watch=5s"),
        ("agent -node-meta=a:b", 1, "Did you mean -tag?"),
        ("keys -install=7", 1, "'serf keygen'"),
        ("keys -remove=b3c3e559", 1, "a whole key"),
        ("keys list", 1, "Did you mean -list?"),
        (&format!("keys {KEY}"), 1, "ignoring a key without a flag"),
        ("force-leave n2 -prune", 1, "Put flags before"),
        ("members -Status=alive", 1, "did you mean -status?"),
        ("members -json", 1, "-format=json"),
        ("members -format=JSON", 1, "text or json"),
        ("members -detailed=yes", 1, "write -detailed=true"),
        ("members -tag role:web", 1, "KEY=REGEXP"),
        ("members -rpc-addr=7373", 1, "such as 127.0.0.1:7373"),
        ("members -rpc-addr=127.0.0.1:1", 1, "is an agent running?"),
        ("run -rpc-addr=unix:/nosuch/rpc x", 1, "is an agent running?"),
        (&format!("members -rpc-addr={}:7946", agent.ip), 1, "not its gossip port"),
        ("monitor -log-level=error", 1, "warn or err"),
        ("health -max-blocked=30s", 3, "without a unit"),
        ("agent -check -tag role:web", 1, "KEY=VALUE"),
        ("agent -check -bind=127.0.0.1 -rejoin false", 0, "write -rejoin=false"),
        ("agent -check -bind=127.0.0.1", 0, "OK: "),
        (&format!("xray -budget=64 {}", agent.ip), 0, "write -budget=64MB"),
        (&format!("event big {:0600}", 0), 1, "raise user_event_size_limit"),
        (&format!("event big {:0505}", 0), 1, "raise user_event_size_limit"),
        (&format!("query big {:01200}", 0), 1, "raise query_size_limit"),
        ("tags -set forget_after=1d", 0, "'forget_after' has no effect"),
        ("run -tag zone=a deploy", 1, "Hint: no member has the tag 'zone'"),
        ("run -dry-run -tag zone=a deploy", 1, "Hint: no member has the tag 'zone'"),
        ("keys -use=-", 1, "pass one key"),
        ("completion csh", 1, "bash, zsh or fish"),
        ("memebers", 127, "unknown command 'memebers'"),
        ("reload", 127, "systemctl reload serf"),
        ("-rpc-addr 127.0.0.1:1 members", 127, "put the command before"),
        (&format!("force-leave {}", agent.ip), 0, "the address of 'n1' (alive)"),
        (&format!("force-leave {}:7946", agent.ip), 0, "the address of 'n1' (alive)"),
        ("help rnu", 127, "'serf run'"),
    ];
    for (line, code, hint) in rows {
        let run = run(&agent, line);
        assert!(run.code == Some(code) && run.stderr.contains(hint), "{run}");
    }
}

#[test]
fn a_command_that_changes_something_fails_on_a_slip_and_does_nothing() {
    let folder = Folder::new();
    let tags = folder.write("tags", r#"{"role": "web", "a=b": "c"}"#);
    let agent = Agent::start(net!(), 1, "n1", &["-tags-file", &tags, "-encrypt", KEY]);
    let state = || {
        let clocks = ["event_time", "query_time", "member_time"].map(|it| agent.stat(it));
        (clocks, agent.ask(&["members"]))
    };
    let before = state();
    #[rustfmt::skip]
    let rows = [
        ("query deploy -node=n1", "-node is not read as a flag here. Put flags before the name"),
        ("query deploy --Node", "-node is not read as a flag"),
        ("query deploy -nodes=n1", "If you meant -node,"),
        ("query -tag role= deploy", "write -tag 'role=.*'"),
        ("query -node= deploy", "-node is empty"),
        ("query -tag role=web -tag role=db deploy", "only the last -tag"),
        ("query -rpc-auth -node=n1 deploy", "-node is read as the value of -rpc-auth"),
        ("query -no-ack true deploy", "write -no-ack=true"),
        ("event \u{2013}coalesce=false x", "typographic dash"),
        ("event -coalesce false deploy", "write -coalesce=false"),
        ("event deploy -coalesce=false", "put -- before the name"),
        ("tags -set a=1 b=2", "did not expect 'b=2'"),
        ("tags -set a=1 -- b=2", "did not expect 'b=2'"),
        ("tags -set a=1 -delete role=web", "only the key"),
        ("tags -delete role,dc", "Repeat it"),
        ("tags -delete=", "only the key"),
        (&format!("keys -install={OTHER_KEY} now"), "did not expect 'now'"),
        (&format!("keys -install={KEY} -install={OTHER_KEY}"), "takes one key"),
        ("force-leave -prune true", "write -prune=true"),
        ("leave n1 -rpc-addr=127.0.0.1:1", "Put flags before"),
    ];
    for (line, error) in rows {
        let run = run(&agent, line);
        assert!(run.code == Some(1) && run.stderr.contains(error), "{run}");
        assert!(
            !run.stderr.contains("Warning") && !run.stderr.contains(KEY),
            "{run}"
        );
    }
    assert_eq!(state(), before);

    assert!(
        agent
            .ask(&["event", "--", "deploy", "-v"])
            .contains("dispatched")
    );
    agent.ask(&["tags", "-delete", "a=b"]);
    assert!(!agent.ask(&["members"]).contains("a=b"));
}

#[test]
fn a_usage_error_comes_after_the_help_text() {
    #[rustfmt::skip]
    let rows = [
        ("query load -tag role=web", "-tag is not read as a flag here"),
        ("query", "Error: A query name must be specified"),
        ("keys -rotate", "Error: flag needs an argument: -rotate"),
        ("keys -rotate=", "Error: no operation"),
        ("keys list", "Did you mean -list?"),
        ("members -o json", "Error: flag provided but not defined: -o"),
        ("tags", "Error: nothing to change"),
        ("health -o", "Error: flag provided but not defined: -o"),
        ("-detailed members", "Error: put all flags after 'members'"),
    ];
    for (line, error) in rows {
        let mut shell = Command::new("sh");
        let script = format!("\"$0\" {line} 2>&1 | tail -n 3");
        let shell = shell.args(["-c", &script, env!("CARGO_BIN_EXE_serf")]);
        let screen = String::from_utf8(shell.output().unwrap().stdout).unwrap();
        assert!(screen.contains(error), "{line}: {screen}");
        let run = serf(&Vec::from_iter(line.split(' ')));
        assert!(run.stderr.contains(error), "{run}");
    }
}

#[test]
fn no_hint_is_given_where_it_would_be_false() {
    let agent = Agent::start(net!(), 1, "n1", &["-event-handler=query:deploy=echo ok"]);
    for line in [
        "query -- deploy -node=n1",
        "event -coalesce -- false",
        "event -coalesce=true false",
        "event maintenance true",
        "event deploy --force",
        "query deploy --no-cache",
        "event -- deploy -",
        "tags -set roles=web,db",
        "tags -set forget_after=24h",
        "run -tag roles=none deploy",
        "members -name=-detailed",
        "tags -unset role",
        "keys -uninstall x",
        "join 127.0.0.1:1",
        "run -format=jsonl -batch=10% nosuch",
        "xray -watch -all 127.0.0.1:1",
        "xray -watch 127.0.0.1:1",
    ] {
        let run = run(&agent, line);
        assert!(
            !run.stderr.contains("Hint: ") && !run.stderr.contains("Warning: "),
            "{run}"
        );
    }
}

#[test]
fn every_duration_flag_explains_its_unit() {
    for command in ["agent", "health", "keys", "query", "run", "xray"] {
        let help = serf(&[command, "-help"]).stderr;
        let flags = Vec::from_iter(
            help.split_whitespace()
                .filter_map(|it| it.strip_suffix("=duration")),
        );
        assert!(!flags.is_empty(), "{help}");
        for flag in flags {
            for (value, hint) in [("30", "=30s"), ("5M", "=5m"), ("1d", " takes a duration")] {
                let run = serf(&[command, &format!("{flag}={value}")]);
                assert!(run.stderr.contains(&format!("{flag}{hint}")), "{run}");
            }
        }
    }
}

#[test]
fn an_invalid_setting_gets_a_remedy_that_works() {
    let folder = Folder::new();
    let keyring = format!("-keyring-file={}", folder.write("keys", ""));
    for (flag, remedy) in [
        ("-bind=7946", "write :7946"),
        ("-bind=99999", "a port from 0 to 65535"),
        ("-bind=tcp://127.0.0.1:7946", "write HOST, HOST:PORT"),
        ("-advertise=7946", "HOST:7946"),
        ("-metrics-addr=7374", "like 127.0.0.1:7374"),
        ("-metrics-addr=off", "omit it"),
        (&keyring, "'serf keygen' into it\n"),
    ] {
        let run = serf(&["agent", "-check", "-bind=127.0.0.1", flag]);
        assert!(run.code == Some(1) && run.stdout.contains(remedy), "{run}");
        assert_eq!(run.stderr, "");
    }
}

#[test]
fn a_handler_in_the_working_directory_needs_its_path() {
    let folder = Folder::new();
    std::os::unix::fs::symlink("/bin/sh", folder.path("deploy.sh")).unwrap();
    let check = |handler| {
        let words = [
            "agent",
            "-check",
            "-bind=127.0.0.1",
            "-event-handler",
            handler,
        ];
        Finished::of(
            &words,
            command(&words)
                .current_dir(folder.path(""))
                .output()
                .unwrap(),
        )
    };
    assert!(check("deploy.sh").stdout.contains("write ./deploy.sh"));
    assert_eq!(check("./deploy.sh").code, Some(0));
}

#[test]
fn a_second_agent_is_told_which_address_to_change() {
    let net = net!();
    let first = Agent::start(net, 1, "n1", &[]);
    for (host, flag) in [(1, "with -bind"), (2, "with -rpc-addr")] {
        let run = serf(&[
            "agent",
            "-bind",
            &net.ip(host),
            "-rpc-addr",
            &first.rpc_addr,
        ]);
        assert!(run.code == Some(1) && run.stderr.contains(flag), "{run}");
    }
}

#[test]
fn leave_accepts_only_the_name_of_its_agent() {
    let [one, two, _three] = three(net!(), &[]);
    for other in ["n2", "web7", "n1.example.com", "", &two.ip] {
        let run = one.run(&["leave", other]);
        assert!(
            run.code == Some(1) && run.stderr.contains("'serf force-leave'"),
            "{run}"
        );
    }
    one.wait_for_members("n1 alive, n2 alive, n3 alive");
    one.ask(&["leave", "n1"]);
}

#[test]
fn a_missing_syslog_is_named() {
    let run = serf(&["agent", "-check", "-bind=127.0.0.1", "-syslog"]);
    // This host may have a syslog.
    let is_missing = run.stdout.contains("Unix syslog delivery error");
    assert_eq!(run.stderr.contains("/dev/log"), is_missing, "{run}");
}
