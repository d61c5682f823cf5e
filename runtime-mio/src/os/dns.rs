//! Encodes and parses DNS messages for multicast discovery and for name servers (RFC 1035, 4;
//! cli.md 3.10).
//!
//! The codec is ours because it has to skip the records that it does not need. `simple-dns` decodes
//! all of them and refuses a packet if one is malformed, as in the answers of python-zeroconf 0.47.

use std::net::IpAddr;

use crate::limits::{MDNS_ENTRIES_MAX, NAME_ADDRESSES_MAX};

/// Maximum length of a label in bytes.
const LABEL_BYTES_MAX: usize = 63;
/// Maximum length of a name in bytes, including the length bytes.
const NAME_BYTES_MAX: usize = 255;
/// Time to live of an answer in seconds.
const TTL: u32 = 120;
const CLASS_IN: u16 = 1;
/// In mDNS the top bit of a class has another meaning (RFC 6762, 5.4 and 10.2).
const CLASS_MASK: u16 = 0x7fff;

// The flags of a header (RFC 1035, 4.1.1).
const RESPONSE: u16 = 0x8000;
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
/// Asks a name server to look elsewhere for what it does not know.
const RECURSION_DESIRED: u16 = 0x0100;
const RECURSION_AVAILABLE: u16 = 0x0080;
const RESPONSE_CODE: u16 = 0x000f;

const TYPE_A: u16 = 1;
const TYPE_PTR: u16 = 12;
const TYPE_TXT: u16 = 16;
const TYPE_AAAA: u16 = 28;
pub(crate) const TYPE_SRV: u16 = 33;
const TYPE_ANY: u16 = 255;

/// The flags of a name server's answer.
#[derive(Clone, Copy)]
pub(crate) struct Flags(u16);

impl Flags {
    /// Reads the flags of a packet, even if the rest is malformed. Missing bytes count as zero.
    pub(crate) fn of(packet: &[u8]) -> Self {
        let byte = |index: usize| packet.get(index).copied().unwrap_or(0);
        Self(u16::from_be_bytes([byte(2), byte(3)]))
    }

    pub(crate) const fn is_truncated(self) -> bool {
        self.0 & TRUNCATED != 0
    }

    /// Returns `true` if the server has the zone, or asks others for it.
    pub(crate) const fn can_know(self) -> bool {
        self.0 & (AUTHORITATIVE | RECURSION_AVAILABLE) != 0
    }

    pub(crate) const fn response_code(self) -> u16 {
        self.0 & RESPONSE_CODE
    }
}

/// A domain name in wire format, without compression.
#[derive(Clone, Debug, Eq)]
pub struct DomainName(Vec<u8>);

impl DomainName {
    /// Creates a name from labels. Returns `None` if a label is empty or too long, or if the name
    /// is too long.
    pub fn new<'a>(labels: impl IntoIterator<Item = &'a [u8]>) -> Option<Self> {
        let mut bytes = Vec::new();
        for label in labels {
            let len = u8::try_from(label.len())
                .ok()
                .filter(|len| (1..=LABEL_BYTES_MAX).contains(&usize::from(*len)))?;
            bytes.push(len);
            bytes.extend(label);
        }
        bytes.push(0);
        (bytes.len() <= NAME_BYTES_MAX).then_some(Self(bytes))
    }

    /// Reads labels that are separated by dots. A final dot is optional.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        Self::new(text.trim_end_matches('.').split('.').map(str::as_bytes))
    }

    /// Returns the name with a dot after each label. The root is empty.
    pub(crate) fn text(&self) -> String {
        let (mut text, mut rest) = (String::new(), &self.0[..]);
        while let [len @ 1..=255, after @ ..] = rest
            && let Some((label, after)) = after.split_at_checked(usize::from(*len))
        {
            text += &(String::from_utf8_lossy(label) + ".");
            rest = after;
        }
        text
    }

    /// Returns `true` if the name ends with `domain`.
    fn is_in(&self, domain: &Self) -> bool {
        let start = self.0.len().checked_sub(domain.0.len());
        start
            .and_then(|start| self.0.get(start..))
            .is_some_and(|end| end.eq_ignore_ascii_case(&domain.0))
    }
}

