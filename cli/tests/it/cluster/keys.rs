//! `keys -status` and `keys -rotate` on real clusters.

use std::fs;

use rustix::process::Signal;
use villein_core::Key;
use villein_testing::{Folder, KEY as OLD, THIRD_KEY as NEW};

use crate::support::process::{
    Agent, Net, Program, original, three, wait_for_members, with_each_program,
};
use crate::support::serf::{Finished, command, serf};

fn shown(text: &str) -> String {
    let fingerprint = |key| Key::from_base64(key).expect("a key").fingerprint();
    let text = text.replace(OLD, "OLD").replace(NEW, "NEW");
    text.replace(&format!("  {}  ", fingerprint(OLD)), "  OLD  ")
        .replace(&format!("  {}  ", fingerprint(NEW)), "  NEW  ")
        .replace(&format!("{:?}", fingerprint(OLD)), "\"fingerprint of OLD\"")
        .replace(&format!("{:?}", fingerprint(NEW)), "\"fingerprint of NEW\"")
}

/// Runs a command that may fail. Returns its exit code and output.
fn run(agent: &Agent, words: &[&str]) -> (Option<i32>, String) {
    let run = agent.run(words);
    (run.code, shown(&run.stdout))
}

/// Starts three agents with keyring files. Returns them and the folder of the files.
fn keyed(net: Net) -> ([Agent; 3], Folder) {
    let folder = Folder::new();
    let first = net.ip(11);
    let start = |host: u8, name: &str| {
        let path = folder.write(name, &format!("[\"{OLD}\"]"));
        Agent::start(
            net,
            host,
            name,
            &["-keyring-file", &path, "-retry-join", &first],
        )
    };
    let agents = [start(11, "n1"), start(12, "n2"), start(13, "n3")];
    wait_for_members(&agents, "n1 alive, n2 alive, n3 alive");
    (agents, folder)
}

/// Writes a keyring file with the old key, and returns the flag for it.
fn old_keyring(folder: &Folder, name: &str) -> String {
    format!(
        "-keyring-file={}",
        folder.write(name, &format!("[\"{OLD}\"]"))
    )
}

/// Puts a directory in the place of a file, so that not even root can write it.
fn make_unwritable(path: &str) {
    fs::remove_file(path).expect("it is ours");
    fs::create_dir(path).expect("it is ours");
}

fn keyring(folder: &Folder, name: &str) -> Vec<String> {
    serde_json::from_str(&folder.read(name)).expect("JSON")
}

#[test]
fn a_rotation_leaves_the_new_key_alone_and_says_how_it_goes_on() {
    let ([one, two, _three], folder) = keyed(net!());
    one.ask(&["keys", "-install", NEW]);
    insta::assert_snapshot!("keys_status", shown(&two.ask(&["keys", "-status"])));
    insta::assert_snapshot!(
        "keys_status_json",
        shown(&two.ask(&["keys", "-status", "-format", "json"]))
    );
    let rotate = ["keys", "-rotate", NEW, "-grace", "0s"];
    insta::assert_snapshot!("keys_rotated", shown(&two.ask(&rotate)));
    for name in ["n1", "n2", "n3"] {
        assert_eq!(keyring(&folder, name), [NEW], "{name}");
    }
    assert!(one.ask(&["info"]).contains("\tkey_budget = 0.00 % ("));
    let again = shown(&one.ask(&[&rotate[..], &["-format", "json"]].concat()));
    assert_eq!(
        again.split_whitespace().collect::<String>(),
        r#"{"nodes":3,"removed":0}"#,
        "nothing is left to do"
    );
}

/// A response has room for about twenty keys. The new key is not among them, and the rest appears
/// only after others are removed. Removals that succeed need no patience, however long they take.
#[test]
fn a_rotation_removes_more_keys_than_fit_into_an_answer() {
    let folder = Folder::new();
    let many: Vec<String> = (0..30)
        .map(|byte| Key::new(&[byte; 32]).expect("32 bytes").to_base64())
        .collect();
    let path = folder.write("keyring", &serde_json::to_string(&many).expect("JSON"));
    let one = Agent::start(net!(), 11, "n1", &["-keyring-file", &path]);
    let status = one.ask(&["keys", "-status"]);
    let shown = status.matches("  installed\n").count() + 1;
    assert!(shown < 30, "{status}");
    let words = format!("  truncated key list response, showing first {shown} of 30 keys\n");
    assert!(status.ends_with(&words), "{status}");
    let list = one.run(&["keys", "-list"]);
    assert!(
        list.code == Some(0) && list.stderr.contains(words.trim()),
        "{list}"
    );

    let text = one.ask(&["keys", "-rotate", NEW, "-grace", "0s", "-patience", "0s"]);
    assert_eq!(
        text.matches("==> Installing the new key").count(),
        1,
        "{text}"
    );
    assert!(
        text.ends_with("==> Rotated: 1 member has only this key; 30 other keys were removed\n"),
        "{text}"
    );
    assert_eq!(keyring(&folder, "keyring"), [NEW]);
}

