//! `serf xray` on real agents of both makes, and on Alertmanager. `dev/stress/xray.py` adds faults of the
//! network.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;
use villein_testing::{Folder, KEY, OTHER_KEY, installed, poll, side_by_side};

use crate::support::mixed::{mixed, no_complaints};
use crate::support::process::{Agent, Process, original, programs, three};
use crate::support::serf::{command, serf};

/// Returns the JSON of one look. Checks that the exit code goes with it.
pub(crate) fn look(words: &[&str]) -> Value {
    let run = serf(&[&["xray", "-format=json"], words].concat());
    let reply: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"));
    assert_eq!(run.code, Some(if reply["agree"] == true { 0 } else { 2 }));
    reply
}

/// Returns the kind and the member of each finding: `gone n2, frozen n3`.
pub(crate) fn findings(reply: &Value) -> String {
    let findings = reply["findings"].as_array().expect("a list").iter();
    let words = |finding: &Value| format!("{} {}", finding["kind"], finding["member"]);
    Vec::from_iter(findings.map(words))
        .join(", ")
        .replace('"', "")
}

/// Looks until all of this many members agree.
#[track_caller]
fn wait_for_agreement(words: &[&str], count: usize) {
    let agreed = format!("all agree, {count} alive\n");
    let text = || serf(&[&["xray"], words].concat()).stdout;
    poll(text, |text| text.contains(&agreed)).unwrap_or_else(|text| panic!("{text}"));
}

#[test]
fn a_hundred_looks_and_a_test_of_links_change_nothing_at_either_make() {
    let Some(original) = original() else { return };
    let key = ["-encrypt", KEY];
    let settings = [
        (&[][..], &[][..]),
        (&key, &[]),
        (&[], &["-disable-compression"]),
    ];
    side_by_side(settings, |(key, words)| {
        let words = [key, words, &["-profile=lan", "-log-level=debug"]].concat();
        let agents = mixed(&original, net!(), &words);
        agents[0].ask(&["event", "deploy", "secret-payload"]);
        let flags = [key, &[&agents[0].ip]].concat();
        for agent in &agents {
            agent.process.output.wait_for("user-event: deploy");
            let queue = |agent: &Agent| agent.stat("intent_queue") + agent.stat("event_queue");
            agent.wait_until("no gossip", queue, |&waiting| waiting == 0);
        }
        wait_for_agreement(&flags, 3);
        let state = |agent: &Agent| {
            let clocks = ["member_time", "event_time", "query_time"].map(|name| agent.stat(name));
            let mut log = agent.process.output.lines();
            log.retain(|line| !line.contains("[DEBUG]") && !line.contains("agent.ipc"));
            // The last line may have only its indentation yet.
            log.retain(|line| !line.trim().is_empty());
            (agent.members(), clocks, log)
        };
        let before = agents.each_ref().map(state);
        for _ in 0..100 {
            assert_eq!(look(&flags)["answered"], 3);
        }
        let reply = look(&[&["-links"], &flags[..]].concat());
        let links = reply["links"].as_array().expect("a list");
        let is_good = |link: &&Value| link["ok"] == true && link["way"] == "one";
        assert_eq!(links.iter().filter(is_good).count(), 6, "{reply}");
        assert_eq!(agents.each_ref().map(state), before);
        no_complaints(&agents);
        let all = serf(&[&["xray", "-all"], &flags[..]].concat()).stdout + &reply.to_string();
        assert!(
            !all.contains("secret-payload") && !all.contains(KEY),
            "{all}"
        );
    });
}

#[test]
fn a_wrong_setting_is_named_with_its_cure_after_one_member_was_asked() {
    let cases = [
        (
            &["-encrypt", KEY][..],
            &[][..],
            "is encrypted. Pass its key with",
        ),
        (
            &["-encrypt", KEY],
            &["-encrypt", OTHER_KEY],
            "has another key. Pass the key",
        ),
        (&[], &["-encrypt", KEY], "is not encrypted. Omit the key"),
        (&[], &["-label=staging"], "-label"),
    ];
    for program in programs() {
        side_by_side(cases, |(words, flags, cure)| {
            let net = net!();
            let [asked, spared] =
                [1, 2].map(|host| Agent::start_program(program.clone(), net, host, "n", words));
            let run = serf(&[&["xray"], flags, &[&asked.ip, &spared.ip]].concat());
            assert_eq!(
                (run.code, run.stdout.lines().count()),
                (Some(1), 1),
                "{run}"
            );
            assert!(run.stdout.contains(cure), "{run}");
            no_complaints(&[spared]);
        });
    }
}

