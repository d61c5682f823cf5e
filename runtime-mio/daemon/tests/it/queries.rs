//! User events, queries, tags and keys over RPC, checked on the wire (rpc.md 6).

use villein_core::Key;
use villein_testing::{Client, KEY, OTHER_KEY, Value, map, text};

use crate::support::Running;

fn event(name: &str, payload: Value) -> Option<Value> {
    Some(map([
        ("Name", text(name)),
        ("Payload", payload),
        ("Coalesce", Value::Bool(false)),
    ]))
}

/// Returns a duration in nanoseconds, the unit of the protocol.
const fn seconds(count: u64) -> Value {
    Value::Uint(count * 1_000_000_000)
}

fn query<const N: usize>(name: &str, more: [(&str, Value); N]) -> Option<Value> {
    let mut fields = vec![("Name", text(name)), ("RequestAck", Value::Bool(true))];
    fields.extend(more);
    if fields.iter().all(|(key, _)| *key != "Timeout") {
        fields.push(("Timeout", seconds(20)));
    }
    Some(Value::Map(
        fields
            .into_iter()
            .map(|(key, value)| (text(key), value))
            .collect(),
    ))
}

fn respond(client: &mut Client, id: u64, payload: &str) -> String {
    client.call(
        "respond",
        Some(map([("ID", Value::Uint(id)), ("Payload", text(payload))])),
    )
}

#[test]
fn a_user_event_reaches_the_streams_that_want_it() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    let seq = client.stream("user:deploy");
    let mut sender = one.client();
    assert_eq!(sender.call("event", event("other", text("no"))), "");
    assert_eq!(sender.call("event", event("deploy", text("v1"))), "");
    let got = client.record(seq);
    let wanted = map([
        ("Coalesce", Value::Bool(false)),
        ("Event", text("user")),
        ("LTime", Value::Uint(2)),
        ("Name", text("deploy")),
        ("Payload", Value::Blob(b"v1".to_vec())),
    ]);
    assert_eq!(got, wanted);
    assert_eq!(sender.call("event", event("deploy", Value::Nil)), "");
    assert_eq!(client.record(seq).field("Payload"), &Value::Nil);
    one.output
        .wait_for("[INFO] agent: Received event: user-event: other\n");
}

#[test]
fn a_user_event_that_is_too_long_is_refused_in_upstreams_words() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    let long = |bytes: usize| event("e", text("x".repeat(bytes)));
    let refusal = "user event exceeds configured limit of 512 bytes before encoding";
    assert_eq!(client.call("event", long(600)), refusal);
    one.output.wait_for(&format!(
        "[WARN] agent: failed to send user event: {refusal}\n"
    ));
    let refusal = "encoded user event exceeds configured limit of 512 bytes after encoding";
    assert_eq!(client.call("event", long(500)), refusal);
}

#[test]
fn a_query_brings_acks_and_responses_and_one_end() {
    let one = Running::start("t1", |_| ());
    let mut asked = one.client();
    let shown = asked.stream("query");
    let mut client = one.client();
    let seq = client.subscribe("query", query("load", [("Payload", text("now"))]));
    let ack = client.record(seq);
    assert_eq!(
        ack,
        map([
            ("From", text("t1")),
            ("Payload", Value::Nil),
            ("Type", text("ack"))
        ])
    );
    let question = asked.record(shown);
    assert_eq!(
        (
            question.field("Name").text(),
            question.field("Payload").text()
        ),
        ("load".into(), "now".into())
    );
    assert_eq!(question.field("ID").uint(), 1);
    assert_eq!(respond(&mut asked, 1, "0.5"), "");
    let answer = client.record(seq);
    assert_eq!(
        answer,
        map([
            ("From", text("t1")),
            ("Payload", Value::Blob(b"0.5".to_vec())),
            ("Type", text("response"))
        ])
    );
    let done = client.record(seq);
    assert_eq!(
        done,
        map([
            ("From", text("")),
            ("Payload", Value::Nil),
            ("Type", text("done"))
        ])
    );
    one.output
        .wait_for("[INFO] agent: Received event: query: load\n");
}

