//! Commands against a scripted fake agent, and its replies.

use villein_testing::{Value, map, text};

use crate::support::fake_agent::{Answer, FakeAgent, Step, header};
use crate::support::serf::{Finished, command, without_hints};

/// Runs a command against a fake agent that follows `steps` after the handshake. Returns the result
/// and the request bodies.
pub(crate) fn against(steps: Vec<Step>, words: &[&str]) -> (Finished, Vec<Value>) {
    let mut script = vec![Step::ok("handshake")];
    script.extend(steps);
    let agent = FakeAgent::start(script);
    let mut command = command(words);
    let run = Finished::of(
        words,
        command
            .env("SERF_RPC_ADDR", &agent.address)
            .output()
            .expect("the binary starts"),
    );
    (run, agent.bodies())
}

pub(crate) fn success(run: Finished) -> String {
    assert_eq!(
        (run.code, run.stderr.as_str()),
        (Some(0), ""),
        "{}",
        run.stdout
    );
    run.stdout
}

pub(crate) fn failure(run: Finished) -> String {
    assert_eq!(
        (run.code, &*without_hints(&run.stderr)),
        (Some(1), ""),
        "{}",
        run.stdout
    );
    run.stdout
}

pub(crate) fn member(name: &[u8], addr: &[u8], status: &str, tags: &[(&str, &str)]) -> Value {
    map([
        ("Addr", Value::Blob(addr.to_vec())),
        ("DelegateCur", Value::Uint(5)),
        ("DelegateMax", Value::Uint(5)),
        ("DelegateMin", Value::Uint(2)),
        ("Name", text(name)),
        ("Port", Value::Uint(7946)),
        ("ProtocolCur", Value::Uint(2)),
        ("ProtocolMax", Value::Uint(5)),
        ("ProtocolMin", Value::Uint(1)),
        ("Status", text(status)),
        (
            "Tags",
            Value::Map(
                tags.iter()
                    .map(|(key, value)| (text(key), text(value)))
                    .collect(),
            ),
        ),
    ])
}

/// Returns a query step with its records: kind, sender and payload.
pub(crate) fn query(seq: u64, records: &[(&str, &str, &str)]) -> Step {
    let records = records
        .iter()
        .flat_map(|(kind, from, payload)| record(seq, kind, from, payload));
    Step::with(
        "query",
        Answer::Reply {
            error: "",
            then: records.collect(),
        },
    )
}

/// Returns a query record. `seq` is 2 if the query follows the handshake, or 3 if it follows a
/// request for the members.
fn record(seq: u64, kind: &str, from: &str, payload: &str) -> [Value; 2] {
    let payload = Value::Blob(payload.as_bytes().to_vec());
    [
        header("", seq),
        map([
            ("From", text(from)),
            ("Payload", payload),
            ("Type", text(kind)),
        ]),
    ]
}
