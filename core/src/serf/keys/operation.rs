//! The asker's side of `serf keys`: installs, uses, removes or lists keys on all members
//! (protocol.md 2.9). `responder.rs` is the responder's side.
//!
//! An operation needs a response from every member that is live at its start. In Serf, one lost
//! packet therefore fails it. Here, a second query after half the timeout names the members that
//! have not responded (U-26). Both queries have the same deadline, and
//! `query/key_queries.rs` ends them when nobody is missing.
//!
//! Invariant: only a member's first response is accepted, and the member must have been live at the start.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::payload::{KeyAnswer, read_answer};
use crate::api::command::{CommandError, KeyOutcome, KeyRequest, Reply};
use crate::api::io::RequestId;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::wire::Filter;

/// Length of the longest key in base64, in bytes.
const KEY_TEXT_BYTES: usize = 44;
/// Maximum length of a key query in bytes, without the names in its filter.
const QUERY_OVERHEAD: usize = 320;
/// Maximum bytes that the encoding adds to each name in a filter.
const NAME_OVERHEAD: usize = 3;

/// A key command that is queued or in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct KeyOperation {
    id: RequestId,
    pub(in crate::serf) request: KeyRequest,
    pub(in crate::serf) is_started: bool,
    pub(in crate::serf) has_retried: bool,
    /// Members that were asked and have not responded.
    missing: BTreeSet<Name>,
    /// The deadline that the first query and its retry share.
    until: Time,
    /// Number of this operation's queries that have not ended. There are at most two: the first
    /// query and its retry.
    pub(in crate::serf) running_queries: u8,
    /// Number of keys in `outcome.rings`.
    ring_keys: usize,
    /// Total length of `outcome.messages`, in bytes.
    message_bytes: usize,
    outcome: KeyOutcome,
}

impl KeyOperation {
    pub(in crate::serf) fn new(id: RequestId, request: KeyRequest, now: Time) -> Self {
        Self {
            id,
            request,
            is_started: false,
            has_retried: false,
            missing: BTreeSet::new(),
            until: now,
            running_queries: 0,
            ring_keys: 0,
            message_bytes: 0,
            outcome: KeyOutcome::default(),
        }
    }

    /// Begins to wait for all live members.
    pub(in crate::serf) fn start(&mut self, ctx: &Ctx<'_>, timeout: Duration) {
        self.is_started = true;
        self.missing = ctx
            .table
            .live_members()
            .map(|member| member.name().clone())
            .collect();
        self.outcome.nodes = u32::try_from(self.missing.len()).unwrap_or(u32::MAX);
        self.until = ctx.now + timeout;
    }

    /// Returns the timeout and the filter of the second query, if one is needed.
    pub(in crate::serf) fn retry(&self, ctx: &Ctx<'_>) -> Option<(Duration, Filter)> {
        let left = self.until.since(ctx.now);
        let names = names_that_fit(&self.missing, ctx.config.serf.query_bytes);
        if names.is_empty() || left.is_zero() || self.is_superseded(ctx) {
            return None;
        }
        Some((left, Filter::Nodes(names)))
    }

    /// Returns `true` if this node has made the switch, and then a later one. A retry would undo that on
    /// other members, perhaps just when the key is being removed.
    fn is_superseded(&self, ctx: &Ctx<'_>) -> bool {
        let KeyRequest::Use(key) = &self.request else {
            return false;
        };
        let own = &ctx.config.name;
        let has_switched = !self.missing.contains(own) && !self.outcome.messages.contains_key(own);
        let primary = ctx.keyring.keys().next();
        has_switched && primary.is_some_and(|it| it.as_bytes() != &**key)
    }

    /// Adds a member's response to the outcome.
    pub(in crate::serf) fn on_response(&mut self, ctx: &mut Ctx<'_>, from: Name, payload: &[u8]) {
        // Ignore the response if the member has already responded to the operation's other query,
        // or was not live when the operation started.
        if !self.missing.remove(&from) {
            return;
        }
        let outcome = &mut self.outcome;
        outcome.responses = outcome.responses.saturating_add(1);
        let Some(mut answer) = read_answer(payload) else {
            outcome.errors = outcome.errors.saturating_add(1);
            self.keep_message(from, "the answer cannot be read".into());
            return;
        };
        if !answer.result {
            outcome.errors = outcome.errors.saturating_add(1);
        }
        let message = core::mem::take(&mut answer.message);
        if !message.is_empty() && !self.keep_message(from.clone(), message) {
            ctx.count_dropped("messages about keys", limits::KEY_MESSAGES_BYTES_MAX, 1);
        }
        let left_out = self.keep_keys(from, answer);
        if left_out > 0 {
            ctx.count_dropped("list of keys", limits::KEYS_LISTED_MAX, left_out);
        }
    }

