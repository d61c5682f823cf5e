//! Replays recordings of production agents (`serf agent -record`) and compares the hashes of their
//! outputs. It can also show what another configuration would have changed.
//!
//! While an agent runs again, `observations.rs` collects what it sent, read and believed. `incident/` joins the
//! observations of several agents, finds their faults, and writes the page and the scenario.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use villein::internal::limits::SEGMENT_BYTES_MAX;
use villein::internal::os::bounded;
use villein_core::internal::record::{EXTENSION, Entry, Head, OutputHash, Problem, Reader};
use villein_core::{Config, Event, Input, Node, Output, Time};

use crate::results::digest::Digest;

pub mod incident;
mod observations;
mod words;

use observations::Observations;

/// Options of a replay.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Time after the first input of a process at which the replay stops; `None` if it replays
    /// everything.
    pub until: Option<Duration>,
    /// Changed settings, as `key = value` of a scenario's `config`.
    pub set: Vec<String>,
}

/// The reason why a recording cannot be replayed, with the file.
#[derive(Debug)]
pub struct ReplayError(String);

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn refused(path: &Path, problem: impl fmt::Display) -> ReplayError {
    ReplayError(format!("{}: {problem}", path.display()))
}

/// One agent process, as far as its segments exist.
#[derive(Debug)]
pub struct Replayed {
    /// The node's name.
    pub name: String,
    /// The build that recorded the process.
    pub build: String,
    /// Start time of the process, in Unix time.
    pub started: Time,
    /// The segments that were replayed.
    pub segments: Vec<Segment>,
    /// `None` if there was no input.
    pub span: Option<InputSpan>,
    /// Result of the replay.
    pub end: End,
    /// The node after the last input.
    pub node: Node,
    /// The node with the changed configuration, after the last input.
    pub changed: Option<Node>,
    /// The first input whose outputs differ with the changed configuration.
    pub first: Option<Difference>,
    /// Number of member events of the recorded node.
    pub recorded_events: u64,
    /// Number of member events of the node with the changed configuration.
    pub changed_events: u64,
    /// `true` if the first segment is that with which the process began.
    is_from_start: bool,
    observations: Observations,
    /// Hash over all outputs of the process.
    whole: OutputHash,
    /// Hash over the outputs of the current segment.
    hash: OutputHash,
    is_over: bool,
}

/// One file of a recording.
#[derive(Debug)]
pub struct Segment {
    /// Its path.
    pub path: PathBuf,
    /// Number of its inputs that were replayed.
    pub inputs: u64,
}

impl Segment {
    fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            inputs: 0,
        }
    }
}

/// The times of the first and the last input of a process, by its own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputSpan {
    /// Time of the first input.
    pub first: Time,
    /// Time of the last input.
    pub last: Time,
}

/// The place where outputs differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The segment's file.
    pub path: PathBuf,
    /// Number of the input in its segment, from 1; 0 if the difference comes before the first
    /// input.
    pub input: u64,
    /// Time of the input.
    pub at: Time,
    /// Description of the input.
    pub stimulus: String,
    /// Outputs of the replay, and with the changed configuration.
    pub outputs: [Vec<String>; 2],
    /// Hash over the segment's outputs up to there, as recorded and as replayed. `None` if
    /// something else differs.
    pub hashes: Option<[u64; 2]>,
}

impl Difference {
    /// Returns a difference that comes before the first input of a segment.
    fn at_start(path: &Path, at: Time, stimulus: &str) -> Self {
        Self {
            path: path.to_owned(),
            input: 0,
            at,
            stimulus: stimulus.to_owned(),
            outputs: Default::default(),
            hashes: None,
        }
    }
}

/// Result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// All outputs are as recorded.
    Equal,
    /// All outputs are as recorded, up to where the file was cut off.
    Cut,
    /// The outputs of this input are not as recorded.
    Differs(Box<Difference>),
    /// The core panicked at this input.
    Panicked(Box<Difference>),
    /// Only the node with the changed configuration panicked at this input.
    ChangedPanicked(Box<Difference>),
}

