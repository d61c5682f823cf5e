//! The further groups whose past events a process with a snapshot may skip.
//!
//! If the first attempt of a retry-join finds another group after the first contact, and that group has
//! new events, the agent skips all events from before its start for one stream timeout ("Join targets
//! that lead to separate groups" in docs/reference/events.md).
//!
//! The outputs show neither which stream is a dial nor when the late dials end. So any outbound stream
//! counts as a dial, until one stream timeout after `Join completed`. The rule still requires two kinds
//! of events that the manual lets the agent skip, because an excuse would hide real losses:
//! - the events of a group that an even later dial finds,
//! - the events that a group without ages has sent since the start of the process.

use std::collections::BTreeSet;

use villein_core::{Config, Name, Output, Time};

use crate::scenario::{HostId, Route};
use crate::world::deliveries::accepted::EventId;
use crate::world::deliveries::receiver::{
    Direction, FirstAttempt, JoinKind, Process, wants_replay,
};
use crate::world::deliveries::{Deliveries, added_member};
use crate::world::state::WorldState;

/// What one process has found after its first contact.
#[derive(Default)]
pub(super) struct FurtherGroups {
    /// The other members in its snapshot.
    former: BTreeSet<Name>,
    /// The members that it has added since its first contact, by a push/pull or by gossip, while it could
    /// dial or was skipping.
    found: BTreeSet<Name>,
    /// When a dial has last shown new events of a further group.
    shown_at: Option<Time>,
}

impl FurtherGroups {
    pub(super) fn new(former: BTreeSet<Name>) -> Self {
        Self {
            former,
            ..Self::default()
        }
    }

    fn has_found(&self, world: WorldState<'_>, host: HostId) -> bool {
        self.found.contains(world.hosts[host].name())
    }
}

/// One input of a process, with its outputs.
#[derive(Clone, Copy)]
struct Input<'a> {
    now: Time,
    /// Set if the input has bytes of a stream.
    stream: Option<Direction>,
    outputs: &'a [Output],
}

/// Why an input may let a process skip past events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excuse {
    /// It may be a dial that has reached a further group.
    FurtherGroup,
    /// It is a stream, and such a dial has shown new events within the last stream timeout.
    StillSkipping,
}

impl Deliveries {
    /// Lets a restarted host skip the past events of the further groups that it finds.
    pub(super) fn excuse_further_groups(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        config: &Config,
        outputs: &[Output],
    ) {
        let Some(receiver) = self.receivers.get_mut(&host) else {
            return;
        };
        let replay = world.scenario.nodes[host.index()].options.replay;
        let input = Input {
            now: world.schedule.now(),
            stream: self.stream,
            outputs,
        };
        let Some(excuse) = excuse_for(&mut receiver.process, config, replay, input) else {
            return;
        };
        let is_shown = excuse == Excuse::FurtherGroup && self.group_has_new_events(world, host);
        if !is_shown && !is_skipping(&self.receivers[&host].process, config, input.now) {
            return;
        }
        let past = self.past_within_reach(world, host);
        if let Some(receiver) = self.receivers.get_mut(&host) {
            if is_shown {
                receiver.process.groups.shown_at = Some(input.now);
            }
            receiver.past_of_groups.extend(past);
        }
    }

    /// Returns `true` if a member that `host` has found holds an event that may be new to it.
    fn group_has_new_events(&self, world: WorldState<'_>, host: HostId) -> bool {
        let receiver = &self.receivers[&host];
        let is_found = |other| receiver.process.groups.has_found(world, other);
        self.held_by(is_found).any(|id| !receiver.remembers(id))
    }

    /// Returns the events that were sent before `host` started, and that it could fetch now. Each is a
    /// Lamport time, with the time at which the event was accepted.
    fn past_within_reach(&self, world: WorldState<'_>, host: HostId) -> Vec<(u64, Time)> {
        let process = &self.receivers[&host].process;
        let is_within_reach = |other| {
            let is_cut = world.network.links.is_cut(Route::new(other, host));
            let can_answer = world.hosts[other].runs() && !is_cut;
            process.groups.has_found(world, other) || (world.lists(host, other) && can_answer)
        };
        let held = self.held_by(is_within_reach);
        let events = held.filter_map(|id| Some((id.ltime, self.accepted.events.get(id)?.at)));
        events.filter(|&(_, at)| at < process.started_at).collect()
    }

    /// Returns the events that the selected hosts hold, once per holder.
    fn held_by(&self, is_selected: impl Fn(HostId) -> bool) -> impl Iterator<Item = &EventId> {
        let receivers = self.receivers.iter();
        let selected = receivers.filter(move |&(&host, _)| is_selected(host));
        selected.flat_map(|(_, receiver)| &receiver.process.held)
    }
}

