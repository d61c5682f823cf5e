//! The responder's side of key queries: changes or lists this node's keyring (protocol.md 2.9).
//! `operation.rs` is the asker's side.
//!
//! Invariants:
//! - A refused query leaves the keyring unchanged.
//! - With a keyring file, success is reported only after the file is written.
//! - The node then switches to a key only once that is saved, because it could not rejoin with the key
//!   that a restart brings back. An installation or a removal takes effect at once, even if the write fails.
//!
//! Unlike in Serf, a node can be configured to refuse all key queries (U-92), and it ignores
//! changes from other agents until it has joined a cluster.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::payload::{KeyAnswer, read_request, write_answer};
use crate::api::command::CommandError;
use crate::api::io::{Persist, PersistError, PersistId};
use crate::api::log::KeyChange;
use crate::api::log::Log;
use crate::api::phrases::{NoKeyring, TruncatedKeys, WithoutKeyringFile};
use crate::base::limits;
use crate::base::types::{GossipAddr, Name};
use crate::state::ctx::Ctx;
use crate::wire::keyring::{Key, KeyError, Keyring};

/// Serf's low estimate of the bytes that one key takes in a list response. Dividing the response's
/// size limit by this gives the most keys that this node tries to list (protocol.md 2.9).
const BYTES_PER_LISTED_KEY: usize = 25;
/// The error message of a node whose configuration refuses key queries.
const KEY_QUERIES_DISABLED: &str = "key queries are disabled on this node (disable_key_queries)";
/// Takes the place of the key in a list query whose asker also wants to know who has no keyring file. Other
/// askers get Serf's response, and HashiCorp's agents ignore the payload.
pub(in crate::serf) const ASK_FOR_STATUS: &[u8] = b"status";

/// What a key query asks a member to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum KeyTask {
    Install,
    Use,
    Remove,
    List,
}

impl KeyTask {
    /// Returns the task that a query asks for. `name` is the query's name without the prefix.
    pub(in crate::serf) fn from_name(name: &[u8]) -> Option<Self> {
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

    const fn change(self) -> Option<KeyChange> {
        match self {
            Self::Install => Some(KeyChange::Installed),
            Self::Use => Some(KeyChange::MadePrimary),
            Self::Remove => Some(KeyChange::Removed),
            Self::List => None,
        }
    }

    /// Returns the wording for this task in an error log, which is the same as in Serf.
    const fn log_text(self) -> &'static str {
        match self {
            Self::Install => "install key",
            Self::Use => "change primary key",
            Self::Remove => "remove key",
            Self::List => "list keys",
        }
    }
}

/// A key query that this node has received.
pub(in crate::serf) struct KeyQuery<'a> {
    pub(in crate::serf) from: &'a Name,
    pub(in crate::serf) addr: GossipAddr,
    pub(in crate::serf) task: KeyTask,
    pub(in crate::serf) payload: &'a [u8],
}

/// How to respond to a key query.
pub(in crate::serf) enum Handled {
    Ignored,
    Respond(Box<[u8]>),
    /// With the first of [`lists`] that fits into a response.
    List,
    /// With the result of [`on_saved`], once this write has ended.
    Saving(PersistId, Change),
}

/// A change of the keyring.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Change {
    task: KeyTask,
    /// `None` for the removal of something that is no key.
    key: Option<Key>,
    asker: Name,
    /// The keyring after this change and all earlier ones.
    result: Keyring,
}

impl Change {
    /// Gives the node these keys, and reports this change unless they are the same as before.
    fn take_effect(&self, ctx: &mut Ctx<'_>, keys: Keyring) {
        if keys != *ctx.keyring
            && let (Some(change), Some(key)) = (self.task.change(), &self.key)
        {
            ctx.log(Log::KeyChanged(
                change,
                key.fingerprint(),
                self.asker.clone(),
            ));
        }
        ctx.keyring.adopt(keys);
    }
}

/// Checks a key query, and carries it out if it is allowed. `unsaved` has the changes that still
/// wait for the keyring file, oldest first.
pub(in crate::serf) fn handle(
    ctx: &mut Ctx<'_>,
    query: &KeyQuery<'_>,
    unsaved: &[&Change],
) -> Handled {
    let task = query.task;
    if !ctx.config.serf.key_queries {
        ctx.log(Log::KeyQueryRefused(task.name(), query.from.clone()));
        return Handled::Respond(answer(Err(KEY_QUERIES_DISABLED.into())));
    }
    // As in Serf, do not decode the payload of a list query, which needs no key.
    let key = if task == KeyTask::List {
        Some(Zeroizing::default())
    } else {
        read_request(query.payload)
    };
    let Some(key) = key else {
        ctx.log(Log::TaskFailed(
            "decode key request",
            "it is no map with a key".into(),
        ));
        return Handled::Respond(answer(Err(String::new())));
    };
    if ctx.keyring.is_empty() {
        let why = match task {
            KeyTask::List => NoKeyring::ToList,
            KeyTask::Install | KeyTask::Use | KeyTask::Remove => NoKeyring::ToModify,
        };
        ctx.log(Log::NoKeyring(why.as_str()));
        return Handled::Respond(answer(Err(why.as_str().into())));
    }
    // Ignore key changes from other agents until this node has joined. Before that, it does not
    // know the cluster's query clock, and cannot tell a new query from a replayed one. This
    // node counts as joined while another live member is proven.
    let may_be_replayed =
        !query.addr.is_same(ctx.config.advertise) && !ctx.table.proofs.has_proven_others();
    if task != KeyTask::List && may_be_replayed {
        ctx.log(Log::TaskFailed(
            task.log_text(),
            "asked before this agent has joined a cluster".into(),
        ));
        return Handled::Ignored;
    }
    ctx.log(Log::KeyQuery(task.name()));
    if task == KeyTask::List {
        Handled::List
    } else {
        apply_change(ctx, query, &key, unsaved)
    }
}

