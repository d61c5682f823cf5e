//! Messages that no node has sent. They refer to the existing nodes, and to two that do not exist.

use std::time::Duration;

use villein_core::config::Versions;
use villein_core::diagnosis::SwimState;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::{
    Accused, Ack, Alive, EventsAt, Fired, IndirectPing, Intent, Message, NodeState, Ping, PushPull,
    Query, QueryResponse, Relay, ReplyTo, SerfMessage, SerfState, StreamMessage,
};
use villein_core::{Filter, GossipAddr, Incarnation, LamportTime, Meta, Name, QueryId, UserEvent};

use super::{NODES, addr, name};
use crate::pick::Pick;

pub(super) fn message(pick: &mut Pick<'_>) -> Message {
    match pick.below(14) {
        0 => Message::Ping(ping(pick)),
        1 => {
            let Ping { seq, node, source } = ping(pick);
            Message::IndirectPing(IndirectPing {
                seq,
                node,
                target: address(pick),
                nack: pick.coin(),
                source,
            })
        }
        2 => Message::Ack(Ack {
            seq: SeqNo(pick.byte().into()),
            coordinate: None,
        }),
        3 => Message::Nack(SeqNo(pick.byte().into())),
        4 | 5 => Message::Alive(alive(pick)),
        6 => Message::Suspect(accused(pick)),
        7 => Message::Dead(accused(pick)),
        _ => Message::Serf(serf_message(pick)),
    }
}

fn serf_message(pick: &mut Pick<'_>) -> SerfMessage {
    let (ltime, node) = (ltime(pick), member(pick));
    let id = QueryId(pick.below(4) as u32);
    let response = |pick: &mut Pick<'_>| QueryResponse {
        ltime,
        id,
        from: member(pick),
        ack: pick.coin(),
        payload: pick.short().into(),
    };
    match pick.below(6) {
        0 => SerfMessage::Leave(Intent {
            ltime,
            node,
            prune: pick.coin(),
        }),
        1 => SerfMessage::Join(Intent {
            ltime,
            node,
            prune: false,
        }),
        2 => SerfMessage::Event(UserEvent {
            ltime,
            name: text(pick),
            payload: pick.short().into(),
            coalesce: pick.coin(),
        }),
        3 => SerfMessage::Query(Box::new(Query {
            ltime,
            id,
            origin: address(pick),
            node,
            filters: filters(pick),
            ack: pick.coin(),
            no_broadcast: pick.coin(),
            relay_factor: pick.byte(),
            timeout: Duration::from_millis(pick.number().into()),
            name: text(pick),
            payload: pick.short().into(),
        })),
        4 => SerfMessage::Response(response(pick)),
        _ => SerfMessage::Relay(Relay {
            to: address(pick),
            node,
            response: response(pick),
        }),
    }
}

pub(super) fn stream_message(pick: &mut Pick<'_>) -> StreamMessage {
    let states = [
        SwimState::Alive,
        SwimState::Suspect,
        SwimState::Dead,
        SwimState::Left,
    ];
    let fired = |pick: &mut Pick<'_>| Fired {
        name: text(pick),
        payload: pick.short().into(),
    };
    match pick.below(6) {
        0 => StreamMessage::Ping(ping(pick)),
        1 => StreamMessage::Ack(SeqNo(pick.byte().into())),
        2 => StreamMessage::Error("no".into()),
        _ => StreamMessage::PushPull(PushPull {
            join: pick.coin(),
            nodes: pick.list(4, |pick| NodeState {
                alive: alive(pick),
                state: pick.one_of(&states),
            }),
            serf: with_ages(SerfState {
                ltime: ltime(pick),
                event_ltime: ltime(pick),
                query_ltime: ltime(pick),
                statuses: pick.list(4, |pick| (member(pick), ltime(pick))),
                left: pick.list(2, member),
                events: pick.list(3, |pick| EventsAt {
                    ltime: ltime(pick),
                    events: pick.list(2, fired),
                }),
                ages: Vec::new(),
            }),
            unreadable: 0,
        }),
    }
}

fn ping(pick: &mut Pick<'_>) -> Ping {
    Ping {
        seq: SeqNo(pick.byte().into()),
        node: member(pick),
        source: pick.maybe(|pick| ReplyTo {
            addr: address(pick),
            node: member(pick),
        }),
    }
}

fn alive(pick: &mut Pick<'_>) -> Alive {
    let number = pick.below(NODES + 2);
    let mut alive = Alive::new(name(number), addr(number));
    alive.incarnation = incarnation(pick);
    match pick.below(8) {
        0 | 1 => alive.addr = address(pick),
        2 | 3 => alive.meta = Meta::new(pick.short()),
        4 => alive.versions = Versions([0, 5, 9, 2, 5, 5]),
        _ => {}
    }
    alive
}

fn accused(pick: &mut Pick<'_>) -> Accused {
    Accused {
        node: member(pick),
        incarnation: incarnation(pick),
        from: member(pick),
    }
}

fn incarnation(pick: &mut Pick<'_>) -> Incarnation {
    Incarnation(if pick.one_in(8) {
        pick.one_of(&[1 << 30, 1 << 31, u32::MAX])
    } else {
        pick.below(8) as u32
    })
}

pub(super) fn ltime(pick: &mut Pick<'_>) -> LamportTime {
    LamportTime(if pick.one_in(8) {
        pick.one_of(&[600, 20_000, u32::MAX.into(), u64::MAX - 1, u64::MAX])
    } else {
        pick.below(24) as u64
    })
}

pub(super) fn member(pick: &mut Pick<'_>) -> Name {
    name(pick.below(NODES + 2))
}

fn address(pick: &mut Pick<'_>) -> GossipAddr {
    addr(pick.below(NODES + 2)).into()
}

/// Returns the name of an event, a query or a tag.
pub(super) fn text(pick: &mut Pick<'_>) -> Box<[u8]> {
    let odd: [&[u8]; 6] = [
        b"role",
        b"",
        b"_serf_ping",
        b"_serf_conflict",
        b"_serf_install-key",
        b"\xff\0",
    ];
    if pick.one_in(3) {
        pick.one_of(&odd).into()
    } else {
        Box::from(*b"deploy")
    }
}

pub(super) fn filters(pick: &mut Pick<'_>) -> Vec<Filter> {
    let filter = |pick: &mut Pick<'_>| match pick.below(3) {
        0 => Filter::Nodes(pick.list(3, member)),
        1 => Filter::Tag {
            key: text(pick),
            pattern: pick.short().into(),
        },
        _ => Filter::Unreadable,
    };
    pick.maybe(|pick| pick.list(2, filter)).unwrap_or_default()
}

/// Takes the payloads of the events of time 0 for the ages, so that both encodings get forged ones.
fn with_ages(mut state: SerfState) -> SerfState {
    let of_time_0 = state.events.iter().filter(|at| at.ltime.0 == 0);
    let events = of_time_0.flat_map(|at| &at.events);
    state.ages = events.flat_map(|it| it.payload.iter().copied()).collect();
    state
}
