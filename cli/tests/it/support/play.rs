//! Replay of commands that were captured from HashiCorp's Serf, with comparison of the output.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rustix::process::Signal;
use villein_testing::Folder;

use crate::support::process::{Net, Process, Program};
use crate::support::serf::{
    Finished, transcript, without_help, without_hints, without_own_commands,
};

pub(crate) const MEMBER_JOIN: &str = "[INFO] agent: Received event: member-join\n";

/// Transcripts whose output differs on purpose, with the reason. Snapshots contain our output.
pub(crate) const DIFFERENCES: [(&str, &str); 18] = [
    ("agent-tags-conflict", "ours also names the cure"),
    ("agent-bad-handler", "ours also lists the valid events"),
    ("agent-bad-keylen", "ours also names the cure"),
    ("agent-bad-profile", "ours also names the cure"),
    ("agent-key-conflict", "ours also names the cure"),
    (
        "agent-n2-joined",
        "a handler that is a shell is warned of while gossip is not encrypted",
    ),
    (
        "agent-name-conflict",
        "Debian's spelling of \"quiting\"; upstream's text is ours",
    ),
    (
        "agent-snapshot-rejoin-flag",
        "ours says where in the snapshot; an incarnation that is kept needs no refuting",
    ),
    (
        "agent-tags-file-sighup",
        "a hangup takes no tags away, so there is nothing to tell of",
    ),
    (
        "members-detailed",
        "what each member understands of the gossip stands behind its protocol",
    ),
    ("agent-unknown-key", "ours also names the line"),
    (
        "info-encrypted",
        "no goroutines: one thread; the version is ours",
    ),
    (
        "info-text",
        "no goroutines: one thread; the version is ours",
    ),
    (
        "info-json",
        "no goroutines: one thread; the version is ours",
    ),
    (
        "snapshot-after-kill",
        "the incarnation is kept in a line that the original passes over",
    ),
    (
        "snapshot-after-leave",
        "the incarnation is kept in a line that the original passes over",
    ),
    (
        "tags-file-after-sighup",
        "a hangup takes no tags away (U-54)",
    ),
    ("tags-toobig", "ours says what each tag takes"),
];

/// Transcripts that differ only because they name the program and its version.
const OTHER_PROGRAM: [&str; 1] = ["version"];

/// A command from `index.tsv`, with its exit code.
pub(crate) struct Row {
    code: Option<i32>,
    words: Vec<String>,
}

pub(crate) fn index() -> BTreeMap<String, Row> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/transcripts/index.tsv");
    let text = fs::read_to_string(path).expect("the index");
    let row = |line: &str| {
        let [name, code, command] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        (
            name.to_owned(),
            Row {
                code: code.parse().ok(),
                words: words(command),
            },
        )
    };
    text.lines().map(row).collect()
}

/// Splits a command line that `printf %q` has quoted. Omits the program's name and any note after
/// the command.
fn words(command: &str) -> Vec<String> {
    let command = command.split("   # ").next().unwrap_or_default();
    let (mut words, mut chars) = (vec![String::new()], command.chars());
    while let Some(char) = chars.next() {
        match (char, words.last_mut()) {
            ('\\', Some(word)) => word.extend(chars.next()),
            (' ', _) => words.push(String::new()),
            (char, Some(word)) => word.push(char),
            (_, None) => {}
        }
    }
    words.split_off(1)
}

/// A replay of one part of the capture, with its own addresses and directory.
pub(crate) struct Play {
    pub(crate) net: Net,
    pub(crate) folder: Folder,
    index: BTreeMap<String, Row>,
    played: RefCell<BTreeSet<String>>,
}

impl Play {
    /// Checks that exactly the transcripts of `part` were replayed.
    pub(crate) fn finish(self, part: &[&str]) {
        let part: BTreeSet<String> = part.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(self.played.into_inner(), part);
    }

    pub(crate) fn new(net: Net) -> Self {
        Self {
            net,
            folder: Folder::new(),
            index: index(),
            played: RefCell::default(),
        }
    }

    /// Returns the arguments of a transcript's command, with our addresses and directory.
    fn words(&self, name: &str) -> Vec<String> {
        let row = self
            .index
            .get(name)
            .unwrap_or_else(|| panic!("{name} is not in the index"));
        let prefix = self.net.ip(0);
        let here = |word: &String| {
            word.replace("127.0.0.", &prefix[..prefix.len() - 1])
                .replace("/tmp/w/", &self.folder.path(""))
        };
        row.words.iter().map(here).collect()
    }

    /// Starts the agent of a transcript.
    pub(crate) fn launch(&self, name: &str) -> Process {
        let words = self.words(name);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Process::spawn(
            Program::Ours
                .command(&words)
                .current_dir(self.folder.path("")),
        )
    }

    /// Runs the commands of transcripts against n1, one after the other.
    pub(crate) fn run(&self, names: &[&str]) {
        for name in names {
            let words = self.words(name);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let run = Program::Ours.client(&format!("{}:7373", self.net.ip(11)), &words);
            self.check(name, &run);
        }
    }

