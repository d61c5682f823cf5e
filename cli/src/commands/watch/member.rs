//! A member as the watcher knows it, and the order of the list.

use std::net::SocketAddr;

use villein_core::Tags;

/// The name of a member. It need not be UTF-8.
pub(super) type Name = Vec<u8>;

/// What the output can show of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: Name,
    /// Its gossip address.
    pub(super) addr: SocketAddr,
    pub(super) tags: Tags,
}

/// A run of digits or of other bytes in a name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Chunk {
    /// Without leading zeros, the longer number is the larger one.
    Number {
        len: usize,
        digits: Vec<u8>,
    },
    Text(Vec<u8>),
}

/// Sorts by name, with numbers by their value: `web2` comes before `web10`.
pub(super) fn sort_naturally(members: &mut [Member]) {
    let chunk = |bytes: &[u8]| {
        if !bytes[0].is_ascii_digit() {
            return Chunk::Text(bytes.to_vec());
        }
        let digits = Vec::from_iter(bytes.iter().copied().skip_while(|&digit| digit == b'0'));
        let len = digits.len();
        Chunk::Number { len, digits }
    };
    members.sort_by_cached_key(|member| {
        let is_same_kind = |one: &u8, next: &u8| one.is_ascii_digit() == next.is_ascii_digit();
        let chunks = Vec::from_iter(member.name.chunk_by(is_same_kind).map(chunk));
        (chunks, member.name.clone())
    });
}

#[cfg(test)]
impl Member {
    pub(super) fn example(name: &str, addr: &str, tags: &[(&str, &str)]) -> Self {
        let pair = |&(key, value): &(&str, &str)| (key.into(), value.into());
        Self {
            name: name.into(),
            addr: addr.parse().expect("an address"),
            tags: tags.iter().map(pair).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_in_a_name_sorts_by_its_value() {
        let sorted =
            "7 db r2h9 r2h10 r10h1 web web01 web1 web2 web10 web99999999999999999999 web-1";
        let member = |name| Member::example(name, "10.0.0.1:7946", &[]);
        let wanted = Vec::from_iter(sorted.split(' ').map(member));
        let mut members = Vec::from_iter(wanted.iter().rev().cloned());
        sort_naturally(&mut members);
        assert_eq!(members, wanted);
    }
}
