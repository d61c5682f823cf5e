//! A full disk, then a read-only one. The agent stays a member, logs the failure once, and recovers
//! by itself.

use rustix::process::Signal;
use villein_testing::{KEY, THIRD_KEY, wait_until};

use crate::support::namespaces::SmallDisk;
use crate::support::process::{Agent, Net, Program};

/// A key of 16 bytes.
const SHORT_KEY: &str = "Dw4NDAsKCQgHBgUEAwIBAA==";

const TROUBLE: &str = "[ERR] serf: Failed to update snapshot: ";
const RECOVERY: &str = "[INFO] serf: the snapshot is written again";

fn start(disk: &SmallDisk, net: Net) -> Agent {
    let [tags, keyring, snapshot] = ["tags", "keyring", "snapshot"].map(|name| disk.path(name));
    let words = [
        "-tags-file",
        &tags,
        "-keyring-file",
        &keyring,
        "-snapshot",
        &snapshot,
    ];
    Agent::spawn(net, 21, "t1", &words, |line| {
        disk.spawn(Program::Ours.command(line))
    })
    .up()
}

/// Runs a command that must fail. Returns its stdout and stderr.
fn refused(agent: &Agent, words: &[&str]) -> String {
    let run = agent.run(words);
    assert_eq!(run.code, Some(1), "{words:?}");
    run.stdout + &run.stderr
}

fn assert_refused(agent: &Agent, why: &str) {
    for words in [
        &["tags", "-set", "lost=1"],
        &["keys", "-install", SHORT_KEY],
    ] {
        let text = refused(agent, words);
        assert!(text.contains(why), "{words:?}: {text}");
    }
    // The keys in use now differ from the file, although nobody has edited it.
    let output = &agent.process.output;
    let from = output.text().len();
    agent.process.signal(Signal::HUP);
    output.wait_until("the reload", |text| text[from..].contains("reloaded"));
    assert!(!output.text().contains("edited"), "{}", output.text());
}

#[test]
fn a_full_disk_and_one_that_cannot_be_written_are_lived_through() {
    let net = net!();
    let Some(disk) = SmallDisk::new(16) else {
        return;
    };
    disk.run(&format!("echo '[\"{KEY}\"]' >keyring"));
    // The snapshot fills 4,081 of its first page's 4,096 bytes, so it soon needs a second page.
    disk.run("printf 'clock: 0\\n#%04070d\\n' 0 >snapshot");
    let one = start(&disk, net);
    let two = Agent::start(net, 22, "t2", &["-encrypt", KEY, "-join", &one.ip]);
    one.ask(&["tags", "-set", "kept=1"]);
    one.wait_for_members("t1 alive, t2 alive");
    let output = &one.process.output;

    disk.run("cat /dev/zero >fill 2>/dev/null || true");
    // Records that fit into the allocated page are still written. The first one beyond it fails.
    let mut client = one.client();
    wait_until(|| {
        client.event("grow", "");
        output.text().contains(TROUBLE)
    });
    assert!(
        output.text().contains("no space left on device\n"),
        "{}",
        output.text()
    );
    assert_refused(&one, "no space left on device");
    // The agent has closed the snapshot after the failure. An open file would prevent the remount
    // as read-only. Without the source, `mount` would pass on a `uid` that an ordinary user's
    // namespace does not have.
    disk.run("mount -o remount,ro tmpfs .");
    assert_refused(&one, "read-only file system");
    for number in 0..3 {
        one.ask(&["event", &format!("unheard-{number}")]);
    }
    assert_eq!(two.members(), "t1 alive, t2 alive");
    assert!(
        !one.ask(&["members"]).contains("lost="),
        "what is refused is not done"
    );

    disk.run("mount -o remount,rw tmpfs . && rm fill");
    one.ask(&["tags", "-set", "healed=1"]);
    one.ask(&["keys", "-install", SHORT_KEY]);
    output.wait_for(RECOVERY);
    assert_eq!(
        output.text().matches(TROUBLE).count(),
        1,
        "it is said once: {}",
        output.text()
    );
    assert_eq!(
        output.text().matches(RECOVERY).count(),
        1,
        "{}",
        output.text()
    );
    assert_eq!(two.members(), "t1 alive, t2 alive");
    assert!(
        !two.process.output.text().contains("EventMemberFailed"),
        "{}",
        two.process.output.text()
    );
    let event_time = one.stat("event_time");
    let known = |text: &str| text.contains(&format!("event-clock: {}\n", event_time - 1));
    one.wait_until(
        "the last event in the snapshot",
        |_| disk.read("snapshot"),
        |text| known(text),
    );

    // Dropping an agent kills it.
    drop(one);
    let one = start(&disk, net);
    one.wait_for_members("t1 alive, t2 alive");
    assert!(
        one.ask(&["members", "-name", "t1"])
            .ends_with("  healed=1,kept=1\n"),
        "{}",
        disk.read("tags")
    );
    assert!(
        one.stat("event_time") >= event_time,
        "{}",
        disk.read("snapshot")
    );
    let keys: Vec<String> = serde_json::from_str(&disk.read("keyring")).expect("JSON");
    assert_eq!(keys, [KEY, SHORT_KEY]);
}

/// Containers can have files that a rename cannot replace, such as bind mounts. HashiCorp's Serf
/// writes all files in place, so it can update them.
#[test]
fn a_file_that_cannot_be_replaced_is_written_where_it_is() {
    let net = net!();
    let Some(disk) = SmallDisk::new(64) else {
        return;
    };
    // A rename cannot replace a mount point.
    disk.run(r#"echo '{"role": "a tag that is longer than what comes after it"}' >tags && mount --bind tags tags"#);
    // No file can be created in a read-only directory.
    disk.run(&format!(
        "mkdir closed && echo '[\"{KEY}\"]' >open && mount -t tmpfs none closed && touch closed/keyring"
    ));
    disk.run("mount --bind open closed/keyring && mount -o remount,ro tmpfs closed");
    let (tags, keyring) = (disk.path("tags"), disk.path("closed/keyring"));
    let words = ["-tags-file", &tags, "-keyring-file", &keyring];
    let one = Agent::spawn(net, 21, "t1", &words, |line| {
        disk.spawn(Program::Ours.command(line))
    })
    .up();
    one.ask(&["tags", "-set", "a=1", "-delete", "role"]);
    assert_eq!(disk.read("tags"), "{\n  \"a\": \"1\"\n}");
    one.ask(&["keys", "-install", SHORT_KEY]);
    let wanted = format!("[\n  \"{KEY}\",\n  \"{SHORT_KEY}\"\n]");
    assert_eq!(
        (disk.read("closed/keyring"), disk.read("open")),
        (wanted.clone(), wanted)
    );

    // A change is refused if the file itself is read-only, too.
    disk.run("mount -o remount,ro,bind closed/keyring");
    let text = refused(&one, &["keys", "-install", THIRD_KEY]);
    assert!(
        text.contains(&format!(
            "Failed to write keyring file: open {keyring}.new: read-only file system"
        )),
        "{text}"
    );
}
