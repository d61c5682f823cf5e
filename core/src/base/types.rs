//! Small value types that messages, members and commands consist of.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::go::quoted::GoQuoted;

pub use super::join_target::JoinTarget;
pub(crate) use super::join_target::TargetAddr;

/// A byte string that stores up to `N` bytes inline, without an allocation.
#[derive(Clone, Debug)]
pub(crate) enum InlineBytes<const N: usize = SHORT> {
    /// The length, and the bytes followed by zeros.
    Short(u8, [u8; N]),
    /// More than `N` bytes.
    Long(Box<[u8]>),
}

const SHORT: usize = 22;
const _: () = assert!(
    size_of::<InlineBytes>() == 24,
    "few bytes take the room of many"
);

impl<const N: usize> InlineBytes<N> {
    fn new(bytes: &[u8]) -> Self {
        let mut short = [0; N];
        match (short.get_mut(..bytes.len()), u8::try_from(bytes.len())) {
            (Some(place), Ok(len)) => {
                place.copy_from_slice(bytes);
                Self::Short(len, short)
            }
            (Some(_) | None, _) => Self::Long(bytes.into()),
        }
    }

    const fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Short(len, bytes) => bytes.split_at(*len as usize).0,
            Self::Long(bytes) => bytes,
        }
    }

    const fn allocated(&self) -> usize {
        match self {
            Self::Short(..) => 0,
            Self::Long(bytes) => bytes.len(),
        }
    }
}

// Short strings are compared with their zeros, because a fixed length needs no call of `memcmp`.
impl InlineBytes {
    #[inline]
    fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Short(len, bytes), Self::Short(other_len, other)) => {
                len == other_len && bytes == other
            }
            _ => self.as_bytes() == other.as_bytes(),
        }
    }

    #[inline]
    fn compare(&self, other: &Self) -> Ordering {
        if let (Self::Short(len, bytes), Self::Short(other_len, other)) = (self, other) {
            let head = |bytes: &[u8]| bytes.first_chunk().map(|&head| u64::from_be_bytes(head));
            return head(bytes).cmp(&head(other)).then_with(|| {
                // The lengths decide between strings that differ only in zeros at their end.
                if bytes == other {
                    len.cmp(other_len)
                } else {
                    bytes.cmp(other)
                }
            });
        }
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl<const N: usize> From<Box<[u8]>> for InlineBytes<N> {
    fn from(bytes: Box<[u8]>) -> Self {
        if bytes.len() > N {
            Self::Long(bytes)
        } else {
            Self::new(&bytes)
        }
    }
}

impl<const N: usize> AsRef<[u8]> for InlineBytes<N> {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl<const N: usize> Serialize for InlineBytes<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de, const N: usize> Deserialize<'de> for InlineBytes<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Self::new)
    }
}

/// A node's name: arbitrary bytes, compared as bytes and displayed as lossy UTF-8. Up to 22 bytes
/// need no allocation.
#[derive(Clone)]
pub struct Name(InlineBytes);

impl Name {
    /// Makes a name from bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(InlineBytes::new(bytes.as_ref()))
    }

    /// Returns the bytes as sent on the wire.
    pub const fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns the allocated bytes, without those of the value itself.
    pub(crate) const fn allocated(&self) -> usize {
        self.0.allocated()
    }
}

impl Name {
    /// Checks that there are no control characters. Pings contain the name, and an attacker who
    /// chooses a member's name and address could send commands to a server that reads lines of text.
    ///
    /// If `strict`, also checks upstream's optional rule: 1 to 128 characters, all of them ASCII
    /// letters, digits, `-` or `.`.
    ///
    /// # Errors
    /// Returns the violated rule, with upstream's text if there is one.
    // See U-108.
    pub fn check(&self, strict: bool) -> Result<(), NameError> {
        let bytes = self.as_bytes();
        if !strict {
            let has_control = bytes.iter().any(u8::is_ascii_control);
            return if has_control {
                Err(NameError::Control(self.clone()))
            } else {
                Ok(())
            };
        }
        if bytes
            .iter()
            .any(|byte| !(byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.')))
        {
            return Err(NameError::Characters(self.clone()));
        }
        if bytes.is_empty() || bytes.len() > STRICT_NAME {
            return Err(NameError::Length(bytes.len()));
        }
        Ok(())
    }
}

/// Longest name that upstream's optional rule allows, in bytes. `Display` cuts longer names to this
/// length.
const STRICT_NAME: usize = 128;

/// The reason why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NameError {
    /// The name contains an invalid character.
    #[error(
        "Node name contains invalid characters {0} , Valid characters include all alpha-numerics and dashes and \
                 '.'"
    )]
    Characters(Name),
    /// The name contains a control character.
    #[error("node name '{0}' contains a control character")]
    Control(Name),
    /// The name is empty or too long. The value is its length in bytes.
    #[error("Node name is {0} characters. Valid length is between 1 and {STRICT_NAME} characters")]
    Length(usize),
}

