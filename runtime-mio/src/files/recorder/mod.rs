//! Records every input of the core, so that `sim replay` can repeat a run of the agent.
//!
//! A recording consists of numbered segment files in one directory, readable only by their owner.
//! Each segment begins with a checkpoint, so it can be replayed without those before it. The oldest
//! segments are deleted when the size limit is reached. A thread writes the files (`writer.rs`). If
//! the disk fails or is too slow, recording pauses and continues later in a new segment.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use villein_core::internal::record::{self, Head, build};
use villein_core::{Input, Node, Output, Time};

use self::segments::{Job, Segments, segments};
use self::writer::Writer;
use crate::limits::{DISK_END_MAX, RECORDING_WAITING_BYTES_MAX, SEGMENT_BYTES_MAX};
use crate::log::Logger;
use crate::os::clock::Clock;
use crate::os::errors::os_error;

mod segments;
mod writer;

/// Number of segments that the size limit is divided into.
const PARTS: u64 = 8;
/// Delay before recording continues after a write error; the same as for a snapshot.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// No recording starts if an existing segment has this number or a higher one. That leaves enough
/// numbers for the counter never to overflow.
const NUMBER_MAX: u64 = u64::MAX / 2;

/// Configuration of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordOptions {
    /// Directory of the segments. Created if it does not exist.
    pub directory: PathBuf,
    /// Approximate maximum size of all segments together, in bytes.
    pub limit: u64,
}

/// An active recording.
pub(crate) struct Recorder {
    limit: u64,
    /// Start time of this run in nanoseconds of Unix time. Stored in each of its segments.
    run: u64,
    /// The number in the next file's name. It continues after the files of earlier runs.
    next_file: u64,
    /// The number of the next segment within this run.
    next_segment: u64,
    /// `None` during a pause.
    segment: Option<Segment>,
    /// Nothing is recorded before this time, because a write failed.
    paused_until: Option<Time>,
    /// `true` if the interruption has been logged.
    is_interrupted: bool,
    writer: Writer,
}

/// A change in the recording's state, for the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// Recording has paused, for this reason.
    Interrupted(String),
    /// Recording continues in a new segment.
    Resumed,
    /// A problem that does not stop the recording.
    Warning(String),
}

impl Notice {
    pub(crate) fn log(&self, logger: &mut Logger) {
        match self {
            Self::Interrupted(why) => logger.error(format_args!(
                "agent: The recording is interrupted, it cannot be written: {why}"
            )),
            Self::Resumed => logger.info(format_args!("agent: Recording again")),
            Self::Warning(problem) => {
                logger.warn(format_args!("agent: old part of the recording: {problem}"));
            }
        }
    }
}

/// The segment that is being recorded.
struct Segment {
    record: record::Writer,
    /// Time of the input that the core is handling.
    handling: Option<Time>,
    /// Bytes of the segment's head, including the checkpoint.
    head_bytes: u64,
    /// Bytes of the whole segment.
    bytes: u64,
}

impl Segment {
    /// Returns `true` if the next segment is due. A segment with a large checkpoint continues until
    /// its inputs are as large, because otherwise most of the recording would be checkpoints.
    const fn is_full(&self, limit: u64) -> bool {
        let is_large = self.bytes >= limit / PARTS || self.bytes >= SEGMENT_BYTES_MAX as u64 / 2;
        is_large && self.bytes >= self.head_bytes.saturating_mul(2)
    }
}

impl Recorder {
    /// Starts a recording now, and warns about its content. The error names the directory.
    pub(crate) fn start(
        options: RecordOptions,
        node: &Node,
        logger: &mut Logger,
    ) -> Result<Self, String> {
        let directory = options.directory.display().to_string();
        let run = u64::try_from(Clock::wall_nanos()).unwrap_or_default();
        let recorder =
            Self::begin(options, run, node).map_err(|why| format!("{directory}: {why}"))?;
        logger.warn(format_args!(
            "agent: Recording to {directory}: the files hold the gossip keys, the seed and everything that is said"
        ));
        Ok(recorder)
    }

