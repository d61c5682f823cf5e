//! The causes of faults (docs/operators/troubleshooting.md). `sim experiment why` covers the kinds of faults.

use std::assert_matches;

use villein_core::diagnosis::{Cause, Diagnosis, Reason};

use crate::*;

/// Takes the diagnoses that the nodes have replied with.
fn diagnoses(cluster: &mut Cluster) -> Vec<Diagnosis> {
    let replies = std::mem::take(&mut cluster.observed.last_replies).into_iter();
    replies
        .filter_map(|(.., reply)| {
            if let Reply::Why(diagnosis) = reply {
                Some(*diagnosis)
            } else {
                None
            }
        })
        .collect()
}

fn why(cluster: &mut Cluster, at: usize, focus: Option<usize>) -> Diagnosis {
    cluster.command(at, Command::Why(focus.map(name)));
    cluster.run(13 * SECOND);
    diagnoses(cluster).pop().expect("a reply")
}

fn causes(diagnosis: &Diagnosis) -> Vec<(Cause, Name)> {
    diagnosis
        .findings
        .iter()
        .map(|finding| (finding.cause, finding.member.clone()))
        .collect()
}

#[test]
fn the_tests_of_a_healthy_cluster_find_nothing_and_leave_no_trace() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.run(10 * SECOND);
    let state = |cluster: &Cluster| {
        (
            cluster.node(3).members(),
            cluster.node(3).stats(),
            cluster.observed.events.len(),
        )
    };
    let before = state(&cluster);
    cluster.observed.logs.clear();
    let diagnosis = why(&mut cluster, 0, None);
    assert_eq!(
        (diagnosis.asked, diagnosis.answered, causes(&diagnosis)),
        (7, 7, vec![])
    );
    let (_, row) = &diagnosis.matrix[1];
    assert_eq!(*row, ["ok", "-", "ok", "ok", "ok", "ok", "ok"]);
    let busy = cluster.node(3).checkpoint_exact().len();
    cluster.run(40 * SECOND);
    assert!(
        cluster.node(3).checkpoint_exact().len() + 300 < busy,
        "the results are freed"
    );
    assert_eq!(state(&cluster), before);
    assert!(
        cluster
            .observed
            .logs
            .iter()
            .all(|it| it.log.level() < Level::Info),
        "{:?}",
        cluster.observed.logs
    );
}

#[test]
fn all_hosts_get_the_same_answer_when_their_commands_overlap() {
    let mut cluster = Cluster::joined(12, |_| ());
    cluster.drop_datagrams_to([4]);
    for number in (0..12).chain(0..12) {
        cluster.command(number, Command::Why(None));
        cluster.run(700 * MILLISECOND);
    }
    cluster.run(13 * SECOND);
    let answers: Vec<_> = diagnoses(&mut cluster)
        .iter()
        .map(|diagnosis| (diagnosis.answered, causes(diagnosis)))
        .collect();
    assert_eq!(answers, vec![(12, vec![(Cause::UdpBlocked, name(4))]); 24]);
}

#[test]
fn two_sites_without_a_link_are_one_finding_until_it_is_mended() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.cut(&[1, 2], &[3, 4, 5]);
    let findings = why(&mut cluster, 1, None).findings;
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert!(
        findings[0].text.starts_with(
            "Between n1, n2 and n3..5: no UDP arrives, and TCP does not connect. Likely"
        ),
        "{findings:?}"
    );
    assert_eq!(
        causes(&why(&mut cluster, 0, Some(4))),
        [(Cause::PartialLink, name(1))]
    );
    assert_eq!(causes(&why(&mut cluster, 0, Some(6))), []);
    cluster.heal();
    assert_eq!(causes(&why(&mut cluster, 1, None)), []);
}

#[test]
fn a_leave_is_shown_for_five_minutes_and_later_only_by_name() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(2, Command::Leave);
    cluster.run(10 * SECOND);
    cluster.crash(2);
    assert_eq!(
        causes(&why(&mut cluster, 0, None)),
        [(Cause::Left, name(2))]
    );
    cluster.run(300 * SECOND);
    assert_eq!(causes(&why(&mut cluster, 0, None)), []);
    assert_eq!(
        causes(&why(&mut cluster, 0, Some(2))),
        [(Cause::Left, name(2))]
    );
}

fn faults(diagnosis: &Diagnosis) -> Vec<(Cause, Name)> {
    let mut all = causes(diagnosis);
    all.retain(|(cause, _)| cause.is_fault());
    all
}