/// Lists the segments in these directories and files. The segments of a directory are sorted by
/// name.
///
/// # Errors
/// A directory cannot be read or has no segments.
pub fn segments(paths: &[PathBuf]) -> Result<Vec<PathBuf>, ReplayError> {
    let mut segments = Vec::new();
    for path in paths {
        if !path.is_dir() {
            segments.push(path.clone());
            continue;
        }
        let unreadable = |error| refused(path, error);
        let before = segments.len();
        for entry in std::fs::read_dir(path).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if path.extension().is_some_and(|ending| ending == EXTENSION) {
                segments.push(path);
            }
        }
        segments[before..].sort();
        if segments.len() == before {
            return Err(refused(
                path,
                format!("no recording found: expected files *.{EXTENSION}"),
            ));
        }
    }
    Ok(segments)
}

/// Reads a segment. Of another kind of file, it reads only enough for `Reader` to refuse it.
fn read_segment(path: &Path) -> Result<Vec<u8>, ReplayError> {
    let has_magic =
        |start: &[u8]| !Reader::open(start).is_err_and(|it| matches!(it.problem, Problem::Magic));
    std::fs::File::open(path)
        .and_then(|file| bounded::read_if(&file, SEGMENT_BYTES_MAX, has_magic))
        .map_err(|error| refused(path, error))
}

/// Replays segments in the given order. `each` is called after every finished file.
///
/// A [`Replayed`] ends where its process ended, or where a
/// segment is missing. Processes that another build recorded are skipped, and the first segment of each
/// is returned with the reason.
///
/// # Errors
/// The recording is damaged, or has no complete segment.
pub fn replay(
    plan: &Plan,
    segments: &[PathBuf],
    each: &dyn Fn(&Path),
) -> Result<(Vec<Replayed>, Vec<ReplayError>), ReplayError> {
    let mut processes: Vec<Replayed> = Vec::new();
    let mut skipped: Vec<ReplayError> = Vec::new();
    let mut is_skipping = false;
    // The process of the previous segment, and its number within that process.
    let mut last: Option<(u64, u64)> = None;
    for path in segments {
        let bytes = read_segment(path)?;
        let opened = match Reader::open(&bytes) {
            Err(error) if matches!(error.problem, Problem::Format(_)) => {
                Err(error.problem.to_string())
            }
            Err(error) => return Err(refused(path, error)),
            Ok(Some((head, reader))) => match head.check_build() {
                Ok(()) => Ok((head, reader)),
                Err(error) => Err(error.to_string()),
            },
            Ok(None) => {
                // The process was killed while it started this segment.
                if let Some(process) = processes.last_mut() {
                    process.ends_torn(path);
                }
                continue;
            }
        };
        let (head, mut reader) = match opened {
            Ok(opened) => opened,
            Err(other_build) => {
                if !std::mem::replace(&mut is_skipping, true) {
                    skipped.push(refused(path, other_build));
                }
                continue;
            }
        };
        is_skipping = false;
        let follows =
            last.is_some_and(|(process, number)| head.run == process && head.number == number + 1);
        last = Some((head.run, head.number));
        // The inputs after a cut are missing, so the next segment starts a new `Replayed`.
        match processes
            .last_mut()
            .filter(|process| follows && process.end != End::Cut)
        {
            None => processes.push(Replayed::begin(plan, path, &head)?),
            Some(process) => process.begin_next_segment(path, &head),
        }
        if let Some(process) = processes.last_mut().filter(|process| !process.is_over) {
            process.segments.push(Segment::new(path));
            process.play(plan, path, &mut reader)?;
        }
        each(path);
    }
    let is_empty = processes.is_empty() && skipped.is_empty();
    match segments.first().filter(|_| is_empty) {
        Some(path) => Err(refused(
            path,
            "cut off before its first checkpoint was complete, so there is nothing to replay",
        )),
        None => Ok((processes, skipped)),
    }
}