/// Implements comparison, hashing and serialisation by the type's bytes.
macro_rules! like_bytes {
    ($name:ty) => {
        impl PartialEq for $name {
            #[inline]
            fn eq(&self, other: &Self) -> bool {
                self.0.equals(&other.0)
            }
        }

        impl Eq for $name {}

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                self.0.compare(&other.0)
            }
        }

        impl Hash for $name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                // The length is left out. It would only separate the parts of compound keys.
                state.write(self.as_bytes());
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(self.as_bytes())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <&[u8]>::deserialize(deserializer).map(Self::new)
            }
        }
    };
}

like_bytes!(Name);
like_bytes!(Meta);

impl From<&str> for Name {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

/// Displays the name. A long one is cut, because peers choose names and one packet can cause
/// hundreds of log lines.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(self.as_bytes());
        let shown = crate::base::text::prefix(&text, STRICT_NAME);
        match text.len().saturating_sub(shown.len()) {
            0 => f.pad(shown),
            more => write!(f, "{shown}... ({more} more bytes)"),
        }
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self.as_bytes()))
    }
}

/// An IP address in its original form of 4 or 16 bytes, with a port.
///
/// An agent that listens on all addresses announces its IPv4 address in 16 bytes, any other one in
/// 4. The forms are different values, because members must pass them on
/// unchanged. `is_same` compares what they mean.
// See gossip-wire.md 4.7.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GossipAddr {
    ip: IpBytes,
    port: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum IpBytes {
    Four([u8; 4]),
    Sixteen([u8; 16]),
}

impl GossipAddr {
    /// Makes an address from 4 or 16 bytes. Returns `None` for any other length.
    pub fn from_bytes(ip: &[u8], port: u16) -> Option<Self> {
        let ip = match ip.len() {
            4 => IpBytes::Four(ip.try_into().ok()?),
            16 => IpBytes::Sixteen(ip.try_into().ok()?),
            _ => return None,
        };
        Some(Self { ip, port })
    }

    /// Makes an address of 16 bytes even from IPv4, as an agent that listens on all addresses sends
    /// it.
    // See rpc.md 6.
    pub const fn in_16_bytes(addr: SocketAddr) -> Self {
        let ip = match addr.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        Self {
            ip: IpBytes::Sixteen(ip.octets()),
            port: addr.port(),
        }
    }

    /// Returns the bytes of the IP address as sent on the wire.
    pub const fn ip_bytes(&self) -> &[u8] {
        match &self.ip {
            IpBytes::Four(bytes) => bytes,
            IpBytes::Sixteen(bytes) => bytes,
        }
    }

    /// Returns `true` if both lead to the same place, whatever form they have.
    pub(crate) fn is_same(self, other: Self) -> bool {
        match (self.ip, other.ip) {
            (IpBytes::Four(one), IpBytes::Four(two)) => one == two && self.port == other.port,
            _ => self.socket_addr() == other.socket_addr(),
        }
    }

    /// The port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the address with `port` in place of port 0 (gossip-wire.md 2.1 and 4.2).
    #[must_use]
    pub(crate) const fn with_port_or(mut self, port: u16) -> Self {
        if self.port == 0 {
            self.port = port;
        }
        self
    }

    /// Returns the IP address for display. An IPv4 address in 16 bytes becomes IPv4.
    pub fn ip(&self) -> IpAddr {
        match self.ip {
            IpBytes::Four(bytes) => IpAddr::V4(Ipv4Addr::from(bytes)),
            IpBytes::Sixteen(bytes) => Ipv6Addr::from(bytes).to_canonical(),
        }
    }

    /// Returns the address to send to. An IPv4 address in 16 bytes becomes IPv4.
    pub fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.ip(), self.port)
    }
}