#[test]
fn a_restart_at_any_moment_of_the_tests_is_no_fault_of_a_link() {
    for (begin, down) in (0..7).flat_map(|begin| [300, 700, 1_500, 3_000].map(|it| (begin, it))) {
        let mut cluster = Cluster::joined(7, |_| ());
        cluster.run(20 * SECOND);
        cluster.command(0, Command::Why(None));
        cluster.run(begin * 800 * MILLISECOND);
        cluster.crash(3);
        cluster.run(down * MILLISECOND);
        cluster.start(3, 1);
        cluster.join(3, 1);
        cluster.run(13 * SECOND);
        let diagnosis = diagnoses(&mut cluster).pop().expect("a reply");
        let mut faults = faults(&diagnosis);
        faults.retain(|it| *it != (Cause::Crashed, name(3)));
        assert_eq!(faults, [], "{begin}, {down}: {diagnosis:?}");
    }
}

#[test]
fn restarts_are_a_loop_unless_they_are_announced() {
    for (is_announced, wanted) in [(false, vec![(Cause::RestartLoop, name(3))]), (true, vec![])] {
        let mut cluster = Cluster::joined(7, |_| ());
        for run in 1..=6 {
            if run == 5 {
                cluster.command(0, Command::Why(None));
            }
            if is_announced {
                cluster.command(3, Command::Stop);
            }
            cluster.crash(3);
            cluster.run(2 * SECOND);
            cluster.start(3, run);
            cluster.join(3, 1);
            cluster.run(4 * SECOND);
        }
        cluster.run(2 * SECOND);
        let diagnosis = diagnoses(&mut cluster).pop().expect("a reply");
        assert_eq!(faults(&diagnosis), wanted, "{diagnosis:?}");
    }
}

#[test]
fn hosts_that_went_silent_together_are_one_finding_on_each_side() {
    let mut cluster = Cluster::joined(9, |_| ());
    cluster.cut(&[6, 7, 8], &[0, 1, 2, 3, 4, 5]);
    cluster.run(20 * SECOND);
    for (asker, start, guess) in [
        (
            0,
            "n6..8 went silent together",
            "causes: something that they share",
        ),
        (7, "n0..5 went", "causes: the uplink of this side (n6..8)"),
    ] {
        let findings = why(&mut cluster, asker, None).findings;
        assert!(
            matches!(&findings[..], [one] if one.text.starts_with(start) && one.text.contains(guess)),
            "{findings:?}"
        );
    }
}

#[test]
fn spokes_that_reach_only_their_hub_are_one_short_finding() {
    let mut cluster = Cluster::joined(12, |_| ());
    for spoke in 1..11 {
        cluster.cut(&[spoke], &Vec::from_iter(spoke + 1..12));
    }
    let diagnosis = why(&mut cluster, 0, None);
    let is_link = |it: &&villein_core::diagnosis::Finding| it.cause == Cause::PartialLink;
    let [finding] = Vec::from_iter(diagnosis.findings.iter().filter(is_link))[..] else {
        panic!("{diagnosis:#?}");
    };
    assert!(finding.text.contains("1..11:"), "{}", finding.text);
    assert!(finding.text.split(' ').count() <= 100, "{}", finding.text);
}

#[test]
fn a_join_address_at_which_a_member_has_answered_is_no_sign_of_a_split() {
    let seed = |config: &mut Config| {
        config.serf.retry_join = retry_join(&["10.9.9.9:7946"], SECOND, 0);
    };
    let mut single = SingleNode::starting(seed, Saved::default());
    single.wait(12 * SECOND);
    let id = single.dials().pop().expect("a second attempt").id;
    single.stream(id, StreamEvent::Connected);
    single.receive_state_on(id, view_of([1]));
    single.command(Command::Why(None));
    single.wait(13 * SECOND);
    let is_why = |reply: &Reply| matches!(reply, Reply::Why(_));
    let Some(Reply::Why(diagnosis)) = single.replies().into_iter().find(is_why) else {
        panic!("no reply");
    };
    assert_eq!(diagnosis.asked, 2);
    assert!(
        !diagnosis.notes.concat().contains("10.9.9.9"),
        "{diagnosis:?}"
    );
}

