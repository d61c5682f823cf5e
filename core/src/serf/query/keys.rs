//! Encryption keys: key queries to this node, and key operations on the whole cluster (protocol.md
//! 2.9).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::internal;
use super::key_payload::{self, KeyAnswer};
use super::{Asker, Origin, Queries, default_timeout};
use crate::api::command::{CommandError, KeyOutcome, KeyRequest, Reply};
use crate::api::io::{Persist, PersistError, PersistId, RequestId};
use crate::api::log::Log;
use crate::base::limits;
use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::reply;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::wire::Filter;
use crate::wire::keyring::{Key, KeyError};

/// Response bytes per listed key. A list response starts with `query_response_bytes / 25` keys and
/// is shortened until it fits (protocol.md 2.9).
const BYTES_PER_LISTED_KEY: usize = 25;
/// The error message of a node whose configuration refuses key queries.
const KEY_QUERIES_DISABLED: &str = "key queries are disabled on this node (disable_key_queries)";
/// Length of the longest key in base64, in bytes.
const KEY_TEXT_BYTES: usize = 44;
/// Maximum length of a key query in bytes, without the names in its filter.
const QUERY_OVERHEAD: usize = 320;

/// A key operation that a query requests from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum KeyTask {
    Install,
    Use,
    Remove,
    List,
}

impl KeyTask {
    /// Returns the operation for a query name without its prefix.
    pub(super) fn of(name: &[u8]) -> Option<Self> {
        [Self::Install, Self::Use, Self::Remove, Self::List]
            .into_iter()
            .find(|task| task.name().as_bytes() == name)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Install => "install-key",
            Self::Use => "use-key",
            Self::Remove => "remove-key",
            Self::List => "list-keys",
        }
    }

    /// Returns the operation as upstream's error log names it.
    const fn words(self) -> &'static str {
        match self {
            Self::Install => "install key",
            Self::Use => "change primary key",
            Self::Remove => "remove key",
            Self::List => "list keys",
        }
    }
}

/// A key operation of an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeyRun {
    request: RequestId,
    operation: KeyRequest,
    begun: bool,
    /// Members that were asked and have not responded.
    missing: SortedSet<Name>,
    /// Deadline of the first query.
    until: Time,
    /// Number of queries in progress: the first one, and the retry.
    questions: u8,
    /// Number of keys in `outcome.rings`.
    shown: usize,
    /// Total length of `outcome.messages`, in bytes.
    message_bytes: usize,
    outcome: KeyOutcome,
}

impl KeyRun {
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
    /// Returns 1 if there was no room for them, otherwise 0.
    fn show(&mut self, from: Name, primary: &str, keys: &[String]) -> u64 {
        let others = keys
            .iter()
            .map(String::as_str)
            .filter(|&key| key != primary);
        let has = core::iter::once(primary)
            .chain(others)
            .filter(|key| (1..=KEY_TEXT_BYTES).contains(&key.len()));
        let ring: Vec<String> = has.map(ToString::to_string).collect();
        let shown = self.shown.saturating_add(ring.len());
        if shown > limits::KEYS_SHOWN_MAX {
            return 1;
        }
        self.shown = shown;
        self.outcome.rings.insert(from, ring);
        0
    }
}

impl Queries {
    /// Queues a key operation. One runs at a time.
    pub(in crate::serf) fn change_keys(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: RequestId,
        operation: KeyRequest,
    ) {
        if self.key_runs.len() >= limits::KEY_REQUESTS_MAX {
            return reply(ctx, request, Reply::Failed(CommandError::Busy));
        }
        self.key_runs.push_back(KeyRun {
            request,
            operation,
            begun: false,
            missing: SortedSet::new(),
            until: ctx.now,
            questions: 0,
            shown: 0,
            message_bytes: 0,
            outcome: KeyOutcome::default(),
        });
        self.advance_keys(ctx);
    }

    fn advance_keys(&mut self, ctx: &mut Ctx<'_>) {
        while let Some(run) = self.key_runs.front_mut() {
            if core::mem::replace(&mut run.begun, true) {
                return;
            }
            let timeout = default_timeout(ctx);
            run.missing = ctx
                .table
                .live_members()
                .map(|member| member.name().clone())
                .collect();
            run.outcome.nodes = u32::try_from(run.missing.len()).unwrap_or(u32::MAX);
            run.until = ctx.now + timeout;
            // U-26: after half the timeout, members that have not responded are asked again by
            // name.
            ctx.arm_in(Timer::KeyRetry, timeout / 2);
            match self.ask_keys(ctx, timeout, Vec::new()) {
                Ok(()) => return,
                Err(error) => {
                    ctx.timers.disarm(Timer::KeyRetry);
                    if let Some(run) = self.key_runs.pop_front() {
                        reply(ctx, run.request, Reply::Failed(error));
                    }
                }
            }
        }
    }