/// Records the members that an input has added, and returns its excuse, if it has one. `replay` is the
/// agent's setting.
fn excuse_for(
    process: &mut Process,
    config: &Config,
    replay: bool,
    input: Input<'_>,
) -> Option<Excuse> {
    if !skips_further_groups(process, config, replay) {
        return None;
    }
    let may_dial = match process.first_attempt {
        FirstAttempt::Pending | FirstAttempt::Succeeded => true,
        FirstAttempt::Completed(at) => input.now.since(at) <= config.swim.stream_timeout,
        FirstAttempt::Failed => return None,
    };
    let is_skipping = is_skipping(process, config, input.now);
    if !may_dial && !is_skipping {
        return None;
    }
    let added = Vec::from_iter(input.outputs.iter().filter_map(added_member));
    process.groups.found.extend(added.iter().copied().cloned());

    let is_dial = may_dial && input.stream == Some(Direction::Outbound);
    if is_dial && is_further_group(process, &added) {
        Some(Excuse::FurtherGroup)
    } else if is_skipping && input.stream.is_some() {
        Some(Excuse::StillSkipping)
    } else {
        None
    }
}

/// Returns `true` while a process skips the events from before its start.
fn is_skipping(process: &Process, config: &Config, now: Time) -> bool {
    let is_recent = |at: Time| now.since(at) <= config.swim.stream_timeout;
    process.groups.shown_at.is_some_and(is_recent)
}

/// Returns `true` if a process has a snapshot and a first contact, and its retry-join skips past events.
fn skips_further_groups(process: &Process, config: &Config, replay: bool) -> bool {
    let retry_join = config.serf.retry_join.as_ref();
    process.has_history
        && process.has_contact
        && retry_join.is_some()
        && !wants_replay(replay, retry_join)
        && !process.has_join(JoinKind::Replaying)
}

