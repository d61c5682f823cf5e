//! The keys of each member at one time, from which a rotation decides what is left to do.
//!
//! Members may be silent, and a response has room for only some keys, so the methods distinguish "does
//! not have a key" from "is not known to have it".

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::api::phrases::{NoKeyring, TruncatedKeys, WithoutKeyringFile};
use crate::base::types::Name;
use crate::wire::keyring::Key;

/// Only this many keys at the start of a full keyring may make room. The end has the newest keys, to which a
/// rival may be switching. That rival would not stop, because it sees no key appear.
const EVICTABLE_KEYS: usize = 16;

/// A key in base64, as a member reports it. It may be invalid.
pub type KeyText = Vec<u8>;

/// What the replies to all key operations have in common.
#[derive(Clone, Default)]
pub struct KeyReply {
    /// The number of members that were asked.
    pub asked: u64,
    /// `None` if all of them have confirmed the operation.
    pub error: Option<String>,
    /// The messages of the members.
    pub messages: Vec<(Name, Vec<u8>)>,
}

/// The keys of all members, as far as they have responded.
#[derive(Clone, Default)]
pub struct KeyStatus {
    members: BTreeMap<Name, Answer>,
    without_file: BTreeMap<Name, WithoutKeyringFile>,
    asked: u64,
    error: Option<String>,
}

/// Response of one member.
#[derive(Clone)]
pub enum Answer {
    /// All keys, primary key first.
    Keys(Vec<KeyText>),
    /// Not all keys fit into a response.
    Truncated {
        /// The first keys.
        keys: Vec<KeyText>,
        /// The member's message about that.
        message: Vec<u8>,
    },
    /// An error message instead of keys.
    Error(Vec<u8>),
    /// The member is silent.
    Nothing,
}

/// What a member may have besides the new key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leftover {
    /// This many keys.
    Keys(usize),
    /// More keys than fit into its response.
    HiddenKeys,
    /// It has not listed its keys.
    Unknown,
}

/// How many members encrypt with a key, and how many have it installed. Values are compared in that
/// order. A rotation removes the most used of the old keys first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Usage {
    as_primary: usize,
    installed: usize,
}

impl KeyStatus {
    /// `rings` has the keys of each member, or `None` for a silent one.
    pub fn new(
        reply: KeyReply,
        rings: impl IntoIterator<Item = (Name, Option<Vec<KeyText>>)>,
    ) -> Self {
        let mut members = BTreeMap::new();
        for (node, keys) in rings {
            members.insert(node, keys.map_or(Answer::Nothing, Answer::Keys));
        }
        let mut without_file = BTreeMap::new();
        for (node, message) in &reply.messages {
            without_file.extend(WithoutKeyringFile::read(message).map(|it| (node.clone(), it)));
            let answer = members.entry(node.clone()).or_insert(Answer::Nothing);
            *answer = match core::mem::replace(answer, Answer::Nothing) {
                Answer::Keys(keys) if TruncatedKeys::is_in(message) => Answer::Truncated {
                    keys,
                    message: message.clone(),
                },
                Answer::Nothing => Answer::Error(message.clone()),
                other @ (Answer::Keys(_) | Answer::Truncated { .. } | Answer::Error(_)) => other,
            };
        }
        Self {
            members,
            without_file,
            asked: reply.asked,
            error: reply.error,
        }
    }

    /// Returns the members in the order of their names.
    pub fn answers(&self) -> impl Iterator<Item = (&Name, &Answer)> {
        self.members.iter()
    }

    /// Returns the error if not all members have responded with their keys.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Returns `true` if gossip is not encrypted. One member's claim is not enough while others
    /// have keys.
    pub(super) fn is_unencrypted(&self) -> bool {
        let says_so =
            |answer: &Answer| matches!(answer, Answer::Error(message) if NoKeyring::is_in(message));
        self.members.values().any(says_so) && self.members.values().all(|it| it.keys().is_empty())
    }

    /// Returns the members that are not known to have `key`. After all have confirmed its
    /// installation, members with a truncated list are not included, because the key may be in the
    /// missing part.
    pub(super) fn lacking(&self, key: &[u8], is_confirmed: bool) -> Vec<Name> {
        self.names(|answer| {
            let may_hide_it = is_confirmed && matches!(answer, Answer::Truncated { .. });
            !answer.has(key) && !may_hide_it
        })
    }

    /// Returns the members of this kind that would restart with other keys than `key`, for all that is known.
    pub(super) fn unsaved(&self, kind: WithoutKeyringFile, key: &[u8]) -> Vec<Name> {
        let names = self.leftovers(key).into_iter().map(|(name, _)| name);
        names
            .filter(|name| self.without_file.get(name) == Some(&kind))
            .collect()
    }