#[test]
fn a_send_error_comes_first_and_points_at_the_sender() {
    let mut cluster = Cluster::joined(2, |_| ());
    cluster.cut(&[0], &[1]);
    cluster.command(0, Command::Why(None));
    cluster.run(SECOND);
    let (at, to, activity) = (cluster.now, addr(1), Activity::Serf);
    let stimulus = Stimulus::SendFailed { to, activity };
    drop(
        cluster.nodes[0]
            .as_mut()
            .unwrap()
            .handle(Input { at, stimulus }),
    );
    cluster.report(
        0,
        Report::SendError(to, villein_core::diagnosis::SendError::NotPermitted),
    );
    cluster.run(12 * SECOND);
    let text = diagnoses(&mut cluster).remove(0).findings.remove(0).text;
    let (a, b) = (name(0), name(1));
    let start = format!("{a} cannot send to {b}: operation not permitted.");
    assert!(text.starts_with(&start), "{text}");
    assert!(
        text.ends_with(&format!("'nft list ruleset' on {a}.")),
        "{text}"
    );
}

#[test]
fn a_host_that_was_cut_off_does_not_blame_the_others() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.cut(&[4], &[0, 1, 2, 3, 5, 6]);
    cluster.run(60 * SECOND);
    cluster.heal();
    cluster.run(90 * SECOND);
    for asker in [4, 0] {
        let diagnosis = why(&mut cluster, asker, None);
        assert_eq!(causes(&diagnosis), [(Cause::Unknown, name(4))]);
    }
}

#[test]
fn a_stateful_firewall_is_found_in_every_run_and_from_every_host() {
    for size in repetitions(2, [2, 7, 30]) {
        let mut cluster = Cluster::joined(size, |_| ());
        cluster.drop_datagrams_from_new_ports_to([1]);
        for asker in [0, 1, 0] {
            let diagnosis = why(&mut cluster, asker, None);
            assert_eq!(causes(&diagnosis), [(Cause::UdpBlocked, name(1))]);
        }
    }
}

#[test]
fn a_damaged_packet_or_an_http_request_is_no_wrong_key() {
    let mut cluster = Cluster::joined(3, |config| config.label = b"prod".as_slice().into());
    let (from, id) = (addr(1), StreamId(1_001));
    let bytes = b"GET / HTTP/1.1\r\n\r\n";
    cluster.give(
        0,
        Stimulus::Datagram {
            from,
            bytes: &[1; 60],
        },
    );
    for event in [StreamEvent::Accepted { from }, StreamEvent::Bytes(bytes)] {
        cluster.give(0, Stimulus::Stream { id, event });
    }
    assert_eq!(causes(&why(&mut cluster, 0, None)), []);
}

#[test]
fn a_killed_agent_is_no_dead_host_if_refusals_take_as_long_as_on_windows() {
    for size in repetitions(2, [2, 5, 40]) {
        let mut cluster = Cluster::joined(size, |_| ());
        cluster.delay_refusals(Duration::from_millis(2_100));
        cluster.crash(1);
        cluster.run(20 * SECOND);
        let diagnosis = why(&mut cluster, 0, None);
        assert_eq!(
            causes(&diagnosis),
            [(Cause::ProcessDead, name(1))],
            "{size}"
        );
    }
}

#[test]
fn a_path_that_drops_jumbo_frames_is_found() {
    let mut cluster = Cluster::joined(7, |_| ());
    cluster.drop_large_writes_of([2]);
    let diagnosis = why(&mut cluster, 0, None);
    assert_eq!(causes(&diagnosis), [(Cause::Mtu, name(2))]);
    let text = &diagnosis.findings[0].text;
    assert!(text.contains("Between n2 and the other members"), "{text}");
}

#[test]
fn a_retired_seed_is_only_a_note() {
    let mut cluster = Cluster::joined(3, |config| {
        let is_last = config.name == name(2);
        config.serf.retry_join = retry_join(&["10.8.0.1"], SECOND, 0).filter(|_| is_last);
    });
    cluster.run(30 * SECOND);
    let diagnosis = why(&mut cluster, 2, None);
    assert_eq!(
        (causes(&diagnosis), cluster.node(2).troubles()),
        (vec![], vec![])
    );
    assert!(diagnosis.notes[0].contains("join addresses: 10.8.0.1:"));
}

#[test]
fn a_reported_crash_is_a_fault_on_every_host_after_the_restart() {
    for (is_announced, wanted) in [(false, vec![(Cause::Crashed, name(2))]), (true, vec![])] {
        let mut cluster = Cluster::joined(3, |_| ());
        cluster.run(20 * SECOND);
        if is_announced {
            cluster.command(2, Command::Stop);
        }
        cluster.crash(2);
        cluster.run(30 * SECOND);
        assert_eq!(cluster.status(0, 2), Some(Status::Failed));
        cluster.start(2, 1);
        cluster.join(2, 1);
        cluster.run(2 * SECOND);
        for asker in [0, 2] {
            let diagnosis = why(&mut cluster, asker, None);
            assert_eq!(faults(&diagnosis), wanted, "{diagnosis:?}");
            assert!(causes(&diagnosis).contains(&(Cause::Restarted, name(2))));
        }
        cluster.run(300 * SECOND);
        assert_eq!(causes(&why(&mut cluster, 0, None)), []);
    }
}