    fn ask_keys(
        &mut self,
        ctx: &mut Ctx<'_>,
        timeout: Duration,
        filters: Vec<Filter>,
    ) -> Result<(), CommandError> {
        let Some(run) = self.key_runs.front_mut() else {
            return Ok(());
        };
        let (name, key): (&[u8], &[u8]) = match &run.operation {
            KeyRequest::Install(key) => (internal::INSTALL_KEY, key),
            KeyRequest::Use(key) => (internal::USE_KEY, key),
            KeyRequest::Remove(key) => (internal::REMOVE_KEY, key),
            KeyRequest::List | KeyRequest::Status => (internal::LIST_KEYS, &[]),
        };
        let question = internal::question(name, key_payload::write_request(key), filters);
        run.questions = run.questions.saturating_add(1);
        let asked = self.ask(ctx, Asker::Keys, question, timeout);
        if let (Err(_), Some(run)) = (&asked, self.key_runs.front_mut()) {
            run.questions = run.questions.saturating_sub(1);
        }
        asked
    }

    /// Asks members again that have not responded (U-26).
    pub(in crate::serf) fn on_key_retry(&mut self, ctx: &mut Ctx<'_>) {
        let Some(run) = self.key_runs.front() else {
            return;
        };
        let left = run.until.since(ctx.now);
        // Take as many names as fit into the query. Each costs its length plus 3 bytes.
        let mut room = ctx.config.serf.query_bytes.saturating_sub(QUERY_OVERHEAD);
        let names: Vec<Name> = run
            .missing
            .iter()
            .take_while(|name| {
                let cost = name.as_bytes().len().saturating_add(3);
                let fits = cost <= room;
                room = room.saturating_sub(cost);
                fits
            })
            .cloned()
            .collect();
        if names.is_empty() || left.is_zero() {
            return;
        }
        if let Err(error) = self.ask_keys(ctx, left, [Filter::Nodes(names)].into()) {
            ctx.log(Log::InternalQueryFailed(
                b"keys".as_slice().into(),
                error.to_string(),
            ));
        }
    }

    /// Counts a member's response. Only its first one counts.
    pub(super) fn on_key_response(&mut self, ctx: &mut Ctx<'_>, from: Name, payload: &[u8]) {
        let Some(run) = self.key_runs.front_mut() else {
            return;
        };
        if !run.missing.remove(&from) {
            return;
        }
        let outcome = &mut run.outcome;
        outcome.responses = outcome.responses.saturating_add(1);
        let Some(answer) = key_payload::read_answer(payload) else {
            outcome.errors = outcome.errors.saturating_add(1);
            run.keep_message(from, "the answer cannot be read".into());
            return;
        };
        if !answer.result {
            outcome.errors = outcome.errors.saturating_add(1);
        }
        if !answer.message.is_empty() && !run.keep_message(from.clone(), answer.message) {
            ctx.dropped("messages about keys", limits::KEY_MESSAGES_BYTES_MAX, 1);
        }
        let mut left_out = 0_u64;
        if run.operation == KeyRequest::Status && answer.result {
            left_out = run.show(from, &answer.primary, &answer.keys);
        }
        let outcome = &mut run.outcome;
        for key in answer.keys {
            left_out = left_out.saturating_add(u64::from(!count(&mut outcome.keys, key)));
        }
        // U-26: only the response to a list query has a primary key.
        if !answer.primary.is_empty() {
            left_out =
                left_out.saturating_add(u64::from(!count(&mut outcome.primaries, answer.primary)));
        }
        if left_out > 0 {
            ctx.dropped("list of keys", limits::KEYS_LISTED_MAX, left_out);
        }
    }

    /// Handles the end of one query of the running operation. The operation ends with its last
    /// query, if all members have responded or the deadline has passed.
    pub(super) fn end_key_query(&mut self, ctx: &mut Ctx<'_>) {
        let Some(run) = self.key_runs.front_mut() else {
            return;
        };
        run.questions = run.questions.saturating_sub(1);
        if run.questions > 0 || (!run.missing.is_empty() && ctx.now < run.until) {
            return;
        }
        ctx.timers.disarm(Timer::KeyRetry);
        let Some(mut run) = self.key_runs.pop_front() else {
            return;
        };
        run.outcome.missing = run.missing.into_iter().collect();
        if !run.outcome.missing.is_empty() {
            ctx.log(Log::KeysUnanswered(run.outcome.missing.clone()));
        }
        reply(ctx, run.request, Reply::Keys(Box::new(run.outcome)));
        self.advance_keys(ctx);
    }