    /// Stores the message of a member's response. Returns `false` if all messages together would be
    /// too long.
    fn keep_message(&mut self, from: Name, message: String) -> bool {
        let bytes = self.message_bytes.saturating_add(message.len());
        let fits = bytes <= limits::KEY_MESSAGES_BYTES_MAX;
        if fits {
            self.message_bytes = bytes;
            self.outcome.messages.insert(from, message);
        }
        fits
    }

    /// Stores the keys of a member, primary first. Keys of an impossible length are skipped.
    /// Returns `false` if the outcome has no room for the keys.
    fn keep_ring(&mut self, from: Name, primary: &str, keys: &[String]) -> bool {
        let others = keys
            .iter()
            .map(String::as_str)
            .filter(|&key| key != primary);
        let valid = core::iter::once(primary)
            .chain(others)
            .filter(|key| (1..=KEY_TEXT_BYTES).contains(&key.len()));
        let ring: Vec<String> = valid.map(ToString::to_string).collect();
        let ring_keys = self.ring_keys.saturating_add(ring.len());
        if ring_keys > limits::KEYS_SHOWN_MAX {
            return false;
        }
        self.ring_keys = ring_keys;
        self.outcome.rings.insert(from, ring);
        true
    }

    /// Adds the keys in a response to the outcome. Returns the number of entries that did not fit.
    fn keep_keys(&mut self, from: Name, answer: KeyAnswer) -> u64 {
        let mut left_out = 0_u64;
        let wants_ring = self.request == KeyRequest::Status && answer.result;
        if wants_ring && !self.keep_ring(from, &answer.primary, &answer.keys) {
            left_out = left_out.saturating_add(1);
        }
        for key in answer.keys {
            if !count_key(&mut self.outcome.keys, key) {
                left_out = left_out.saturating_add(1);
            }
        }
        // Do not count an empty primary key. Members fill in this field only when they respond to a
        // list query (U-26).
        if !answer.primary.is_empty() && !count_key(&mut self.outcome.primaries, answer.primary) {
            left_out = left_out.saturating_add(1);
        }
        left_out
    }

    /// Returns `true` if every member has responded to the first query or to its retry.
    pub(in crate::serf) fn is_answered_after_retry(&self) -> bool {
        self.has_retried && self.missing.is_empty()
    }

    pub(in crate::serf) fn is_over(&self, now: Time) -> bool {
        self.running_queries == 0 && (self.missing.is_empty() || now >= self.until)
    }

    /// Replies with the outcome.
    pub(in crate::serf) fn finish(mut self, ctx: &mut Ctx<'_>) {
        self.outcome.missing = self.missing.into_iter().collect();
        if !self.outcome.missing.is_empty() {
            ctx.log(Log::KeysUnanswered(self.outcome.missing.clone()));
        }
        ctx.reply(self.id, Reply::Keys(Box::new(self.outcome)));
    }

    /// Replies that the query could not be sent.
    pub(in crate::serf) fn fail(self, ctx: &mut Ctx<'_>, error: CommandError) {
        ctx.reply(self.id, Reply::Failed(error));
    }
}

/// Returns the longest prefix of `names` that fits into the filter of a key query. `query_bytes` is
/// the size limit of the whole query.
fn names_that_fit(names: &BTreeSet<Name>, query_bytes: usize) -> Vec<Name> {
    let mut room = query_bytes.saturating_sub(QUERY_OVERHEAD);
    let mut fitting = Vec::new();
    for name in names.iter() {
        let cost = name.as_bytes().len().saturating_add(NAME_OVERHEAD);
        let Some(left) = room.checked_sub(cost) else {
            break;
        };
        room = left;
        fitting.push(name.clone());
    }
    fitting
}

/// Counts a key. Returns `false` if there are too many different keys.
fn count_key(counts: &mut BTreeMap<String, u32>, key: String) -> bool {
    let fits = counts.len() < limits::KEYS_LISTED_MAX || counts.contains_key(&key);
    if fits {
        let count = counts.entry(key).or_default();
        *count = count.saturating_add(1);
    }
    fits
}
