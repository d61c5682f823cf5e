//! The JSON line of one seed, which `sim sweep` writes and `sim merge` reads.
//!
//! Each line names its sweep and has all of its counts. So any subset of the lines of a log can be
//! merged, in any order.
//!
//! A *sweep* runs one random scenario for each seed of a range, and a *shard* is one machine's part
//! of those seeds.

use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use villein_core::internal::time::nanos;

use super::sweep::{Played, Shard};
use crate::faults::Faults;
use crate::world::Owed;

/// The sweep that played a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Seeds of all shards.
    pub seeds: Range<u64>,
    /// The shard.
    pub shard: Shard,
    /// The program; see [`build`].
    pub build: String,
}

/// Returns the version of the running program and a hash of its file. The version alone stays the
/// same when a defect is repaired.
pub fn build() -> String {
    let version = env!("CARGO_PKG_VERSION");
    let Ok(program) = std::env::current_exe().and_then(std::fs::read) else {
        return version.to_owned();
    };
    // The algorithm may change with the compiler, but equal programs have the same one.
    let mut hasher = DefaultHasher::new();
    hasher.write(&program);
    format!("{version}+{:016x}", hasher.finish())
}

/// Returns the line of a seed.
pub fn write(played: &Played, origin: &Origin) -> Value {
    json!({
        "kind": "seed",
        "seed": played.seed,
        "failure": played.failure,
        "digest": played.digest,
        "inputs": played.inputs,
        "scenario": played.kind,
        "simulated_ns": nanos(played.simulated),
        "faults": Value::from_iter(played.faults.happened()),
        "deliveries": played.owed.json(),
        "range": [origin.seeds.start, origin.seeds.end],
        "shard": [origin.shard.index, origin.shard.count],
        "build": origin.build,
    })
}

/// Reads the line of a seed. The error has the problem and its remedy.
pub(super) fn read(line: &Value) -> Result<(Played, Origin), String> {
    let number = |key| field(line, key, Value::as_u64);
    let text = |key| field(line, key, |value| value.as_str().map(str::to_owned));
    let text_or_null = |key| match line.get(key) {
        Some(Value::Null) => Ok(None),
        _ => text(key).map(Some),
    };
    // The first number of both pairs is the smaller one.
    let pair = |key| {
        field(line, key, |value| {
            Some((value[0].as_u64()?, value[1].as_u64()?)).filter(|(low, high)| low < high)
        })
    };
    let (start, end) = pair("range")?;
    let played = Played {
        seed: field(line, "seed", |value| {
            value.as_u64().filter(|seed| (start..end).contains(seed))
        })?,
        failure: text_or_null("failure")?,
        digest: text_or_null("digest")?,
        kind: text("scenario")?,
        faults: field(line, "faults", |value| {
            value.is_object().then(|| Faults::from_json(value))
        })?,
        owed: Owed::from_json(&line["deliveries"]),
        inputs: number("inputs")?,
        simulated: Duration::from_nanos(number("simulated_ns")?),
    };
    let (index, count) = pair("shard")?;
    let origin = Origin {
        seeds: start..end,
        shard: Shard { index, count },
        build: text("build")?,
    };
    Ok((played, origin))
}

fn field<T>(line: &Value, key: &str, read: impl Fn(&Value) -> Option<T>) -> Result<T, String> {
    line.get(key).and_then(read).ok_or_else(|| {
        format!("\"{key}\" is absent or invalid. Delete the line, and merge again to see how to run its seed")
    })
}

/// Returns the lines of seeds in one line of a log, and `true` if it also has an unfinished JSON
/// object. Other text may come before them: a prefix, a time, or the last bytes of a killed sweep.
pub(super) fn find(mut text: &str) -> (Vec<Value>, bool) {
    let mut found = Vec::new();
    let mut is_cut = false;
    while let Some(start) = text.find("{\"") {
        text = &text[start..];
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<Value>();
        if let Some(Ok(value)) = values.next() {
            if value["kind"] == "seed" {
                found.push(value);
            }
            text = &text[values.byte_offset()..];
        } else {
            is_cut = true;
            text = &text[1..];
        }
    }
    (found, is_cut)
}