impl Replayed {
    fn begin(plan: &Plan, path: &Path, head: &Head) -> Result<Self, ReplayError> {
        let node = Node::restore_exact(&head.checkpoint).map_err(|error| refused(path, error))?;
        let changed = if plan.set.is_empty() {
            None
        } else {
            let mut swim = node.config().swim.clone();
            let mut serf = node.config().serf.clone();
            crate::scenario::settings(&plan.set, &mut swim, &mut serf).map_err(ReplayError)?;
            let change = |config: &mut Config| (config.swim, config.serf) = (swim, serf);
            let changed = Node::restore_exact_with(&head.checkpoint, change);
            Some(changed.map_err(|error| refused(path, error))?)
        };
        Ok(Self {
            name: node.config().name.to_string(),
            build: head.build.clone(),
            started: Time::from_nanos(head.run),
            segments: Vec::new(),
            span: None,
            end: End::Equal,
            node,
            changed,
            first: None,
            recorded_events: 0,
            changed_events: 0,
            is_from_start: head.number == 0,
            observations: Observations::new(),
            whole: OutputHash::new((0, 0)),
            hash: OutputHash::new((0, 0)),
            is_over: false,
        })
    }

    /// Returns the hash over all outputs.
    pub fn digest(&self) -> Digest {
        Digest(self.whole.digest())
    }

    /// Returns the number of replayed inputs.
    pub fn inputs(&self) -> u64 {
        self.segments.iter().map(|segment| segment.inputs).sum()
    }

    /// Starts the next segment. Its checkpoint must equal the state of the node.
    fn begin_next_segment(&mut self, path: &Path, head: &Head) {
        self.hash = OutputHash::new((0, 0));
        let at = self.span.map_or(Time::ZERO, |span| span.last);
        if !self.is_over && self.node.checkpoint() != head.checkpoint {
            let mut difference = Difference::at_start(path, at, "the checkpoint of the segment");
            difference.outputs[0].push("the node is in another state".to_owned());
            self.ends(End::Differs(Box::new(difference)));
        }
    }

    /// Adds a next segment that was cut off within its head.
    fn ends_torn(&mut self, path: &Path) {
        self.segments.push(Segment::new(path));
        if self.end == End::Equal && !self.is_over {
            self.end = End::Cut;
        }
    }

    fn play(
        &mut self,
        plan: &Plan,
        path: &Path,
        reader: &mut Reader<'_>,
    ) -> Result<(), ReplayError> {
        let mut last: Option<Last<'_>> = None;
        while !self.is_over {
            let entry = reader.entry().map_err(|error| refused(path, error))?;
            let (hash, at, input) = match entry {
                None => return Ok(()),
                Some(Entry::Cut) => {
                    self.end = End::Cut;
                    return Ok(());
                }
                Some(Entry::End { hash }) => {
                    self.check(path, hash, last.as_ref());
                    continue;
                }
                Some(Entry::Input { hash, at, stimulus }) => (hash, at, Input { at, stimulus }),
            };
            self.check(path, hash, last.as_ref());
            let begun = self.span.map_or(at, |span| span.first);
            self.is_over |= plan.until.is_some_and(|until| at.since(begun) > until);
            if !self.is_over {
                self.span = Some(InputSpan {
                    first: begun,
                    last: at,
                });
                last = self.input(path, input);
            }
        }
        Ok(())
    }

    /// Compares the hash over the outputs so far with the recorded one.
    fn check(&mut self, path: &Path, recorded: u64, last: Option<&Last<'_>>) {
        let now = self.hash.short();
        if recorded == now {
            return;
        }
        let mut difference = match last {
            Some(last) => last.difference(path, &[]),
            None => Difference::at_start(path, Time::ZERO, "nothing yet"),
        };
        difference.hashes = Some([recorded, now]);
        self.ends(End::Differs(Box::new(difference)));
    }

    fn ends(&mut self, end: End) {
        self.end = end;
        self.is_over = true;
    }

    /// Passes an input to the node. Returns `None` if the core panicked.
    fn input<'a>(&mut self, path: &Path, input: Input<'a>) -> Option<Last<'a>> {
        let number = self.segments.last_mut().map_or(0, |segment| {
            segment.inputs += 1;
            segment.inputs
        });
        let mut last = Last {
            number,
            input: input.clone(),
            outputs: Vec::new(),
        };
        // The observations use the core's decoder, too.
        let observed = catch_unwind(AssertUnwindSafe(|| {
            self.observations.input(&self.node, &input)
        }));
        let Some(outputs) = observed.ok().and_then(|()| handle(&mut self.node, &input)) else {
            self.ends(End::Panicked(Box::new(last.difference(path, &[]))));
            return None;
        };
        self.observations.outputs(&self.node, input.at, &outputs);
        last.outputs = outputs;
        for output in &last.outputs {
            self.hash.output(output);
            self.whole.output(output);
        }
        self.recorded_events += member_events(&last.outputs);
        if let Some(changed) = &mut self.changed {
            let Some(other) = handle(changed, &input) else {
                self.ends(End::ChangedPanicked(Box::new(last.difference(path, &[]))));
                return None;
            };
            self.changed_events += member_events(&other);
            if self.first.is_none() && other != last.outputs {
                self.first = Some(last.difference(path, &other));
            }
        }
        Some(last)
    }
}

