//! Performs the steps of the scenario.

use villein_core::command::{Command, KeyRequest};
use villein_core::io::Activity;
use villein_core::types::{JoinTarget, Name};
use villein_core::{Status, Stimulus};

use crate::record::timeline::Entry;
use crate::record::words;
use crate::scenario::{HostId, KeyOperation, Start, Verb, across, addr, one_way};
use crate::world::World;
use crate::world::agenda::ProcessEvent;
use crate::world::handlers::Exit;
use crate::world::hosts::{Down, Gate, Inbound};
use crate::world::reach::memory;

impl World<'_> {
    /// Performs one step.
    pub(super) fn step(&mut self, index: usize) {
        let step = &self.scenario.steps[index];
        if self.rolling.contains_key(&index) {
            return self.roll(index);
        }
        if let Some(warning) = self.scene().warning(step) {
            self.warnings.entry(step.line).or_insert(warning);
        }
        self.script.set_line(Some(step.line));
        self.act(&step.verb);
        self.script.set_line(None);
        if let Verb::Rolling(_) = step.verb {
            self.roll(index);
        }
    }

    /// Performs the verb of a step.
    pub(super) fn act(&mut self, verb: &Verb) {
        let scenario = self.scenario;
        self.observer.note_change();
        // The timeline shows the replies to commands instead.
        if !matches!(
            verb,
            Verb::Command { .. } | Verb::Leave { .. } | Verb::Key { .. }
        ) {
            let text = words::verb(scenario, verb);
            self.observer.record(&self.agenda, Entry::Step { text });
        }
        if verb.changes_links() {
            self.network
                .links
                .remember(self.agenda.now(), memory(scenario));
        }
        match verb {
            Verb::Cut { groups, reset } => self.part(groups, *reset),
            Verb::CutOneWay { from, to } => {
                self.network.cut(one_way(from, to), false, &mut self.agenda);
            }
            Verb::Heal(None) => self.network.links.heal_all(),
            Verb::Heal(Some(groups)) => {
                across(groups).for_each(|(from, to)| self.network.links.heal(from, to))
            }
            Verb::Crash { nodes, power } => self.crash(nodes, *power),
            Verb::Restart {
                nodes,
                disk,
                join,
                name,
                wire,
                like,
            } => {
                for &host in nodes {
                    let name = name.as_deref().unwrap_or_else(|| scenario.name(host));
                    self.stop(host, Down::Process);
                    self.hosts.rename(host, Name::from(name));
                    self.hosts[host].install(*like, *wire);
                    self.restart(host, *disk, join.as_deref());
                }
            }
            Verb::Rolling(_) => {}
            Verb::Cpu { nodes, by } => nodes
                .iter()
                .for_each(|&host| self.hosts.set_cpu(host, *by, self.agenda.now())),
            Verb::WallClock { nodes, by } => nodes
                .iter()
                .for_each(|&host| self.hosts.set_time_of_day(host, *by)),
            Verb::Pause(nodes) => self.pause(nodes),
            Verb::Resume(nodes) => self.resume(nodes),
            Verb::Command { nodes, command } => {
                self.commands(nodes, &words::command(scenario, command), command)
            }
            Verb::Leave { nodes, stay } => {
                nodes.iter().for_each(|&host| {
                    self.command(host, "leave".to_owned(), *stay, Command::Leave)
                });
            }
            Verb::Event {
                nodes,
                name,
                payload,
                coalesce,
                numbers,
            } => {
                for number in numbers.clone() {
                    let numbered = |text: &str| text.replace("{}", &number.to_string());
                    let (name, payload) = (numbered(name), numbered(payload));
                    let text = format!("event {name}");
                    let command = Command::UserEvent {
                        name: name.into_bytes().into(),
                        payload: payload.into_bytes().into(),
                        coalesce: *coalesce,
                    };
                    self.commands(nodes, &text, &command);
                }
            }
            Verb::Run { nodes, run } => {
                for &host in nodes {
                    match self.runs.start(host, run, &self.hosts, self.agenda.now()) {
                        Ok(request) => self.arrive((host, request)),
                        Err(text) => self.observer.answered(&self.agenda, host, text, true),
                    }
                }
            }
            Verb::Key { nodes, operation } => {
                let bytes = |word: &str| self.hosts.key(word).as_bytes().into();
                let request = match operation {
                    KeyOperation::Install(word) => KeyRequest::Install(bytes(word)),
                    KeyOperation::Use(word) => KeyRequest::Use(bytes(word)),
                    KeyOperation::Remove(word) => KeyRequest::Remove(bytes(word)),
                    KeyOperation::List => KeyRequest::List,
                };
                self.commands(nodes, &words::keys(operation), &Command::Key(request));
            }
            Verb::Unplug(nodes) => {
                self.hosts.disturb(nodes, self.agenda.now());
                self.network.unplug(nodes, &mut self.agenda);
            }
            Verb::Plug(nodes) => {
                self.hosts.disturb(nodes, self.agenda.now());
                self.network.links.set_unplugged(nodes, false);
            }
            Verb::Disk { nodes, disk } => nodes
                .iter()
                .for_each(|&host| self.hosts[host].set_disk_fault(*disk)),
            Verb::Clock { nodes, forward } => nodes
                .iter()
                .for_each(|&host| self.hosts.set_forward(host, *forward, &mut self.agenda)),
            Verb::Forge { nodes, count, key } => {
                for &host in nodes {
                    let (hosts, agenda) = (&self.hosts, &mut self.agenda);
                    self.network.forge(host, (*count, *key), hosts, agenda);
                }
            }
            Verb::Link(rule) => self.network.links.add_rule(rule),
            Verb::Dns(answers) => self.network.set_names(answers),
            Verb::Stall { nodes, activities } => self.gates(nodes, activities, Gate::Closed),
            Verb::Unstall { nodes, activities } => self.gates(nodes, activities, Gate::Open),
        }
    }

    /// Cuts the links between the groups. Streams across the cut are reset if `reset` is set, and
    /// time out otherwise.
    pub(crate) fn part(&mut self, groups: &[Vec<HostId>], reset: bool) {
        self.network.cut(across(groups), reset, &mut self.agenda);
    }

    /// Starts a process on a host.
    pub(super) fn start(&mut self, host: HostId) {
        self.hosts.start(host, &mut self.agenda);
        self.observe(|observer, scene| observer.started(scene, host));
        self.input_now(host, Stimulus::Tick);
        for request in self
            .runs
            .on_process_start(host, &self.hosts, &mut self.agenda)
        {
            self.arrive((host, request));
        }
    }

    /// Kills a process. A host can lose its power without one, too.
    pub(crate) fn stop(&mut self, host: HostId, down: Down) {
        let state = &self.hosts[host];
        let exit = match state.node().map(|node| node.status(state.name())) {
            Some(Status::Leaving | Status::Left) => Exit::CrashInLeave,
            _ => Exit::Crash,
        };
        self.end_process(host, down, exit);
        if down == Down::Power {
            self.runs.on_power_loss(host);
        }
    }

    pub(super) fn end_process(&mut self, host: HostId, down: Down, exit: Exit) {
        if self.hosts[host].node().is_some() {
            let agenda = &mut self.agenda;
            self.network
                .close_streams(host, down == Down::Power, agenda);
            if exit == Exit::Orderly {
                self.hosts.finish_writes(host, agenda);
            }
            self.hosts.stop(host, down, agenda);
            self.script.forget(host);
            self.runs.on_process_end(host, exit);
            self.observe(|observer, scene| observer.stopped(scene, host, exit));
        } else if down == Down::Power {
            self.hosts[host].power_off();
        }
    }

    fn crash(&mut self, nodes: &[HostId], power: bool) {
        for &host in nodes {
            self.faults.crashes += u64::from(self.hosts[host].node().is_some());
            self.stop(host, if power { Down::Power } else { Down::Process });
            // A process that has exited is not restarted any more.
            self.agenda
                .take(host, |what| matches!(what, ProcessEvent::Revive));
        }
    }

    /// Starts a new process on a host. `join` has its targets. `None` joins as at the start of the
    /// scenario.
    pub(crate) fn restart(&mut self, host: HostId, disk: bool, join: Option<&[JoinTarget]>) {
        self.stop(host, Down::Process);
        if !disk {
            self.hosts[host].erase_disk();
            self.runs.erase_records(host);
        }
        self.faults.restarts += 1;
        self.start(host);
        match join {
            Some([]) => {}
            Some(targets) => self.join(host, targets.to_vec()),
            None if self.scenario.start == Start::Apart => {}
            None if self.scenario.nodes[host.index()].serf.retry_join.is_some() => {}
            None => self.first_join(host),
        }
    }

    /// Freezes processes.
    pub(crate) fn pause(&mut self, nodes: &[HostId]) {
        for &host in nodes {
            if self.hosts[host].pause() {
                self.faults.pauses += 1;
                self.observe(|observer, scene| observer.process(scene, host));
            }
        }
    }

    /// Resumes frozen processes.
    pub(crate) fn resume(&mut self, nodes: &[HostId]) {
        for &host in nodes {
            if self.hosts[host].resume() {
                self.observe(|observer, scene| observer.process(scene, host));
                self.drain(host);
            }
        }
    }

    /// Sets the gates of some activities. A gate that is closed already keeps its state.
    pub(crate) fn gates(&mut self, nodes: &[HostId], activities: &[Activity], gate: Gate) {
        for &host in nodes {
            if self.hosts[host].node().is_none() {
                continue;
            }
            for &activity in activities {
                if gate == Gate::Open {
                    self.open_gate(host, activity);
                } else {
                    self.hosts[host].close_gate(activity, gate);
                }
            }
            let state = &self.hosts[host];
            if gate == Gate::Open && state.can_read() && state.has_backlog() {
                self.drain(host);
            }
        }
    }

    /// Opens a gate, sends the output that it held back, and resumes the activity.
    fn open_gate(&mut self, host: HostId, activity: Activity) {
        let (parked, stalled) = self.hosts[host].open_gate(activity, self.agenda.now());
        for output in parked {
            self.perform(host, output);
        }
        if stalled {
            self.input_now(host, Stimulus::Resumed { activity });
        }
    }

    /// Joins a node to the first other host of its cluster that runs a process.
    pub(super) fn first_join(&mut self, host: HostId) {
        if let Some(other) = self.scene().first_other(host) {
            let target = JoinTarget::from(addr(other).to_string().as_str());
            self.join(host, vec![target]);
        }
    }

    /// Gives a node the command to join others.
    pub(crate) fn join(&mut self, host: HostId, targets: Vec<JoinTarget>) {
        let replay = self.scenario.nodes[host.index()].options.replay;
        let command = Command::Join { targets, replay };
        self.commands(&[host], &words::command(self.scenario, &command), &command);
    }

    fn commands(&mut self, nodes: &[HostId], text: &str, command: &Command) {
        nodes
            .iter()
            .for_each(|&host| self.command(host, text.to_owned(), false, command.clone()));
    }

    /// Gives a command to a process. The timeline shows it as `text`. If `stay` is set, the process
    /// keeps running after a leave.
    pub(crate) fn command(&mut self, host: HostId, text: String, stay: bool, command: Command) {
        if self.hosts[host].node().is_none() {
            let text = format!("{text}: no process runs");
            let entry = Entry::Reply { host, text };
            return self.observer.record(&self.agenda, entry);
        }
        let (now, addresses) = (self.agenda.now(), self.network.addresses_max());
        let id = self
            .script
            .give(host, (text, stay), &command, now, addresses);
        let command = Inbound::other(Stimulus::Command { id, command });
        self.arrive((host, command));
    }
}
