//! The results file of the Lifeguard experiments, with one JSON object per line for each run. It
//! lets an interrupted measurement continue. One that is interrupted while writing loses only that
//! line.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use villein::internal::os::bounded;

use super::{Job, Sample};

const FILE_BYTES_MAX: usize = 64 << 20;

/// The results so far, in memory and usually in a file.
#[derive(Debug)]
pub struct ResultStore {
    samples: BTreeMap<String, Sample>,
    file: Option<File>,
}

impl ResultStore {
    /// Opens a results file, or creates it.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(path)?;
        let bytes = bounded::read_open(&file, FILE_BYTES_MAX)?;
        let text = String::from_utf8(bytes).map_err(std::io::Error::other)?;
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        if whole < text.len() {
            // Ends the incomplete line, so that the next result starts a new one.
            writeln!(file)?;
        }
        let samples = text[..whole].lines().filter_map(read).collect();
        Ok(Self {
            samples,
            file: Some(file),
        })
    }

    /// Creates an empty store without a file.
    pub const fn in_memory() -> Self {
        Self {
            samples: BTreeMap::new(),
            file: None,
        }
    }

    /// Returns `true` if there is a result of a run.
    pub fn has(&self, job: &Job) -> bool {
        self.samples.contains_key(&job.key())
    }

    /// Returns the result of a run.
    pub fn sample(&self, job: &Job) -> Option<&Sample> {
        self.samples.get(&job.key())
    }

    /// Stores the result of a run.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add(&mut self, job: &Job, sample: Sample) -> std::io::Result<()> {
        if let Some(file) = &mut self.file {
            let run = job.key();
            let seed = job.seed();
            let sample = sample.clone();
            let line = serde_json::to_string(&Line { run, seed, sample })?;
            writeln!(file, "{line}")?;
        }
        self.samples.insert(job.key(), sample);
        Ok(())
    }
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename = "run")]
struct Line {
    run: String,
    #[serde(skip_deserializing)]
    seed: u64,
    #[serde(flatten)]
    sample: Sample,
}

/// Parses a line. Returns `None` if it is incomplete, so that its run is played again.
fn read(line: &str) -> Option<(String, Sample)> {
    let Line { run, sample, .. } = serde_json::from_str(line).ok()?;
    Some((run, sample))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::experiment::Plan;

    #[test]
    fn what_was_measured_is_found_again_but_for_a_torn_line() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("deep").join("runs.jsonl");
        let jobs = Plan::quick().jobs();
        let sample = Sample {
            false_positives: 3,
            first_ms: vec![12_345],
            ..Sample::default()
        };
        let mut store = ResultStore::open(&path).expect("a new store");
        store.add(&jobs[0], sample.clone()).expect("it is written");
        store.add(&jobs[1], sample.clone()).expect("it is written");
        let text = std::fs::read_to_string(&path).expect("it is there");
        std::fs::write(&path, &text[..text.len() - 5]).expect("it is torn");
        let mut store = ResultStore::open(&path).expect("the store");
        assert_eq!(store.sample(&jobs[0]), Some(&sample));
        assert!(!store.has(&jobs[1]));
        store.add(&jobs[1], sample).expect("it is written");
        let store = ResultStore::open(&path).expect("the store");
        assert!(store.has(&jobs[0]) && store.has(&jobs[1]));
    }
}
