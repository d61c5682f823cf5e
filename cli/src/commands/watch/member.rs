//! A member as the watcher knows it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use villein_core::Tags;

use crate::commands::check::tag::Health;

/// The name of a member. It need not be UTF-8.
pub(super) type Name = Vec<u8>;

/// What the output depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: Name,
    /// Its gossip address.
    pub(super) addr: SocketAddr,
    pub(super) tags: Tags,
    /// Its result of the check that `-passing` names.
    pub(super) health: Option<Health>,
}

pub(super) fn names(list: &[Member]) -> BTreeSet<&Name> {
    list.iter().map(|member| &member.name).collect()
}

#[cfg(test)]
impl Member {
    pub(super) fn example(name: &str, addr: &str, tags: &[(&str, &str)]) -> Self {
        let pair = |&(key, value): &(&str, &str)| (key.into(), value.into());
        Self {
            name: name.into(),
            addr: addr.parse().expect("an address"),
            tags: tags.iter().map(pair).collect(),
            health: None,
        }
    }
}
