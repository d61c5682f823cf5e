//! The structures in requests and replies, each declared once with its encoding (rpc.md 2 and 3).
//!
//! A row such as `1 b"Prune" prune: bool = Reader::boolean` has the field's position in Go's struct, its
//! key, its name and type here, and the function that reads it. A function after `=>` converts it for
//! writing. `codec.rs` has these functions. The rows are sorted by key, because upstream writes the
//! fields in that order.

use std::net::{IpAddr, SocketAddr};

use villein_core::internal::msgpack::{Encode, ReadError, Reader, Writer, nil_if_empty, structure};

use super::codec::{
    blob, blob_or_nil, bytes, map, omit_false, omit_none, present, rings, text, unless_nil, version,
};
use super::{Pairs, Rings};

/// Declares structs, and passes their rows on to the core's `structure!`.
macro_rules! structures {
    ($($(#[$attribute:meta])* $name:ident {$(
        $(#[$doc:meta])* $position:literal $key:literal $field:ident: $type:ty =
            $($read:ident)::+ $(($argument:expr))? $(=> $convert:path)?,
    )*})*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        structure! { $name { $($position $key $field: $($read)::+ $(($argument))? $(=> $convert)?,)* } }
    )*};
}

structures! {
    /// The parameters of a query.
    #[derive(Eq)]
    Query {
        /// Set if the client reads its records in order, so that `done` may follow the others at once. Only our
        /// agents support this field.
        7 b"DoneAtOnce" is_done_at_once: bool = Reader::boolean => omit_false,
        /// Names of the members to ask; empty for all.
        0 b"FilterNodes" filter_nodes: Vec<Vec<u8>> = Reader::list(text) => nil_if_empty,
        /// Patterns by tag.
        1 b"FilterTags" filter_tags: Pairs = map(text) => nil_if_empty,
        /// Its name.
        5 b"Name" name: Vec<u8> = text,
        /// Its payload.
        6 b"Payload" payload: Option<Vec<u8>> = Reader::blob => blob_or_nil,
        /// Number of other members that also relay each response.
        3 b"RelayFactor" relay_factor: u8 = Reader::narrow("a relay factor of 8 bits is wanted"),
        /// Set if acks are requested.
        2 b"RequestAck" request_ack: bool = Reader::boolean,
        /// Timeout in nanoseconds; 0 for the default.
        4 b"Timeout" timeout: i64 = Reader::int,
    }

    /// The parameters of a run. They are those of [`villein_core::run::Run`].
    #[derive(Eq)]
    RunRequest {
        /// The size of a batch, such as `5` or `10%`; empty for all.
        0 b"Batch" batch: Vec<u8> = text,
        /// Set if the members are only selected.
        1 b"DryRun" dry_run: bool = Reader::boolean,
        /// Names that are removed from the selection.
        8 b"Exclude" exclude: Vec<Vec<u8>> = Reader::list(text),
        /// Names of the members; `None` for all.
        2 b"FilterNodes" filter_nodes: Option<Vec<Vec<u8>>> = unless_nil(|names| names.list(text)),
        /// Patterns by tag.
        3 b"FilterTags" filter_tags: Pairs = map(text) => nil_if_empty,
        /// No member starts while the client has sent nothing for this many nanoseconds; 0 for no limit.
        9 b"Heartbeat" heartbeat: u64 = Reader::uint,
        /// The error limit in the same form; empty for 0.
        4 b"MaxErrors" max_errors: Vec<u8> = text,
        /// The name of the handlers.
        5 b"Name" name: Vec<u8> = text,
        /// The pause after each member, in nanoseconds.
        10 b"Pause" pause: u64 = Reader::uint,
        /// Their input.
        6 b"Payload" payload: Vec<u8> = bytes => blob,
        /// Timeout in nanoseconds; 0 for the default.
        7 b"Timeout" timeout: u64 = Reader::uint,
        /// The wait for a restart in nanoseconds; 0 if none is expected.
        11 b"WaitForRestart" wait_for_restart: u64 = Reader::uint,
    }

    /// The reply to a run.
    #[derive(Eq)]
    RunSelection {
        /// The id of the run.
        0 b"ID" id: Vec<u8> = text,
        /// The runs that were started under earlier agent processes on its host
        /// (`handlers/succession.rs`).
        4 b"Inherited" inherited: Vec<Inherited> = Reader::list(Inherited::read),
        /// Members that match, but have left.
        1 b"Left" left: Vec<Vec<u8>> = Reader::list(text),
        /// The selected members, in the order in which they start.
        2 b"Members" members: Vec<Vec<u8>> = Reader::list(text),
        /// The id of the agent's process.
        3 b"Process" process: Vec<u8> = text,
    }

    /// An [`InheritedRun`](villein_core::run::InheritedRun) in a [`RunSelection`].
    #[derive(Eq)]
    Inherited {
        /// The exit code of the last handler in decimal digits; empty if it is unknown.
        4 b"ExitCode" exit_code: Vec<u8> = text,
        /// The id of the run.
        0 b"ID" id: Vec<u8> = text,
        /// Set if the agent process that started the run, and all later ones, stopped without crashing.
        1 b"Orderly" is_orderly: bool = Reader::boolean,
        /// The reason in that result.
        2 b"Reason" reason: Vec<u8> = text,
        /// `running`, `ended`, or the status of the handlers' result.
        3 b"State" state: Vec<u8> = text,
    }

    /// What `serf status` shows of a member.
    #[derive(Eq)]
    Details {
        /// For how many nanoseconds it has had its status, if that is known.
        0 b"Age" age: Option<u64> = present(Reader::uint) => omit_none,
        /// Set if asking the member for its release may bring a newer result. To ask, a client lists it
        /// in the `details` of another `members-filtered` request.
        1 b"Pending" is_pending: bool = Reader::boolean,
        /// Why it has failed. Empty if it has not, or if that is unknown.
        2 b"Reason" reason: Vec<u8> = text,
        /// Its Villein version, or `serf` for HashiCorp's Serf. Empty if unknown.
        3 b"Release" release: Vec<u8> = text,
        /// When that status began, in seconds since 1970. Unlike a time that a client computes from
        /// `age`, it does not vary with the delay of the reply.
        4 b"Since" since: Option<u64> = present(Reader::uint) => omit_none,
        /// Set if it is alive, but has missed a probe.
        5 b"Suspected" is_suspected: bool = Reader::boolean,
    }

    /// Result of a key operation.
    #[derive(Eq)]
    KeyReport {
        /// The members that have left by themselves in the last minute, with the nanoseconds since. Only
        /// `key-status` sets this field, if there are any.
        6 b"JustLeft" just_left: Option<Vec<(Vec<u8>, u64)>> = present(|reader| map(reader, Reader::uint)) => omit_none,
        /// Number of nodes that have each key. `None` if no keys were requested.
        0 b"Keys" keys: Option<Vec<(Vec<u8>, u64)>> = unless_nil(|reader| map(reader, Reader::uint)),
        /// Messages by node.
        1 b"Messages" messages: Pairs = map(text),
        /// Number of nodes that failed.
        2 b"NumErr" errors: u64 = Reader::uint,
        /// Number of nodes that were asked.
        3 b"NumNodes" nodes: u64 = Reader::uint,
        /// Number of nodes that responded.
        4 b"NumResp" responses: u64 = Reader::uint,
        /// The keys of each node, primary first; `None` for a node that did not respond. Only
        /// `key-status` sets this field.
        5 b"Rings" rings: Option<Rings> = present(rings) => omit_none,
        /// The members that the agent does not list yet, because they were suspected when it joined. Only
        /// `key-status` sets this field, if there are any.
        8 b"Suspects" suspects: Option<Vec<Vec<u8>>> = present(|names| names.list(text)) => omit_none,
        /// The hosts that the agent knows of, but has not seen since its start. Only
        /// `key-status` sets this field, if there are any.
        7 b"Unseen" unseen: Option<Vec<Vec<u8>>> = present(|names| names.list(text)) => omit_none,
    }

    /// A network coordinate.
    Coordinate {
        /// Adjustment, in seconds.
        0 b"Adjustment" adjustment: f64 = Reader::float,
        /// Error, without unit.
        1 b"Error" error: f64 = Reader::float,
        /// Height, in seconds.
        2 b"Height" height: f64 = Reader::float,
        /// Position, in seconds.
        3 b"Vec" vec: Vec<f64> = Reader::list(Reader::float) => nil_if_empty,
    }

    /// The reply to [`Request::Why`](super::Request::Why). It has the fields of [`Diagnosis`](villein_core::diagnosis::Diagnosis).
    #[derive(Eq)]
    WhyReport {
        /// Number of members that sent their own results.
        0 b"Answered" answered: u64 = Reader::uint,
        /// Number of members that were tested.
        1 b"Asked" asked: u64 = Reader::uint,
        /// Sentences about the member that the request named.
        2 b"Evidence" evidence: Vec<Vec<u8>> = Reader::list(text),
        /// The faults, worst first.
        3 b"Findings" findings: Vec<WhyFinding> = Reader::list(WhyFinding::read),
        /// Each member with the results of its pings.
        4 b"Matrix" matrix: Vec<(Vec<u8>, Vec<Vec<u8>>)> = map(|row| row.list(text)),
        /// Sentences about what could not be tested.
        5 b"Notes" notes: Vec<Vec<u8>> = Reader::list(text),
    }

    /// One fault.
    #[derive(Eq)]
    WhyFinding {
        /// The name of its cause.
        0 b"Cause" cause: Vec<u8> = text,
        /// Sentences about the member.
        1 b"Evidence" evidence: Vec<Vec<u8>> = Reader::list(text),
        /// The member to look at.
        2 b"Member" member: Vec<u8> = text,
        /// The time of its first sign, as in RFC 3339.
        3 b"Since" since: Vec<u8> = text,
        /// The fault and its remedy.
        4 b"Text" text: Vec<u8> = text,
        /// The other members that it concerns.
        5 b"With" with: Vec<Vec<u8>> = Reader::list(text),
    }
}