#[test]
fn a_key_is_not_used_as_long_as_somebody_who_failed_could_not_come_back() {
    let net = net!();
    let ([one, two, three], folder) = keyed(net);
    drop(three);
    let (code, text) = run(
        &one,
        &["keys", "-rotate", NEW, "-grace", "0s", "-patience", "0s"],
    );
    // At this point the first agent may list n3 as alive or as failed, so the reason varies.
    assert!(
        code == Some(1) && text.contains("==> Installing the new key: "),
        "{text}"
    );
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 failed");
    let (code, text) = run(&one, &["keys", "-rotate", NEW, "-grace", "0s"]);
    assert_eq!(code, Some(1), "{text}");
    insta::assert_snapshot!("keys_not_rotated", text);
    let words = ["-keyring-file", &folder.path("n3"), "-retry-join", &one.ip];
    let three = Agent::start(net, 13, "n3", &words);
    wait_for_members([&one, &two, &three], "n1 alive, n2 alive, n3 alive");
    let text = shown(&one.ask(&["keys", "-rotate", NEW, "-grace", "0s"]));
    assert!(
        text.ends_with("==> Rotated: 3 members have only this key; 1 other key was removed\n"),
        "{text}"
    );
    let status = shown(&three.ask(&["keys", "-status", "-format", "json"]));
    assert!(!status.contains("OLD"), "{status}");
}

#[test]
fn a_rotation_needs_one_key_that_is_one_and_a_keyring() {
    let [one, ..] = &three(net!(), &[]);
    let (code, text) = run(one, &["keys", "-rotate", "c2hvcnQ="]);
    assert_eq!(
        (code, text.as_str()),
        (
            Some(1),
            "Error rotating keys: key size must be 16, 24 or 32 bytes\n"
        )
    );
    let (code, text) = run(one, &["keys", "-rotate", NEW, "-use", NEW]);
    assert_eq!(
        (code, text.as_str()),
        (
            Some(1),
            "-rotate and -status cannot be combined with other operations\n"
        )
    );
    let (code, text) = run(one, &["keys", "-rotate", NEW, "-grace", "-1s"]);
    assert_eq!(
        (code, text.as_str()),
        (Some(1), "-grace must not be negative\n")
    );
    let (code, text) = run(one, &["keys", "-status"]);
    assert_eq!(code, Some(1));
    insta::assert_snapshot!("keys_status_without", text);
    let (code, text) = run(one, &["keys", "-rotate", NEW]);
    assert_eq!((code, text.lines().count()), (Some(1), 2), "{text}");
    assert!(text.contains("To enable encryption"), "{text}");
}

/// An agent of HashiCorp's Serf takes part in a rotation, but cannot report the keys of each
/// member.
#[test]
fn members_of_the_original_rotate_too() {
    let Some(original) = original() else { return };
    let net = net!();
    let key = serf(&["keygen"]).stdout;
    let folder = Folder::new();
    let ours = Agent::start(net, 11, "n1", &[&old_keyring(&folder, "n1")]);
    let joining = ["-encrypt", OLD, "-join", &ours.ip];
    let theirs = Agent::start_program(original, net, 12, "n2", &joining);
    wait_for_members([&ours, &theirs], "n1 alive, n2 alive");
    let (code, text) = run(&theirs, &["keys", "-status"]);
    let why = "Unsupported command: only a Villein agent can list the keys of each member";
    assert_eq!(
        (code, text.lines().last()),
        (
            Some(1),
            Some(format!("Failed to gather member keys: {why}").as_str())
        )
    );
    ours.ask(&["keys", "-rotate", key.trim(), "-grace", "0s"]);
    let fingerprint = Key::from_base64(key.trim()).expect("a key").fingerprint();
    let status = ours.ask(&["keys", "-status"]).replace(&fingerprint, "KEY");
    assert!(
        status.ends_with("\n\nn1  KEY  primary\nn2  KEY  primary\n"),
        "{status}"
    );
}

