//! `count CASE TIMES MEMBERS` runs a case `TIMES` times on a node with `MEMBERS` other members. The
//! difference between two runs under `valgrind --tool=callgrind` is the cost of the additional
//! rounds.

use std::process::ExitCode;

use villein_bench::{Bench, Case};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let case = words
        .first()
        .and_then(|word| Case::ALL.iter().find(|(name, _)| name == word));
    let number = |place: usize| words.get(place).and_then(|word| word.parse::<u32>().ok());
    let (Some(&(_, case)), Some(times), Some(members)) = (case, number(1), number(2)) else {
        let names: Vec<&str> = Case::ALL.iter().map(|(name, _)| *name).collect();
        eprintln!("usage: count {} TIMES MEMBERS", names.join("|"));
        return ExitCode::from(2);
    };
    Bench::new(case, members, times.max(1)).rounds(times);
    ExitCode::SUCCESS
}
