//! A replay attack: an attacker sends all recorded packets and streams of a cluster again. Packets
//! carry no timestamp (SECURITY.md).

use crate::*;

const SIZE: usize = 4;
const NEW: [u8; 32] = [2; 32];

/// Returns the member list and the keys of every node, as text.
fn beliefs(cluster: &Cluster) -> Vec<String> {
    let of = |number: usize| {
        let node = cluster.node(number);
        let members = node.members().into_iter().map(|view| {
            let info = view.info;
            format!(
                "{} {} {} {:?} {}",
                info.name,
                info.status,
                info.addr,
                info.tags(),
                view.incarnation.0
            )
        });
        let keys = node.keys().map(Key::to_base64).collect::<Vec<_>>();
        format!(
            "n{number}: {} {keys:?}",
            members.collect::<Vec<_>>().join(", ")
        )
    };
    (0..SIZE).map(of).collect()
}

/// Returns a cluster after tag changes, user events, a query, key changes, a leave, a crash and two
/// restarts. It ends with 160 quiet seconds, so that no failure is recent.
fn eventful() -> Cluster {
    let mut cluster = Cluster::joined(SIZE, |config| {
        config.keys = [[1; 32], NEW].map(|bytes| key(&bytes)).into();
    });
    let tags = |value| Command::SetTags {
        set: tags(&[("v", value)]),
        delete: Vec::new(),
    };
    for command in [
        tags("1"),
        send_event("deploy", b""),
        ask(Question {
            relay_factor: 1,
            ..question("load")
        }),
        Command::Key(KeyRequest::Use(NEW.into())),
        Command::Key(KeyRequest::Install([3; 16].into())),
        Command::Key(KeyRequest::Remove([3; 16].into())),
        tags("2"),
        send_event("deployed", b""),
    ] {
        cluster.command(1, command);
        cluster.run(10 * SECOND);
    }
    cluster.command(3, Command::Leave);
    cluster.run(20 * SECOND);
    cluster.crash(2);
    cluster.run(60 * SECOND);
    for number in [2, 3] {
        cluster.start(number, 2);
        cluster.join(number, 0);
    }
    cluster.run(20 * SECOND);
    cluster.command(0, Command::Key(KeyRequest::Use(NEW.into())));
    cluster.run(160 * SECOND);
    cluster
}

#[test]
fn what_a_cluster_has_said_changes_nothing_when_it_is_said_again() {
    let mut cluster = eventful();
    assert!(cluster.all_see_all());
    let (before, events) = (beliefs(&cluster), cluster.observed.events.len());
    let tape = std::mem::take(&mut cluster.observed.tape);
    let streams = tape
        .iter()
        .filter(|it| matches!(it.said, Said::Stream(_)))
        .count();
    assert!(
        tape.len() > 2_000 && streams > 20,
        "{} packets and {streams} streams were recorded",
        tape.len()
    );
    for (index, Transmission { from, to, said }) in tape.into_iter().enumerate() {
        match said {
            Said::Datagram(bytes) => cluster.give(
                to,
                Stimulus::Datagram {
                    from: addr(from),
                    bytes: &bytes,
                },
            ),
            Said::Stream(bytes) => {
                let id = StreamId(index as u64 * 2 + 1_000_001);
                for event in [
                    StreamEvent::Accepted { from: addr(from) },
                    StreamEvent::Bytes(&bytes),
                    StreamEvent::Closed,
                ] {
                    cluster.give(to, Stimulus::Stream { id, event });
                }
            }
        }
        cluster.run(5 * MILLISECOND);
    }
    cluster.run(60 * SECOND);
    assert_eq!(beliefs(&cluster), before);
    let news: Vec<_> = cluster
        .observed
        .events
        .iter()
        .skip(events)
        .map(|it| (it.node, it.text.as_str()))
        .collect();
    assert_eq!(news, []);
}