#[test]
fn a_trouble_of_the_driver_is_reported_until_it_ends_or_is_old() {
    let mut cluster = Cluster::joined(3, |_| ());
    let tell = |cluster: &mut Cluster, text: Option<String>| {
        cluster.report(2, Report::Trouble(Cause::HandlerStuck, text));
    };
    tell(&mut cluster, Some("ü".repeat(1_000)));
    let wanted = [(Cause::HandlerStuck, name(2))];
    assert_eq!(causes(&why(&mut cluster, 0, None)), wanted);
    assert_eq!(cluster.node(2).troubles().len(), 1);
    cluster.run(20 * SECOND);
    assert_eq!(causes(&why(&mut cluster, 0, None)), []);
    tell(&mut cluster, Some("again".into()));
    tell(&mut cluster, None);
    assert_eq!(cluster.node(2).troubles(), []);
}

#[test]
fn a_member_that_joined_after_a_failure_learns_of_it_from_the_others() {
    let brief: fn(&mut Config) = |config| config.serf.reconnect_timeout = 30 * SECOND;
    for (change, listed) in [(brief, None), (|_| (), Some(Status::Failed))] {
        let mut cluster = Cluster::joined(4, |_| ());
        cluster.crash(2);
        cluster.run(60 * SECOND);
        cluster.set_change(change);
        cluster.add(0);
        cluster.run(5 * SECOND);
        assert_eq!(cluster.status(4, 2), listed);
        assert_eq!(
            causes(&why(&mut cluster, 4, None)),
            [(Cause::ProcessDead, name(2))]
        );
    }
}

#[test]
fn every_member_has_the_reason_of_a_report_and_counts_the_failures() {
    let mut cluster = Cluster::joined(12, |_| ());
    let assert_reported = |cluster: &mut Cluster, reason, count| {
        cluster.run(30 * SECOND);
        for number in 0..11 {
            let failure = cluster
                .node(number)
                .failure(&name(11))
                .expect("it has failed");
            assert_eq!(
                (failure.reason, failure.in_last_hour),
                (reason, count),
                "at n{number}"
            );
            assert!(
                cluster.node(0).member(&failure.reporter).is_some(),
                "{failure:?}"
            );
        }
        cluster.heal();
        cluster.start(11, count.into());
        cluster.join(11, 0);
        cluster.run(30 * SECOND);
    };
    cluster.crash(11);
    assert_reported(&mut cluster, Reason::Refused, 1);
    cluster.command(11, Command::Stop);
    cluster.crash(11);
    assert_reported(&mut cluster, Reason::Stopped, 2);
    cluster.cut(&[11], &Vec::from_iter(0..11));
    assert_reported(&mut cluster, Reason::Silent, 3);
}

#[test]
fn a_member_whose_name_ends_like_the_mark_of_a_refusal_can_leave() {
    let (mut single, node) = (
        SingleNode::with_peers(2, |_| ()),
        Name::from("n1 (refused)"),
    );
    single.hear(
        3,
        &[Message::Alive(Alive {
            node: node.clone(),
            ..alive(3, 1)
        })],
    );
    single.hear(
        3,
        &[Message::Dead(Accused {
            node: node.clone(),
            from: node.clone(),
            ..accused(3, 1, 3)
        })],
    );
    assert_eq!(
        (single.node.status(&node), single.node.failure(&node)),
        (Status::Left, None)
    );
}

#[test]
fn a_late_input_is_a_pause_for_as_long_as_it_is_recent() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.live(5 * SECOND, |_| true);
    assert_eq!(single.node.longest_pause(60 * SECOND), None);
    single.now = single.node.next_deadline().expect("it probes") + 3 * SECOND;
    single.give(Stimulus::Tick);
    single.live(5 * SECOND, |_| true);
    assert_eq!(
        [60, 4].map(|seconds| single.node.longest_pause(seconds * SECOND)),
        [Some(3 * SECOND), None]
    );
}