#[test]
fn a_cluster_with_a_label_and_a_keyring_file_is_read() {
    let (folder, net) = (Folder::new(), net!());
    let file = folder.write("keys", &format!("[\"{KEY}\", \"{OTHER_KEY}\"]"));
    let flags = ["-label=staging", "-keyring-file", &file];
    let agent = Agent::start(net, 1, "n1", &[&flags[..], &["-tag=role=web"]].concat());
    let reply = look(&[&flags[..], &[&net.ip(2), &agent.ip]].concat());
    assert_eq!(reply["members"]["n1"]["tags"]["role"], "web");
    let nobody = serf(&["xray", &net.ip(2)]);
    assert_eq!(nobody.code, Some(1));
    assert!(
        nobody
            .stdout
            .contains("connection refused (agent down, or firewall). Check"),
        "{nobody}"
    );
}

#[test]
fn watching_names_a_killed_and_a_frozen_member_and_the_end_of_the_freeze() {
    let [frozen, _other, killed] = three(net!(), &["-profile=wan"]);
    let folder = Folder::new();
    let xray = Process::spawn(&mut command(&[
        "xray",
        "-watch=200ms",
        "-report",
        &folder.path("report"),
        "-timeout=1s",
        &killed.ip,
    ]));
    xray.output.wait_for("all agree, 3 alive");
    killed.process.signal(Signal::KILL);
    xray.output.wait_for("GONE     n3: connection refused");
    frozen.process.signal(Signal::STOP);
    xray.output
        .wait_for("FROZEN   n1: accepts connections, but gives no answer");
    frozen.process.signal(Signal::CONT);
    xray.output.wait_for("over     FROZEN n1: responding again");
    xray.end_by(Signal::INT, 2);
    // The banner outlasts what the others first thought of n3.
    assert!(
        folder
            .read("report")
            .contains("GONE n3: connection refused (agent down, or firewall)\"")
    );
}

#[test]
fn alertmanagers_are_shown_by_address_with_their_links_and_the_number_of_silences() {
    let Some(program) = installed("prometheus-alertmanager") else {
        return;
    };
    let (folder, net) = (Folder::new(), net!());
    let config = folder.write(
        "config.yml",
        "route: {receiver: none}\nreceivers: [{name: none}]",
    );
    let _peers = [1, 2, 3].map(|host| {
        let words = [
            format!("--config.file={config}"),
            format!("--storage.path={}", folder.path(&host.to_string())),
            format!("--web.listen-address={}:9093", net.ip(host)),
            format!("--cluster.listen-address={}:9094", net.ip(host)),
            format!("--cluster.peer={}:9094", net.ip(1)),
            "--cluster.reconnect-interval=200ms".to_owned(),
        ];
        Process::spawn(Command::new(&program).args(words).stderr(Stdio::null()))
    });
    let flags = ["-as=alertmanager", &net.ip(1)];
    wait_for_agreement(&flags, 3);
    let body = r#"{"matchers": [{"name": "a", "value": "b", "isRegex": false}], "createdBy": "me",
        "comment": "secret-comment", "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2200-01-01T00:00:00Z"}"#;
    let connect = || TcpStream::connect((net.ip(1), 9093));
    let mut web = poll(connect, Result::is_ok)
        .ok()
        .and_then(Result::ok)
        .expect("it listens");
    let head = "POST /api/v2/silences HTTP/1.0\r\nContent-Type: application/json";
    write!(
        web,
        "{head}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("is sent");
    let mut answer = String::new();
    web.read_to_string(&mut answer).expect("is read");
    assert!(answer.contains("silenceID"), "{answer}");
    let text = || serf(&[&["xray", "-all", "-links"], &flags[..]].concat()).stdout;
    let is_shared = |text: &String| text.contains("silences 1 (") && !text.contains("silences 0");
    let text = poll(text, is_shared).unwrap_or_else(|text| panic!("{text}"));
    assert!(text.contains(&format!("{}..3\n", net.ip(1))), "{text}");
    assert!(
        text.contains("6 links tested, 0 lost") && !text.contains("secret"),
        "{text}"
    );
}

