//! Runs: the handshake, batches, large payloads and outputs, and their limits.

use std::assert_matches;

use villein_core::run::{Amount, Run, RunError, RunId, RunOffer, RunResult, RunStatus, RunUpdate};

use crate::*;

/// Returns a cluster whose drivers have handlers.
pub(crate) fn cluster(size: usize) -> Cluster {
    let mut cluster = Cluster::new(size, |_| ());
    cluster.delivery.run_handlers = true;
    (0..size).for_each(|number| cluster.start(number, 1));
    cluster.join_all(1..size, 0);
    cluster.run(10 * SECOND);
    cluster
}

/// Lets node 0 start a run on these members.
pub(crate) fn start(
    cluster: &mut Cluster,
    members: &[usize],
    change: impl FnOnce(&mut Run),
) -> RequestId {
    let mut run = Run::new("deploy");
    run.nodes = Some(members.iter().map(|&number| name(number)).collect());
    change(&mut run);
    let id = RequestId(cluster.command(0, Command::Run(Box::new(run))));
    cluster.run(10 * MILLISECOND);
    id
}

/// A run that waits in the queue of a member.
pub(crate) struct Offered {
    pub(crate) member: usize,
    pub(crate) id: RunId,
}

/// A run that a member may execute.
#[derive(Debug, PartialEq)]
pub(crate) struct Started {
    pub(crate) member: usize,
    pub(crate) offer: RunOffer,
}

fn steps(cluster: &Cluster, step: RunStep) -> impl Iterator<Item = &RunRecord> {
    cluster
        .observed
        .runs
        .iter()
        .filter(move |it| it.step == step)
}

pub(crate) fn offered(cluster: &Cluster) -> Vec<Offered> {
    let offered = |it: &RunRecord| Offered {
        member: it.node,
        id: it.offer.id,
    };
    steps(cluster, RunStep::Offered).map(offered).collect()
}

pub(crate) fn started(cluster: &Cluster) -> Vec<Started> {
    let started = |it: &RunRecord| Started {
        member: it.node,
        offer: it.offer.clone(),
    };
    steps(cluster, RunStep::Confirmed).map(started).collect()
}

/// Lets all offers so far reach the heads of their queues.
pub(crate) fn ready(cluster: &mut Cluster) {
    for Offered { member, id } in offered(cluster) {
        if cluster.nodes[member].is_some() {
            cluster.report(member, Report::RunReady(id));
        }
    }
    cluster.run(10 * MILLISECOND);
}

/// Ends the handlers of a member.
pub(crate) fn end(cluster: &mut Cluster, member: usize, status: RunStatus, output: usize) {
    let starts = started(cluster).into_iter();
    for Started { offer, .. } in starts.filter(|it| it.member == member) {
        let mut result = RunResult::new(status, "");
        result.stdout = vec![7; output];
        cluster.report(member, Report::RunEnded(offer.id, Box::new(result)));
    }
    cluster.run(10 * MILLISECOND);
}

pub(crate) fn updates(cluster: &Cluster) -> impl Iterator<Item = &RunUpdate> {
    cluster
        .observed
        .replies
        .iter()
        .filter_map(|it| match &it.reply {
            Reply::Run(update) => Some(update),
            _ => None,
        })
}

/// Returns the results so far, with the lengths of their outputs.
pub(crate) fn results(cluster: &Cluster) -> String {
    let lines = updates(cluster).filter_map(|update| match update {
        RunUpdate::Result(name, result) if result.stdout.is_empty() => {
            Some(format!("{name} {result}"))
        }
        RunUpdate::Result(name, result) => Some(format!("{name} {result} {}", result.stdout.len())),
        RunUpdate::Refused(error) => Some(error.to_string()),
        RunUpdate::Done => Some("done".into()),
        RunUpdate::Left(name) => Some(format!("{name} excused")),
        RunUpdate::Deferred(name) => Some(format!("{name} deferred")),
        RunUpdate::Deselected(name) => Some(format!("{name} deselected")),
        RunUpdate::Latecomer(name) => Some(format!("{name} joined")),
        RunUpdate::AskerIsNext => Some("own turn".into()),
        RunUpdate::AskerStops => Some("own stop".into()),
        RunUpdate::Selected { .. }
        | RunUpdate::Started(_)
        | RunUpdate::Restarting(..)
        | RunUpdate::Interrupted(_)
        | RunUpdate::Fetching(..) => None,
    });
    Vec::from_iter(lines).join("; ")
}

