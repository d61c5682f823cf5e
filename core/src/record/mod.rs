//! Recordings: every input of a node, and a hash of its outputs, for an exact replay.
//!
//! A recording consists of segments. Each begins with a [`Head`], which contains a checkpoint of
//! the node. One entry for each input follows, also for one at which the node panics. Older
//! segments may be missing.
//!
//! An input is recorded before the node handles it, together with a hash of all earlier outputs.
//! The simulator's digest uses the same hash. This module only defines the format: the driver
//! writes the files.
//!
//! An entry is its length (`u32`, little-endian), 2 bytes of the CRC-32 of the length, the CRC-32
//! of the content, and the content in postcard. The last entry of a file may be incomplete. The
//! length has its own checksum, so that a damaged length does not look like a truncated file.
//!
//! For a datagram that could not be read, the entry contains its source and the error instead of
//! its bytes.
//!
//! A recording is secret, because it contains the keys, the seed and all messages.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::api::io::{Input, Output, Stimulus};
use crate::base::limits;
use crate::base::time::Time;

mod hash;

pub use hash::OutputHash;

/// File name extension of a segment.
pub const EXTENSION: &str = "villein";
/// First bytes of a segment: a name and the format version.
const MAGIC: [u8; 8] = *b"VILREC\x00\x03";
/// The part of [`MAGIC`] that segments of all formats have.
const NAME_BYTES: usize = 7;
/// Length of the header of an entry, in bytes.
const FRAME: usize = 10;

/// The first entry of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The build that made the recording; see [`build`].
    pub build: String,
    /// Start time of the process, in nanoseconds of Unix time. It identifies one run of the agent.
    pub run: u64,
    /// Number of the segment within the run, starting at 0.
    pub number: u64,
    /// Checkpoint of the node at the start of the segment.
    pub checkpoint: Vec<u8>,
}

/// Returns the identifier of this build: the package version and the checkpoint version.
pub fn build() -> String {
    alloc::format!(
        "{}+{}",
        env!("CARGO_PKG_VERSION"),
        crate::node::CHECKPOINT_VERSION
    )
}

/// Other releases read the head, to name the build that they cannot replay. So it stays the first variant.
#[derive(Debug, Serialize, Deserialize)]
enum Frame<'a> {
    Head(Cow<'a, Head>),
    /// An input, and the hash of all outputs before it.
    Input {
        hash: u64,
        at: u64,
        #[serde(borrow)]
        stimulus: Cow<'a, Stimulus<'a>>,
    },
    /// The end of the segment.
    End {
        hash: u64,
    },
}

/// Encodes one segment. The caller stores the bytes.
pub struct Writer {
    hash: OutputHash,
}

impl Writer {
    /// Starts a segment and appends its first bytes to `out`.
    pub fn begin(head: &Head, out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(&MAGIC);
        frame(&Frame::Head(Cow::Borrowed(head)), out);
        Self {
            hash: OutputHash::new((0, 0)),
        }
    }

    /// Appends an input. Call this before the node handles it.
    pub fn input(&self, input: &Input<'_>, out: &mut Vec<u8>) {
        let (hash, at) = (self.hash.short(), input.at.as_nanos());
        let stimulus = Cow::Borrowed(&input.stimulus);
        frame(&Frame::Input { hash, at, stimulus }, out);
    }

    /// Adds the node's outputs to the hash.
    pub fn outputs(&mut self, outputs: &[Output]) {
        outputs.iter().for_each(|output| self.hash.output(output));
    }

    /// Ends the segment.
    pub fn end(self, out: &mut Vec<u8>) {
        let hash = self.hash.short();
        frame(&Frame::End { hash }, out);
    }
}

fn frame(content: &Frame<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME]);
    postcard::to_extend(content, out).expect("every length is known");
    let entry = out.get_mut(start..).unwrap_or_default();
    if let Some((head, content)) = entry.split_first_chunk_mut::<FRAME>() {
        let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
        let [l0, l1, l2, l3] = length.to_le_bytes();
        let [g0, g1] = guard(length);
        let [s0, s1, s2, s3] = crc32fast::hash(content).to_le_bytes();
        *head = [l0, l1, l2, l3, g0, g1, s0, s1, s2, s3];
    }
}

/// Returns the checksum of a length.
pub fn guard(length: u32) -> [u8; 2] {
    let [low, high, ..] = crc32fast::hash(&length.to_le_bytes()).to_le_bytes();
    [low, high]
}

/// An entry of a segment after its head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// An input.
    Input {
        /// Hash of all outputs before the input.
        hash: u64,
        /// Time of the input.
        at: Time,
        /// The stimulus.
        stimulus: Stimulus<'a>,
    },
    /// The end of the segment.
    End {
        /// Hash of all outputs.
        hash: u64,
    },
    /// The file ends before the segment does, because the process was killed.
    Cut,
}

/// An error in a segment, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// Position of the error, in bytes from the start.
    pub offset: usize,
    /// The kind of error.
    pub problem: Problem,
}

/// The kinds of errors in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The file is not a recording.
    Magic,
    /// The file is a recording in another format, made by this build of Villein, if its name can be
    /// read.
    Format(Option<String>),
    /// The first entry is not a head.
    Head,
    /// An entry is longer than the maximum.
    Length(u32),
    /// The checksum of an entry does not match.
    Sum,
    /// An entry cannot be decoded.
    Entry,
}

