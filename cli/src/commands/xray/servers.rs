//! The servers of Consul and Nomad. Their leader marks a failed server as left within a minute, so
//! the member lists alone show a lost server as a planned change.

use villein_core::wire::{Alive, tags};

use crate::output::shown;

/// The tag `role` of a server, the tag that names its group, and the word for that group.
const GROUP_TAGS: [(&str, &str, &str); 2] = [
    ("consul", "dc", "datacenter"),
    ("nomad", "region", "region"),
];

/// A server's datacenter or region, and the number of servers that it expects there.
pub(super) struct Server {
    pub(super) group: String,
    /// Its `bootstrap_expect`, or 0.
    pub(super) expected: usize,
}

/// Returns `None` for any other member.
pub(super) fn server(entry: &Alive) -> Option<Server> {
    let tags = tags::decode(&entry.meta);
    let tag = |name: &str| {
        let (_, value) = tags.iter().find(|(key, _)| key[..] == *name.as_bytes())?;
        Some(shown(value))
    };
    let role = tag("role")?;
    let (_, key, word) = GROUP_TAGS.into_iter().find(|(own, ..)| *own == role)?;
    let expected = tag("expect").and_then(|count| count.parse().ok());
    Some(Server {
        group: format!("{word} {}", tag(key)?),
        expected: expected.unwrap_or(0),
    })
}