    /// Runs the agents of transcripts that end by themselves.
    pub(crate) fn end(&self, names: &[&str]) {
        for name in names {
            let (code, text) = self.launch(name).end();
            self.same(name, &text, code);
        }
    }

    /// Runs the agent of a transcript, interrupts it after its first member event, and compares the
    /// output.
    pub(crate) fn interrupt(&self, name: &str) {
        let agent = self.launch(name);
        agent.output.wait_for(MEMBER_JOIN);
        agent.signal(Signal::INT);
        let (code, text) = agent.end();
        self.same(name, &text, code);
    }

    /// Compares a command's stdout and stderr with the transcript.
    fn check(&self, name: &str, run: &Finished) {
        let theirs = fs::exists(format!(
            "{}/tests/transcripts/{name}.err.txt",
            env!("CARGO_MANIFEST_DIR")
        ));
        let theirs = if theirs.expect("a directory") {
            transcript(&format!("{name}.err"))
        } else {
            String::new()
        };
        // Serf says nothing about a name that no member has, and about an invalid regular
        // expression.
        let is_hint = |line: &str| {
            line == "No member has the name 'nosuch'\n"
                || line.starts_with("Invalid regular expression in ")
        };
        let stderr = without_own_commands(&without_hints(&run.stderr));
        let ours: String = stderr
            .split_inclusive('\n')
            .filter(|line| !is_hint(line))
            .collect();
        assert_eq!(
            alike(&ours, &theirs),
            without_prose(&theirs),
            "{name}, stderr"
        );
        self.same(name, alike(&run.stdout, &transcript(name)), run.code);
    }

    /// Compares an output and an exit code with the transcript's.
    pub(crate) fn same(&self, name: &str, ours: &str, code: Option<i32>) {
        // An agent that loses the vote on its name exits with 1, so that its supervisor restarts
        // it.
        let wanted = if name == "agent-name-conflict" {
            Some(1)
        } else {
            self.index[name].code
        };
        assert!(
            wanted.is_none() || wanted == code,
            "{name} ended with {code:?}:\n{ours}"
        );
        self.like(name, ours, &transcript(name));
    }

    /// Compares an output with the transcript, or with a snapshot if it differs on purpose.
    pub(crate) fn like(&self, name: &str, ours: &str, theirs: &str) {
        self.played.borrow_mut().insert(name.to_owned());
        let ours = self.canonical(name, ours);
        let theirs = self.canonical(name, without_prose(theirs));
        if DIFFERENCES.iter().any(|(known, _)| *known == name) {
            assert_ne!(ours, theirs, "{name} differs no more");
            insta::assert_snapshot!(format!("transcript_{name}"), ours);
        } else if OTHER_PROGRAM.contains(&name) {
            assert_ne!(ours, theirs, "{name}");
        } else {
            assert_eq!(ours, theirs, "{name}");
        }
    }

    /// Returns an output without what varies between runs, such as times, ports and estimates.
    /// Lines are sorted, except in most agent logs. Log lines that depend on a race are left out.
    fn canonical(&self, name: &str, text: &str) -> String {
        let text = self
            .net
            .normalised(text)
            .replace(&self.folder.path(""), "/tmp/w/");
        if name.starts_with("agent") {
            const RACES: [&str; 3] = [
                "agent: Received event: member-leave",
                "agent: Serf shutdown detected, quitting",
                // Another member may probe a restarted agent before its own first contact succeeds.
                "it probes this agent, which lists no live member there",
            ];
            // Attempts to reach join targets and failed members come at random times.
            const RECONNECT: &str = "serf: attempting reconnect to ";
            // Serf has only one encoding, and does not know its contact.
            const OURS: [&str; 3] = [
                "agent: switching the gossip encoding",
                "serf: Contact changed to ",
                "serf: Learned of failed members from ",
            ];
            // These lines report the speed of the machine.
            const LOAD: [&str; 2] = [
                " slow, execution exceeding ",
                "process was paused or too busy",
            ];
            let said = |line: &&str| {
                !RACES.iter().any(|race| line.ends_with(race))
                    && !line.contains(RECONNECT)
                    && !OURS.iter().chain(&LOAD).any(|part| line.contains(part))
            };
            let mut lines: Vec<String> = text.lines().filter(said).map(without_chance).collect();
            if name == "agent-n2-joined" {
                // The order of two events, the number of suspicions of n3, and the last lines vary
                // between runs.
                let chance = [" memberlist: ", "Accepted client", "event: member-reap"];
                lines.retain(|line| !chance.iter().any(|part| line.contains(part)));
                lines.sort();
                lines.dedup();
            }
            // The number of conflict messages before the vote ends varies, so repeated lines are
            // dropped.
            let mut told = BTreeSet::new();
            lines.retain(|line| {
                !line.contains(" conflict") && !line.contains(" Conflicting ")
                    || told.insert(line.clone())
            });
            return lines.join("\n");
        }
        let mut lines: Vec<String> = text.lines().map(canonical_line).collect();
        lines.sort();
        lines.join("\n")
    }
}

