//! Performs the steps of the scenario. The action of a step is its [`Verb`], such as a cut, a crash
//! or an operator's command. Measurements, which have no steps, call the same methods directly.

use std::time::Duration;

use villein_core::{Activity, Command, JoinTarget, KeyRequest, Name, Stimulus};

use crate::describe::reply::{QueryTally, ReplyLine};
use crate::describe::words::{self, ExitReason};
use crate::scenario::{HostId, KeyOperation, Series, Start, Verb, across, one_way};
use crate::world::handlers::Exit;
use crate::world::hosts::{Down, Gate, Inbound};
use crate::world::pending_commands::AfterReply;
use crate::world::reach::memory;
use crate::world::schedule::ProcessEvent;
use crate::world::{Invocation, World};

/// The nodes of one step send its events or queries up to this far apart, as real ones would.
const SENDER_SKEW: Duration = Duration::from_millis(1);

impl World<'_> {
    /// Performs one step.
    pub(super) fn step(&mut self, index: usize) {
        let step = &self.scenario.steps[index];
        if self.rolling.contains_key(&index) {
            return self.roll(index);
        }
        self.note_misses(step);
        self.pending_commands.step = Some(step);
        self.act(&step.verb, Some(step.series));
        self.pending_commands.step = None;
        if let Verb::Rolling(_) = step.verb {
            self.roll(index);
        }
    }

    /// Shows the verb of a step in the timeline, and performs it.
    pub(super) fn act(&mut self, verb: &Verb, series: Option<Series>) {
        self.observer.note_change();
        self.observer.on_step(&self.schedule, verb, series);
        if verb.changes_links() {
            self.network
                .links
                .remember(self.schedule.now(), memory(self.scenario));
        }
        self.perform_verb(verb);
    }

    fn perform_verb(&mut self, verb: &Verb) {
        let now = self.schedule.now();
        match verb {
            Verb::Cut { groups, reset } => self.partition(groups, *reset),
            Verb::CutOneWay { from, to } => {
                self.network
                    .cut(one_way(from, to), false, &mut self.schedule)
            }
            Verb::Heal(None) => self.network.links.heal_all(),
            Verb::Heal(Some(groups)) => self.network.links.heal(across(groups)),
            Verb::Link(rule) => self.network.links.add_rule(rule),
            Verb::Uplink(rule) => self.network.uplinks.apply(rule),
            Verb::Dns(answers) => self.network.set_names(answers),
            Verb::Unplug(nodes) => {
                self.hosts.disturb(nodes, now);
                self.network.unplug(nodes, &mut self.schedule);
            }
            Verb::Plug(nodes) => {
                self.hosts.disturb(nodes, now);
                self.network.links.set_unplugged(nodes, false);
            }
            Verb::Crash { nodes, power } => {
                self.crash(nodes, if *power { Down::Power } else { Down::Process })
            }
            // `roll` performs its parts.
            Verb::Rolling(_) => {}
            Verb::Move { nodes, keep_old } => {
                for &host in nodes {
                    self.move_host(host, *keep_old);
                }
            }
            Verb::Ask {
                nodes,
                inquiry,
                members,
            } => {
                for &host in nodes {
                    self.ask(host, *inquiry, members.as_deref());
                }
            }
            Verb::Pause(nodes) => self.pause(nodes),
            Verb::Resume(nodes) => self.resume(nodes),
            Verb::Stall { nodes, activities } => self.set_gates(nodes, activities, Gate::Closed),
            Verb::Unstall { nodes, activities } => self.set_gates(nodes, activities, Gate::Open),
            Verb::Command { nodes, command } => {
                let text = words::command(self.scenario, command);
                let invocation = Invocation::new(text, command.clone());
                if let Command::Query(_) = command {
                    self.send_from_all(nodes, [invocation]);
                } else {
                    self.command_all(nodes, &invocation);
                }
            }
            Verb::Leave { nodes, stay } => {
                let leave = Invocation {
                    then: if *stay {
                        AfterReply::Stay
                    } else {
                        AfterReply::Usual
                    },
                    ..Invocation::new("leave", Command::Leave)
                };
                self.command_all(nodes, &leave);
            }
            Verb::Event {
                nodes,
                name,
                payload,
                coalesce,
                numbers,
            } => {
                let coalesce = coalesce.unwrap_or(self.scenario.coalesces_by_default);
                let event = |number| numbered_event(name, payload, coalesce, number);
                self.send_from_all(nodes, numbers.clone().map(event));
            }
            Verb::Key { nodes, operation } => {
                for &host in nodes {
                    self.manage_keys(host, operation);
                }
            }
            Verb::Restart {
                nodes,
                disk,
                join,
                name,
                wire,
                like,
            } => {
                for &host in nodes {
                    self.stop_and_rename(host, name.as_deref());
                    self.hosts[host].install(*like, *wire);
                    if !disk {
                        self.erase_disk(host);
                    }
                    self.restart(host, join.as_deref());
                }
            }
            Verb::Cpu { nodes, by } => {
                for &host in nodes {
                    self.hosts.set_cpu(host, *by, now);
                }
            }
            Verb::WallClock { nodes, by } => {
                for &host in nodes {
                    self.hosts.set_time_of_day(host, *by);
                }
            }
            Verb::Clock { nodes, forward } => {
                for &host in nodes {
                    self.hosts.set_forward(host, *forward, &mut self.schedule);
                }
            }
            Verb::Disk { nodes, disk } => {
                for &host in nodes {
                    self.hosts[host].set_disk_fault(*disk);
                }
            }
            Verb::Run { nodes, run } => {
                let step = self.pending_commands.step.map(|it| it.series);
                for &host in nodes {
                    let id = self.pending_commands.next_id(host);
                    match self.runs.start((host, id), run, step, &self.hosts, now) {
                        Ok(command) => self.arrive(host, command),
                        Err(line) => self.observer.on_reply_line(&self.schedule, host, *line),
                    }
                }
            }
            Verb::Forge { nodes, count, key } => {
                for &host in nodes {
                    if *key {
                        self.network
                            .forge(host, *count, &self.hosts, &mut self.schedule);
                    } else {
                        self.network
                            .replay(host, *count, &self.hosts, &mut self.schedule);
                    }
                }
            }
        }
    }

    /// Kills the process of a host, and sets the name of its next one. `None` is the host's own.
    fn stop_and_rename(&mut self, host: HostId, name: Option<&str>) {
        let name = name.unwrap_or_else(|| self.scenario.name(host));
        self.stop(host, Down::Process);
        self.hosts.rename(host, Name::from(name));
    }

    fn manage_keys(&mut self, host: HostId, operation: &KeyOperation) {
        let bytes = |word: &str| self.hosts.key(word).as_bytes().into();
        let request = match operation {
            KeyOperation::Install(word) => KeyRequest::Install(bytes(word)),
            KeyOperation::Use(word) => KeyRequest::Use(bytes(word)),
            KeyOperation::Remove(word) => KeyRequest::Remove(bytes(word)),
            KeyOperation::List => KeyRequest::List,
            KeyOperation::Rotate(rotate) => return self.start_rotation(host, rotate),
            KeyOperation::CopyTo(hosts) => return self.copy_keyring(host, hosts),
            KeyOperation::FollowAdvice => return self.follow_advice(host),
        };
        let text = words::keys(self.scenario, operation);
        self.command(host, Invocation::new(text, Command::Key(request)));
    }

    /// Cuts the links between the groups. Streams across the cut are reset if `reset` is set, and
    /// time out otherwise.
    pub(crate) fn partition(&mut self, groups: &[Vec<HostId>], reset: bool) {
        self.network.cut(across(groups), reset, &mut self.schedule);
    }

    /// Starts a process on a host.
    pub(super) fn start(&mut self, host: HostId) {
        self.hosts.start(host, &mut self.schedule);
        self.observe(|observer, world| observer.on_start(world, host));
        self.watch_address(host);
        self.adopt_query_handlers(host);
        self.input_now(host, Stimulus::Tick);
        for request in self
            .runs
            .on_process_start(host, &mut self.hosts, &mut self.schedule)
        {
            self.arrive(host, request);
        }
    }

    /// Kills a process. A host can lose its power without one, too.
    pub(crate) fn stop(&mut self, host: HostId, down: Down) {
        self.end_process(host, down, Exit::Crash);
        if down == Down::Power {
            self.hosts[host].recorded_queries.clear();
            self.runs.on_power_loss(host);
        }
    }

    /// Ends the process of a host, if there is one, with its streams, writes and commands.
    pub(super) fn end_process(&mut self, host: HostId, down: Down, exit: Exit) {
        if self.hosts[host].node().is_none() {
            if down == Down::Power {
                self.hosts[host].power_off();
            }
            return;
        }
        self.observe(|observer, world| observer.check_at_end(world, host));
        self.network.close_streams(host, down, &mut self.schedule);
        if exit == Exit::Orderly {
            self.hosts.finish_writes(host, &mut self.schedule);
            self.orderly_ends.insert(host);
        } else {
            self.orderly_ends.remove(&host);
        }
        self.report_dropped_events(host);
        self.endings.remove(&host);
        self.hosts.stop(host, down, &mut self.schedule);
        self.pending_commands.forget(host);
        self.inquiries.forget(host);
        self.close_rotations(host);
        self.runs.on_process_end(host, exit);
        self.observe(|observer, world| observer.on_stop(world, host, exit));
    }

    fn crash(&mut self, nodes: &[HostId], down: Down) {
        for &host in nodes {
            self.faults.crashes += u64::from(self.hosts[host].node().is_some());
            self.stop(host, down);
            // A process that has exited is not restarted any more.
            self.schedule
                .take(host, |what| matches!(what, ProcessEvent::Revive));
        }
    }

    /// Erases the disk of a host on which no process runs.
    pub(crate) fn erase_disk(&mut self, host: HostId) {
        self.hosts[host].erase_disk();
        self.runs.erase_records(host);
    }

    /// Starts a new process on a host. `join` has its targets. `None` joins as at the start of the
    /// scenario.
    pub(crate) fn restart(&mut self, host: HostId, join: Option<&[JoinTarget]>) {
        self.stop(host, Down::Process);
        self.faults.restarts += 1;
        if self.finds_no_address(host) {
            let reason = ExitReason::NoAddress;
            return self.observe(|observer, world| observer.on_shutdown(world, host, reason));
        }
        self.start(host);
        let node = &self.scenario.nodes[host.index()];
        let files_decide = node.agent_config.is_some();
        match join {
            Some([]) => {}
            Some(targets) => self.join(host, targets.to_vec()),
            None if node.joins_by_itself() => self.start_join(host),
            None if self.scenario.start == Start::Apart => {}
            None if self.scenario.start == Start::Joined && files_decide => {}
            None => self.first_join(host),
        }
    }

    /// Returns `true` if a new process would exit at once, because it has no address to choose.
    pub(super) fn finds_no_address(&self, host: HostId) -> bool {
        self.scenario.chooses_address(host) && self.network.links.is_unplugged(host)
    }

    /// Freezes processes.
    pub(crate) fn pause(&mut self, nodes: &[HostId]) {
        for &host in nodes {
            if self.hosts[host].pause() {
                self.faults.pauses += 1;
                self.observe(|observer, world| observer.record_process(world, host));
            }
        }
    }

    /// Resumes frozen processes.
    pub(crate) fn resume(&mut self, nodes: &[HostId]) {
        for &host in nodes {
            if self.hosts[host].resume() {
                self.observe(|observer, world| observer.record_process(world, host));
                self.drain(host);
                self.start_handlers(host);
            }
        }
    }

    /// Sets the gates of some activities. A gate that is closed already keeps its state.
    pub(crate) fn set_gates(&mut self, nodes: &[HostId], activities: &[Activity], gate: Gate) {
        for &host in nodes {
            for &activity in activities {
                if gate == Gate::Open {
                    self.open_gate(host, activity);
                } else if let Some(process) = self.hosts[host].process_mut() {
                    process.buffers.close_gate(activity, gate);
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
        let Some(process) = self.hosts[host].process_mut() else {
            return;
        };
        if process.buffers.is_closed(activity) {
            self.observer.on_unstall(self.schedule.now());
        }
        let opened = process.buffers.open_gate(activity);
        // The host counts as steady only from the end of the fault.
        self.hosts.disturb(&[host], self.schedule.now());
        for output in opened.held_back {
            self.perform(host, output);
        }
        if opened.was_stalled {
            self.input_now(host, Stimulus::Resumed { activity });
        }
    }

    /// Joins a node to the first other host of its cluster that runs a process.
    pub(super) fn first_join(&mut self, host: HostId) {
        if let Some(other) = self.state().first_other(host) {
            let target = JoinTarget::from(self.hosts.addr(other).to_string().as_str());
            self.join(host, vec![target]);
        }
    }

    /// Lets a new process join the targets of its `start_join`, if it has any.
    pub(super) fn start_join(&mut self, host: HostId) {
        let targets = &self.scenario.nodes[host.index()].start_join;
        if !targets.is_empty() {
            let join = Invocation {
                then: AfterReply::ExitIfAlone,
                ..self.join_command(host, targets.clone())
            };
            self.command(host, join);
        }
    }

    /// Gives a node the command to join others.
    pub(crate) fn join(&mut self, host: HostId, targets: Vec<JoinTarget>) {
        self.command(host, self.join_command(host, targets));
    }

    fn join_command(&self, host: HostId, targets: Vec<JoinTarget>) -> Invocation {
        let replay = self.scenario.nodes[host.index()].delivery.replay;
        let command = Command::Join { targets, replay };
        let text = words::command(self.scenario, &command);
        Invocation::new(text, command)
    }

    fn command_all(&mut self, nodes: &[HostId], invocation: &Invocation) {
        for &host in nodes {
            self.command(host, invocation.clone());
        }
    }

    /// Lets nodes send events or a query. With several senders, it is a race whether one gets the
    /// message of another before it sends its own, which decides Lamport times and the order of handlers.
    fn send_from_all(&mut self, nodes: &[HostId], messages: impl IntoIterator<Item = Invocation>) {
        let is_race = nodes.len() > 1 && !self.has_step_within(SENDER_SKEW);
        let mut delay = || is_race.then(|| self.hosts.timing().duration_below(SENDER_SKEW));
        let senders = Vec::from_iter(nodes.iter().map(|&host| (host, delay())));
        for message in messages {
            for &(host, delay) in &senders {
                self.command_after(host, message.clone(), delay);
            }
        }
    }

    /// Returns `true` if another step follows the current one so soon that it would overtake a delay.
    fn has_step_within(&self, time: Duration) -> bool {
        let steps = &self.scenario.steps;
        self.pending_commands.step.is_some_and(|current| {
            let last = steps.partition_point(|it| it.at <= current.at + time) - 1;
            !std::ptr::eq(&steps[last], current)
        })
    }

    /// Gives a command to a process.
    pub(crate) fn command(&mut self, host: HostId, invocation: Invocation) {
        self.command_after(host, invocation, None);
    }

    fn command_after(&mut self, host: HostId, invocation: Invocation, delay: Option<Duration>) {
        if self.hosts[host].node().is_none() {
            let line = ReplyLine::plain(&invocation.text, "no process runs");
            return self.observer.record_reply(&self.schedule, host, line);
        }
        if invocation.command == Command::Stop && self.leaves_on_signal(host) {
            self.faults.stops += 1;
            return self.leave_on_signal(host, None);
        }
        let tally = match &invocation.command {
            Command::Query(query) if self.observer.narrates() => {
                self.state().addressees(host, query)
            }
            _ => QueryTally::default(),
        };
        let id = self.pending_commands.give(
            host,
            &invocation,
            tally,
            self.schedule.now(),
            self.network.addresses_max(),
        );
        let command = invocation.command;
        if self.hosts[host].core().is_some() && matches!(command, Command::Stop) {
            return self.terminate(host, id);
        }
        let input = Inbound::other(Stimulus::Command { id, command });
        match delay {
            Some(delay) => self.schedule.arrive(host, delay, input),
            None => self.arrive(host, input),
        }
    }
}

/// Returns the command that sends a user event, with its number in the place of each `{}`.
fn numbered_event(name: &str, payload: &str, coalesce: bool, number: u64) -> Invocation {
    let numbered = |text: &str| text.replace("{}", &number.to_string());
    let name = numbered(name);
    let text = format!("event {name}");
    let command = Command::UserEvent {
        name: name.into_bytes().into(),
        payload: numbered(payload).into_bytes().into(),
        coalesce,
    };
    Invocation::new(text, command)
}
