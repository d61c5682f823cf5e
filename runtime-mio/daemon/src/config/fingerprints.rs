//! Fingerprints of the keys and tags in their files, with which a reload notices an edit.
//!
//! A fingerprint covers what a file means, so its formatting and the order of the secondary keys do
//! not count. It is valid only in this process, and reveals no key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use villein_core::{Key, Tags};

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A file that the agent reads at its start, and then only writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateFile {
    /// The `keyring_file`.
    Keyring,
    /// The `tags_file`.
    Tags,
}

/// A hash of keys or tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(u64);

/// The content of each file that is configured and could be read.
pub type Fingerprints = BTreeMap<StateFile, Fingerprint>;

impl Fingerprint {
    /// The primary key comes first.
    pub(crate) fn of_keys<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Self {
        let mut keys = keys.into_iter().map(Key::as_bytes);
        let primary = keys.next();
        Self(HASHER.hash_one((primary, BTreeSet::from_iter(keys))))
    }

    pub(crate) fn of_tags(tags: &Tags) -> Self {
        Self(HASHER.hash_one(tags))
    }
}
