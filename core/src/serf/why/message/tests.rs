use alloc::vec;
use core::assert_matches;

use super::*;
use crate::api::why::{Cause, Reason};
use crate::state::evidence::{Mismatch, Pauses, Tcp};
use crate::tests::wire::listing::Listing;

fn addr() -> GossipAddr {
    GossipAddr::from_bytes(&[10, 0, 0, 1], 7946).expect("4 bytes")
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn call() -> Call {
    Call {
        panel: Panel {
            salt: 3,
            rank_min: 4,
            named: vec![Id(5)],
        },
        elapsed: seconds(6),
    }
}

fn link() -> Link {
    Link {
        sent: 3,
        lost: 4,
        lost_at_end: 5,
        fastest_ms: 6,
        slowest_ms: 7,
        size_limit: Some(8),
        is_heard: true,
        received: 9,
        missed: 10,
        elsewhere: Some(addr()),
        tcp: Some(Tcp::OtherName),
        tcp_failures: 11,
        known_seconds: 12,
        is_listed_failed: false,
        marks: Vec::new(),
        send_error: None,
    }
}

fn parts() -> Vec<Part> {
    let own = Own {
        announced: addr(),
        uptime: seconds(3),
        pauses: Some(Pauses {
            count: 4,
            longest: seconds(5),
            since_first: seconds(6),
            since_last: seconds(7),
        }),
        has_send_errors: true,
    };
    let restarts = Restarts {
        count: 4,
        since_first: seconds(5),
        since_last: seconds(6),
    };
    let failure = Failure {
        reason: Reason::Moved,
        reporter: "a".into(),
        suspected: seconds(4),
        age: seconds(5),
        in_last_hour: 6,
    };
    vec![
        Part::Own {
            own,
            link_count: Some(8),
        },
        Part::UnreadableHost(UnreadableHost {
            host: addr(),
            mismatch: Mismatch::NoKey,
            age: seconds(3),
        }),
        Part::Failed {
            name: "a".into(),
            addr: addr(),
            age: seconds(3),
        },
        Part::Links(vec![LinkTo {
            target: Id(2),
            link: link(),
        }]),
        Part::Trouble(Trouble {
            cause: Cause::DiskError,
            member: "a".into(),
            text: "b".into(),
        }),
        Part::Restarts(Id(3), restarts),
        Part::Marked(Mark::NewPortLost, vec![Id(3)]),
        Part::AskerFailed(seconds(3)),
        Part::Crash(Id(3), failure),
        Part::CannotSend(vec![(Id(3), SendError::NoRoute)]),
        Part::PacketBytes(3),
        Part::ProbeInterval(seconds(3)),
    ]
}

#[test]
fn messages_of_diagnoses_have_these_bytes() {
    let mut listing = Listing::default();
    listing.bytes("name of the carrier", NAME);
    let report = WhyMessage::new(&"a".into(), Id::of(&"b".into()), Body::Report(parts()));
    let split = report.with_trailer().expect("a report");
    listing.value("a report with its trailer", &split);
    listing.samples(&[
        Body::Ask(call()),
        Body::Report(Vec::new()),
        Body::Test {
            number: 2,
            call: Some(call()),
        },
        Body::Padding([3].into()),
    ]);
    listing.samples(&parts());
    listing.samples(&[
        Mismatch::OtherKey,
        Mismatch::NoKey,
        Mismatch::UnexpectedKey,
        Mismatch::Label("a".into()),
    ]);
    listing.variants::<Cause>();
    listing.variants::<Mark>();
    listing.variants::<SendError>();
    listing.variants::<Tcp>();
    insta::assert_snapshot!("why-messages", listing.0);
}

#[test]
fn trailer_is_read_up_to_the_first_unknown_part() {
    let id = Id::of(&"a".into());
    let message = WhyMessage {
        from: id,
        to: id,
        is_forwarded: false,
        body: Body::Report(Vec::new()),
    };
    let trailer = (2_usize, Part::AskerFailed(Duration::from_secs(3)), 99_u8);
    let bytes = postcard::to_vec(&(message, trailer)).expect("encodes");
    let read = WhyMessage::read(&bytes).expect("decodes").body;
    assert_matches!(read, Body::Report(parts) if matches!(parts[..], [Part::AskerFailed(_)]));
}