impl From<SocketAddr> for GossipAddr {
    fn from(addr: SocketAddr) -> Self {
        let ip = match addr.ip() {
            IpAddr::V4(ip) => IpBytes::Four(ip.octets()),
            IpAddr::V6(ip) => IpBytes::Sixteen(ip.octets()),
        };
        Self {
            ip,
            port: addr.port(),
        }
    }
}

impl fmt::Display for GossipAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket_addr().fmt(f)
    }
}

impl fmt::Debug for GossipAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The six version bytes `[pmin, pmax, pcur, dmin, dmax, dcur]`.
// See gossip-wire.md 4.3.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Versions(pub [u8; 6]);

impl Versions {
    /// The versions of this implementation: memberlist 1 to 5 (current 2), Serf 2 to 5 (current 5).
    pub const CURRENT: Self = Self([1, 5, 2, 2, 5, 5]);

    /// Lowest supported memberlist protocol.
    pub const fn protocol_min(self) -> u8 {
        self.0[0]
    }
    /// Highest supported memberlist protocol.
    pub const fn protocol_max(self) -> u8 {
        self.0[1]
    }
    /// Memberlist protocol in use.
    pub const fn protocol_current(self) -> u8 {
        self.0[2]
    }
    /// Lowest supported Serf protocol.
    pub const fn delegate_min(self) -> u8 {
        self.0[3]
    }
    /// Highest supported Serf protocol.
    pub const fn delegate_max(self) -> u8 {
        self.0[4]
    }
    /// Serf protocol in use.
    pub const fn delegate_current(self) -> u8 {
        self.0[5]
    }

    /// Returns `true` if the memberlist range is valid. An alive message with an invalid range is
    /// ignored (protocol.md 1.7).
    pub(crate) const fn is_sane(self) -> bool {
        self.protocol_min() != 0
            && self.protocol_max() != 0
            && self.protocol_min() <= self.protocol_max()
    }

    /// Returns `true` if this range includes the protocol versions that `other` uses.
    pub const fn accepts(self, other: Self) -> bool {
        self.protocol_min() <= other.protocol_current()
            && other.protocol_current() <= self.protocol_max()
            && self.delegate_min() <= other.delegate_current()
            && other.delegate_current() <= self.delegate_max()
    }
}

/// A member's metadata: the encoded tags and any bytes after them. Up to 22 bytes need no
/// allocation.
#[derive(Clone)]
pub struct Meta(InlineBytes);

impl Meta {
    /// Makes metadata from bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(InlineBytes::new(bytes.as_ref()))
    }

    /// Returns the bytes as sent on the wire.
    pub const fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns the allocated bytes, without those of the value itself.
    pub(crate) const fn allocated(&self) -> usize {
        self.0.allocated()
    }
}

impl Default for Meta {
    fn default() -> Self {
        Self::new([])
    }
}

impl fmt::Debug for Meta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Meta({})", GoQuoted(self.as_bytes()))
    }
}

/// A member's incarnation number. The member increments it for each new alive message about itself,
/// so a larger one is newer. The first one is 1.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u32);

impl Incarnation {
    /// Returns the next incarnation. Saturates instead of wrapping.
    // See U-13.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The sequence number that matches an ack or a nack to its ping.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SeqNo(pub u32);

/// The random part of a query's identity. Our own ids have 31 bits.
// See gossip-wire.md 6.4.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct QueryId(pub u32);

/// A member's index in the member table. Most code uses it instead of the name.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Slot(pub u32);

impl Slot {
    /// Returns the next slot.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

/// A socket address in a collection that is serialised; see [`socket_addr`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Addr(#[serde(with = "socket_addr")] pub(crate) SocketAddr);

impl From<GossipAddr> for Addr {
    fn from(addr: GossipAddr) -> Self {
        Self(addr.socket_addr())
    }
}

/// Serialises a socket address field by field, because serde's own form drops the flow and scope of
/// IPv6.
pub(crate) mod socket_addr {
    use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    enum Fields {
        V4 {
            ip: [u8; 4],
            port: u16,
        },
        V6 {
            ip: [u8; 16],
            port: u16,
            flow: u32,
            scope: u32,
        },
    }

    /// Writes the address.
    pub(crate) fn serialize<S: Serializer>(
        addr: &SocketAddr,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match addr {
            SocketAddr::V4(addr) => Fields::V4 {
                ip: addr.ip().octets(),
                port: addr.port(),
            },
            SocketAddr::V6(addr) => Fields::V6 {
                ip: addr.ip().octets(),
                port: addr.port(),
                flow: addr.flowinfo(),
                scope: addr.scope_id(),
            },
        }
        .serialize(serializer)
    }

