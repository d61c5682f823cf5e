//! The responses that a query to all members must get.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::{Command, CommandError, Name, Node, Reply, RequestId, Wire};

use crate::scenario::HostId;
use crate::units::{Seconds, join};
use crate::world::scene::Scene;

#[derive(Default)]
pub(super) struct Queries {
    /// When the last Villein process of each host has started.
    started: BTreeMap<HostId, u64>,
    /// The running queries without a filter.
    asked: BTreeMap<(HostId, RequestId), Asked>,
}

#[derive(Default)]
struct Asked {
    name: String,
    started: u64,
    /// The asker's query clock just after the start.
    clock: u64,
    /// The members that can be expected to respond and have not.
    missing: BTreeMap<Name, HostId>,
}

impl Queries {
    pub(super) fn on_start(&mut self, scene: Scene<'_>, host: HostId) {
        self.asked.retain(|&(asker, _), _| asker != host);
        match scene.hosts[host].core() {
            Some(_) => self.started.insert(host, scene.agenda.now()),
            None => self.started.remove(&host),
        };
    }

    pub(super) fn on_command(&mut self, host: HostId, id: RequestId, command: &Command) {
        if let Command::Query(question) = command
            && question.filters.is_empty()
        {
            let asked = Asked {
                name: String::from_utf8_lossy(&question.name).into(),
                ..Asked::default()
            };
            self.asked.insert((host, id), asked);
        }
    }

    /// Handles a join or a first contact. The process then rejects the queries before its peer's
    /// latest, to prevent replays (U-62). Its own clock is an upper bound for the peer's.
    pub(super) fn on_join(&mut self, host: HostId, node: &Node) {
        self.excuse(host, |asked| asked.clock < node.stats().query_time.0);
    }

    /// Records a reply. Returns the mistake if it ends an incomplete query.
    pub(super) fn on_reply(
        &mut self,
        scene: Scene<'_>,
        host: HostId,
        id: RequestId,
        reply: &Reply,
    ) -> Option<String> {
        // A process that is paused while it reads a query takes it for an older one.
        if *reply == Reply::Failed(CommandError::PastDeadline) {
            self.excuse(host, |_| true);
        }
        let expected = (*reply == Reply::QueryStarted).then(|| self.responders(scene, host));
        let asked = self.asked.get_mut(&(host, id))?;
        match reply {
            Reply::QueryStarted => {
                (asked.started, asked.missing) = (scene.agenda.now(), expected?);
                asked.clock = scene.hosts[host].core()?.stats().query_time.0;
            }
            Reply::QueryResponse { from, .. } => _ = asked.missing.remove(from),
            Reply::QueryDone => {
                let asked = self.asked.remove(&(host, id))?;
                return self.incomplete(scene, host, &asked);
            }
            _ => {}
        }
        None
    }

    /// Stops expecting a response from `host` to the running queries that `is_excused` selects.
    fn excuse(&mut self, host: HostId, is_excused: impl Fn(&Asked) -> bool) {
        for asked in self.asked.values_mut() {
            if is_excused(asked) {
                asked.missing.retain(|_, other| *other != host);
            }
        }
    }

    /// Returns the members that an asker lists, unless its query clock was behind theirs before this
    /// query advanced it. They may reject the query as old then. A process that has only
    /// memberlist's encoding may be unable to read the query until it has told the others so.
    fn responders(&self, scene: Scene<'_>, asker: HostId) -> BTreeMap<Name, HostId> {
        let clock = |host: HostId| scene.hosts[host].core().map(|it| it.stats().query_time);
        let can_read = |it: &Node| it.has_contact() || it.config().wire != Wire::Memberlist;
        let hosts = self.started.keys().copied();
        let hosts = hosts.filter(|&host| scene.hosts[host].core().is_some_and(can_read));
        hosts
            .filter(|&host| host != asker && scene.lists(asker, host) && clock(host) < clock(asker))
            .map(|host| (scene.hosts[host].name().clone(), host))
            .collect()
    }

    /// Names the members that did not respond to a query, although their process is well older than
    /// it and the asker could reach them during its second half.
    fn incomplete(&self, scene: Scene<'_>, asker: HostId, asked: &Asked) -> Option<String> {
        let (node, took) = (
            scene.hosts[asker].core()?,
            scene.agenda.now() - asked.started,
        );
        let is_due = |name: &Name, host: HostId| {
            let answer = scene.scenario.nodes[host.index()]
                .answers
                .get(&asked.name)?;
            let reach = scene.reach(asker, &node.member(name)?.info)?;
            let is_old = self.started.get(&host)? + took / 2 <= asked.started;
            let is_quick = answer.exit == 0 && answer.after.longest() < took / 8;
            let is_reached = reach.directly >= Duration::from_nanos(took / 2);
            Some(is_old && is_quick && is_reached && scene.lists(asker, host))
        };
        let missing = asked
            .missing
            .iter()
            .filter(|(name, host)| is_due(name, **host) == Some(true));
        let names = Some(join(missing.map(|(name, _)| name.to_string()), ", "))
            .filter(|it| !it.is_empty())?;
        let (asker, at) = (scene.scenario.name(asker), Seconds(scene.agenda.time()));
        Some(format!(
            "at {at} the query {} of {asker} ended without answers from {names}",
            asked.name
        ))
    }
}