/// Marker in the capture in place of help text.
const PROSE: &str = "\n[help prose removed by make.sh: a re-implementation writes its own]\n";

/// Returns a captured text without the marker for help.
fn without_prose(text: &str) -> &str {
    text.trim_suffix(PROSE)
}

/// Returns our text without its help, if the capture has the marker for help.
fn alike<'a>(ours: &'a str, theirs: &str) -> &'a str {
    if theirs.ends_with(PROSE) {
        without_help(ours)
    } else {
        ours
    }
}

/// Replaces the address of a client and the line number in a snapshot, because both vary between
/// runs.
fn without_chance(line: &str) -> String {
    for (start, shown) in [
        ("Accepted client: ", "ADDRESS"),
        ("(line ", "N of the snapshot)"),
    ] {
        if let Some((before, _)) = line.split_once(start) {
            return format!("{before}{start}{shown}");
        }
    }
    line.to_owned()
}

pub(crate) fn canonical_line(line: &str) -> String {
    let line = line.trim_end();
    for (start, shown) in [
        ("Estimated n2 <-> n3 rtt: ", "Estimated n2 <-> n3 rtt: TIME"),
        ("Query time: ", "Query time: TIME"),
        ("\tversion = villein", "\tversion = villein"),
        ("    \"version\": \"villein", "    \"version\": villein"),
        ("\tarch = ", "\tarch = ARCH"),
        ("    \"arch\": ", "    \"arch\": ARCH"),
        ("\tmax_procs = ", "\tmax_procs = NUMBER"),
        ("    \"max_procs\": ", "    \"max_procs\": NUMBER"),
        ("\tcpu_count = ", "\tcpu_count = NUMBER"),
        ("    \"cpu_count\": ", "    \"cpu_count\": NUMBER"),
    ] {
        if line.starts_with(start) {
            return shown.to_owned();
        }
    }
    // Counters that vary with timing.
    for counter in [
        "key_budget",
        "member_time",
        "query_time",
        "intent_queue",
        "event_queue",
        "query_queue",
    ] {
        if line
            .trim_start()
            .trim_start_matches('"')
            .starts_with(counter)
        {
            return counter.to_owned();
        }
    }
    // Commas separate tags and JSON entries. The last JSON entry has none, so empty parts are
    // dropped.
    let in_order = |word: &str| {
        let mut tags: Vec<&str> = word.split(',').filter(|tag| !tag.is_empty()).collect();
        tags.sort_unstable();
        tags.join(",")
    };
    line.split(' ').map(in_order).collect::<Vec<_>>().join(" ")
}

impl Play {
    /// Starts the client of a transcript, against n1.
    pub(crate) fn launch_at(&self, name: &str) -> Process {
        let words = self.words(name);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let address = format!("{}:7373", self.net.ip(11));
        Process::spawn(Program::Ours.command(&words).env("SERF_RPC_ADDR", address))
    }

    /// Compares the end of an agent's output, from the line with `start`. Received events are left
    /// out, because earlier ones may be logged late.
    pub(crate) fn tail(&self, name: &str, start: &str, ours: &str, code: Option<i32>) {
        assert_eq!(self.index[name].code, code, "{name}");
        let tail = |text: &str| {
            let from = text
                .find(start)
                .unwrap_or_else(|| panic!("no {start:?} in\n{text}"));
            let from = text[..from].rfind('\n').map_or(0, |end| end + 1);
            let lines: Vec<&str> = text[from..]
                .lines()
                .filter(|line| !line.contains("Received event"))
                .collect();
            lines.join("\n")
        };
        self.like(name, &tail(ours), &tail(&transcript(name)));
    }

    /// Checks that the monitor shows every captured line about an event and a tag change. The order
    /// is ignored, because it varies between runs.
    pub(crate) fn monitored(&self, ours: &str) {
        let shown = |text: &str| {
            let mut lines: BTreeSet<String> = BTreeSet::new();
            for line in self.net.normalised(text).lines() {
                let known = [
                    "TIME [DEBUG] agent: ",
                    "\tEvent: ",
                    "\tName: ",
                    "\tPayload: ",
                    "\tCoalesce: ",
                    "Event Info:",
                ];
                let serf = [
                    "EventMemberUpdate: n1",
                    "Received event: ",
                    "messageUserEventType: ",
                    "messageQueryResponseType: ",
                ];
                let serf = ["Initiating key ", "Keyring is empty"].iter().chain(&serf);
                if known.iter().any(|start| line.starts_with(start))
                    || serf.clone().any(|part| line.contains(part))
                {
                    lines.insert(line.to_owned());
                }
            }
            lines
        };
        let (ours, theirs) = (shown(ours), shown(&transcript("monitor-debug")));
        let missing: Vec<&String> = theirs.difference(&ours).collect();
        assert_eq!(missing, [""; 0]);
        self.played.borrow_mut().insert("monitor-debug".to_owned());
    }
}