/// Delivers all recorded datagrams again.
fn replay(cluster: &mut Cluster, tape: &[Transmission]) {
    for Transmission { to, said, .. } in tape {
        if let Said::Datagram(bytes) = said {
            cluster.inject(*to, bytes);
            ready(cluster);
        }
    }
}

#[test]
fn a_member_starts_only_at_the_head_of_its_queue() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[0, 1], |_| ());
    cluster.run(20 * SECOND);
    assert_eq!((offered(&cluster).len(), started(&cluster).len()), (2, 0));
    ready(&mut cluster);
    cluster.run(20 * SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 5);
    end(&mut cluster, 0, RunStatus::Failed, 0);
    assert_eq!(results(&cluster), "n1 ok 5; n0 failed; done");
}

#[test]
fn replayed_packets_start_nothing_even_after_a_restart() {
    let mut cluster = cluster(2);
    cluster.observed.tape.clear();
    start(&mut cluster, &[1], |_| ());
    ready(&mut cluster);
    let tape = std::mem::take(&mut cluster.observed.tape);
    replay(&mut cluster, &tape);
    cluster.start(1, 2);
    cluster.join(1, 0);
    cluster.run(10 * MILLISECOND);
    replay(&mut cluster, &tape);
    cluster.run(2 * SECOND);
    replay(&mut cluster, &tape);
    assert!(
        offered(&cluster).len() > 1,
        "the new process gets the offer"
    );
    assert_eq!(started(&cluster).len(), 1);
    assert!(results(&cluster).starts_with("n1 unknown, the agent restarted"));
}

#[test]
fn a_copy_from_a_checkpoint_does_not_start_a_run() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |_| ());
    let id = offered(&cluster)[0].id;
    cluster.report(1, Report::RunReady(id));
    let copy = Node::restore(&cluster.node(1).checkpoint(), &[1; 32]);
    cluster.run(10 * MILLISECOND);
    cluster.nodes[1] = Some(copy.expect("a checkpoint"));
    cluster.run(2 * SECOND);
    assert_eq!(started(&cluster).len(), 1);
}

#[test]
fn unreachable_is_final_after_five_seconds_of_silence() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |_| ());
    cluster.drop_datagrams_to([0]);
    ready(&mut cluster);
    cluster.run(4_900 * MILLISECOND);
    assert_eq!(results(&cluster), "");
    cluster.run(200 * MILLISECOND);
    assert_eq!(results(&cluster), "n1 unreachable, no answer; done");
    cluster.restore_datagrams();
    cluster.run(10 * SECOND);
    assert_eq!(started(&cluster), []);
    assert!(steps(&cluster, RunStep::Withdrawn).any(|it| it.node == 1));
}

#[test]
fn a_run_that_is_still_queued_at_the_timeout_never_starts() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |run| run.timeout = 3 * SECOND);
    cluster.report(1, Report::RunsWaitFor("query:backup".into()));
    cluster.run(3 * SECOND);
    ready(&mut cluster);
    assert_eq!(
        results(&cluster),
        "n1 unreachable, still waiting for other handlers at the timeout, behind 'query:backup'; done"
    );
    assert_eq!(started(&cluster), []);
}

#[test]
fn an_unknown_member_counts_and_keeps_its_place_until_the_timeout() {
    let mut cluster = cluster(4);
    start(&mut cluster, &[1, 2, 3], |run| {
        (run.batch, run.max_errors) = (Some(Amount::Count(1)), Amount::Count(1));
    });
    ready(&mut cluster);
    cluster.crash(1);
    cluster.run(59 * SECOND);
    assert_eq!((&*results(&cluster), offered(&cluster).len()), ("", 1));
    cluster.run(5 * SECOND);
    assert_eq!(results(&cluster), "n1 unknown, contact was lost");
    // The member may have got the last of the confirmations, five seconds after the first.
    assert_eq!(offered(&cluster).len(), 1);
    cluster.run(5 * SECOND);
    ready(&mut cluster);
    end(&mut cluster, 2, RunStatus::Failed, 0);
    assert!(results(&cluster).ends_with("n2 failed; n3 skipped, error limit exceeded; done"));
}

#[test]
fn members_that_had_failed_before_are_no_errors() {
    let mut cluster = cluster(3);
    cluster.crash(1);
    cluster.run(200 * SECOND);
    start(&mut cluster, &[1, 2], |run| {
        run.batch = Some(Amount::Percent(1))
    });
    ready(&mut cluster);
    end(&mut cluster, 2, RunStatus::Ok, 0);
    assert_eq!(
        results(&cluster),
        "n1 unreachable, failed for 3m; n2 ok; done"
    );
}