    /// Reads the address.
    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<SocketAddr, D::Error> {
        Ok(match Fields::deserialize(deserializer)? {
            Fields::V4 { ip, port } => SocketAddrV4::new(Ipv4Addr::from(ip), port).into(),
            Fields::V6 {
                ip,
                port,
                flow,
                scope,
            } => SocketAddrV6::new(Ipv6Addr::from(ip), port, flow, scope).into(),
        })
    }
}

/// Displays a list in Go's notation for error texts and logs: `[a b c]`.
pub(crate) struct GoList<'a, T>(pub(crate) &'a [T]);

impl<T: fmt::Display> fmt::Display for GoList<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, item) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(" ")?;
            }
            item.fmt(f)?;
        }
        f.write_str("]")
    }
}

/// Tags as configured by the operator. Keys and values are bytes, sorted by key.
pub type Tags = alloc::collections::BTreeMap<Vec<u8>, Vec<u8>>;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString;

    #[test]
    fn names_compare_like_their_bytes() {
        let mut texts = Vec::new();
        for len in [0, 1, 7, 8, 9, 21, 22, 23] {
            for (fill, end) in [(0, &[][..]), (1, &[]), (1, &[0]), (1, &[255]), (255, &[1])] {
                texts.push([&alloc::vec![fill; len], end].concat());
            }
        }
        for one in &texts {
            for other in &texts {
                let names = (Name::new(one), Name::new(other));
                assert_eq!(names.0.cmp(&names.1), one.cmp(other), "{one:?}, {other:?}");
                assert_eq!(names.0 == names.1, one == other, "{one:?}, {other:?}");
            }
        }
    }

    #[test]
    fn both_forms_of_an_ipv4_address_go_to_one_place_and_differ() {
        let short = GossipAddr::from_bytes(&[127, 0, 0, 1], 7946).expect("4 bytes");
        let long = GossipAddr::from_bytes(&Ipv4Addr::LOCALHOST.to_ipv6_mapped().octets(), 7946)
            .expect("16 bytes");
        assert_eq!(short.socket_addr(), long.socket_addr());
        assert_ne!(short, long);
        assert_eq!(format!("{long}"), "127.0.0.1:7946");
        assert_eq!(GossipAddr::from_bytes(&[1, 2, 3], 1), None);
    }

    #[test]
    fn a_join_target_is_read_in_every_form() {
        let addr = |text: &str| TargetAddr::Addr(text.parse().expect("address"));
        for (text, want) in [
            ("10.0.0.1", addr("10.0.0.1:7946")),
            ("10.0.0.1:1", addr("10.0.0.1:1")),
            ("::1", addr("[::1]:7946")),
            ("[::1]", addr("[::1]:7946")),
            ("[::1]:5", addr("[::1]:5")),
            ("n1/10.0.0.1:1", addr("10.0.0.1:1")),
            (
                "[10.0.0.1]:7",
                TargetAddr::Addr("10.0.0.1:7".parse().unwrap()),
            ),
            ("db", TargetAddr::Host("db".to_string(), 7946)),
            ("db:12", TargetAddr::Host("db".to_string(), 12)),
            (
                "a:b:c",
                TargetAddr::Bad("lookup a:b:c: no such host".to_string()),
            ),
            ("n/", TargetAddr::Bad("lookup : no such host".to_string())),
            (
                "/10.0.0.1",
                TargetAddr::Bad("empty node name provided".to_string()),
            ),
            ("[10.0.0.1", addr("10.0.0.1:7946")),
        ] {
            assert_eq!(JoinTarget::from(text).read(7946), want, "{text}");
        }
        for (port, problem) in [
            ("x", "invalid syntax"),
            ("", "invalid syntax"),
            ("+5", "invalid syntax"),
            ("99999", "value out of range"),
        ] {
            for host in ["db", "127.0.0.1", "[::1]"] {
                let reason = format!("strconv.ParseUint: parsing {port:?}: {problem}");
                assert_eq!(
                    JoinTarget::from(&*format!("{host}:{port}")).read(1),
                    TargetAddr::Bad(reason),
                    "{host}:{port}"
                );
            }
        }
    }
}