    /// Starts a recording with a checkpoint of `node`. `run` is the start time in nanoseconds of
    /// Unix time.
    ///
    /// # Errors
    /// Returns an error if the first segment cannot be written or no thread can be started.
    #[expect(clippy::disallowed_methods, reason = "runs only at the start")]
    fn begin(options: RecordOptions, run: u64, node: &Node) -> io::Result<Self> {
        if !options.directory.is_dir() {
            crate::os::sys::files::create_private_directory(&options.directory)?;
        }
        let next = match segments(&options.directory)?.pop() {
            Some((number, path)) if number >= NUMBER_MAX => {
                let why = format!("no number is left for a segment behind {}", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            Some((number, _)) => number + 1,
            None => 0,
        };
        let limit = options.limit;
        let mut files = Segments::new(options);
        let (segment, head) = Segment::begin(run, 0, node);
        files.write(&Job::Begin(next, head))?;
        let writer = Writer::start(files)?;
        Ok(Self {
            limit,
            run,
            next_file: next + 1,
            next_segment: 1,
            segment: Some(segment),
            paused_until: None,
            is_interrupted: false,
            writer,
        })
    }

    /// Records the input that the node is about to handle, in a new segment if one is due. Returns a
    /// notice for the log, if there is one.
    pub(crate) fn input(&mut self, node: &Node, input: &Input<'_>) -> Option<Notice> {
        let at = input.at;
        let notice = self.check_writer(at);
        if self.paused_until.is_some_and(|until| at < until) {
            return notice;
        }
        if self
            .segment
            .as_ref()
            .is_none_or(|segment| segment.is_full(self.limit))
        {
            self.begin_segment(node);
        }
        if let Some(segment) = &mut self.segment {
            let mut record = Vec::new();
            segment.record.input(input, &mut record);
            segment.handling = Some(at);
            self.writer.hold(record);
        }
        notice
    }

    /// Records the outputs of the last input.
    pub(crate) fn outputs(&mut self, node: &Node, outputs: &[Output]) {
        let Some(segment) = &mut self.segment else {
            return;
        };
        let Some(at) = segment.handling.take() else {
            return;
        };
        // Undecodable packets are stored in short form. Anyone can send them, and in full they
        // could displace everything else.
        let shorter = node.unusable().map(|stimulus| {
            let mut bytes = Vec::new();
            segment.record.input(&Input { at, stimulus }, &mut bytes);
            bytes
        });
        segment.bytes += self.writer.settle(shorter) as u64;
        segment.record.outputs(outputs);
    }

    /// Checks what the writing thread has reported since the last input.
    fn check_writer(&mut self, now: Time) -> Option<Notice> {
        let (report, waiting) = self.writer.take_report();
        let trouble = match report.failure {
            Some(error) => Some(os_error(&error)),
            None if waiting >= RECORDING_WAITING_BYTES_MAX => {
                // The queued data is intact, so the segment can be closed properly.
                self.end_segment();
                Some(format!("{waiting} bytes wait for the disk"))
            }
            None => None,
        };
        if let Some(trouble) = trouble {
            self.segment = None;
            self.paused_until = Some(now + RETRY_INTERVAL);
            if self.is_interrupted {
                return None;
            }
            self.is_interrupted = true;
            return Some(Notice::Interrupted(trouble));
        }
        if report.has_begun && self.paused_until.is_none() && self.is_interrupted {
            self.is_interrupted = false;
            return Some(Notice::Resumed);
        }
        report.warning.map(Notice::Warning)
    }

    /// Ends the segment, because the node is replaced. The next one does not continue it.
    pub(crate) fn interrupt(&mut self) {
        self.end_segment();
        self.paused_until.get_or_insert(Time::ZERO);
    }

    fn end_segment(&mut self) {
        if let Some(segment) = self.segment.take() {
            let mut end = Vec::new();
            segment.record.end(&mut end);
            self.writer.push(Job::Append(end));
        }
    }

    /// Ends a segment and begins the next.
    fn begin_segment(&mut self, node: &Node) {
        self.end_segment();
        if self.paused_until.take().is_some() {
            // Skips a number, so that a replay does not take this segment for the continuation of
            // the last one.
            self.next_segment += 1;
        }
        let (segment, head) = Segment::begin(self.run, self.next_segment, node);
        self.writer.push(Job::Begin(self.next_file, head));
        self.segment = Some(segment);
        self.next_file += 1;
        self.next_segment += 1;
    }

    /// Ends the recording and waits up to `timeout` for the disk. Returns `true` if everything is
    /// written.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(crate) fn finish(&mut self, timeout: Duration) -> bool {
        // After a panic the segment gets no end record, because the outputs of the last input are
        // unknown.
        if !std::thread::panicking() {
            self.end_segment();
        }
        self.writer.close();
        self.writer.drain(timeout)
    }
}

impl Segment {
    /// Returns the segment and its first bytes.
    fn begin(run: u64, number: u64, node: &Node) -> (Self, Vec<u8>) {
        let mut bytes = Vec::new();
        let head = Head {
            build: build(),
            run,
            number,
            checkpoint: node.checkpoint(),
        };
        let record = record::Writer::begin(&head, &mut bytes);
        let head_bytes = bytes.len() as u64;
        let segment = Self {
            record,
            handling: None,
            head_bytes,
            bytes: head_bytes,
        };
        (segment, bytes)
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.finish(DISK_END_MAX);
    }
}

#[cfg(test)]
mod tests;