#[test]
fn the_error_limit_withdraws_queued_runs() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1, 2], |run| {
        run.batch = Some(Amount::Count(2))
    });
    let id = offered(&cluster)[0].id;
    cluster.report(1, Report::RunReady(id));
    cluster.run(SECOND);
    end(&mut cluster, 1, RunStatus::Failed, 0);
    ready(&mut cluster);
    assert_eq!(
        results(&cluster),
        "n1 failed; n2 skipped, error limit exceeded; done"
    );
    assert_eq!(started(&cluster).len(), 1);
}

#[test]
fn an_abandoned_run_starts_nobody() {
    let mut cluster = cluster(2);
    let id = start(&mut cluster, &[0, 1], |_| ());
    cluster.report(0, Report::Abandon(id));
    ready(&mut cluster);
    assert_eq!(started(&cluster), []);
    let withdrawn = steps(&cluster, RunStep::Withdrawn);
    assert_eq!(updates(&cluster).last(), Some(&RunUpdate::Done));
    assert_eq!(withdrawn.count(), 2, "their queues go on at once");
}

#[test]
fn large_payloads_and_outputs_use_streams_and_wait_for_a_slow_reader() {
    let mut cluster = cluster(3);
    let payload = vec![9; limits::RUN_PAYLOAD_BYTES_MAX];
    let id = start(&mut cluster, &[1, 2], |run| {
        run.payload = payload.clone().into()
    });
    ready(&mut cluster);
    assert!(
        started(&cluster)
            .iter()
            .map(|it| &*it.offer.payload)
            .eq([&payload[..]; 2])
    );
    cluster.report(0, Report::PauseResponses(id));
    end(
        &mut cluster,
        1,
        RunStatus::Ok,
        limits::RUN_OUTPUT_BYTES_MAX + 1,
    );
    end(&mut cluster, 2, RunStatus::Failed, 5_000);
    cluster.run(100 * SECOND);
    assert_eq!(results(&cluster), "");
    cluster.crash(2);
    cluster.report(0, Report::ResumeResponses(id));
    cluster.run(31 * SECOND);
    assert_eq!(
        results(&cluster),
        "n1 ok 1048576; n2 failed, output lost: contact was lost; done"
    );
    let is_cut = |it: &&RunUpdate| matches!(it, RunUpdate::Result(_, result) if result.truncated);
    assert_eq!(updates(&cluster).filter(is_cut).count(), 2);
}

#[test]
fn the_next_member_does_not_wait_for_the_output_of_the_last() {
    let mut cluster = cluster(3);
    start(&mut cluster, &[1, 2], |run| {
        run.batch = Some(Amount::Count(1))
    });
    ready(&mut cluster);
    let mut result = RunResult::new(RunStatus::Ok, "");
    result.stdout = vec![7; 9_000];
    let id = started(&cluster)[0].offer.id;
    cluster.report(1, Report::RunEnded(id, Box::new(result)));
    while results(&cluster).is_empty() {
        cluster.run(MILLISECOND / 10);
    }
    assert_eq!(
        (results(&cluster), offered(&cluster).len()),
        ("n1 ok 9000".into(), 2)
    );
}

#[test]
fn a_replayed_fetch_gets_the_output_only_a_few_times() {
    let mut cluster = cluster(2);
    start(&mut cluster, &[1], |_| ());
    ready(&mut cluster);
    // The member never hears that its result has arrived.
    cluster.drop_datagrams_to([1]);
    end(&mut cluster, 1, RunStatus::Ok, 5_000);
    assert_eq!(
        cluster.replay_stream(1, 20).len() + 1,
        usize::from(limits::FETCHES_PER_RESPONSE_MAX)
    );
}

#[test]
fn a_member_keeps_a_limited_amount_of_output() {
    let mut cluster = cluster(3);
    let mut paused = Vec::new();
    for number in 0..=limits::RUN_OUTPUTS_KEPT_BYTES_MAX / limits::RUN_OUTPUT_BYTES_MAX {
        let (mut run, asker) = (Run::new("dump"), number % 2);
        run.nodes = Some(vec![name(2)]);
        let id = RequestId(cluster.command(asker, Command::Run(Box::new(run))));
        paused.push((asker, id));
        cluster.run(10 * MILLISECOND);
    }
    ready(&mut cluster);
    for &(asker, id) in &paused {
        cluster.report(asker, Report::PauseResponses(id));
    }
    end(&mut cluster, 2, RunStatus::Ok, limits::RUN_OUTPUT_BYTES_MAX);
    for (asker, id) in paused {
        cluster.report(asker, Report::ResumeResponses(id));
    }
    cluster.run(SECOND);
    let results = results(&cluster);
    assert_eq!(
        (
            results.matches("1048576").count(),
            results.matches("output lost").count()
        ),
        (16, 1)
    );
}

