//! Reads the checkpoints of release 0.1.0.
//!
//! Their format has no stable part: it is the postcard encoding of that release's whole `Node`.
//! The constants below describe that encoding, under the names that its types had, so that the
//! reader can skip to the values that survive an upgrade. They do not follow today's types.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::de::DeserializeOwned;

use crate::api::command::{ExchangeError, JoinError, KeyOutcome, KeyRequest};
use crate::api::event::{MemberEventKind, MemberInfo};
use crate::api::why::Failure;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name};
use crate::formats::snapshot::Notice;
use crate::state::stable::{StableMember, StableSeen, StableSerf, StableState};
use crate::wire::keyring::Key;
use crate::wire::{UserEvent, WireError};

use Shape::{Array, Enum, Fixed, List, Maybe, Number, Public, Struct};

/// The format's version.
pub(super) const VERSION: u16 = 31;

/// Returns the stable state in a checkpoint, or `None` if that is malformed. `bytes` begin after
/// the version.
pub(super) fn read(bytes: &[u8]) -> Option<StableState> {
    let input = &mut Reader(bytes);
    let config = input.read()?;
    input.skip(&[HASH_KEY])?;
    let chunks = input.list(|input| input.list(Reader::member))?;
    input.skip(&[REST_OF_TABLE, TIMERS, RNG])?;
    let keys: Vec<(Key, u64, u64)> = input.read()?;
    input.skip(&[VIVALDI])?;
    let (phase, member_clock, _): (u32, LamportTime, Time) = input.read()?;
    input.skip(&[SNAPSHOT_LINES, EVIDENCE, QUEUES, PROBE])?;
    let incarnation = input.read()?;
    input.skip(&[REST_OF_RULES, SHARED, Number])?;
    let serf = input.serf()?;
    let (now, has_started): (Time, bool) = input.read()?;
    input.skip(&[REJECTED, SOURCES])?;
    let members = chunks.into_iter().flatten().flatten();
    input.0.is_empty().then(|| StableState {
        config,
        now,
        keys: Vec::from_iter(keys.into_iter().map(|(key, sealed, _)| (key, sealed))),
        incarnation,
        has_left: phase != 0,
        member_clock,
        members: members.filter(|_| has_started).collect(),
        serf,
    })
}

/// The bytes that are not read yet.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn serf(&mut self) -> Option<StableSerf> {
        self.skip(&[INTENTS, LEAVE, PRUNES])?;
        type Pending = (MemberEventKind, bool, bool, MemberInfo, Option<MemberInfo>);
        let held_members: Vec<(Name, Pending)> = self.read()?;
        self.skip(&[WAITS, TAG_CHANGES, SNAPSHOT_FILE, START_OF_JOINS])?;
        let has_joined = self.read()?;
        self.skip(&[SEEDS, ENTRY_POINTS, DEPARTURES])?;
        let former: Vec<(Name, GossipAddr, bool)> = self.read()?;
        self.skip(&[REST_OF_FORMER_MEMBERS, RECONNECTS])?;
        let events = self.seen()?;
        let held_events: Vec<(Box<[u8]>, Vec<UserEvent>)> = self.read()?;
        self.skip(&[Number])?;
        let queries = self.seen()?;
        self.skip(&[REST_OF_QUERIES, WHY])?;
        let held_members = held_members.into_iter();
        Some(StableSerf {
            held_members: Vec::from_iter(held_members.map(|(_, (kind, .., info, _))| (kind, info))),
            has_joined,
            former,
            events,
            held_events: Vec::from_iter(held_events.into_iter().flat_map(|(_, events)| events)),
            queries,
        })
    }

    /// Reads a cell of the member table. The inner `None` is a free slot.
    fn member(&mut self) -> Option<Option<StableMember>> {
        if !self.read::<bool>()? {
            return Some(None);
        }
        let (name, addr, meta, versions) = self.read()?;
        let (state_since, status_ltime, status_since, incarnation) = self.read()?;
        self.skip(&[Number])?;
        let (state, status, last_event) = self.read()?;
        self.skip(&[Fixed(3)])?;
        let is_proven = self.read()?;
        self.skip(&[BYTE])?;
        Some(Some(StableMember {
            info: MemberInfo {
                name,
                addr,
                meta,
                status,
                versions,
            },
            incarnation,
            state,
            state_since,
            status_ltime,
            status_since,
            last_event,
            is_proven,
        }))
    }

    fn seen<T: DeserializeOwned>(&mut self) -> Option<StableSeen<T>> {
        let clock = self.read()?;
        self.skip(&[Number, HASH_KEY])?;
        let times = self.list(|input| {
            let (ltime, items): (LamportTime, Vec<T>) = input.read()?;
            input.skip(&[PAIRS])?;
            Some(items.into_iter().map(move |item| (ltime, item)))
        })?;
        let min = self.read()?;
        self.skip(&[Array(4, &Number)])?;
        let items = times.into_iter().flatten().collect();
        Some(StableSeen { clock, min, items })
    }

    fn read<T: DeserializeOwned>(&mut self) -> Option<T> {
        let value;
        (value, self.0) = postcard::take_from_bytes(self.0).ok()?;
        Some(value)
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.read::<usize>()?).map(|_| item(self)).collect()
    }

    /// Skips values. Each item of a list has at least one byte, so a false length ends at the end
    /// of the input.
    fn skip(&mut self, shapes: &[Shape]) -> Option<()> {
        for &shape in shapes {
            match shape {
                Number => _ = self.read::<u128>()?,
                Fixed(len) => self.0 = self.0.get(len..)?,
                Maybe(inner) => {
                    let len = usize::from(self.read::<bool>()?);
                    self.skip(&[Array(len, inner)])?;
                }
                List(inner) => {
                    let len = self.read()?;
                    self.skip(&[Array(len, inner)])?;
                }
                Array(len, &inner) => (0..len).try_for_each(|_| self.skip(&[inner]))?,
                Struct(fields) => self.skip(fields)?,
                Enum(variants) => {
                    let variant = *variants.get(self.read::<usize>()?)?;
                    self.skip(&[variant])?;
                }
                Public(skip) => skip(self)?,
            }
        }
        Some(())
    }
}