/// Names are compared without regard to case.
impl PartialEq for DomainName {
    fn eq(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

/// The data of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    /// An instance of a service.
    Ptr(DomainName),
    /// Port and host of an instance.
    Srv {
        /// The port on which it listens.
        port: u16,
        /// The name of its host.
        target: DomainName,
    },
    /// One line of text about an instance, at most 255 bytes.
    Txt(Vec<u8>),
    /// An address of a host.
    Address(IpAddr),
}

/// A resource record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The name that the record is about.
    pub name: DomainName,
    /// What it says.
    pub data: Data,
}

impl Record {
    pub(crate) const fn address(&self) -> Option<IpAddr> {
        match self.data {
            Data::Address(ip) => Some(ip),
            Data::Ptr(_) | Data::Srv { .. } | Data::Txt(_) => None,
        }
    }
}

/// A question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The name that is asked for.
    pub name: DomainName,
    kind: u16,
}

impl Question {
    /// Returns `true` if the record answers the question.
    pub fn wants(&self, record: &Record) -> bool {
        self.name == record.name && (self.kind == TYPE_ANY || self.kind == record.data.kind())
    }

    /// Returns `true` if the question asks for the instances of a service, or for all records.
    pub const fn wants_instances(&self) -> bool {
        matches!(self.kind, TYPE_PTR | TYPE_ANY)
    }
}

impl Data {
    const fn kind(&self) -> u16 {
        match self {
            Self::Ptr(_) => TYPE_PTR,
            Self::Srv { .. } => TYPE_SRV,
            Self::Txt(_) => TYPE_TXT,
            Self::Address(IpAddr::V4(_)) => TYPE_A,
            Self::Address(IpAddr::V6(_)) => TYPE_AAAA,
        }
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Ptr(name) => name.0.clone(),
            // Priority 10 and weight 1, as in upstream's answers.
            Self::Srv { port, target } => {
                [&[0, 10, 0, 1], &port.to_be_bytes()[..], &target.0].concat()
            }
            Self::Txt(line) => {
                let line = line.get(..255).unwrap_or(line);
                let len = u8::try_from(line.len()).unwrap_or(u8::MAX);
                [&[len][..], line].concat()
            }
            Self::Address(IpAddr::V4(ip)) => ip.octets().to_vec(),
            Self::Address(IpAddr::V6(ip)) => ip.octets().to_vec(),
        }
    }
}

/// A DNS message, reduced to the supported types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Number of the question, which its answer repeats. 0 in multicast queries (RFC 6762, 18.1).
    pub id: u16,
    /// Set for an answer, and clear for a query.
    pub is_response: bool,
    /// The questions of the class IN.
    pub questions: Vec<Question>,
    /// Records of all sections. Unsupported types are omitted.
    pub records: Vec<Record>,
}

impl Message {
    /// Creates a query for the instances of a service.
    pub fn query(service: &DomainName) -> Self {
        Self::asking(0, service.clone(), TYPE_PTR)
    }

    /// Creates a query for the addresses of a host, for a name server. `id` must not be 0.
    pub(crate) fn host_query(id: u16, host: &DomainName, is_v6: bool) -> Self {
        Self::asking(id, host.clone(), if is_v6 { TYPE_AAAA } else { TYPE_A })
    }

    pub(crate) fn asking(id: u16, name: DomainName, kind: u16) -> Self {
        Self {
            id,
            is_response: false,
            questions: vec![Question { name, kind }],
            records: Vec::new(),
        }
    }

    /// Creates an answer to the query with this `id`.
    pub const fn answer(id: u16, records: Vec<Record>) -> Self {
        Self {
            id,
            is_response: true,
            questions: Vec::new(),
            records,
        }
    }

    /// Returns the message as a packet, without compression of names.
    pub fn encode(&self) -> Vec<u8> {
        let flags = match self.id {
            _ if self.is_response => RESPONSE | AUTHORITATIVE,
            0 => 0,
            _ => RECURSION_DESIRED,
        };
        let count = |len: usize| u16::try_from(len).unwrap_or(u16::MAX);
        let words =
            |words: &[u16]| Vec::from_iter(words.iter().flat_map(|word| word.to_be_bytes()));
        let questions = count(self.questions.len());
        let records = count(self.records.len());
        let mut bytes = words(&[self.id, flags, questions, records, 0, 0]);
        for question in &self.questions {
            bytes.extend(&question.name.0);
            bytes.extend(words(&[question.kind, CLASS_IN]));
        }
        for record in &self.records {
            let data = record.data.encode();
            bytes.extend(&record.name.0);
            bytes.extend(words(&[record.data.kind(), CLASS_IN]));
            bytes.extend(TTL.to_be_bytes());
            bytes.extend(count(data.len()).to_be_bytes());
            bytes.extend(data);
        }
        bytes
    }

