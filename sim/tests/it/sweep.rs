//! Sweeps: random scenarios of many seeds, with faults.

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use villein_sim::play::play_caught;
use villein_sim::scenario::Scenario;
use villein_sim::search::sweep::{Plan, Shard, sweep};
use villein_testing::is_thorough;

fn plan(seeds: std::ops::Range<u64>, shard: Shard) -> Plan {
    let out = std::env::temp_dir().join(format!("villein-sweep-{}", std::process::id()));
    Plan {
        seeds,
        shard,
        jobs: 2,
        out,
    }
}

#[test]
fn no_seed_fails_and_every_fault_fires() {
    // CI plays hundreds of seeds with a release build. These 64 contain every fault.
    let count = if is_thorough() { 64 } else { 4 };
    let tally = sweep(
        &plan(228..228 + count, Shard::WHOLE),
        &AtomicBool::new(false),
        &|_, _| {},
    )
    .expect("nothing is written");
    assert_eq!((tally.played, tally.failed), (count, vec![]));
    if !is_thorough() {
        return;
    }
    // Some faults are rare in a sweep and have their own tests. A small cluster does not fill the 2
    // MiB buffer of a frozen process. Few seeds lose power during a write to disk. Sweeps draw
    // neither gateways nor slow processors. Few loads overflow the queue of an uplink.
    let rare = [
        "overflowed",
        "torn_writes",
        "lost_writes",
        "unmapped",
        "slow_inputs",
        "queue_drops",
    ];
    let silent: Vec<&str> = tally
        .faults
        .list()
        .into_iter()
        .filter(|(name, count)| *count == 0 && !rare.contains(name))
        .map(|(name, _)| name)
        .collect();
    assert_eq!(silent, [""; 0], "faults that never fired");
}

#[test]
fn the_sweep_overflows_the_queue_of_an_uplink() {
    let plan = plan(593..594, Shard::WHOLE);
    let tally = sweep(&plan, &AtomicBool::new(false), &|_, _| {}).expect("nothing is written");
    assert!(tally.failed.is_empty() && tally.faults.queue_drops > 0);
}

/// The scenarios are stored, because a change of the sweep gives their seeds other ones.
#[test]
#[ignore = "run by .ci/run"]
fn slow_seeds_that_once_failed_stay_green() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/seeds");
    let files = Vec::from_iter(directory.read_dir().expect("the directory is there"));
    assert!(!files.is_empty());
    for file in files {
        let scenario = Scenario::load(&file.expect("an entry").path()).expect("a scenario");
        let outcome = play_caught(&scenario, scenario.seed, false).expect("no panic");
        let failure = outcome.failure().map(|it| it.to_string());
        assert_eq!(failure, None, "{}", scenario.file);
    }
}

#[test]
fn parts_are_the_whole_and_do_not_overlap() {
    let seen = Mutex::new(Vec::new());
    for part in 0..3 {
        let tally = sweep(
            &plan(
                33..39,
                Shard {
                    index: part,
                    count: 3,
                },
            ),
            &AtomicBool::new(false),
            &|played, _| {
                seen.lock().expect("no panic").push(played.seed);
            },
        );
        assert_eq!(tally.expect("nothing is written").next, None);
    }
    let mut seen = seen.into_inner().expect("no panic");
    seen.sort_unstable();
    assert_eq!(seen, (33..39).collect::<Vec<_>>());
}

#[test]
fn a_sweep_that_is_stopped_says_where_to_go_on() {
    let stop = AtomicBool::new(false);
    let mut plan = plan(49..1_000, Shard::WHOLE);
    plan.jobs = 1;
    let tally = sweep(&plan, &stop, &|_, known| {
        if known.played == 3 {
            stop.store(true, Ordering::Relaxed);
        }
    });
    let tally = tally.expect("nothing is written");
    assert_eq!((tally.played, tally.next), (3, Some(52)));
}

#[test]
fn the_command_prints_one_line_a_seed_and_one_in_the_end() {
    let run = |words: &[&str]| {
        Command::new(env!("CARGO_BIN_EXE_sim"))
            .arg("sweep")
            .args(words)
            .output()
            .expect("it runs")
    };
    let output = run(&["--seeds", "49..53", "--format=json", "--jobs", "2"]);
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).expect("text");
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("one object a line"))
        .collect();
    assert_eq!(lines.len(), 5, "{text}");
    assert!(
        lines[..4]
            .iter()
            .all(|line| line["kind"] == "seed" && line["failure"].is_null()),
        "{text}"
    );
    assert_eq!(
        (&lines[4]["kind"], &lines[4]["seeds"]),
        (&"sweep".into(), &4.into())
    );
    for (words, wanted) in [
        (&["--seeds", "7..3"][..], "expected two numbers"),
        (&["--shard", "4/4"], "expected a part"),
        (&["--time-limit", "5"], "invalid time"),
        (
            &["--seeds", "0..2", "--shard", "3/4"],
            "no seed was run: part 3/4 of 0..2 is empty",
        ),
    ] {
        let output = run(words);
        assert_eq!(output.status.code(), Some(2));
        let text = String::from_utf8(output.stderr).expect("text");
        assert!(text.contains(wanted), "{text}");
    }
}
