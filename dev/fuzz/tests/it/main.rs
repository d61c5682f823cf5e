//! Runs every fuzz target on its stored corpus and on variations of its seeds.

mod heaviest;
mod histories;

use std::thread;

use villein_fuzz::{TARGETS, Target, corpus, seeds};
use villein_testing::{is_thorough, repetitions};

/// Runs a target on one input. Names the input if the target panics.
fn give(target: Target, what: &str, bytes: &[u8]) {
    if std::panic::catch_unwind(|| (target.run)(bytes)).is_err() {
        panic!("{} does not bear {what}", target.name);
    }
}

fn replay_corpus(target: Target) {
    let inputs = corpus::read(target.name).expect("a corpus");
    assert!(
        inputs.len() > 1,
        "{} needs a search with --keep",
        target.name
    );
    for (number, bytes) in repetitions(50, inputs.iter().enumerate()) {
        give(target, &format!("line {} of its corpus", number + 1), bytes);
    }
}

#[test]
fn every_target_bears_its_corpus() {
    for target in TARGETS {
        if target.name == "scenario" {
            // This corpus nests tables thousands deep. A debug build of `toml` needs about 2 MiB of
            // stack to drop them, which is all that a test has. A release build needs under 1 MiB.
            let thread = thread::Builder::new().stack_size(8 << 20);
            let replay = thread.spawn(move || replay_corpus(target));
            replay.expect("a thread").join().expect("no input panics");
        } else {
            replay_corpus(target);
        }
    }
}

#[test]
fn every_target_bears_its_seeds_cut_short_and_with_one_byte_wrong() {
    let stride = if is_thorough() { 1 } else { 7 };
    for target in TARGETS {
        let seeds = seeds::of(target.name);
        assert!(!seeds.is_empty(), "{} has no seeds", target.name);
        for (number, seed) in seeds.iter().enumerate() {
            give(target, &format!("seed {number}"), seed);
            let step = seed.len().div_ceil(64).max(1);
            for at in (0..seed.len()).step_by(step * stride) {
                give(target, &format!("seed {number} up to {at}"), &seed[..at]);
                let mut wrong = seed.clone();
                wrong[at] ^= 0x81;
                give(
                    target,
                    &format!("seed {number} with byte {at} wrong"),
                    &wrong,
                );
            }
        }
    }
}