/// Changes the keyring, or begins to write its file if there is one.
fn apply_change(
    ctx: &mut Ctx<'_>,
    query: &KeyQuery<'_>,
    key: &[u8],
    unsaved: &[&Change],
) -> Handled {
    let task = query.task;
    let mut result = unsaved
        .last()
        .map_or(&*ctx.keyring, |it| &it.result)
        .clone();
    let checked = if unsaved.len() >= limits::PERSISTS_MAX {
        Err(CommandError::Busy.to_string())
    } else {
        change_ring(&mut result, task, key).map_err(|error| error.to_string())
    };
    if let Err(message) = checked {
        ctx.log(Log::TaskFailed(task.log_text(), message.clone()));
        return Handled::Respond(answer(Err(message)));
    }
    let change = Change {
        task,
        key: Key::new(key).ok(),
        asker: query.from.clone(),
        result,
    };
    if !ctx.config.serf.keyring_file {
        change.take_effect(ctx, change.result.clone());
        return Handled::Respond(answer(Ok(())));
    }
    change.take_effect(ctx, with_immediate(ctx.keyring, &[&change]));
    let id = ctx.persist(Persist::Keyring(change.result.keys().cloned().collect()));
    Handled::Saving(id, change)
}

/// Returns a keyring with those of the changes that do not wait for the file. One that depends on an
/// earlier switch is left out, and takes effect when it is saved.
fn with_immediate(keyring: &Keyring, changes: &[&Change]) -> Keyring {
    let mut keyring = keyring.clone();
    for change in changes.iter().filter(|it| it.task != KeyTask::Use) {
        if let Some(key) = &change.key {
            _ = change_ring(&mut keyring, change.task, key.as_bytes());
        }
    }
    keyring
}

/// Completes a change whose write has ended, and returns the response. `later` has the changes that
/// still wait.
pub(in crate::serf) fn on_saved(
    ctx: &mut Ctx<'_>,
    change: &Change,
    later: &[&Change],
    result: &Result<(), PersistError>,
) -> Box<[u8]> {
    match result {
        Ok(()) => change.take_effect(ctx, with_immediate(&change.result, later)),
        Err(error) => ctx.log(Log::TaskFailed("write keyring file", error.to_string())),
    }
    answer(result.as_ref().map_err(ToString::to_string).copied())
}

fn answer(result: Result<(), String>) -> Box<[u8]> {
    write_answer(&KeyAnswer {
        result: result.is_ok(),
        message: result.err().unwrap_or_default(),
        ..KeyAnswer::default()
    })
}

/// Returns what a response to the list query with this `payload` says about the keyring file.
pub(in crate::serf) fn storage_remark(ctx: &Ctx<'_>, payload: &[u8]) -> Option<WithoutKeyringFile> {
    let is_asked = read_request(payload).is_some_and(|key| *key == ASK_FOR_STATUS);
    (is_asked && !ctx.config.serf.keyring_file).then_some(if !ctx.config.is_standalone {
        WithoutKeyringFile::Embedded
    } else {
        WithoutKeyringFile::Agent
    })
}

/// Returns responses with fewer and fewer of this node's keys. Each warns if it leaves some out.
pub(in crate::serf) fn lists(
    ctx: &Ctx<'_>,
    storage: Option<WithoutKeyringFile>,
) -> impl Iterator<Item = Box<[u8]>> + use<> {
    let keys: Vec<String> = ctx.keyring.keys().map(Key::to_base64).collect();
    let primary = keys.first().cloned().unwrap_or_default();
    let most = ctx.config.serf.query_response_bytes / BYTES_PER_LISTED_KEY;
    let total = keys.len();
    (0..=total.min(most)).rev().map(move |shown| {
        let truncation = (shown < total).then(|| TruncatedKeys { shown, total }.to_string());
        let remarks = truncation
            .into_iter()
            .chain(storage.map(|it| it.to_string()));
        let message = Vec::from_iter(remarks).join("; ");
        let listed = keys.iter().take(shown).cloned().collect();
        let answer = KeyAnswer {
            result: true,
            message,
            keys: listed,
            primary: primary.clone(),
        };
        write_answer(&answer)
    })
}

fn change_ring(keyring: &mut Keyring, task: KeyTask, key: &[u8]) -> Result<(), KeyError> {
    match task {
        KeyTask::Install => keyring.add(Key::new(key)?),
        KeyTask::Use => keyring.make_primary(&Key::new(key).map_err(|_| KeyError::Unknown)?),
        // Removing a missing key is not an error (cli.md 2.5), even if its length is invalid.
        KeyTask::Remove => Key::new(key).map_or(Ok(()), |key| keyring.remove(&key)),
        KeyTask::List => Ok(()),
    }
}
