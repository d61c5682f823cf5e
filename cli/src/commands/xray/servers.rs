//! The servers of Consul and Nomad. Their leader marks a failed server as left within a minute, so
//! the member lists alone show a lost server as a planned change.

use villein_core::internal::wire::{Alive, tags};

use crate::output::shown;

/// A server's datacenter or region, and the number of servers that it expects there.
pub(super) struct Server {
    /// In words, such as `datacenter dc1`.
    pub(super) group: String,
    /// Its `bootstrap_expect`, or 0.
    pub(super) expected: usize,
}

/// Reads the tags of a server. Returns `None` for any other member.
pub(super) fn server(entry: &Alive) -> Option<Server> {
    let tags = tags::decode(&entry.meta);
    let tag = |name: &str| {
        let (_, value) = tags.iter().find(|(key, _)| key[..] == *name.as_bytes())?;
        Some(shown(value))
    };
    let group = match tag("role")?.as_str() {
        "consul" => format!("datacenter {}", tag("dc")?),
        "nomad" => format!("region {}", tag("region")?),
        _ => return None,
    };
    let expected = tag("expect").and_then(|count| count.parse().ok());
    Some(Server {
        group,
        expected: expected.unwrap_or(0),
    })
}