    /// Parses a message. Returns `None` if it is invalid or truncated.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        Self::parse_up_to(MDNS_ENTRIES_MAX, bytes)
    }

    /// Parses a message, but at most this many of its records.
    pub(crate) fn parse_up_to(records_max: usize, bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader { bytes, at: 0 };
        let mut message = Self::answer(reader.word()?, Vec::new());
        message.is_response = reader.word()? & RESPONSE != 0;
        let mut count = || reader.word().map(usize::from);
        let questions = count()?;
        // Records come in three sections: answers, authorities and additional ones.
        let records = count()? + count()? + count()?;
        if questions > MDNS_ENTRIES_MAX {
            return None;
        }
        for _ in 0..questions {
            let question = Question {
                name: reader.name()?,
                kind: reader.word()?,
            };
            if reader.word()? & CLASS_MASK == CLASS_IN {
                message.questions.push(question);
            }
        }
        for _ in 0..records_max.min(records) {
            reader.record_into(&mut message.records)?;
        }
        Some(message)
    }

    /// Returns the addresses and ports of the instances of `service`. IPv4 addresses are preferred.
    pub fn instances(&self, service: &DomainName) -> impl Iterator<Item = (IpAddr, u16)> {
        self.records
            .iter()
            .filter(|record| record.name.is_in(service))
            .filter_map(|record| match &record.data {
                Data::Srv { port, target } => Some((self.address(target)?, *port)),
                Data::Ptr(_) | Data::Txt(_) | Data::Address(_) => None,
            })
    }

    fn address(&self, host: &DomainName) -> Option<IpAddr> {
        let records = self.records.iter().filter(|record| record.name == *host);
        records
            .filter_map(Record::address)
            // A link-local address is not usable without its interface.
            .filter(|ip| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()))
            .min_by_key(IpAddr::is_ipv6)
    }
}

/// Returns the addresses in a name server's answer to the question `id`. An invalid answer has
/// none.
pub fn addresses(answer: &[u8], id: u16) -> Vec<IpAddr> {
    let mut answer = answer.to_vec();
    // The authority and additional sections have addresses of other hosts, such as name servers.
    // Set their counts in the header to zero, so that they are not parsed.
    if let Some(others) = answer.get_mut(8..12) {
        others.fill(0);
    }
    Message::parse_up_to(NAME_ADDRESSES_MAX, &answer)
        .filter(|message| message.id == id && message.is_response)
        .map(|message| message.records.iter().filter_map(Record::address).collect())
        .unwrap_or_default()
}