impl Problem {
    const fn at(self, offset: usize) -> RecordError {
        RecordError {
            offset,
            problem: self,
        }
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.problem {
            Problem::Magic | Problem::Format(_) => {}
            Problem::Head | Problem::Length(_) | Problem::Sum | Problem::Entry => {
                write!(f, "at byte {}: ", self.offset)?;
            }
        }
        self.problem.fmt(f)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Magic => f.write_str("no recording"),
            Self::Format(Some(build)) => OtherBuild {
                recorded: build.clone(),
            }
            .fmt(f),
            Self::Format(None) => write!(
                f,
                "recorded by another build of villein, this is villein {}",
                build()
            ),
            Self::Head => f.write_str("a segment begins with its head, and this does not"),
            Self::Length(length) => {
                write!(
                    f,
                    "an entry of {length} bytes; there is none above {}",
                    limits::RECORD_BYTES_MAX
                )
            }
            Self::Sum => f.write_str("the checksum is wrong, the file was damaged"),
            Self::Entry => f.write_str("the entry cannot be read"),
        }
    }
}

impl core::error::Error for RecordError {}

/// Reads one segment.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
    is_over: bool,
}

impl<'a> Reader<'a> {
    /// Reads the head of a segment. Returns `None` if the file was truncated before the end of its
    /// head.
    ///
    /// # Errors
    /// Returns an error if the file is not a recording or its head is damaged.
    pub fn open(bytes: &'a [u8]) -> Result<Option<(Head, Self)>, RecordError> {
        let mut reader = Self {
            bytes,
            offset: MAGIC.len(),
            is_over: false,
        };
        match bytes.get(..MAGIC.len()) {
            None if MAGIC.starts_with(bytes) => return Ok(None),
            Some(magic) if magic == MAGIC => {}
            Some(magic) if magic.get(..NAME_BYTES) == MAGIC.get(..NAME_BYTES) => {
                // The head begins in the same way in all formats so far.
                let build = match reader.frame() {
                    Ok(Some(Frame::Head(head))) => Some(head.into_owned().build),
                    Ok(_) | Err(_) => None,
                };
                return Err(Problem::Format(build).at(0));
            }
            None | Some(_) => return Err(Problem::Magic.at(0)),
        }
        match reader.frame()? {
            None => Ok(None),
            Some(Frame::Head(head)) => Ok(Some((head.into_owned(), reader))),
            Some(Frame::Input { .. } | Frame::End { .. }) => Err(Problem::Head.at(MAGIC.len())),
        }
    }

    /// Returns the number of bytes read.
    pub const fn offset(&self) -> usize {
        self.offset
    }

    /// Returns the next entry, or `None` after the last one.
    ///
    /// # Errors
    /// Returns an error if the entry is damaged.
    pub fn entry(&mut self) -> Result<Option<Entry<'a>>, RecordError> {
        if self.is_over {
            return Ok(None);
        }
        let offset = self.offset;
        let entry = match self.frame()? {
            Some(Frame::Input { hash, at, stimulus }) => Entry::Input {
                hash,
                at: Time::from_nanos(at),
                stimulus: stimulus.into_owned(),
            },
            Some(Frame::End { hash }) => Entry::End { hash },
            Some(Frame::Head(_)) => return Err(Problem::Entry.at(offset)),
            None => Entry::Cut,
        };
        self.is_over = matches!(entry, Entry::End { .. } | Entry::Cut);
        Ok(Some(entry))
    }

    /// Reads the next frame. Returns `None` if it is incomplete.
    fn frame(&mut self) -> Result<Option<Frame<'a>>, RecordError> {
        let rest = self.bytes.get(self.offset..).unwrap_or_default();
        let Some((head, rest)) = rest.split_first_chunk::<FRAME>() else {
            return Ok(None);
        };
        let [l0, l1, l2, l3, g0, g1, s0, s1, s2, s3] = *head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]);
        let sum = u32::from_le_bytes([s0, s1, s2, s3]);
        let wrong_sum = Problem::Sum.at(self.offset);
        if guard(length) != [g0, g1] {
            // After a power failure a file may have its full length, but zeros at the end.
            let is_torn = rest.iter().all(|byte| *byte == 0);
            return if is_torn { Ok(None) } else { Err(wrong_sum) };
        }
        let size = usize::try_from(length).unwrap_or(usize::MAX);
        if size > limits::RECORD_BYTES_MAX {
            return Err(Problem::Length(length).at(self.offset));
        }
        let Some(content) = rest.get(..size) else {
            return Ok(None);
        };
        if crc32fast::hash(content) != sum {
            // The zeros may also begin within the last entry.
            let is_torn =
                content.last() == Some(&0) && rest.iter().skip(size).all(|byte| *byte == 0);
            return if is_torn { Ok(None) } else { Err(wrong_sum) };
        }
        let frame = postcard::from_bytes(content).map_err(|_| Problem::Entry.at(self.offset))?;
        self.offset = self.offset.saturating_add(FRAME).saturating_add(size);
        Ok(Some(frame))
    }
}

/// The error for a recording that was made by another build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherBuild {
    /// The build that made the recording.
    pub recorded: String,
}

impl fmt::Display for OtherBuild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "recorded by villein {}, this is villein {}: reproducing its outputs needs the sim of the release that recorded it",
            self.recorded,
            build()
        )
    }
}

impl core::error::Error for OtherBuild {}

impl Head {
    /// Checks that this build made the recording. Other builds do not replay it exactly.
    ///
    /// # Errors
    /// Returns an error if another build made it.
    pub fn check_build(&self) -> Result<(), OtherBuild> {
        if self.build == build() {
            Ok(())
        } else {
            Err(OtherBuild {
                recorded: self.build.clone(),
            })
        }
    }
}
