//! Guarantees of the core: deterministic outputs, increasing deadlines, exact checkpoints and
//! rejection of undecodable input.

use villein_core::error::{ConfigError, RestoreError};
use villein_core::internal::identity::Interner;
use villein_core::internal::node::CHECKPOINT_VERSION;

use crate::*;

/// Delivers 200 messages to the node and returns its outputs.
fn script(mut node: Node) -> Vec<Vec<Output>> {
    let mut outputs = Vec::new();
    for step in 0..200_u32 {
        let number = step as usize % 5 + 1;
        let message = match step % 4 {
            0 => Message::Alive(alive(number, step + 1)),
            1 => Message::Suspect(accused(number, step, 9)),
            2 => Message::Dead(accused(number, step / 2, 8)),
            _ => Message::Suspect(accused(0, step, 7)),
        };
        let stimulus = Stimulus::Datagram {
            from: addr(number),
            bytes: &packet(&[message]),
        };
        let at = Time::ZERO + step * 137 * MILLISECOND;
        for stimulus in [stimulus, Stimulus::Tick] {
            outputs.push(node.handle(Input { at, stimulus }));
        }
    }
    outputs
}

fn node(seed: u64, interner: &Interner) -> Node {
    let (config, seed) = (config(0, Profile::Lan), Seed::simulated(seed));
    Node::new_in(config, seed, Time::ZERO, Saved::default(), interner.clone()).expect("valid")
}

#[test]
fn the_same_inputs_give_the_same_outputs_whoever_shares_the_interner() {
    let shared = Interner::default();
    let outputs = script(node(3, &Interner::default()));
    assert!(script(node(3, &shared)) == outputs);
    assert!(script(node(4, &shared)) != outputs, "another seed");
    assert!(
        script(node(3, &shared)) == outputs,
        "the interner has the identities of two other nodes"
    );
}

#[test]
fn two_nodes_from_one_checkpoint_use_no_nonce_twice() {
    let mut original = SingleNode::new(|config| config.keys.push(key(&[7; 16])));
    original.wait(SECOND);
    let checkpoint = original.node.checkpoint();
    let first_frame = |entropy: u8| {
        let node = Node::restore(&checkpoint, &[entropy; 32]).expect("a checkpoint");
        let mut copy = SingleNode::running(node, original.now);
        copy.command(join_through("10.0.0.1"));
        let id = copy.dials()[0].id;
        copy.stream(id, StreamEvent::Connected);
        copy.written().expect("a push/pull")
    };
    assert_eq!(first_frame(1), first_frame(1));
    assert_ne!(
        first_frame(1),
        first_frame(2),
        "both are the same message, so the nonces are the same"
    );
}

/// A virtual machine that is cloned has the same memory, and gets no entropy.
#[test]
fn exact_copies_of_a_node_use_different_nonces_for_different_messages() {
    for wire in [Wire::Native, Wire::Memberlist] {
        let original = SingleNode::new(|config| {
            config.keys.push(key(&[7; 16]));
            config.wire = wire;
        });
        let checkpoint = original.node.checkpoint();
        let first_frame = |event: &str| {
            let node = Node::restore_exact(&checkpoint).expect("a checkpoint");
            let mut copy = SingleNode::running(node, original.now);
            copy.command(Command::UserEvent {
                name: event.as_bytes().into(),
                payload: [].into(),
                coalesce: false,
            });
            copy.command(join_through("10.0.0.1"));
            let id = copy.dials()[0].id;
            copy.stream(id, StreamEvent::Connected);
            copy.written().expect("a push/pull")
        };
        // In both encodings, these bytes of a frame are part of the nonce.
        let nonce = |event| first_frame(event)[7..18].to_vec();
        assert_eq!(first_frame("a"), first_frame("a"));
        assert_ne!(nonce("a"), nonce("b"), "{wire:?}");
    }
}

/// If this fails because a type of the node has changed, raise `CHECKPOINT_VERSION`: an old
/// checkpoint would be misread. It needs no migration.
#[test]
fn the_format_of_checkpoints_changes_only_with_its_version() {
    let bytes = node(1, &Interner::default()).checkpoint();
    let text = format!(
        "format {CHECKPOINT_VERSION}: {} bytes, CRC {:08x}",
        bytes.len(),
        crc32fast::hash(&bytes)
    );
    insta::assert_snapshot!("checkpoint", text);
}

