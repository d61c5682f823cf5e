//! Lists the inputs of a recording that another release made. `sim replay` falls back to this,
//! because only the release that made a recording can reproduce its outputs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use villein_core::internal::record::{Entry, Reader};
use villein_core::{Node, Time};

use super::{ReplayError, refused, words};

/// One line of a listing.
#[derive(Debug)]
pub enum Line<'a> {
    /// A process of the agent begins.
    Process {
        /// The node's name, if the checkpoint can be read.
        name: Option<String>,
        /// The build that recorded the process.
        build: &'a str,
        /// Start time of the process, in Unix time.
        started: Time,
    },
    /// A segment begins.
    Segment(&'a Path),
    /// An input, with the time since the first input of its process.
    Input(Duration, String),
}

/// Passes the lines of all segments that other builds recorded to `each`. Inputs later than `until`
/// into their process are left out.
///
/// # Errors
/// A segment cannot be read, or is damaged.
pub fn list(
    segments: &[PathBuf],
    until: Option<Duration>,
    mut each: impl FnMut(Line<'_>),
) -> Result<(), ReplayError> {
    let mut process = None;
    let mut first = None;
    for path in segments {
        let bytes = super::read_segment(path)?;
        let opened = Reader::open(&bytes).ok().flatten();
        let Some((head, mut reader)) = opened.filter(|(head, _)| head.check_build().is_err())
        else {
            continue;
        };
        if process.replace(head.run) != Some(head.run) {
            first = None;
            let node = Node::restore(&head.checkpoint, &[0; 32]);
            each(Line::Process {
                name: node.ok().map(|node| node.config().name.to_string()),
                build: &head.build,
                started: Time::from_nanos(head.run),
            });
        }
        each(Line::Segment(path));
        while let Some(entry) = reader.entry().map_err(|error| refused(path, error))? {
            let (at, text) = match entry {
                Entry::Input { at, stimulus, .. } => (at, words::stimulus(&stimulus)),
                Entry::Request { at, request, .. } => (at, words::request(&request)),
                Entry::End { .. } | Entry::Cut => break,
            };
            let since = at.since(*first.get_or_insert(at));
            if until.is_some_and(|until| since > until) {
                break;
            }
            each(Line::Input(since, text));
        }
    }
    Ok(())
}
