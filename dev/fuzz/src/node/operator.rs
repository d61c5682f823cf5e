//! What a program can ask of a node: its settings, and every command and report.

use std::time::Duration;

use villein_core::config::{Coalesce, DeliveryConfig, RetryJoin, SnapshotConfig, Wire};
use villein_core::diagnosis::{Cause, SendError};
use villein_core::run::{Amount, InheritedHandlers, InheritedRun, Run, RunResult, RunStatus};
use villein_core::{
    Command, Config, JoinTarget, Key, KeyRequest, Loss, Profile, QueryId, QueryKey, Question,
    Report, RequestId, Tags,
};

use super::forge::{filters, ltime, member, text};
use super::host::Host;
use super::{NODES, addr, name};
use crate::pick::Pick;

const KEYS: [[u8; 16]; 3] = [[1; 16], [2; 16], [3; 16]];

pub(super) fn settings(pick: &mut Pick<'_>) -> Vec<Config> {
    let profile = pick.one_of(&[Profile::Local, Profile::Lan]);
    let wire = pick.one_of(&[Wire::Auto, Wire::Native, Wire::Memberlist]);
    let keys = &KEYS[..pick.below(3)];
    let label = pick.one_of(&["", "blue"]);
    let of_node = |number| {
        let mut config = Config::new(name(number), addr(number).into(), profile);
        config.simulation = true;
        config.wire = wire;
        config.keys = Vec::from_iter(keys.iter().map(|key| Key::new(key).expect("16 bytes")));
        config.label = label.as_bytes().into();
        config.persist = pick.coin();
        let serf = &mut config.serf;
        serf.tags_file = pick.coin();
        serf.keyring_file = serf.tags_file && !keys.is_empty();
        serf.coalesce = pick.coin().then_some(Coalesce::AGENT);
        serf.snapshot = pick.maybe(|pick| SnapshotConfig {
            rejoin_after_leave: pick.coin(),
        });
        if pick.one_in(4) {
            serf.retry_join = Some(RetryJoin {
                targets: vec![target(pick)],
                interval: Duration::from_secs(2),
                max: pick.one_of(&[0, 1, 3]),
                replay: pick.coin(),
            });
        }
        if pick.coin() {
            (
                serf.user_event_bytes,
                serf.query_bytes,
                serf.query_response_bytes,
            ) = (9_000, 9_000, 9_000);
        }
        // Short enough that members are forgotten within one input.
        serf.reconnect_timeout = Duration::from_secs(60);
        serf.tombstone_timeout = Duration::from_secs(40);
        config.swim.tombstone = Duration::from_secs(120);
        config.delivery = DeliveryConfig {
            replay: pick.coin(),
            direct_send: !pick.one_in(4),
            accept_runs: !pick.one_in(8),
            run_handlers: !pick.one_in(4),
            reports_handled: pick.coin(),
        };
        config.bind_port = pick.coin().then_some(7947);
        config.is_standalone = pick.coin();
        config.measure = pick.coin();
        config
    };
    (0..NODES).map(of_node).collect()
}

pub(super) fn command(host: &Host, pick: &mut Pick<'_>) -> Command {
    match pick.below(31) {
        0..3 => Command::Join {
            targets: pick.list(3, target),
            replay: pick.coin(),
        },
        3 if pick.one_in(4) => Command::Stop,
        3 => Command::Leave,
        4 | 5 => Command::Rejoin,
        6 => Command::ForceLeave {
            node: member(pick),
            prune: pick.coin(),
        },
        7..10 => Command::UserEvent {
            name: text(pick),
            payload: payload(pick).into(),
            coalesce: pick.coin(),
        },
        10..13 => Command::Query(Box::new(Question {
            name: text(pick),
            payload: payload(pick).into(),
            filters: filters(pick),
            ack: pick.coin(),
            relay_factor: pick.byte() % 4,
            timeout: pick.maybe(duration),
        })),
        13..18 => Command::Respond {
            query: query(host, pick),
            payload: payload(pick).into(),
        },
        18 => Command::JoinDiscovered(pick.list(3, target)),
        19 if pick.coin() => Command::ReplaceTags(tags(pick)),
        19 => Command::SetTags {
            set: tags(pick),
            delete: vec![text(pick).into()],
        },
        20 | 21 => {
            let key: Box<[u8]> = Box::from(pick.one_of(&KEYS));
            Command::Key(match pick.below(5) {
                0 => KeyRequest::Install(key),
                1 => KeyRequest::Use(key),
                2 => KeyRequest::Remove(key),
                3 => KeyRequest::List,
                _ => KeyRequest::Status,
            })
        }
        22 | 23 => Command::Why(pick.maybe(member)),
        24 => Command::Ping(pick.list(3, member)),
        25 => Command::FindReleases(pick.list(3, member)),
        _ => Command::Run(run(pick).into()),
    }
}