#[test]
fn a_checkpoint_that_is_none_is_refused() {
    let bytes = node(1, &Interner::default()).checkpoint();
    for end in 0..bytes.len().min(400) {
        assert!(Node::restore_exact(&bytes[..end]).is_err(), "cut at {end}");
    }
    assert_eq!(
        Node::restore_exact(&[99]).err(),
        Some(RestoreError::Version(99))
    );
}

#[test]
fn the_next_deadline_is_always_later_and_a_long_gap_fires_periodic_timers_once() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.wait(1_500 * MILLISECOND);
    single.sent();
    single.now = single.now + Duration::from_hours(1);
    single.give(Stimulus::Tick);
    let pings = single
        .sent()
        .iter()
        .filter(|(_, message)| matches!(message, Message::Ping(_)))
        .count();
    assert!(pings <= 2, "{pings} pings after a gap of an hour");
    assert!(
        single
            .node
            .next_deadline()
            .is_some_and(|deadline| deadline > single.now)
    );
}

#[test]
fn a_clock_that_goes_back_does_not_take_the_node_with_it() {
    let mut single = SingleNode::new(|_| ());
    single.wait(10 * SECOND);
    single.now = Time::from_millis(1);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    assert!(
        single
            .node
            .next_deadline()
            .is_some_and(|deadline| deadline > Time::from_millis(10_000))
    );
}

#[test]
fn a_lone_idle_node_wants_no_waking() {
    let single = SingleNode::new(|_| ());
    assert_eq!(single.node.next_deadline(), None);
}

#[test]
fn a_simulated_seed_with_keys_is_refused_outside_simulators() {
    let mut config = Config {
        simulation: false,
        ..config(0, Profile::Lan)
    };
    config.keys.push(key(&[7; 16]));
    let refused = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default());
    assert_eq!(refused.err(), Some(ConfigError::SimulatedSeedWithKeys));
}

#[test]
fn an_address_that_no_peer_can_reach_is_refused() {
    for ip in ["0.0.0.0", "::"] {
        let advertise = SocketAddr::new(ip.parse().expect("an address"), 7946).into();
        let config = Config {
            advertise,
            ..config(0, Profile::Lan)
        };
        assert_eq!(
            config.validate(),
            Ok(()),
            "a driver may not know its address yet"
        );
        let refused = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default());
        assert_eq!(refused.err(), Some(ConfigError::AdvertiseUnspecified));
    }
}

#[test]
fn an_encrypted_cluster_forms_and_another_key_stays_out() {
    let keyed = |config: &mut Config| {
        let byte = if config.name == name(3) { 9 } else { 7 };
        config.keys.push(key(&[byte; 32]));
    };
    let mut cluster = Cluster::new(4, keyed);
    cluster.join_all(1..4, 0);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.node(0).members().len(), 3);
    assert_eq!(cluster.node(3).members().len(), 1);
    let refused = cluster
        .observed
        .last_replies
        .get(&(3, 3))
        .expect("answered");
    let Reply::Joined {
        contacted: 0,
        errors,
    } = refused
    else {
        panic!("{refused:?}")
    };
    assert_eq!(
        errors[0].to_string(),
        "Failed to join 10.0.0.0: No installed keys could decrypt the message"
    );
}

#[test]
fn a_missing_member_is_logged_once_and_fails_every_later_check() {
    let config = config(0, Profile::Lan);
    let mut node = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default()).unwrap();
    let mut out = Vec::new();
    for _ in 0..3 {
        node.provoke_defect();
        let (at, stimulus) = (Time::ZERO, Stimulus::Tick);
        node.handle_into(Input { at, stimulus }, &mut out);
    }
    out.retain(|output| matches!(output, Output::Log(log) if log.name() == "Defect"));
    assert_eq!(out.len(), 1);
    let text = node.check().unwrap_err().to_string();
    assert!(
        text.contains("testing.rs") && text.ends_with(": 3)"),
        "{text}"
    );
}