/// The encoding of a value in postcard.
#[derive(Clone, Copy)]
enum Shape {
    /// An integer wider than a byte, or an enum without fields.
    Number,
    /// This many bytes.
    Fixed(usize),
    Maybe(&'static Self),
    /// A list, set, map or string: the length, and the items.
    List(&'static Self),
    Array(usize, &'static Self),
    Struct(&'static [Self]),
    Enum(&'static [Self]),
    /// A public type, whose encoding cannot change.
    Public(fn(&mut Reader<'_>) -> Option<()>),
}

const fn public<T: DeserializeOwned>() -> Shape {
    Public(|input| input.read::<T>().map(drop))
}

/// The content of a variant without fields.
const NOTHING: Shape = Fixed(0);
/// `u8` or `bool`.
const BYTE: Shape = Fixed(1);
const BYTES: Shape = List(&BYTE);
const NAMES: Shape = List(&BYTES);
const NUMBERS: Shape = List(&Number);
/// Two numbers, such as a `Duration`, a `TokenBucket` or a `QueryKey`.
const PAIR: Shape = Array(2, &Number);
const PAIRS: Shape = List(&PAIR);
const MAYBE_NUMBER: Shape = Maybe(&Number);
const HASH_KEY: Shape = PAIR;
const IP: Shape = Enum(&[Fixed(4), Fixed(16)]);
const GOSSIP_ADDR: Shape = Struct(&[IP, Number]);
const SOCKET_ADDR: Shape = Enum(&[
    Struct(&[Fixed(4), Number]),
    Struct(&[Fixed(16), Array(3, &Number)]),
]);
const SOCKET_ADDRS: Shape = List(&SOCKET_ADDR);
const TO: Shape = Struct(&[SOCKET_ADDR, Number, BYTE]);
/// A map from names to numbers.
const NUMBER_BY_NAME: Shape = List(&Struct(&[BYTES, Number]));
const VERSIONS: Shape = Fixed(6);

// `Node`, without its two layers.

#[rustfmt::skip]
const REST_OF_TABLE: Shape = Struct(&[
    NUMBERS, NUMBERS, NUMBERS, PAIRS, NUMBERS, NUMBERS, NUMBERS, Number, PAIRS,
    /* probe_order */ NUMBERS, Number,
    Array(3, &Number), /* bounds */ PAIR, BYTE, Number, /* defects */ Maybe(&BYTES), Number,
]);
#[rustfmt::skip]
const TIMER_KIND: Shape = Enum(&[
    NOTHING, NOTHING, NOTHING, /* RelayNack */ Number, Number, Number, Number,
    NOTHING, NOTHING, /* Stream */ Number, NOTHING, NOTHING, NOTHING, NOTHING,
    /* BroadcastWait */ Number, NOTHING, NOTHING, NOTHING, NOTHING, /* QueryEnd */ Number,
    NOTHING, NOTHING, NOTHING, NOTHING, NOTHING, NOTHING, NOTHING, NOTHING,
]);
const TIMER: Shape = Struct(&[PAIR, TIMER_KIND]);
#[rustfmt::skip]
const TIMERS: Shape = Struct(&[
    List(&TIMER), Array(8, &List(&TIMER)), List(&Array(3, &Number)),
    List(&Struct(&[TIMER_KIND, PAIR])), Fixed(8), Number, Maybe(&TIMER),
]);
const RNG: Shape = Struct(&[Fixed(32 + 1 + 32), Array(15, &Number)]);
const PEER: Shape = Struct(&[Number, Fixed(11 * 4), Array(3, &Number), BYTE]);
const VIVALDI: Shape = Struct(&[Fixed((11 + 20) * 8), BYTE, Number, List(&PEER)]);
const SNAPSHOT_LINES: Shape = Struct(&[BYTES, Array(4, &Number), BYTE]);
const EXIT: Shape = Struct(&[BYTES, Number, MAYBE_NUMBER, BYTES, PAIR]);
const MISMATCH: Shape = Enum(&[NOTHING, NOTHING, NOTHING, BYTES]);
#[rustfmt::skip]
const EVIDENCE: Shape = Struct(&[
    Number, List(&EXIT), List(&Array(3, &Number)),
    List(&Struct(&[Number, GOSSIP_ADDR, MISMATCH])), MAYBE_NUMBER,
]);
const RANK: Shape = Array(3, &Number);
const WAITER: Shape = Enum(&[NOTHING, NOTHING, Number]);

/// `Broadcasts`, with the shapes of its subjects and of their index.
macro_rules! broadcasts {
    ($subject:expr, $topics:expr) => {
        Struct(&[
            Number,
            List(&Struct(&[RANK, Number])),
            List(&List(&Maybe(&Struct(&[RANK, Number, BYTES, $subject])))),
            NUMBERS,
            $topics,
            NUMBERS,
            BYTE,
            List(&Struct(&[Number, WAITER])),
            PAIR,
            List(&WAITER),
        ])
    };
}

#[rustfmt::skip]
const QUEUES: Shape = Struct(&[
    broadcasts!(PAIR, PAIRS), broadcasts!(BYTES, NUMBER_BY_NAME),
    Array(2, &broadcasts!(NOTHING, NOTHING)), Array(4, &Number),
    /* drops */ List(&Struct(&[BYTES, Number, MAYBE_NUMBER])),
    /* other_clusters */ List(&Struct(&[PAIR, public::<WireError>()])),
]);
const REJECTED: Shape = Struct(&[PAIR, MAYBE_NUMBER]);
const JUNK_SOURCE: Shape = Struct(&[Array(3, &Number), BYTE]);
const SOURCES: Shape = Struct(&[HASH_KEY, Number, List(&Maybe(&JUNK_SOURCE)), Number]);

// `Swim`.

#[rustfmt::skip]
const PROBE_RUN: Shape = Struct(&[
    Number, /* identity */ BYTES, GOSSIP_ADDR, BYTES, VERSIONS, Array(4, &Number),
    /* stage */ Enum(&[NOTHING, Array(3, &Number)]), MAYBE_NUMBER, Fixed(2),
]);
const PROBE: Shape = Struct(&[Fixed(2), Maybe(&PROBE_RUN), BYTE]);
#[rustfmt::skip]
const SUSPICION: Shape = Struct(&[
    Array(3, &Number), Fixed(2), NAMES, Maybe(&PAIR), MAYBE_NUMBER, BYTE, MAYBE_NUMBER,
    MAYBE_NUMBER, /* refusal */ Maybe(&Struct(&[Number, MAYBE_NUMBER, BYTE])), Fixed(3),
]);
const ASKED: Shape = Enum(&[Number, Number, Number, GOSSIP_ADDR, Number, Number]);
const ASKED_BY_SEQ: Shape = List(&Struct(&[Number, ASKED]));
#[rustfmt::skip]
const CLAIM: Shape = Struct(&[
    /* alive */ BYTES, Number, GOSSIP_ADDR, BYTES, VERSIONS, BYTE,
    /* step */ Enum(&[ASKED_BY_SEQ, NOTHING, Number, NOTHING, NOTHING, NOTHING]),
]);
#[rustfmt::skip]
const REST_OF_RULES: Shape = Struct(&[
    BYTE, List(&Struct(&[Number, SUSPICION])), /* stopping */ PAIRS,
    List(&Struct(&[Number, CLAIM])), Maybe(&GOSSIP_ADDR), BYTE,
]);
const RELAYS: Shape = List(&Struct(&[PAIR, TO, Number]));
const PINGS: Shape = Struct(&[ASKED_BY_SEQ, NUMBERS, Number, RELAYS, BYTE]);
const PING: Shape = Struct(&[Number, BYTES, Maybe(&Struct(&[GOSSIP_ADDR, BYTES]))]);
const EXCHANGE: Shape = Struct(&[Number, SOCKET_ADDR, PAIR]);
const ROLE: Shape = Enum(&[NOTHING, PING, EXCHANGE, Enum(&[PING, BYTES])]);
const SCAN: Shape = Struct(&[Array(3, &Number), Maybe(&Array(5, &Number))]);
#[rustfmt::skip]
const STREAM: Shape = Struct(&[
    SOCKET_ADDR, ROLE, BYTE, Number, /* received */ List(&BYTES), PAIR,
    /* progress */ Number, SCAN, MAYBE_NUMBER, Array(3, &Number), BYTE,
]);
#[rustfmt::skip]
const STREAMS: Shape = Struct(&[
    List(&Struct(&[Number, STREAM])), Array(3, &PAIR),
    List(&Struct(&[EXCHANGE, public::<Result<(), ExchangeError>>()])), PAIRS,
]);
const BUDGETS: Shape = Struct(&[Array(2, &PAIR), SOURCES, Array(3, &PAIR), SOURCES]);
const SLOT_AND_ADDR: Shape = Struct(&[Number, GOSSIP_ADDR]);
#[rustfmt::skip]
const SWIM_EVENT: Shape = Enum(&[
    Number, SLOT_AND_ADDR, Number, Number, SLOT_AND_ADDR,
    GOSSIP_ADDR, GOSSIP_ADDR, GOSSIP_ADDR, GOSSIP_ADDR,
]);
#[rustfmt::skip]
const SHARED: Shape = Struct(&[
    PINGS, STREAMS, BUDGETS, /* schedule */ Number, BYTE, MAYBE_NUMBER,
    /* ways */ PAIRS, MAYBE_NUMBER, NUMBER_BY_NAME, /* awareness */ BYTE,
    /* same_address */ NUMBER_BY_NAME, List(&SWIM_EVENT), Number,
]);

// `Serf`.

const INTENTS: Shape = Struct(&[List(&Struct(&[BYTES, BYTE, PAIR])), PAIRS, BYTE]);
const LEAVE: Shape = Maybe(&PAIR);
const PRUNES: Shape = Array(2, &PAIRS);
/// A wait has only the replies `ForceLeft`, `TagsSet` and `Failed(ForceLeaveTimedOut)`.
#[rustfmt::skip]
const REPLY: Shape = Enum(&[
    NOTHING, NOTHING, NOTHING, /* ForceLeft */ NOTHING, NOTHING, NOTHING, NOTHING, NOTHING, NOTHING,
    NOTHING, /* TagsSet */ NOTHING, NOTHING, /* Failed */ Number,
]);
const WAITS: Shape = Struct(&[List(&Struct(&[PAIR, Array(2, &REPLY)])), Number]);
const TAGS: Shape = List(&Array(2, &BYTES));
#[rustfmt::skip]
const TAG_CHANGES: Shape = Struct(&[
    Maybe(&Struct(&[PAIR, BYTES])), List(&Struct(&[Number, Enum(&[Struct(&[TAGS, NAMES]), TAGS])])),
]);
const SNAPSHOT_FILE: Shape = Struct(&[Fixed(2), MAYBE_NUMBER, PAIR, PAIRS, MAYBE_NUMBER]);
#[rustfmt::skip]
const JOIN: Shape = Struct(&[
    Enum(&[Number, NOTHING, NOTHING]), NAMES, SOCKET_ADDRS, Maybe(&Struct(&[Number, BYTES, BYTES])),
    BYTE, MAYBE_NUMBER, Number, List(&public::<JoinError>()),
]);
const START_OF_JOINS: Shape = Struct(&[List(&JOIN), PAIR]);
const SEEDS: Shape = List(&Struct(&[BYTES, SOCKET_ADDRS]));
const ENTRY_POINTS: Shape = List(&Struct(&[SOCKET_ADDR, Number]));
const DEPARTURES: Shape = Struct(&[NUMBERS, List(&SLOT_AND_ADDR)]);
const NAME_AND_ADDR: Shape = Struct(&[BYTES, GOSSIP_ADDR]);
#[rustfmt::skip]
const REST_OF_FORMER_MEMBERS: Shape = Struct(&[
    List(&NAME_AND_ADDR), Maybe(&NAME_AND_ADDR), Number, Maybe(&BYTES), BYTE,
    List(&public::<Notice>()), Number,
]);
#[rustfmt::skip]
const RECONNECTS: Shape = Struct(&[
    PAIR, List(&Struct(&[Maybe(&BYTES), SOCKET_ADDR, BYTE])), MAYBE_NUMBER,
    Array(2, &SOCKET_ADDRS), Array(2, &NUMBER_BY_NAME),
]);
const ORIGIN: Shape = Struct(&[PAIR, GOSSIP_ADDR, BYTES, BYTE]);
#[rustfmt::skip]
const RUNNING: Shape = Struct(&[
    Number, Enum(&[Number, NOTHING, NOTHING]), NAMES, NAMES, Maybe(&NAMES), BYTE, Number,
]);
#[rustfmt::skip]
const KEY_RUN: Shape = Struct(&[
    Number, public::<KeyRequest>(), BYTE, NAMES, Number, BYTE, PAIR, public::<KeyOutcome>(),
]);
#[rustfmt::skip]
const REST_OF_QUERIES: Shape = Struct(&[
    /* open */ List(&Struct(&[PAIR, ORIGIN, Number, BYTE])), List(&Array(3, &Number)),
    List(&Struct(&[PAIR, RUNNING])), Number, Array(5, &PAIR), List(&KEY_RUN),
    List(&Struct(&[Number, ORIGIN])),
    /* vote */ BYTE, Number, BYTE, PAIR, List(&IP), List(&Struct(&[IP, Number])),
]);
const ID: Shape = Fixed(4);
const PANEL: Shape = Struct(&[PAIR, List(&ID)]);
#[rustfmt::skip]
const GAUGE: Shape = Struct(&[
    PAIR, MAYBE_NUMBER, Maybe(&Array(2, &PAIR)), BYTE, Maybe(&BYTE), BYTE,
    Maybe(&Struct(&[BYTE, Number])), MAYBE_NUMBER, Number, Maybe(&GOSSIP_ADDR), MAYBE_NUMBER, BYTE,
]);
#[rustfmt::skip]
const EXAM: Shape = Struct(&[
    Number, Maybe(&Struct(&[PANEL, PAIR])), Number, NUMBERS,
    List(&Struct(&[ID, BYTES, TO, MAYBE_NUMBER, GAUGE])),
]);
#[rustfmt::skip]
const LINK: Shape = Struct(&[
    Fixed(3), PAIR, MAYBE_NUMBER, Fixed(3), Maybe(&GOSSIP_ADDR), MAYBE_NUMBER, BYTE, Number, BYTE,
]);
const LINKS: Shape = List(&Struct(&[ID, LINK]));
#[rustfmt::skip]
const SUBJECT: Shape = Struct(&[
    NAME_AND_ADDR, BYTE, Array(4, &Number), BYTE, Maybe(&public::<Failure>()),
    /* own */ Maybe(&Struct(&[GOSSIP_ADDR, PAIR, Maybe(&Array(7, &Number)), BYTE])),
    /* strangers */ List(&Struct(&[GOSSIP_ADDR, MISMATCH, PAIR])), List(&Maybe(&LINK)),
]);
const WITNESS: Shape = Struct(&[ID, SUBJECT, Fixed(2), MAYBE_NUMBER, LINKS]);
#[rustfmt::skip]
const WHY: Shape = Struct(&[
    Maybe(&EXAM), LINKS, /* inquiry */ Maybe(&Struct(&[Number, PANEL, BYTE, List(&WITNESS)])),
    List(&Struct(&[Number, Maybe(&BYTES)])), Array(2, &PAIR),
]);