/// A member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub name: Vec<u8>,
    /// Its address: 4 or 16 bytes.
    pub addr: Vec<u8>,
    /// Its port.
    pub port: u16,
    /// Its tags.
    pub tags: Pairs,
    /// The status: alive, leaving, left, failed or none.
    pub status: Vec<u8>,
    /// Memberlist protocol versions: minimum, maximum, in use.
    pub protocol: [u8; 3],
    /// Serf protocol versions: minimum, maximum, in use.
    pub delegate: [u8; 3],
    /// The best encoding that the member supports, by name. `None` if it was not requested or is
    /// not known.
    pub encoding: Option<Vec<u8>>,
    /// Time and reason of its last failure. Only sent if `encodings` was requested and the member
    /// has failed before.
    pub failure: Option<Vec<u8>>,
    /// `None` if they were not requested, or if the agent is HashiCorp's.
    pub details: Option<Details>,
}

// Several keys share one of its arrays, so it cannot be among the others.
structure! {
    Member {
        1 b"Addr" addr: bytes => blob,
        10 b"DelegateCur" delegate[2]: version,
        9 b"DelegateMax" delegate[1]: version,
        8 b"DelegateMin" delegate[0]: version,
        13 b"Details" details: present(Details::read) => omit_none,
        11 b"Encoding" encoding: present(text) => omit_none,
        12 b"Failure" failure: present(text) => omit_none,
        0 b"Name" name: text,
        2 b"Port" port: Reader::narrow("a port is wanted"),
        7 b"ProtocolCur" protocol[2]: version,
        6 b"ProtocolMax" protocol[1]: version,
        5 b"ProtocolMin" protocol[0]: version,
        4 b"Status" status: text,
        3 b"Tags" tags: map(text),
    }
}

impl Member {
    /// Returns the IP address, unless its length is invalid. Like Go, treats an IPv4-mapped IPv6
    /// address as IPv4.
    pub fn ip(&self) -> Option<IpAddr> {
        match <[u8; 4]>::try_from(&self.addr[..]) {
            Ok(v4) => Some(v4.into()),
            Err(_) => Some(IpAddr::from(<[u8; 16]>::try_from(&self.addr[..]).ok()?).to_canonical()),
        }
    }

    /// Returns the address as `ip:port` or `[v6]:port`.
    pub fn address(&self) -> String {
        match self.ip() {
            Some(ip) => SocketAddr::new(ip, self.port).to_string(),
            None if self.addr.is_empty() => format!(":{}", self.port),
            None => {
                let digits: String = self.addr.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("?{digits}:{}", self.port)
            }
        }
    }
}