/// Follows the procedure for a leaked key in SECURITY.md.
#[test]
fn a_leaked_key_is_replaced_by_files_and_whoever_has_it_does_not_learn_the_new_one() {
    let net = net!();
    let folder = Folder::new();
    let [first, second] = [net.ip(11), net.ip(12)];
    let start = |host: u8, name: &str, ring: &[&str]| {
        let path = folder.write(name, &serde_json::to_string(ring).expect("JSON"));
        let files = [
            "-disable-key-queries",
            "-keyring-file",
            &path,
            "-retry-join",
            &first,
            "-retry-join",
            &second,
        ];
        Agent::start(net, host, name, &files)
    };
    let mut agents = vec![start(11, "n1", &[OLD]), start(12, "n2", &[OLD])];
    for ring in [&[OLD, NEW][..], &[NEW, OLD], &[NEW]] {
        for (at, host, name) in [(0, 11, "n1"), (1, 12, "n2")] {
            agents.remove(at).process.signal(Signal::KILL);
            agents.insert(at, start(host, name, ring));
            for agent in &agents {
                // The thief may still be listed.
                let are_both_alive = |members: &String| members.contains("n1 alive, n2 alive");
                agent.wait_until("both agents are alive", Agent::members, are_both_alive);
            }
        }
        if ring.first() == Some(&OLD) {
            let thief = Agent::start(net, 13, "thief", &["-encrypt", OLD, "-join", &first]);
            let (_, text) = run(&thief, &["keys", "-status"]);
            assert!(
                text.contains("disable_key_queries") && !text.contains("NEW"),
                "{text}"
            );
            thief.ask(&["leave"]);
        } else {
            let refused = Agent::launch(
                Program::Ours,
                net,
                13,
                "thief",
                &["-encrypt", OLD, "-join", &first],
            );
            assert_eq!(
                refused.process.end().0,
                Some(1),
                "the leaked key opens no answer"
            );
        }
    }
}

#[test]
fn an_agent_can_keep_its_keys_to_itself() {
    let net = net!();
    let words = ["-encrypt", OLD];
    let one = Agent::start(net, 11, "n1", &words);
    let two = Agent::start(
        net,
        12,
        "n2",
        &[&words[..], &["-disable-key-queries", "-join", &one.ip]].concat(),
    );
    one.wait_for_members("n1 alive, n2 alive");
    let why = "key queries are disabled on this node (disable_key_queries)";
    for words in [["keys", "-install", NEW], ["keys", "-list", "-format=text"]] {
        let (code, text) = run(&one, &words);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains(&format!("\nfailed:  n2  {why}\n")), "{text}");
    }
    let line = "[WARN] serf: Refused install-key query from 'n1': disable_key_queries is set\n";
    two.process.output.wait_for(line);
}

#[test]
fn a_rotation_does_not_switch_while_a_member_cannot_save_the_key() {
    with_each_program(|program| {
        let (net, folder) = (net!(), Folder::new());
        let path = folder.write("n2", &format!("[\"{OLD}\"]"));
        let one = Agent::start(net, 11, "n1", &[&old_keyring(&folder, "n1")]);
        let flags = ["-keyring-file", &path, "-join", &one.ip];
        let two = Agent::start_program(program, net, 12, "n2", &flags);
        wait_for_members([&one, &two], "n1 alive, n2 alive");
        make_unwritable(&path);
        for _ in 0..2 {
            let (code, text) = run(&one, &["keys", "-rotate", NEW, "-grace=0s", "-patience=0s"]);
            assert!(
                code == Some(1) && text.contains("could not install the new key on n2"),
                "{text}"
            );
            let (_, status) = run(&one, &["keys", "-status"]);
            assert_eq!(status.matches("OLD  primary").count(), 2, "{status}");
        }
        fs::remove_dir(&path).expect("it is ours");
        one.ask(&["keys", "-rotate", NEW, "-grace=0s"]);
        assert_eq!(keyring(&folder, "n2"), [NEW]);
    });
}

#[test]
fn an_agent_without_a_keyring_file_stops_a_rotation_but_not_its_steps() {
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[&old_keyring(&folder, "n1")]);
    let two = Agent::start(net, 12, "n2", &["-encrypt", OLD, "-join", &one.ip]);
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    let (code, text) = run(&one, &["keys", "-rotate", NEW]);
    assert!(
        code == Some(1) && text.contains("lock them out: n2."),
        "{text}"
    );
    assert_eq!(keyring(&folder, "n1"), [OLD]);
    for (flag, key) in [("-install", NEW), ("-use", NEW), ("-remove", OLD)] {
        one.ask(&["keys", flag, key]);
    }
    // Nothing is left to change.
    one.ask(&["keys", "-rotate", NEW]);
}