    /// Returns the members that are not known to use `key` as primary key.
    pub(super) fn not_using(&self, key: &[u8]) -> Vec<Name> {
        self.names(|answer| answer.keys().first().is_none_or(|first| first != key))
    }

    /// Returns the fingerprints of the primary keys, each with the number of members that use it.
    pub(super) fn primaries(&self) -> BTreeMap<Vec<u8>, usize> {
        let mut counts = BTreeMap::new();
        for key in self.members.values().filter_map(|it| it.keys().first()) {
            *counts.entry(fingerprint(key)).or_default() += 1;
        }
        counts
    }

    /// Returns a key of this member, other than `new_key`, that no member encrypts with. It is the last such
    /// key among the first [`EVICTABLE_KEYS`], because recent primary keys come first.
    pub(super) fn spare_key(&self, name: &Name, new_key: &[u8]) -> Option<&KeyText> {
        let mut keys = self.members.get(name)?.keys().iter().take(EVICTABLE_KEYS);
        keys.rfind(|it| *it != new_key && self.usage(it).as_primary == 0)
    }

    /// Returns the length of the longest list of keys.
    pub(super) fn most_keys(&self) -> usize {
        let lengths = self.members.values().map(|it| it.keys().len());
        lengths.max().unwrap_or(0)
    }

    /// Returns the last place of `key` in any keyring. A member appends the keys that it installs.
    pub(super) fn place(&self, key: &[u8]) -> Option<usize> {
        let place = |answer: &Answer| answer.keys().iter().position(|it| it == key);
        self.members.values().filter_map(place).max()
    }

    /// Counts a member that has appeared since the request as one that has not responded.
    pub(super) fn expect(&mut self, name: &Name) {
        self.members.entry(name.clone()).or_insert(Answer::Nothing);
    }

    /// Returns the members that report `key`.
    pub(super) fn with(&self, key: &[u8]) -> Vec<Name> {
        self.names(|answer| answer.has(key))
    }

    /// Returns all reported keys except `key`.
    pub(super) fn others(&self, key: &[u8]) -> BTreeSet<KeyText> {
        self.members
            .values()
            .flat_map(Answer::keys)
            .filter(|other| *other != key)
            .cloned()
            .collect()
    }

    /// Returns how widely `key` is used.
    pub(super) fn usage(&self, key: &[u8]) -> Usage {
        Usage {
            as_primary: self.members.len() - self.not_using(key).len(),
            installed: self.with(key).len(),
        }
    }

    /// Returns `true` if every member has responded that `key` is its only key.
    pub(super) fn has_only(&self, key: &[u8]) -> bool {
        self.error.is_none() && self.leftovers(key).is_empty()
    }

    /// Returns the members that are not known to have `key` as their only key, each with the
    /// reason.
    pub(super) fn leftovers(&self, key: &[u8]) -> Vec<(Name, Leftover)> {
        let left = |(node, answer): (&Name, &Answer)| {
            let others = answer.keys().iter().filter(|other| *other != key).count();
            let what = match answer {
                Answer::Keys(_) if others == 0 => return None,
                Answer::Keys(_) => Leftover::Keys(others),
                Answer::Truncated { .. } => Leftover::HiddenKeys,
                Answer::Error(_) | Answer::Nothing => Leftover::Unknown,
            };
            Some((node.clone(), what))
        };
        self.members.iter().filter_map(left).collect()
    }

    fn names(&self, is_wanted: impl Fn(&Answer) -> bool) -> Vec<Name> {
        let members = self.members.iter().filter(|(_, answer)| is_wanted(answer));
        members.map(|(node, _)| node.clone()).collect()
    }

    /// Returns the number of members that were asked.
    pub(super) const fn asked(&self) -> u64 {
        self.asked
    }
}

impl Answer {
    fn has(&self, key: &[u8]) -> bool {
        self.keys().iter().any(|other| other == key)
    }

    /// Returns the reported keys.
    pub fn keys(&self) -> &[KeyText] {
        match self {
            Self::Keys(keys) | Self::Truncated { keys, .. } => keys,
            Self::Error(_) | Self::Nothing => &[],
        }
    }
}

/// Returns the fingerprint of a key, because keys should not stay in a terminal's history. Text
/// that is not a valid key is returned unchanged.
pub fn fingerprint(key: &[u8]) -> Vec<u8> {
    Key::from_base64(&String::from_utf8_lossy(key))
        .map_or_else(|_| key.to_vec(), |key| key.fingerprint().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_keys_never_make_room() {
        let name = Name::new("a");
        let ring = Vec::from_iter((0..64).map(|it| KeyText::from([it])));
        let status = KeyStatus::new(KeyReply::default(), [(name.clone(), Some(ring))]);
        assert_eq!(status.spare_key(&name, b"new"), Some(&KeyText::from([15])));
    }
}
