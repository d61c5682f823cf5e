use super::*;
use crate::tests::wire::listing::Listing;

fn result() -> RunResult {
    RunResult {
        status: RunStatus::Timeout,
        reason: "a".into(),
        exit_code: Some(3),
        stdout: [4].into(),
        stderr: [5].into(),
        truncated: true,
        duration: Duration::new(6, 7),
    }
}

#[test]
fn messages_of_runs_have_these_bytes() {
    let nonce = Nonce(8);
    let mut listing = Listing::default();
    listing.bytes("name of the carrier", NAME);
    let envelope = Envelope {
        from: "a".into(),
        id: RunId(9),
        message: Message::Release,
    };
    listing.value("Envelope", &envelope);
    listing.samples(&[
        Message::Offer {
            ltime: LamportTime(3),
            name: [4].into(),
            payload: Some([5].into()),
            remaining: Duration::new(6, 7),
        },
        Message::Confirm {
            nonce,
            timeout: Duration::new(3, 4),
        },
        Message::Fetch(nonce),
        Message::Release,
        Message::NeedsPayload,
        Message::Queued,
        Message::Declined(result()),
        Message::Ready(nonce),
        Message::Running(nonce),
        Message::Lost(nonce),
        Message::Ended {
            nonce,
            result: result(),
            missing_bytes: 9,
        },
        Message::Behind("a".into()),
    ]);
    listing.variants::<RunStatus>();
    insta::assert_snapshot!("run-messages", listing.0);
}