#[test]
fn a_large_cluster_is_sampled_with_the_member_that_is_named() {
    let mut single = SingleNode::new(|_| ());
    single.is_told(1, view_of(1..1_000));
    single.wait(MILLISECOND);
    single.command(Command::Why(Some(name(777))));
    single.wait(13 * SECOND);
    let Some(Reply::Why(diagnosis)) = single.replies().pop() else {
        panic!("no reply")
    };
    assert!((100..=limits::PANEL_MAX).contains(&diagnosis.matrix.len()));
    assert!(
        diagnosis
            .matrix
            .iter()
            .any(|(member, _)| *member == name(777))
    );
    assert!(
        diagnosis.notes[0].starts_with("This is a sample: 89"),
        "{:?}",
        diagnosis.notes
    );
}

#[test]
fn forged_members_at_one_address_get_few_and_small_tests() {
    let mut single = SingleNode::new(|_| ());
    single.hear_all((1..100).map(|number| {
        Message::Alive(Alive {
            addr: addr(500).into(),
            ..alive(number, 1)
        })
    }));
    single.command(Command::Why(None));
    single.wait(10 * SECOND);
    let sizes = single
        .sent()
        .into_iter()
        .filter_map(|(_, message)| match message {
            Message::Serf(SerfMessage::Query(carrier)) => Some(carrier.payload.len()),
            _ => None,
        });
    let sizes: Vec<usize> = sizes.collect();
    assert!(
        (1..=11 * limits::AIMED_PINGS_PER_SECOND_MAX as usize).contains(&sizes.len()),
        "{}",
        sizes.len()
    );
    assert!(sizes.iter().all(|&bytes| bytes < 50), "{sizes:?}");
}

#[test]
fn damaged_messages_do_not_keep_a_command_from_its_reply() {
    let mut rng = Random::new(1);
    let mut draw = |count| rng.below(count);
    for _ in repetitions(20, 0..100) {
        let mut nodes = [0, 1, 2].map(|number| {
            let mut single = SingleNode::new(|config| {
                (config.name, config.advertise) = (name(number), addr(number).into())
            });
            single.hear_all(
                (0..4)
                    .filter(|&other| other != number)
                    .map(|other| Message::Alive(alive(other, 1))),
            );
            single
        });
        nodes[0].command(Command::Why(None));
        for from in (0..3).cycle().take(3 * 130) {
            nodes[from].wait(100 * MILLISECOND);
            for (to, mut message) in nodes[from].sent() {
                if let Message::Serf(SerfMessage::Query(carrier)) = &mut message {
                    let place = draw(carrier.payload.len());
                    carrier.payload[place] = [0, 1, 2, 0x7f, 0xff][draw(5)];
                }
                if let Some(to) = (0..3).find(|&number| addr(number) == to) {
                    nodes[to].hear(from, &[message]);
                }
            }
        }
        assert_matches!(nodes[0].replies()[..], [Reply::Why(_)]);
    }
}

#[test]
fn an_mtu_of_1280_is_a_fault_only_beside_agents_with_larger_packets() {
    let findings = |mtu, newcomer| {
        let mut cluster = Cluster::joined(3, |config| config.wire = Wire::Auto);
        cluster.set_change(newcomer);
        cluster.add(0);
        cluster.run(10 * SECOND);
        cluster.drop_datagrams_above(mtu);
        let found = causes(&why(&mut cluster, 0, None));
        found.first().map(|(cause, _)| *cause)
    };
    let ours: fn(&mut Config) = |config| config.wire = Wire::Auto;
    assert_eq!(findings(1_232, ours), None);
    assert_eq!(findings(1_150, ours), Some(Cause::Mtu));
    // To the others, this one looks like HashiCorp's.
    assert_eq!(
        findings(1_232, |it| it.wire = Wire::Memberlist),
        Some(Cause::Mtu)
    );
    let larger =
        |config: &mut Config| (config.wire, config.swim.packet_bytes) = (Wire::Auto, 1_400);
    assert_eq!(findings(1_232, larger), Some(Cause::Mtu));
}

#[test]
fn probe_intervals_that_differ_are_a_note_and_no_finding() {
    let mut cluster = Cluster::joined(4, |config| {
        if config.name != name(2) {
            config.swim.probe_interval = 5 * SECOND;
        }
    });
    cluster.run(20 * SECOND);
    let diagnosis = why(&mut cluster, 0, None);
    assert_eq!(causes(&diagnosis), []);
    let wanted = "The probe intervals differ: 1s (as in the profile lan or local) on n2; 5s (as in the profile wan) on n";
    assert!(
        matches!(&diagnosis.notes[..], [note] if note.starts_with(wanted)),
        "{:?}",
        diagnosis.notes
    );
    assert_eq!(why(&mut Cluster::joined(4, |_| ()), 0, None).notes, [""; 0]);
}