/// Returns `true` if a dial that has added these members has reached a further group.
///
/// A blank process has seen no events, so the agent treats any group as a further one, even if its
/// snapshot or gossip has named the members.
fn is_further_group(process: &Process, added: &[&Name]) -> bool {
    let is_former = |name: &&Name| process.groups.former.contains(*name);
    process.is_blank() || (!added.is_empty() && !added.iter().any(is_former))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use villein_core::{Command, GossipAddr, Log, Profile, RequestId, RetryJoin};

    use super::*;
    use crate::world::deliveries::receiver::Receiver;

    const DIAL: Option<Direction> = Some(Direction::Outbound);
    const INBOUND: Option<Direction> = Some(Direction::Inbound);
    const FURTHER: Option<Excuse> = Some(Excuse::FurtherGroup);

    fn at(seconds: u64) -> Time {
        Time::from_millis(seconds * 1_000)
    }

    fn addr() -> GossipAddr {
        SocketAddr::from(([127, 0, 0, 1], 7946)).into()
    }

    /// A host that has restarted at 0 s with the member `former` in its snapshot, and has had its first
    /// contact. Its first attempt of retry-join is running.
    struct Restarted {
        receiver: Receiver,
        config: Config,
        replay: bool,
    }

    impl Restarted {
        fn new() -> Self {
            Self::with_clock(5)
        }

        fn with_clock(clock: u64) -> Self {
            let mut config = Config::new(Name::from("own"), addr(), Profile::Lan);
            config.serf.retry_join = Some(RetryJoin {
                targets: Vec::new(),
                interval: Duration::from_secs(30),
                max: 0,
                replay: false,
            });
            let mut receiver = Receiver::default();
            receiver.start(at(0), clock, BTreeSet::from([Name::from("former")]), &[]);
            receiver.process.has_contact = true;
            Self {
                receiver,
                config,
                replay: false,
            }
        }

        fn complete_join(&mut self, second: u64) {
            self.receiver.on_log(at(second), &Log::Joined(1));
            self.receiver.on_log(at(second), &Log::JoinCompleted(1));
        }

        /// Returns the excuse of an input that adds these members.
        fn adds(
            &mut self,
            second: u64,
            stream: Option<Direction>,
            names: &[&str],
        ) -> Option<Excuse> {
            let join = |&name: &&str| Output::Log(Log::MemberJoin(Name::from(name), addr()).into());
            let outputs = Vec::from_iter(names.iter().map(join));
            let input = Input {
                now: at(second),
                stream,
                outputs: &outputs,
            };
            excuse_for(&mut self.receiver.process, &self.config, self.replay, input)
        }
    }

    /// Checks each change on a host whose dial would otherwise find a further group.
    #[track_caller]
    fn assert_each_leaves_no_excuse(changes: &[fn(&mut Restarted)]) {
        for change in changes {
            let mut host = Restarted::new();
            change(&mut host);
            assert_eq!(host.adds(1, DIAL, &["new"]), None);
        }
    }

    #[test]
    fn a_process_with_events_finds_a_group_only_by_a_dial_that_adds_members() {
        assert_eq!(Restarted::new().adds(1, DIAL, &["new"]), FURTHER);
        assert_eq!(Restarted::new().adds(1, DIAL, &[]), None);
        assert_eq!(Restarted::new().adds(1, INBOUND, &["new"]), None);
        assert_eq!(Restarted::new().adds(1, None, &["new"]), None);
    }

    #[test]
    fn a_former_member_rules_out_a_further_group_unless_the_process_is_blank() {
        let added = ["new", "former"];
        assert_eq!(Restarted::new().adds(1, DIAL, &added), None);
        assert_eq!(Restarted::with_clock(1).adds(1, DIAL, &added), FURTHER);
        assert_eq!(Restarted::with_clock(1).adds(1, DIAL, &[]), FURTHER);
    }

    #[test]
    fn a_process_without_a_snapshot_a_contact_or_a_retry_join_has_no_excuse() {
        assert_each_leaves_no_excuse(&[
            |host| host.receiver.process.has_history = false,
            |host| host.receiver.process.has_contact = false,
            |host| host.config.serf.retry_join = None,
        ]);
    }

    #[test]
    fn a_replay_setting_or_a_running_join_with_replay_leaves_no_excuse() {
        assert_each_leaves_no_excuse(&[
            |host| host.replay = true,
            |host| host.config.serf.retry_join.as_mut().unwrap().replay = true,
            |host| {
                let join = Command::Join {
                    targets: Vec::new(),
                    replay: true,
                };
                host.receiver.on_command(RequestId(1), &join);
            },
        ]);
    }

    #[test]
    fn a_failed_first_attempt_takes_back_its_excuses_and_leaves_none_for_the_next() {
        let mut host = Restarted::new();
        host.receiver.past_of_groups.insert((1, at(0)));
        host.receiver.end(b"snapshot", at(0));
        host.receiver.start(at(0), 5, BTreeSet::new(), b"snapshot");
        host.receiver.process.has_contact = true;

        host.receiver.past_of_groups.insert((2, at(0)));
        host.receiver.process.groups.shown_at = Some(at(1));
        host.receiver.on_log(at(2), &Log::JoinFailed(Vec::new()));
        assert_eq!(host.receiver.past_of_groups, BTreeSet::from([(1, at(0))]));

        host.complete_join(3);
        assert_eq!(host.adds(3, DIAL, &["new"]), None);
    }

    #[test]
    fn dials_count_until_one_stream_timeout_after_the_first_join_has_completed() {
        let mut host = Restarted::new();
        host.receiver.on_log(at(2), &Log::Joined(1));
        assert_eq!(host.adds(20, DIAL, &["slow"]), FURTHER);
        host.receiver.on_log(at(22), &Log::JoinCompleted(1));
        host.complete_join(29);
        assert_eq!(host.adds(32, DIAL, &["new"]), FURTHER);
        assert_eq!(host.adds(33, DIAL, &["later"]), None);
    }

    #[test]
    fn no_dial_counts_after_retry_join_has_failed_beside_a_successful_join() {
        let mut host = Restarted::new();
        host.receiver.on_log(at(1), &Log::Joined(1));
        let failure = Log::RetryJoinFailed(Vec::new(), Duration::from_secs(5));
        host.receiver.on_log(at(10), &failure);
        assert_eq!(host.adds(15, DIAL, &["new"]), None);
    }

    #[test]
    fn a_rejoin_ends_the_wait_for_an_attempt_that_never_completes() {
        let mut host = Restarted::new();
        host.receiver.on_log(at(1), &Log::Joined(1));
        host.receiver.on_command(RequestId(1), &Command::Leave);
        host.receiver.on_command(RequestId(2), &Command::Rejoin);
        assert_eq!(host.adds(31, DIAL, &["new"]), None);
    }

    #[test]
    fn a_heal_is_excused_for_one_stream_timeout_after_a_dial_has_shown_new_events() {
        let mut host = Restarted::new();
        host.complete_join(2);
        host.receiver.process.groups.shown_at = Some(at(8));
        assert_eq!(host.adds(17, None, &["gossiped"]), None);
        for stream in [INBOUND, DIAL] {
            let excuse = host.adds(18, stream, &["healed"]);
            assert_eq!(excuse, Some(Excuse::StillSkipping));
        }
        assert_eq!(host.adds(19, INBOUND, &["later"]), None);

        let found = BTreeSet::from(["gossiped", "healed"].map(Name::from));
        assert_eq!(host.receiver.process.groups.found, found);
    }
}
