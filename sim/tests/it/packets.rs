//! The packet trace of `sim run --packets`.

use serde_json::Value;

use super::{joined, run, steps};

fn records(scenario: &str, flags: &str) -> Vec<Value> {
    let (code, text) = run(scenario, &format!("--format=json {flags}"));
    assert_eq!(code, 0, "{text}");
    text.lines()
        .map(|it| serde_json::from_str(it).unwrap())
        .collect()
}

#[test]
fn every_packet_is_decoded_and_nothing_else_changes() {
    let steps = steps(&[
        (
            "1s",
            "event = { nodes = 'a', name = 'deploy', coalesce = false }",
        ),
        ("2s", "restart = 'c'"),
    ]);
    let scenario = joined(
        "a b c",
        "9s",
        &format!("encrypt = true\nlabel = 'dc1'\n[link]\nloss = '10%'\n{steps}"),
    );
    for setting in ["wire=native", "wire=memberlist", "like=serf-0.9"] {
        let all = records(&scenario, &format!("--set {setting} --packets"));
        assert!(all.is_sorted_by_key(|it| it["t_ns"].as_u64()));
        let (packets, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it["kind"] == "packet");
        assert_eq!(others, records(&scenario, &format!("--set {setting}")));
        let faults = others.iter().find(|it| it["kind"] == "faults").unwrap();
        let count = |key: &str, value: Value| packets.iter().filter(|it| it[key] == value).count();
        assert_eq!(count("transport", "udp".into()), faults["packets"]);
        assert_eq!(count("lost", "loss in [link]".into()), faults["lost"]);
        assert_eq!(count("messages", ["connect"].into()), faults["streams"]);
        let text = Value::from(packets).to_string();
        assert!(
            text.contains("event deploy") && text.contains("push/pull to join"),
            "{text}"
        );
        assert!(
            !text.contains("unreadable") && !text.contains("rejected"),
            "{text}"
        );
    }
}

#[test]
fn a_fault_after_the_sending_decides_the_fate() {
    for (fault, datagram, stream) in [
        ("cut = ['a', 'b']", "lost: cut a | b", "lost: cut a | b"),
        ("unplug = 'b'", "lost: unplug b", "lost: unplug b"),
        ("crash = 'b'", "lost: crash b", "refused: crash b"),
        (
            "pause = 'b'",
            "not read yet: pause b",
            "not read yet: pause b",
        ),
        (
            "pause = 'b'\n[[step]]\nat = '1.06s'\nstall = { nodes = 'b', activities = ['probe'] }",
            "not read yet: pause b",
            "not read yet: pause b",
        ),
        (
            "stall = 'b'",
            "not read yet: stall b",
            "not read yet: stall b",
        ),
        (
            "cut = ['a', 'b']\n[[step]]\nat = '2s'\nheal = 'all'",
            "lost: cut a | b",
            "arrived after 1",
        ),
    ] {
        let steps = steps(&[
            (
                "1s",
                "event = { nodes = 'a', name = 'deploy', coalesce = false }",
            ),
            ("1s", "join = { nodes = 'a', targets = 'b' }"),
            ("1.05s", fault),
        ]);
        let scenario = joined("a b", "5s", &format!("[link]\ndelay = '100ms'\n{steps}"));
        let (_, text) = run(&scenario, "--packets --from 1s --to 1s");
        for (start, fate) in [
            ("a -> b  udp  event deploy", datagram),
            ("a -> b  tcp  connect", stream),
        ] {
            assert!(
                text.lines()
                    .any(|it| it.contains(start) && it.contains(fate)),
                "{fate}: {text}"
            );
        }
    }
}

#[test]
fn a_stream_without_the_label_is_rejected() {
    let scenario = "run = { until = '2s' }\ncluster = { nodes = ['a', 'b'] }\nnode = [{ name = 'a', label = 'dc1' }]\n\
        step = [{ at = '1s', join = { nodes = 'b', targets = 'a' } }]";
    let (_, text) = run(scenario, "--packets");
    let line = text
        .lines()
        .find(|it| it.contains("b -> a  tcp  push/pull"))
        .expect(&text);
    assert!(line.contains("rejected: label mismatch"), "{line}");
}

#[test]
fn an_encoding_that_the_receiver_refuses_is_rejected() {
    let scenario = "run = { until = '2s' }\ncluster = { nodes = ['a', 'b'], wire = 'native' }\nnode = [{ name = 'a', wire = 'memberlist' }]";
    let (_, text) = run(scenario, "--packets");
    let line = text
        .lines()
        .find(|it| it.contains("b -> a  tcp  push/pull"));
    assert!(
        line.expect(&text)
            .contains("rejected: the peer speaks native"),
        "{text}"
    );
}

#[test]
fn a_full_socket_buffer_loses_datagrams() {
    let payload = "y".repeat(400);
    let events = format!(
        "event = {{ nodes = 'a', name = 'x', coalesce = false, payload = '{payload}', count = 8000 }}"
    );
    let steps = steps(&[("1s", "pause = 'c'"), ("2s", &events)]);
    let (_, text) = run(&joined("a b c", "10s", &steps), "--packets --set plays=1");
    let lost = text
        .matches("lost: the receiver's socket buffer is full")
        .count();
    let faults = text.lines().find(|it| it.starts_with("faults")).unwrap();
    assert!(
        faults.contains(&format!("overflowed {lost},")),
        "{lost}: {faults}"
    );
}
