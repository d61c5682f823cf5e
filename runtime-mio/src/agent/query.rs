//! Queries to other members.
//!
//! The core replies to a query several times. The first reply resolves the pending result to a feed,
//! and each response becomes an item of it. After the last reply the driver drops the function that
//! holds the sender, which ends the feed.

use std::borrow::Cow;
use std::time::Duration;

use villein_core::internal::go_regex::GoRegex;
use villein_core::{Command, Filter, Question as CoreQuestion, Reply};

use crate::agent::events::text;
use crate::agent::feed::{Feed, Pending, feed};
use crate::agent::request::{Error, refusal, request};
use crate::driver::controls::Controls;

/// A query to all members, or to some of them.
#[derive(Clone, Debug)]
#[must_use]
pub struct Question(CoreQuestion);

impl Question {
    /// Creates a query to all members.
    pub fn new(name: impl AsRef<[u8]>) -> Self {
        let name = name.as_ref().into();
        Self(CoreQuestion {
            name,
            payload: [].into(),
            filters: Vec::new(),
            ack: false,
            relay_factor: 0,
            timeout: None,
        })
    }

    /// Sets the content.
    pub fn payload(mut self, payload: impl AsRef<[u8]>) -> Self {
        self.0.payload = payload.as_ref().into();
        self
    }

    /// Limits the query to the members with these names.
    ///
    /// This is no direct message: every member receives the payload, and only these answer. For bulk
    /// data, use a port of your own. A name that belongs to no live member makes the query wait for
    /// its timeout. With an empty list, nothing is sent, and the feed ends at once.
    pub fn to<T: AsRef<str>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        self.0.filters.push(Filter::Nodes(
            names.into_iter().map(|name| name.as_ref().into()).collect(),
        ));
        self
    }

    /// Limits the query to members with a tag that matches a regular expression. It may match a
    /// part of the value.
    pub fn to_tag(mut self, key: impl AsRef<[u8]>, pattern: impl AsRef<[u8]>) -> Self {
        self.0.filters.push(Filter::Tag {
            key: key.as_ref().into(),
            pattern: pattern.as_ref().into(),
        });
        self
    }

    /// Sets how long answers are accepted. Without it, the time depends on the size of the cluster:
    /// three seconds for ten members.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(timeout);
        self
    }
}

impl<T: AsRef<str>> From<T> for Question {
    fn from(name: T) -> Self {
        Self::new(name.as_ref())
    }
}

/// An answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Answer {
    /// The name of the member that has answered.
    pub from: String,
    /// Its content.
    pub payload: Vec<u8>,
}

impl Answer {
    /// Returns the content as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.payload)
    }
}

/// Sends a query.
pub(super) fn ask(controls: &Controls, question: Question) -> Pending<Feed<Answer>> {
    for filter in &question.0.filters {
        // Members ignore a query with an invalid expression.
        if let Filter::Tag { pattern, .. } = filter
            && let Err(error) = GoRegex::new(pattern)
        {
            return Pending::done(Err(Error::Refused(error.to_string())));
        }
    }
    // There is at most one answer for each member.
    let (answers, feed) = feed(controls.simulation(), None);
    let selects_nobody = |it: &Filter| matches!(it, Filter::Nodes(names) if names.is_empty());
    if question.0.filters.iter().any(selects_nobody) {
        return Pending::done(Ok(feed));
    }
    let mut feed = Some(feed);
    let command = Command::Query(Box::new(question.0));
    request(controls, command, move |reply| match reply {
        Reply::QueryStarted => feed.take().map(Ok),
        Reply::QueryResponse { from, payload } => {
            answers.send(Answer {
                from: text(from.as_bytes()),
                payload: payload.into(),
            });
            None
        }
        Reply::QueryAck { .. } | Reply::QueryDone => None,
        other => Some(Err(refusal(other))),
    })
}