#[test]
fn askers_and_members_limit_their_runs() {
    let mut cluster = cluster(2);
    for _ in 0..=limits::RUNS_ACCEPTED_MAX {
        cluster.observed.replies.clear();
        let id = start(&mut cluster, &[1], |_| ());
        ready(&mut cluster);
        cluster.report(0, Report::Abandon(id));
    }
    assert_eq!(
        results(&cluster),
        "n1 unreachable, it has too many other runs; done"
    );
    cluster.observed.replies.clear();
    (0..=limits::RUNS_ASKED_MAX).for_each(|_| _ = start(&mut cluster, &[0], |_| ()));
    assert_eq!(results(&cluster), RunError::Busy.to_string());
}

#[test]
fn a_program_without_handlers_sees_a_query() {
    let mut cluster = Cluster::joined(3, |_| ());
    start(&mut cluster, &[1, 2], |_| ());
    let QueryRecord { node, query } = cluster.observed.queries[0];
    let payload = b"hello"[..].into();
    cluster.command(node, Command::Respond { query, payload });
    cluster.run(61 * SECOND);
    let wanted = "n1 ok 5; n2 unknown, the program that embeds the agent did not answer; done";
    assert_eq!(
        (results(&cluster), cluster.observed.queries.len()),
        (wanted.into(), 2)
    );
}

#[test]
fn selection_matches_whole_tags_in_natural_order() {
    let mut single = SingleNode::with_peers(0, |_| ());
    for (number, role) in [(10, "web"), (9, "db"), (2, "web-canary")] {
        let meta = signed(&tags(&[("role", role)]));
        single.hear(
            1,
            &[Message::Alive(Alive {
                meta,
                ..alive(number, 1)
            })],
        );
    }
    let mut select = |nodes: Option<Vec<Name>>, pattern: &str| {
        let mut run = Run::new("deploy");
        (run.nodes, run.tags, run.dry_run) = (nodes, vec![("role".into(), pattern.into())], true);
        single.command(Command::Run(Box::new(run)));
        match single.replies().remove(0) {
            Reply::Run(RunUpdate::Selected { members, .. }) => Ok(members),
            Reply::Run(RunUpdate::Refused(error)) => Err(error),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(select(None, "web|db"), Ok(vec![name(9), name(10)]));
    assert_eq!(
        select(Some(vec![name(2), name(9), name(9)]), "db"),
        Ok(vec![name(9)])
    );
    assert_eq!(
        select(Some(vec![name(3)]), "db"),
        Err(RunError::UnknownMembers(vec![name(3)]))
    );
    assert_eq!(select(Some(vec![]), "db"), Err(RunError::NoMatch));
    assert_matches!(select(None, "a)|(b"), Err(RunError::Pattern(_)));
}

#[test]
fn a_literal_tag_costs_nothing_however_many_values_there_are() {
    let mut single = SingleNode::with_peers(0, |_| ());
    let image = |number| format!("registry.example/{}:{number}", "9f86d081".repeat(40));
    single.hear_all((1..=400).map(|number| {
        let meta = signed(&tags(&[("image", &image(number))]));
        Message::Alive(Alive {
            meta,
            ..alive(number, 1)
        })
    }));
    let mut run = Run::new("deploy");
    (run.tags, run.dry_run) = (vec![("image".into(), image(400).into())], true);
    single.command(Command::Run(Box::new(run)));
    let reply = &single.replies()[0];
    assert!(
        matches!(reply, Reply::Run(RunUpdate::Selected { members, .. }) if members.len() == 1),
        "{reply:?}"
    );
}

#[test]
fn matching_members_that_join_during_a_run_are_named_at_its_end() {
    let mut cluster = cluster(2);
    let web = |config: &mut Config| config.tags = tags(&[("role", "web")]);
    cluster.command(1, Command::ReplaceTags(tags(&[("role", "web")])));
    cluster.run(SECOND);
    start(&mut cluster, &[], |run| {
        run.nodes = None;
        run.tags = vec![(b"role".into(), b"web".into())];
    });
    ready(&mut cluster);
    cluster.add(0);
    cluster.set_change(web);
    cluster.add(0);
    cluster.run(SECOND);
    end(&mut cluster, 1, RunStatus::Ok, 0);
    assert_eq!(results(&cluster), "n1 ok; n3 joined; done");
}