#[test]
fn any_key_of_a_file_opens_the_cluster_and_a_bad_file_advises_no_new_key() {
    let (folder, net) = (Folder::new(), net!());
    for (host, program) in (1..).zip(programs()) {
        let agent = Agent::start_program(program, net, host, "n1", &["-encrypt", KEY]);
        for text in [
            format!("[\"{OTHER_KEY}\", \"{KEY}\"]"),
            format!("\u{feff}{KEY}\r\n"),
        ] {
            let file = folder.write("keys", &text);
            assert_eq!(look(&["-keyring-file", &file, &agent.ip])["answered"], 1);
        }
    }
    let run = serf(&[
        "xray",
        "-keyring-file",
        &folder.write("keys", "{}"),
        &net.ip(1),
    ]);
    assert!(
        run.stdout.contains("keys: expected the cluster's keys"),
        "{run}"
    );
}

#[test]
fn watching_does_not_agree_during_an_outage_and_finds_any_member_that_returns() {
    let net = net!();
    let agents = three(net, &[]);
    let xray = Process::spawn(&mut command(&[
        "xray",
        "-watch=100ms",
        "-format=json",
        &agents[0].ip,
    ]));
    xray.output.wait_for("\"answered\":3");
    drop(agents);
    xray.output.wait_for("no member answers");
    let _returned = Agent::start(net, 13, "new", &[]);
    xray.output.wait_for("\"new\"");
    for line in xray.output.text().lines() {
        assert!(
            !(line.contains("\"answered\":0") && line.contains("\"agree\":true")),
            "{line}"
        );
    }
}

#[test]
fn watching_reports_the_members_that_only_a_returning_outsider_does_not_list() {
    let (net, key) = (net!(), format!("-encrypt={KEY}"));
    let [one, two, three] = three(net, &[&key]);
    let xray = Process::spawn(&mut command(&["xray", "-watch=100ms", &key, &one.ip]));
    xray.output.wait_for("all agree, 3 alive");
    // Scans between the three ends would already report n2, and a finding is printed only once.
    xray.signal(Signal::STOP);
    drop((one, two, three));
    xray.signal(Signal::CONT);
    xray.output.wait_for("no member answers");
    let _rekeyed = Agent::start(net, 11, "n1", &["-encrypt", OTHER_KEY]);
    let _outsider = Agent::start(net, 13, "n3", &[&key]);
    xray.output.wait_until("n1 and n2 are missed", |text| {
        let is_missed = |name: &str| {
            let has_finding = |it: &str| it.contains(name) && it.contains("do not list it");
            text.lines().any(has_finding)
        };
        is_missed(" n1") && is_missed(" n2")
    });
    let text = xray.end_by(Signal::INT, 2);
    assert!(!text.contains("all agree, 1 alive"), "{text}");
}

#[test]
fn watching_tells_a_restart_between_two_scans_from_a_prune() {
    side_by_side([(false, 2), (true, 0)], |(is_pruned, code)| {
        let net = net!();
        let mut one = Agent::start(net, 11, "n1", &[]);
        let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
        let xray = Process::spawn(&mut command(&[
            "xray",
            "-watch=100ms",
            "-format=json",
            &one.ip,
        ]));
        xray.output.wait_for("\"answered\":2");
        // Until the join intent of n2 arrives, n1 has the member clock of a new process.
        one.wait_until("a join", |one| one.stat("member_time"), |&time| time > 1);
        drop(two);
        one.wait_for_members("n1 alive, n2 failed");
        xray.signal(Signal::STOP);
        if is_pruned {
            one.ask(&["force-leave", "-prune", "n2"]);
        } else {
            drop(one);
            one = Agent::start(net, 11, "n1", &[]);
        }
        one.wait_for_members("n1 alive");
        let scans = xray.output.lines().len();
        xray.signal(Signal::CONT);
        xray.output
            .wait_until("more scans", |text| text.lines().count() > scans + 4);
        xray.end_by(Signal::INT, code);
    });
}

#[test]
fn an_agent_at_the_advertised_address_of_another_is_not_taken_for_it() {
    for program in programs() {
        let net = net!();
        // n1 listens at the address that n2 advertises.
        let advertise = |host| format!("-advertise={}", net.ip(host));
        let n1 = Agent::start_program(program, net, 1, "n1", &["-profile=wan", &advertise(3)]);
        let _n2 = Agent::start(
            net,
            2,
            "n2",
            &["-profile=wan", &advertise(1), "-join", &n1.ip],
        );
        n1.wait_for_members("n1 alive, n2 alive");
        let reply = look(&[&n1.ip]);
        assert_eq!(reply["members"]["n2"]["answer"], "replaced", "{reply}");
        assert!(findings(&reply).contains("gone n2"), "{reply}");
    }
}