pub(super) fn report(host: &Host, pick: &mut Pick<'_>) -> Report {
    match pick.below(20) {
        1 => Report::Decline(query(host, pick)),
        2 => Report::PauseResponses(running(host, pick)),
        3 => Report::ResumeResponses(running(host, pick)),
        4 => Report::Exiting,
        5 => Report::StopRun(running(host, pick)),
        6 => Report::Abandon(running(host, pick)),
        7 => Report::RunReady(host.last_run),
        8 => Report::RunEnded(host.last_run, result(pick).into()),
        9 => Report::Trouble(pick.one_of(Cause::ALL), pick.maybe(sentence)),
        10 => Report::SentFromNewPort(addr(pick.below(NODES))),
        11 => Report::PauseEvents,
        12 => Report::ResumeEvents,
        13 => Report::EventDropped(
            ltime(pick),
            pick.one_of(&[Loss::HandlerQueue, Loss::RpcStream]),
        ),
        15 => Report::RunsWaitFor(sentence(pick)),
        17 => {
            let handlers = match pick.below(3) {
                0 => InheritedHandlers::Running,
                1 => InheritedHandlers::Ended,
                _ => InheritedHandlers::Finished(result(pick)),
            };
            Report::RunInherited(InheritedRun::new(host.last_run, pick.coin(), handlers).into())
        }
        18 => Report::EventsHandled(
            host.events
                .iter()
                .copied()
                .filter(|_| pick.coin())
                .collect(),
        ),
        0 => Report::AskReleases(pick.list(3, member)),
        16 => Report::SendError(
            addr(pick.below(NODES)),
            pick.one_of(&[
                SendError::AddressFamily,
                SendError::NotPermitted,
                SendError::NoRoute,
            ]),
        ),
        19 if !host.events.is_empty() => Report::EventReady(pick.one_of(&host.events)),
        _ => Report::Hurry,
    }
}

fn run(pick: &mut Pick<'_>) -> Run {
    let amount = |pick: &mut Pick<'_>| {
        pick.one_of(&[
            Amount::Count(1),
            Amount::Percent(50),
            Amount::Count(0),
            Amount::Count(u32::MAX),
        ])
    };
    let mut run = Run::new(text(pick));
    run.payload = payload(pick).into();
    run.batch = pick.maybe(amount);
    run.max_errors = amount(pick);
    run.timeout = duration(pick);
    run.wait_for_restart = pick.maybe(duration);
    if pick.one_in(3) {
        run.nodes = pick.maybe(|pick| pick.list(3, member));
        run.tags = pick.list(1, |pick| (text(pick).into(), pick.short().into()));
        run.exclude = pick.list(2, member);
        run.pause = duration(pick);
        run.dry_run = pick.one_in(4);
    }
    run
}

fn result(pick: &mut Pick<'_>) -> RunResult {
    let status = pick.one_of(&[
        RunStatus::Ok,
        RunStatus::Failed,
        RunStatus::Timeout,
        RunStatus::NoHandler,
        RunStatus::Unknown,
        RunStatus::Skipped,
    ]);
    let mut result = RunResult::new(status, sentence(pick));
    (result.stdout, result.stderr) = (payload(pick), payload(pick));
    result
}

fn running(host: &Host, pick: &mut Pick<'_>) -> RequestId {
    pick.among(&host.unanswered).unwrap_or(RequestId(0))
}

fn query(host: &Host, pick: &mut Pick<'_>) -> QueryKey {
    host.last_query.unwrap_or_else(|| QueryKey {
        ltime: ltime(pick),
        id: QueryId(0),
    })
}

fn target(pick: &mut Pick<'_>) -> JoinTarget {
    let host = addr(pick.below(NODES + 1));
    let (with_port, without_port) = (host.to_string(), host.ip().to_string());
    pick.one_of(&[
        &with_port,
        &without_port,
        "one.example",
        "two.example:99",
        "1:2:3",
        "x:port",
    ])
    .into()
}

fn tags(pick: &mut Pick<'_>) -> Tags {
    Tags::from_iter(pick.list(2, |pick| (text(pick).into(), payload(pick))))
}

/// Returns a few bytes, or some hundreds, or more than fit into a packet.
fn payload(pick: &mut Pick<'_>) -> Vec<u8> {
    pick.short().repeat(pick.one_of(&[1, 1, 1, 30, 90, 400]))
}

fn sentence(pick: &mut Pick<'_>) -> String {
    String::from_utf8_lossy(&payload(pick)).into()
}

fn duration(pick: &mut Pick<'_>) -> Duration {
    Duration::from_millis(50) * pick.byte().into()
}
