use alloc::vec;

use super::*;
use crate::api::run::{InheritedHandlers, RunId, RunResult, RunStatus};
use crate::base::types::{Incarnation, Meta, QueryId};
use crate::tests::wire::listing::Listing;

const KEY: QueryKey = QueryKey {
    ltime: LamportTime(1),
    id: QueryId(2),
};

const DOUBTS: Doubts = Doubts {
    since: LamportTime(11),
    below: LamportTime(12),
    younger_than: Duration::new(13, 14),
};

fn addr() -> GossipAddr {
    GossipAddr::from_bytes(&[10, 0, 0, 1], 7946).expect("4 bytes")
}

fn summary(earlier: Option<Earlier>) -> Control {
    Control::Summary(Summary {
        since: LamportTime(3),
        until: LamportTime(4),
        digest: 5,
        is_reply: true,
        earlier,
    })
}

fn controls() -> Vec<Control> {
    vec![
        Control::Poll {
            key: KEY,
            wants_ack: true,
        },
        Control::Unseen {
            key: KEY,
            process: 3,
            uptime: Duration::new(4, 5),
        },
        Control::Repeat {
            process: 3,
            query: [4, 5].into(),
        },
        Control::Declined(KEY),
        Control::Ready { key: KEY, bytes: 3 },
        Control::Fetch(KEY),
        summary(None),
        summary(Some(Earlier::Answer(6))),
        Control::FetchRequest(FetchRequest {
            since: LamportTime(3),
            ranges: vec![RangeDigest {
                end: LamportTime(4),
                digest: 5,
            }],
            contact_age: Some(Duration::new(6, 7)),
            candidates: Some(CandidatesRequest {
                since: LamportTime(8),
                doubts: DOUBTS,
                settled: vec![9],
            }),
        }),
        Control::Page(Page {
            forgotten: LamportTime(3),
            contact_clock: LamportTime(4),
            clock: LamportTime(5),
            next: Some(LamportTime(6)),
            events: [7].into(),
            ages: [8].into(),
            spreads: [9].into(),
            mark: LamportTime(10),
            candidates: 11,
            referrals: vec![(12, addr())],
        }),
        Control::Check {
            range: LamportTime(3)..LamportTime(4),
            digest: 5,
        },
        Control::Reached(LamportTime(3)),
        Control::Members(MemberControl::AskRelease(SeqNo(3))),
        Control::Process {
            key: KEY,
            process: 3,
            run: Some(Box::new(InheritedRun {
                id: RunId(4),
                is_orderly: true,
                handlers: InheritedHandlers::Running,
            })),
        },
    ]
}

fn member_controls() -> Vec<MemberControl> {
    vec![
        MemberControl::AskGone {
            after: Some("a".into()),
        },
        MemberControl::Gone(GonePage {
            records: departures(),
            has_more: true,
            is_searching: false,
        }),
        MemberControl::WasFailed(FailureNotice {
            failed_for: Duration::new(3, 4),
            was_cut_off: true,
        }),
        MemberControl::AskRelease(SeqNo(3)),
        MemberControl::Release(ReleaseAnswer {
            seq: SeqNo(3),
            version: "0.2.7".into(),
            uptime: Duration::new(4, 5),
        }),
    ]
}

fn departures() -> Vec<Departure> {
    let alive = Alive {
        incarnation: Incarnation(3),
        meta: Meta::new([4]),
        ..Alive::new("a", addr())
    };
    let removal = Removal {
        ltime: LamportTime(3),
        is_prune: true,
    };
    vec![
        Departure::Failed(FailedMember {
            alive,
            ltime: LamportTime(5),
            age: Duration::new(6, 7),
            reason: Some(Reason::Moved),
        }),
        Departure::Removed("b".into(), removal),
    ]
}

#[test]
fn control_messages_have_these_bytes() {
    let mut listing = Listing::default();
    listing.bytes("name of the carrier", NAME);
    listing.value("a whole payload", &Control::Fetch(KEY).payload(&"a".into()));
    listing.samples(&controls());
    listing.samples(&[Earlier::Question(DOUBTS, 3), Earlier::Answer(3)]);
    listing.samples(&member_controls());
    listing.samples(&departures());
    listing.samples(&[
        InheritedHandlers::Running,
        InheritedHandlers::Ended,
        InheritedHandlers::Finished(RunResult::new(RunStatus::Failed, "a")),
    ]);
    listing.variants::<Reason>();
    insta::assert_snapshot!("control-messages", listing.0);
}

#[test]
fn control_messages_decode_as_they_were() {
    let members = member_controls().into_iter().map(Control::Members);
    for control in controls().into_iter().chain(members) {
        let bytes = postcard::to_vec(&control).expect("encodes");
        assert_eq!(postcard::from_bytes(&bytes), Ok(control));
    }
}