/// Passes an input to a node. Returns `None` if the core panics. The node must not be used again
/// then.
fn handle(node: &mut Node, input: &Input<'_>) -> Option<Vec<Output>> {
    let mut outputs = catch_unwind(AssertUnwindSafe(|| node.handle(input.clone()))).ok()?;
    outputs.retain(|it| !matches!(it, Output::Measurement(_)));
    Some(outputs)
}

/// The last input and its outputs. They are only formatted if there is a difference.
struct Last<'a> {
    /// Number of the input in its segment.
    number: u64,
    input: Input<'a>,
    outputs: Vec<Output>,
}

impl Last<'_> {
    fn difference(&self, path: &Path, other: &[Output]) -> Difference {
        let words = |outputs: &[Output]| outputs.iter().map(words::output).collect();
        Difference {
            path: path.to_owned(),
            input: self.number,
            at: self.input.at,
            stimulus: words::stimulus(&self.input.stimulus),
            outputs: [words(&self.outputs), words(other)],
            hashes: None,
        }
    }
}

fn member_events(outputs: &[Output]) -> u64 {
    let members = outputs.iter().map(|output| match output {
        Output::Event(event) => match &**event {
            Event::Members { members, .. } => members.len() as u64,
            _ => 0,
        },
        _ => 0,
    });
    members.sum()
}

#[cfg(test)]
mod tests {
    use villein_core::{
        Command, GossipAddr, JoinTarget, Name, Profile, RequestId, Saved, Seed, Stimulus,
        StreamEvent,
    };

    use super::*;

    #[test]
    fn a_panic_under_the_changed_configuration_ends_the_run_with_its_input() {
        let addr = GossipAddr::from_bytes(&[10, 0, 0, 1], 7946).expect("4 bytes");
        let defaults = Config::new(Name::from("a"), addr, Profile::Local);
        let config = Config {
            simulation: true,
            label: b"needle".as_slice().into(),
            ..defaults
        };
        let node =
            Node::new(config, Seed::simulated(7), Time::ZERO, Saved::default()).expect("a node");
        let head = Head {
            build: String::new(),
            run: 1,
            number: 0,
            checkpoint: node.checkpoint_exact(),
        };
        let path = Path::new("x");
        let mut process = Replayed::begin(&Plan::default(), path, &head).expect("a checkpoint");
        process.segments.push(Segment::new(path));
        // A node with a label of 300 bytes, which is too long, panics when it sends something.
        let place = head
            .checkpoint
            .windows(7)
            .position(|bytes| bytes == b"\x06needle")
            .expect("the label");
        let before = &head.checkpoint[..place];
        let after = &head.checkpoint[place + 7..];
        let damaged = [before, &[0xac, 0x02], &[b'x'; 300], after].concat();
        process.changed = Some(Node::restore_exact(&damaged).expect("a checkpoint"));

        let command = Command::Join {
            targets: vec![JoinTarget::from("10.0.0.2:7946")],
            replay: false,
        };
        let join = Input {
            at: Time::ZERO,
            stimulus: Stimulus::Command {
                id: RequestId(0),
                command,
            },
        };
        let outputs = process
            .input(path, join)
            .expect("nothing is sent yet")
            .outputs;
        let id = outputs.iter().find_map(|output| {
            if let Output::Stream { id, .. } = output {
                Some(*id)
            } else {
                None
            }
        });
        let stimulus = Stimulus::Stream {
            id: id.expect("a connection"),
            event: StreamEvent::Connected,
        };
        assert!(
            process
                .input(
                    path,
                    Input {
                        at: Time::ZERO,
                        stimulus
                    }
                )
                .is_none()
        );
        assert!(
            matches!(&process.end, End::ChangedPanicked(found) if found.input == 2),
            "{:?}",
            process.end
        );
    }
}