#[test]
fn agents_that_share_a_keyring_file_all_save_each_change() {
    let folder = Folder::new();
    let agents = three(net!(), &[&old_keyring(&folder, "shared")]);
    for [old, new] in [[OLD, NEW], [NEW, OLD]] {
        for (flag, key) in [("-install", new), ("-use", new), ("-remove", old)] {
            agents[0].ask(&["keys", flag, key]);
        }
        assert_eq!(keyring(&folder, "shared"), [new]);
    }
    assert_eq!(fs::read_dir(folder.path("")).expect("exists").count(), 1);
}

#[test]
fn use_and_remove_name_the_failed_members_that_they_lock_out() {
    let ([one, _two, down], folder) = keyed(net!());
    drop(down);
    one.wait_for_members("n1 alive, n2 alive, n3 failed");
    assert_eq!(one.run(&["keys", "-use", NEW]).stderr, "", "all refuse it");
    one.ask(&["keys", "-install", NEW]);
    for words in [["keys", "-use", NEW], ["keys", "-remove", OLD]] {
        let run = one.run(&words);
        assert!(
            run.code == Some(0) && run.stderr.contains("this key: n3."),
            "{run}"
        );
    }
    make_unwritable(&folder.path("n1"));
    make_unwritable(&folder.path("n2"));
    let run = one.run(&["keys", "-use", NEW]);
    assert!(run.code == Some(1) && run.stderr.contains("n3"), "{run}");
}

#[test]
fn keys_are_read_from_standard_input() {
    let folder = Folder::new();
    let old = Key::new(&[1; 32]).expect("32 bytes").to_base64();
    let path = folder.write("keyring", &format!("[{old:?}]"));
    let agent = Agent::start(net!(), 11, "n1", &["-keyring-file", &path]);
    for (flag, input, code, keys) in [
        ("-rotate=-", String::new(), 1, vec![&*old]),
        ("-rotate=-", format!("{NEW}\n{old}\n"), 1, vec![&old]),
        ("-install=-", format!("[{NEW:?}]"), 1, vec![&old]),
        (
            "-install=-",
            format!("\u{feff}\r\n {NEW}\r\n"),
            0,
            vec![&old, NEW],
        ),
        ("-use=-", NEW.to_owned(), 0, vec![NEW, &old]),
        ("-remove=-", format!("{old}\n"), 0, vec![NEW]),
        ("-rotate=-", format!("{old}\n"), 0, vec![&old]),
    ] {
        let words = ["keys", flag, "-grace=0s", "-rpc-addr", &agent.rpc_addr];
        let stdin = fs::File::open(folder.write("input", &input)).unwrap();
        let run = Finished::of(&words, command(&words).stdin(stdin).output().unwrap());
        assert_eq!(run.code, Some(code), "{run}");
        assert!(!run.to_string().contains(NEW), "{run}");
        assert_eq!(keyring(&folder, "keyring"), keys, "{run}");
    }
}

#[test]
fn a_rotation_waits_for_a_member_that_has_just_left_and_then_names_it() {
    let ([one, _two, three], _folder) = keyed(net!());
    three.ask(&["leave"]);
    one.wait_for_members("n1 alive, n2 alive, n3 left");
    let run = one.run(&[
        "keys",
        "-rotate",
        NEW,
        "-grace=0s",
        "-patience=2s",
        "-format=json",
    ]);
    assert_eq!(run.code, Some(0), "{run}");
    for text in ["Waiting up to 2s", "Not running: n3."] {
        assert!(run.stderr.contains(text), "{run}");
    }
}

#[test]
fn a_rotation_names_the_hosts_that_only_the_snapshot_has() {
    let (net, folder) = (net!(), Folder::new());
    let two = Agent::start(net, 12, "n2", &[&old_keyring(&folder, "n2")]);
    let snapshot = folder.write("snapshot", &format!("alive: n3 {}:7946\n", net.ip(13)));
    let keyring = old_keyring(&folder, "n1");
    let flags = [&keyring, "-snapshot", &snapshot, "-join", &two.ip];
    let one = Agent::start(net, 11, "n1", &flags);
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    let text = one.ask(&["keys", "-rotate", NEW, "-grace=0s"]);
    let (before_switch, _) = text.split_once("Switching").expect("it switches");
    assert!(
        before_switch.contains("Not seen since this agent started: n3."),
        "{text}"
    );
}
