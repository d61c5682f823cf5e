//! Writes the member list, for RPC clients and as JSON.
//!
//! A list of 30,000 members would take half a million allocations if each became an [`rpc::Member`] of
//! its own, and the loop answers no probe meanwhile. So one such value is filled again for each member.

use std::time::Duration;

use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;
use villein::internal::os::clock::Clock;
use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::internal::msgpack::{Encode, Writer};
use villein_core::internal::node::SharedMember;
use villein_core::internal::time::nanos;
use villein_core::internal::wire::tags;
use villein_core::{Node, Status};

use crate::rpc::views::fill_member;
use crate::rpc_protocol as rpc;

/// The optional fields that one of Villein's own commands wants in a member list.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extras {
    /// The encoding and the last failure.
    pub(crate) encodings: bool,
    /// What `serf status` shows: [`rpc::Details`].
    pub(crate) details: bool,
}

/// Members with all that is needed to write them, in the order of their names.
pub(crate) struct Listing<'a> {
    members: Vec<&'a SharedMember>,
    extras: Extras,
    node: &'a Node,
    /// The time since the node's last input, by which its ages are too low.
    idle: Duration,
    /// The time of day, in nanoseconds since 1970.
    wall: u64,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(
        members: &'a [SharedMember],
        extras: Extras,
        node: &'a Node,
        clock: &Clock,
    ) -> Self {
        let mut named = Vec::from_iter(members.iter().map(|it| (it.name().as_bytes(), it)));
        named.sort_unstable_by_key(|&(name, _)| name);
        Self {
            members: named.into_iter().map(|(_, member)| member).collect(),
            extras,
            node,
            idle: clock.now().since(node.last_input_at()),
            wall: u64::try_from(Clock::wall_nanos()).unwrap_or_default(),
        }
    }

    /// Returns the body of the page `/members`.
    pub(crate) fn json(&self) -> String {
        let mut text = b"{\"members\":[".to_vec();
        let mut separator = "";
        self.for_each(|member| {
            text.extend(std::mem::replace(&mut separator, ",").as_bytes());
            // Writing to memory cannot fail, and all keys are strings.
            _ = serde_json::to_writer(&mut text, &MemberJson(member));
        });
        text.extend(b"]}\n");
        String::from_utf8(text).unwrap_or_default()
    }

    fn for_each(&self, mut visit: impl FnMut(&rpc::Member)) {
        let mut member = rpc::Member::default();
        let mut pairs = Vec::new();
        for &shared in &self.members {
            tags::decode_into(shared.meta(), &mut pairs);
            let (name, addr) = (shared.name(), shared.addr());
            fill_member(
                &mut member,
                name,
                addr,
                shared.status,
                shared.versions(),
                &pairs,
            );
            if self.extras.encodings || self.extras.details {
                self.add_extras(&mut member, shared);
            }
            visit(&member);
        }
    }

    fn add_extras(&self, member: &mut rpc::Member, shared: &SharedMember) {
        let failure = self.node.failure(shared.name());
        if self.extras.encodings {
            let encoding = if shared.native {
                Encoding::Native
            } else {
                Encoding::Memberlist
            };
            member.encoding = Some(encoding.name().into());
            member.failure = failure.as_ref().map(|it| it.to_string().into_bytes());
        }
        if !self.extras.details {
            return;
        }
        let details = member.details.insert(rpc::Details {
            is_suspected: shared.state == Some(SwimState::Suspect),
            ..rpc::Details::default()
        });
        // A search can take several turns, in which the member may have been reaped.
        let Some(known) = self.node.details(shared.name()) else {
            return;
        };
        let age = known.status_age.map(|it| it.saturating_add(self.idle));
        details.age = age.map(nanos);
        details.since = details
            .age
            .map(|age| Duration::from_nanos(self.wall.saturating_sub(age)).as_secs());
        if let Some(release) = known.release {
            details.release = release.to_string().into();
        }
        details.is_pending = known.is_pending;
        if let Some(failure) = failure
            && self.node.status(shared.name()) == Status::Failed
        {
            details.reason = failure.summary().into();
        }
    }
}

/// Writes what [`rpc::Body::Members`] holds.
impl Encode for Listing<'_> {
    fn encode(&self, writer: &mut Writer) {
        writer.array(self.members.len());
        self.for_each(|member| member.encode(writer));
    }
}

/// Returns a member as `serf members -format=json` and the page `/members` show it. Invalid UTF-8
/// is replaced.
pub fn member_json(member: &rpc::Member) -> Value {
    serde_json::to_value(MemberJson(member)).unwrap_or_default()
}

struct MemberJson<'a>(&'a rpc::Member);

struct TagsJson<'a>(&'a rpc::Pairs);

#[derive(serde::Serialize)]
struct ProtocolJson {
    max: u8,
    min: u8,
    version: u8,
}

impl Serialize for MemberJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (member, text) = (self.0, String::from_utf8_lossy);
        let [min, max, version] = member.delegate;
        let mut json = serializer.serialize_map(None)?;
        json.serialize_entry("name", &text(&member.name))?;
        json.serialize_entry("addr", &member.address())?;
        json.serialize_entry("port", &member.port)?;
        json.serialize_entry("tags", &TagsJson(&member.tags))?;
        json.serialize_entry("status", &text(&member.status))?;
        json.serialize_entry("protocol", &ProtocolJson { max, min, version })?;
        if let Some(encoding) = &member.encoding {
            json.serialize_entry("encoding", &text(encoding))?;
        }
        if let Some(failure) = &member.failure {
            json.serialize_entry("last_failure", &text(failure))?;
        }
        json.end()
    }
}

impl Serialize for TagsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = String::from_utf8_lossy;
        let tags = self.0.iter().map(|(key, value)| (text(key), text(value)));
        if self.0.iter().all(|(key, _)| str::from_utf8(key).is_ok()) {
            return serializer.collect_map(tags);
        }
        // Two keys may have become equal.
        Value::from_iter(tags).serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_differ_only_in_invalid_bytes_are_written_once() {
        let tags = vec![
            (b"caf\xe8".to_vec(), b"1".to_vec()),
            (b"caf\xe9".to_vec(), b"2".to_vec()),
        ];
        let json = serde_json::to_string(&TagsJson(&tags)).expect("is written");
        assert_eq!(json, "{\"caf\u{fffd}\":\"2\"}");
    }
}