#[test]
fn each_stream_has_an_id_of_its_own_and_the_first_answer_counts() {
    let one = Running::start("t1", |_| ());
    let mut asked = one.client();
    let (first, second) = (asked.stream("query:load"), asked.stream("query"));
    let mut client = one.client();
    client.call("query", query("load", []));
    let ids = [
        asked.record(first).field("ID").uint(),
        asked.record(second).field("ID").uint(),
    ];
    assert_eq!(ids, [1, 2]);
    let too_long = "failed to respond to key query: response exceeds limit of 1024 bytes";
    assert_eq!(respond(&mut asked, 1, &"x".repeat(1024)), too_long);
    assert_eq!(
        respond(&mut asked, 1, "one"),
        "",
        "a refused answer uses nothing up"
    );
    assert_eq!(
        respond(&mut asked, 2, "two"),
        "failed to respond to key query: response already sent"
    );
    assert_eq!(
        respond(&mut asked, 3, "three"),
        "No pending queries matching ID"
    );
    assert_eq!(
        respond(&mut one.client(), 1, "other connection"),
        "No pending queries matching ID"
    );
}

#[test]
fn an_id_is_of_no_use_after_its_query() {
    let one = Running::start("t1", |_| ());
    let mut asked = one.client();
    let shown = asked.stream("query");
    let mut client = one.client();
    let seq = client.subscribe("query", query("load", [("Timeout", Value::Uint(1))]));
    while client.record(seq).field("Type").text() != "done" {}
    let id = asked.record(shown).field("ID").uint();
    assert_eq!(
        respond(&mut asked, id, "late"),
        "No pending queries matching ID"
    );
}

#[test]
fn filters_choose_who_is_asked() {
    let one = Running::start("t1", |options| {
        options
            .driver
            .config
            .tags
            .insert(b"role".to_vec(), b"web".to_vec());
    });
    let mut client = one.client();
    let nobody = [
        [("FilterNodes", Value::Array(vec![text("t2")]))],
        [("FilterTags", map([("role", text("db"))]))],
        [("FilterTags", map([("role", text("("))]))],
    ];
    for [(key, value)] in nobody {
        let seq = client.subscribe(
            "query",
            query(
                "load",
                [(key, value.clone()), ("Timeout", Value::Uint(1_000))],
            ),
        );
        assert_eq!(client.record(seq).field("Type").text(), "done", "{value:?}");
    }
    let seq = client.subscribe(
        "query",
        query("load", [("FilterTags", map([("role", text("e"))]))]),
    );
    assert_eq!(
        client.record(seq).field("Type").text(),
        "ack",
        "patterns are not anchored"
    );
}

#[test]
fn queries_that_may_not_be_asked_are_refused_in_upstreams_words() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    assert_eq!(
        client.call("query", query("_serf_x", [])),
        "Queries cannot contain the '_serf_' prefix"
    );
    let long = [("Payload", text("x".repeat(1024)))];
    assert_eq!(
        client.call("query", query("load", long)),
        "query exceeds limit of 1024 bytes"
    );
    one.output
        .wait_for("[WARN] agent: failed to start user query: query exceeds limit of 1024 bytes\n");
    let seq = client.subscribe("query", query("_serf_ping", []));
    assert_eq!(client.record(seq).field("Type").text(), "ack");
}

#[test]
fn tags_are_deleted_then_set_and_shown_at_once() {
    let one = Running::start("t1", |options| {
        options.driver.config.tags.extend([
            (b"a".to_vec(), b"1".to_vec()),
            (b"b".to_vec(), b"2".to_vec()),
        ]);
    });
    let mut client = one.client();
    let change = map([
        ("Tags", map([("b", text("3")), ("c", text(""))])),
        (
            "DeleteTags",
            Value::Array(vec![text("a"), text("b"), text("nosuch")]),
        ),
    ]);
    assert_eq!(client.call("tags", Some(change)), "");
    let tags = map([("b", text("3")), ("c", text(""))]);
    assert_eq!(
        client.ask("members", None).field("Members").list()[0].field("Tags"),
        &tags
    );
    assert_eq!(client.ask("stats", None).field("tags"), &tags);
    let refusal = client.call(
        "tags",
        Some(map([("Tags", map([("long", text("x".repeat(600)))]))])),
    );
    assert!(
        refusal.starts_with("Encoded length of tags exceeds limit of 512 bytes"),
        "{refusal}"
    );
    assert_eq!(
        client.ask("stats", None).field("tags"),
        &tags,
        "nothing has changed"
    );
    assert_eq!(
        client.call("tags", Some(Value::Nil)),
        "",
        "nothing to do is fine"
    );
}