/// A cursor in a packet. Its functions return `None` if the packet is truncated or invalid.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(len)?;
        let taken = self.bytes.get(self.at..end)?;
        self.at = end;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn word(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a name. Each compression pointer must point further back. The number of steps is
    /// limited, because a valid name has at least one label for each pointer.
    fn name(&mut self) -> Option<DomainName> {
        let mut name = Vec::new();
        let mut earliest = self.at;
        // The message continues after the first pointer.
        let mut resume_at = None;
        for _ in 0..NAME_BYTES_MAX {
            let [len] = self.array()?;
            match len {
                0 => {
                    self.at = resume_at.unwrap_or(self.at);
                    name.push(0);
                    return Some(DomainName(name));
                }
                len if usize::from(len) <= LABEL_BYTES_MAX => {
                    name.push(len);
                    name.extend(self.take(len.into())?);
                    if name.len() >= NAME_BYTES_MAX {
                        return None;
                    }
                }
                len if len & 0xc0 == 0xc0 => {
                    let [low] = self.array()?;
                    resume_at.get_or_insert(self.at);
                    let to = usize::from(u16::from_be_bytes([len & 0x3f, low]));
                    if to >= earliest {
                        return None;
                    }
                    earliest = to;
                    self.at = to;
                }
                _ => return None,
            }
        }
        None
    }

    /// Reads a record and adds it to `records`, unless its data is unsupported or malformed.
    fn record_into(&mut self, records: &mut Vec<Record>) -> Option<()> {
        let name = self.name()?;
        let kind = self.word()?;
        let class = self.word()?;
        let _ttl = self.take(4)?;
        let len = usize::from(self.word()?);
        let end = self.at.checked_add(len)?;
        let start = self.at;
        let data = match kind {
            TYPE_PTR => self.name().map(Data::Ptr),
            TYPE_SRV => {
                let _priority_and_weight = self.take(4)?;
                let port = self.word()?;
                self.name().map(|target| Data::Srv { port, target })
            }
            TYPE_TXT => self
                .array()
                .and_then(|[len]| self.take(len.into()))
                .map(|line| Data::Txt(line.to_vec())),
            TYPE_A => self.array::<4>().map(|octets| Data::Address(octets.into())),
            TYPE_AAAA => self
                .array::<16>()
                .map(|octets| Data::Address(octets.into())),
            _ => None,
        };
        let fits = self.at <= end;
        // The stated length decides where the next record begins, however much was understood.
        self.at = start;
        self.take(len)?;
        if let Some(data) = data
            && fits
            && class & CLASS_MASK == CLASS_IN
        {
            records.push(Record { name, data });
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> DomainName {
        DomainName::new(text.split('.').map(str::as_bytes)).expect("a name")
    }

    fn answer() -> Message {
        let (service, instance, host) = (
            name("_serf_c._tcp.local"),
            name("n1._serf_c._tcp.local"),
            name("h"),
        );
        let record = |name: &DomainName, data| Record {
            name: name.clone(),
            data,
        };
        Message::answer(
            7,
            vec![
                record(&service, Data::Ptr(instance.clone())),
                record(
                    &instance,
                    Data::Srv {
                        port: 7946,
                        target: host.clone(),
                    },
                ),
                record(&host, Data::Address([10, 0, 0, 1].into())),
                record(&instance, Data::Txt(b"Serf 'c' cluster".to_vec())),
            ],
        )
    }

    #[test]
    fn a_query_has_the_bytes_of_upstreams() {
        let mut want =
            b"\0\0\0\0\0\x01\0\0\0\0\0\0\x07_serf_c\x04_tcp\x05local\0\0\x0c\0\x01".to_vec();
        assert_eq!(Message::query(&name("_serf_c._tcp.local")).encode(), want);
        assert_eq!(
            Message::parse(&want),
            Some(Message::query(&name("_SERF_c._tcp.local")))
        );
        // The top bit of the class requests a unicast answer. It does not change the question.
        let class = want.len() - 2;
        want[class] = 0x80;
        assert_eq!(
            Message::parse(&want),
            Some(Message::query(&name("_serf_c._tcp.local")))
        );
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let bytes = answer().encode();
        assert_eq!(Message::parse(&bytes), Some(answer()));
        let parsed = Message::parse(&bytes).expect("a message");
        let found: Vec<_> = parsed.instances(&name("_serf_c._tcp.local")).collect();
        assert_eq!(found, [(IpAddr::from([10, 0, 0, 1]), 7946)]);
        assert_eq!(parsed.instances(&name("_serf_d._tcp.local")).count(), 0);
        for len in 0..bytes.len() {
            assert_eq!(Message::parse(&bytes[..len]), None, "cut to {len} bytes");
        }
    }

    #[test]
    fn compressed_names_are_read_and_loops_are_refused() {
        let mut bytes = b"\0\0\x84\0\0\0\0\x02\0\0\0\0".to_vec();
        bytes.extend(
            b"\x02n1\x02_s\x05local\0\0\x21\x80\x01\0\0\0\x78\0\x0a\0\0\0\0\0\x09\x01h\xc0\x12",
        );
        bytes.extend(
            b"\x01h\xc0\x12\0\x1c\x80\x01\0\0\0\x78\0\x10\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01",
        );
        let message = Message::parse(&bytes).expect("a message");
        let ip: IpAddr = "fd00::1".parse().expect("an address");
        assert_eq!(
            message.instances(&name("_s.local")).collect::<Vec<_>>(),
            [(ip, 9)]
        );
        for pointer in [b"\xc0\x0c", b"\xc0\x0e", b"\xc0\xff"] {
            let looped = [&b"\0\0\0\0\0\x01\0\0\0\0\0\0"[..], pointer, b"\0\x0c\0\x01"].concat();
            assert_eq!(Message::parse(&looped), None);
        }
    }

    /// Captured from python-zeroconf 0.47.3. Its NSEC record has an invalid bitmap, and the packet
    /// ends with a TXT record without data.
    #[test]
    fn malformed_records_of_other_types_are_skipped() {
        let packet = b"\0\0\x84\0\0\x01\0\x01\0\0\0\x04\x07_serf_c\x04_tcp\x05local\0\0\x0c\0\x01\
            \xc0\x0c\0\x0c\0\x01\0\0\x11\x94\0\x07\x04seed\xc0\x0c\
            \x04seed\xc0\x19\0\x01\0\x01\0\0\0\x78\0\x04\x0a\x09\0\x01\
            \xc0\x37\0\x2f\0\x01\0\0\x11\x94\0\x0a\xc0\x37\0\0\0\x04\0\0\0\x08\
            \xc0\x30\0\x21\0\x01\0\0\0\x78\0\x08\0\0\0\0\x1f\x0e\xc0\x37\
            \xc0\x30\0\x10\0\x01\0\0\x11\x94\0\0";
        let message = Message::parse(packet).expect("a message");
        let found: Vec<_> = message.instances(&name("_serf_c._tcp.local")).collect();
        assert_eq!(found, [(IpAddr::from([10, 9, 0, 1]), 7950)]);
    }

    #[test]
    fn a_name_is_followed_through_so_many_pointers() {
        // Each pointer points to the one before it. The first points to the zero in the header's
        // second byte, which is the empty name.
        let asked = |pointers: usize| {
            let mut bytes = b"\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x0c\0\x01".to_vec();
            let mut to = 1_u16;
            for _ in 0..pointers {
                let at = bytes.len() as u16;
                bytes.extend((to | 0xc000).to_be_bytes());
                to = at;
            }
            let mut reader = Reader {
                bytes: &bytes,
                at: to.into(),
            };
            reader
                .name()
                .map(|name| (name, reader.at - usize::from(to)))
        };
        assert_eq!(asked(NAME_BYTES_MAX - 1), Some((DomainName(vec![0]), 2)));
        assert_eq!(asked(NAME_BYTES_MAX), None);
    }

    #[test]
    fn a_corrupted_message_is_refused_or_survives_encoding() {
        let good = answer().encode();
        for at in 0..good.len() {
            for byte in [0, 1, 0x3f, 0x40, 0xc0, 0xff] {
                let mut bytes = good.clone();
                bytes[at] = byte;
                if let Some(message) = Message::parse(&bytes) {
                    assert_eq!(
                        Message::parse(&message.encode()),
                        Some(message),
                        "{byte} at {at}"
                    );
                }
            }
        }
    }

    #[test]
    fn of_one_message_so_much_is_read() {
        let question = Question {
            name: name("a"),
            kind: TYPE_PTR,
        };
        let record = Record {
            name: name("a"),
            data: Data::Address([10, 0, 0, 1].into()),
        };
        let parsed = |questions, records| {
            let questions = vec![question.clone(); questions];
            let message = Message {
                id: 0,
                is_response: false,
                questions,
                records: vec![record.clone(); records],
            };
            Message::parse(&message.encode())
                .map(|message| (message.questions.len(), message.records.len()))
        };
        assert_eq!(
            parsed(MDNS_ENTRIES_MAX, MDNS_ENTRIES_MAX),
            Some((MDNS_ENTRIES_MAX, MDNS_ENTRIES_MAX))
        );
        assert_eq!(parsed(0, MDNS_ENTRIES_MAX + 1), Some((0, MDNS_ENTRIES_MAX)));
        assert_eq!(parsed(MDNS_ENTRIES_MAX + 1, 0), None);
    }

    #[test]
    fn names_have_limits() {
        let labels = |label: &[u8], count| DomainName::new(std::iter::repeat_n(label, count));
        assert!(
            labels(&[b'x'; 63], 1).is_some()
                && labels(&[b'x'; 64], 1).is_none()
                && labels(b"", 1).is_none()
        );
        assert!(labels(b"x", 127).is_some() && labels(b"x", 128).is_none());
    }

    #[test]
    fn a_question_wants_its_name_and_type() {
        let Message { records, .. } = answer();
        let wants = |text, kind| {
            let question = Question {
                name: name(text),
                kind,
            };
            records
                .iter()
                .filter(|record| question.wants(record))
                .count()
        };
        assert_eq!(wants("n1._serf_c._tcp.local", TYPE_ANY), 2);
        assert_eq!(wants("n1._serf_c._tcp.local", TYPE_SRV), 1);
        assert_eq!(wants("h", TYPE_AAAA), 0);
    }
}