    /// Applies a key query to this node's keyring. With a keyring file, the response waits until
    /// the file is written.
    pub(super) fn on_key_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: Origin,
        task: KeyTask,
        payload: &[u8],
    ) {
        if !ctx.config.serf.key_queries {
            ctx.log(Log::KeyQueryRefused(task.name(), origin.node.clone()));
            return self.answer_key(ctx, &origin, Err(KEY_QUERIES_DISABLED.into()));
        }
        // Upstream ignores the payload of a list query.
        let key = if task == KeyTask::List {
            Some(Zeroizing::default())
        } else {
            key_payload::read_request(payload)
        };
        let Some(key) = key else {
            ctx.log(Log::TaskFailed(
                "decode key request",
                "it is no map with a key".into(),
            ));
            return self.answer_key(ctx, &origin, Err(String::new()));
        };
        if ctx.keyring.is_empty() {
            let why = match task {
                KeyTask::List => "Keyring is empty (encryption not enabled)",
                KeyTask::Install | KeyTask::Use | KeyTask::Remove => {
                    "No keyring to modify (encryption not enabled)"
                }
            };
            ctx.log(Log::NoKeyring(why));
            return self.answer_key(ctx, &origin, Err(why.into()));
        }
        // Before its first join an agent cannot distinguish a new query from a recorded one.
        // Afterwards it knows the query clock.
        if task != KeyTask::List
            && !origin.addr.is_same(ctx.config.advertise)
            && !ctx.table.proofs.has_proven_others()
        {
            return ctx.log(Log::TaskFailed(
                task.words(),
                "asked before this agent has joined a cluster".into(),
            ));
        }
        ctx.log(Log::KeyQuery(task.name()));
        let is_kept = ctx.config.serf.keyring_file;
        let result = match task {
            KeyTask::List => return self.list_keys(ctx, &origin),
            // Check this before the ring changes, because a refused change must not take effect.
            KeyTask::Install | KeyTask::Use | KeyTask::Remove
                if is_kept && self.unsaved.len() >= limits::PERSISTS_MAX =>
            {
                Err(CommandError::Busy.to_string())
            }
            KeyTask::Install | KeyTask::Use | KeyTask::Remove => {
                change_ring(ctx, task, &key).map_err(|error| error.to_string())
            }
        };
        if let Err(message) = &result {
            ctx.log(Log::TaskFailed(task.words(), message.clone()));
        }
        if result.is_ok() && is_kept {
            let id = ctx.persist(Persist::Keyring(ctx.keyring.keys().cloned().collect()));
            self.unsaved.insert(id, origin);
        } else {
            self.answer_key(ctx, &origin, result);
        }
    }

    /// Responds to a key query after the keyring file was written, or could not be. Returns `false`
    /// if `id` is the record of something else.
    pub(in crate::serf) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: PersistId,
        result: &Result<(), PersistError>,
    ) -> bool {
        let Some(origin) = self.unsaved.remove(&id) else {
            return false;
        };
        let result = result.as_ref().map_err(ToString::to_string).copied();
        if let Err(error) = &result {
            ctx.log(Log::TaskFailed("write keyring file", error.clone()));
        }
        self.answer_key(ctx, &origin, result);
        true
    }

    fn answer_key(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, result: Result<(), String>) {
        let answer = KeyAnswer {
            result: result.is_ok(),
            message: result.err().unwrap_or_default(),
            ..KeyAnswer::default()
        };
        if let Err(error) =
            self.send_response(ctx, origin, false, key_payload::write_answer(&answer))
        {
            ctx.log(Log::TaskFailed("respond to key query", error.to_string()));
        }
    }

    /// Responds with this node's keys. If not all keys fit, the response contains the first ones
    /// and a message about it.
    fn list_keys(&mut self, ctx: &mut Ctx<'_>, origin: &Origin) {
        let keys: Vec<String> = ctx.keyring.keys().map(Key::to_base64).collect();
        let primary = keys.first().cloned().unwrap_or_default();
        let most = ctx.config.serf.query_response_bytes / BYTES_PER_LISTED_KEY;
        for shown in (0..=keys.len().min(most)).rev() {
            let message = if shown < keys.len() {
                alloc::format!(
                    "truncated key list response, showing first {shown} of {} keys",
                    keys.len()
                )
            } else {
                String::new()
            };
            let listed = keys.iter().take(shown).cloned().collect();
            let answer = KeyAnswer {
                result: true,
                message,
                keys: listed,
                primary: primary.clone(),
            };
            match self.send_response(ctx, origin, false, key_payload::write_answer(&answer)) {
                Err(CommandError::ResponseTooLong { .. }) => (),
                Ok(()) | Err(_) => return,
            }
        }
    }
}

fn change_ring(ctx: &mut Ctx<'_>, task: KeyTask, key: &[u8]) -> Result<(), KeyError> {
    match task {
        KeyTask::Install => ctx.keyring.add(Key::new(key)?),
        KeyTask::Use => ctx
            .keyring
            .make_primary(&Key::new(key).map_err(|_| KeyError::Unknown)?),
        // Removing a missing key is not an error (cli.md 2.5), even if its length is invalid.
        KeyTask::Remove => Key::new(key).map_or(Ok(()), |key| ctx.keyring.remove(&key)),
        KeyTask::List => Ok(()),
    }
}

/// Counts a key. Returns `false` if there are too many different keys.
fn count(counts: &mut BTreeMap<String, u32>, key: String) -> bool {
    let fits = counts.len() < limits::KEYS_LISTED_MAX || counts.contains_key(&key);
    if fits {
        let count = counts.entry(key).or_default();
        *count = count.saturating_add(1);
    }
    fits
}