/// Runs a key command. Returns its error and body.
fn key(client: &mut Client, command: &str, key: &str) -> (String, Value) {
    let body = (command != "list-keys").then(|| map([("Key", text(key))]));
    (
        client.call(command, body),
        client.receive().expect("a body follows, come what may"),
    )
}

#[test]
fn keys_are_installed_used_removed_and_listed() {
    let one = Running::start("t1", |options| {
        options.driver.encrypt_key =
            Some(Key::from_base64(KEY).expect("a key").as_bytes().to_vec());
    });
    let mut client = one.client();
    for (command, name) in [
        ("install-key", OTHER_KEY),
        ("use-key", OTHER_KEY),
        ("remove-key", KEY),
    ] {
        let (error, body) = key(&mut client, command, name);
        assert_eq!(
            (
                error.as_str(),
                body.field("NumNodes").uint(),
                body.field("NumResp").uint()
            ),
            ("", 1, 1),
            "{command}"
        );
        assert_eq!(body.field("Keys"), &Value::Nil, "{command}");
    }
    let (error, body) = key(&mut client, "list-keys", "");
    assert_eq!(
        (error.as_str(), body.field("Keys")),
        ("", &map([(OTHER_KEY, Value::Uint(1))]))
    );
    let (error, body) = key(&mut client, "remove-key", OTHER_KEY);
    assert_eq!(error, "1/1 nodes reported failure");
    assert_eq!(
        body.field("Messages"),
        &map([("t1", text("Removing the primary key is not allowed"))])
    );
    assert_eq!(body.field("NumErr").uint(), 1);
    for (bad, at) in [("badkey!", 6), ("bad", 0), ("AAA=AAAA", 4)] {
        let (error, body) = key(&mut client, "install-key", bad);
        assert_eq!(error, format!("illegal base64 data at input byte {at}"));
        assert_eq!(
            (body.field("Messages"), body.field("NumNodes").uint()),
            (&map([]), 0)
        );
    }
    for line in [
        "key installation",
        "primary key change",
        "key removal",
        "key listing",
    ] {
        one.output
            .wait_for(&format!("[INFO] agent: Initiating {line}\n"));
    }
}

#[test]
fn without_encryption_every_node_says_why_it_cannot() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    for (command, message) in [
        (
            "install-key",
            "No keyring to modify (encryption not enabled)",
        ),
        ("list-keys", "Keyring is empty (encryption not enabled)"),
    ] {
        let (error, body) = key(&mut client, command, KEY);
        assert_eq!(error, "1/1 nodes reported failure");
        assert_eq!(body.field("Messages"), &map([("t1", text(message))]));
    }
}

#[test]
fn a_coordinate_is_given_for_who_is_known() {
    let one = Running::start("t1", |_| ());
    let mut client = one.client();
    let mut of = |name: &str| client.ask("get-coordinate", Some(map([("Node", text(name))])));
    let zero = || Value::Float(0.0);
    let own = of("t1");
    assert_eq!(own.field("Ok"), &Value::Bool(true));
    let wanted = map([
        ("Adjustment", zero()),
        ("Error", Value::Float(1.5)),
        ("Height", Value::Float(1e-5)),
        ("Vec", Value::Array((0..8).map(|_| zero()).collect())),
    ]);
    assert_eq!(own.field("Coord"), &wanted);
    let unknown = of("nobody");
    assert_eq!(
        (unknown.field("Ok"), unknown.field("Coord").field("Vec")),
        (&Value::Bool(false), &Value::Nil)
    );
}

#[test]
fn two_agents_answer_one_query() {
    let one = Running::start("t1", |_| ());
    let two = Running::start("t2", one.join());
    one.wait_for_members("t1 alive, t2 alive");
    let mut asked = two.client();
    let shown = asked.stream("query:load");
    let mut client = one.client();
    let seq = client.subscribe(
        "query",
        query("load", [("FilterNodes", Value::Array(vec![text("t2")]))]),
    );
    let id = asked.record(shown).field("ID").uint();
    assert_eq!(respond(&mut asked, id, "far"), "");
    let mut records: Vec<_> = (0..3).map(|_| client.record(seq)).collect();
    records.sort_by_key(|record| record.field("Type").text());
    let kinds: Vec<_> = records
        .iter()
        .map(|r| (r.field("Type").text(), r.field("From").text()))
        .collect();
    let wanted = [("ack", "t2"), ("done", ""), ("response", "t2")]
        .map(|(k, f)| (k.to_owned(), f.to_owned()));
    assert_eq!(kinds, wanted);
}
