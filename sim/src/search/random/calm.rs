//! The second half of a random scenario, after the faults of `faults.rs`. In this *calm phase*
//! every fault ends and every member returns, so the cluster must converge and then deliver events
//! without further warnings. Times are in milliseconds. Steps and expectations are written as TOML
//! through a `ScenarioWriter`.

use super::{ProcessState, Profile, RandomScenario, SPARE, Start, others};

impl RandomScenario {
    /// Ends every fault, restarts every missing member, and adds the expectations for the calm
    /// phase. Returns the time at which that ends.
    pub(super) fn calm(&mut self, at: u64, profile: Profile) -> u64 {
        self.return_to_seed_addresses(at);
        self.end_faults(at);
        let at = self.repair_keys(self.after_moves(at), profile);
        self.join_the_lost(at + 1_000);
        self.writer.expect("converged = true");
        self.writer.expect("tags_agree = true");
        self.writer.expect("shutdown = []");
        self.writer.expect("delivered = true");
        let converged = at + profile.converges;
        if !self.falsely_reported {
            self.writer.expect_by(converged, "converged = true");
        }
        let mut quiet = (at + profile.calm / 2).max(converged + 15_000);
        if self.operations.chance(10) {
            quiet = quiet.max(self.move_in_calm(converged, profile));
        } else if profile.name != villein_core::Profile::Wan {
            quiet = quiet.max(self.disturb(converged, profile));
        }
        self.operations_in_calm(quiet);
        self.rotate_in_calm(quiet);
        let writer = &mut self.writer;
        let hosts = &self.final_hosts;
        writer.with(quiet, "event", [&hosts[0]], "name = \"calm\"");
        let events = "events = { kind = \"user\", name = \"calm\", count = 1 }";
        writer.expect_from(quiet, &format!("at = {hosts:?}\n{events}"));
        self.expect_answered_probes(quiet);
        quiet + profile.calm / 2
    }

    /// Expects that no probe of a real member fails `from` this time on.
    fn expect_answered_probes(&mut self, from: u64) {
        let mut lines = Vec::new();
        if self.attacked && self.is_large() {
            // If only one node lists a forged member as alive, two of its probe rounds can pass before
            // it probes that member. In a large cluster, that is longer than the wait for the calm.
            lines.extend(
                self.names
                    .iter()
                    .map(|name| format!("Suspect {name} has failed")),
            );
        } else {
            lines.push("no acks received".to_owned());
        }
        lines.push("but other probes failed".to_owned());
        for line in lines {
            let logs = format!("logs = {{ contains = {line:?}, count = 0 }}");
            self.writer.expect_from(from, &logs);
        }
    }

    /// Crashes one member in the calm phase. If it is back within 2 s, no member may report it as
    /// failed. If it returns at another address, all members must list the new address soon.
    /// Returns the time at which that is over.
    fn disturb(&mut self, at: u64, profile: Profile) -> u64 {
        let node = self
            .draw
            .one_of(&self.all(|state| state != ProcessState::Moved));
        let writer = &mut self.writer;
        let name = &self.names[node];
        let others = others(&self.final_hosts, std::slice::from_ref(name));
        writer.on(at, "crash", [name]);
        if self.spare {
            self.final_hosts[node] = SPARE.to_owned();
            let back = at + self.draw.below(10_000);
            writer.restart_as(back, SPARE, name);
            let tags = format!("at = {others:?}\ntags = {{ {name} = {{ host = {SPARE:?} }} }}");
            writer.expect_by(back + profile.moves, &tags);
            back + profile.moves
        } else {
            writer.on(at + self.draw.below(2_000), "restart", [name]);
            let events = format!("{{ kind = \"member-failed\", of = [{name:?}], count = 0 }}");
            writer.expect_from(at, &format!("at = {others:?}\nevents = {events}"));
            at + 2_000
        }
    }

    fn end_faults(&mut self, at: u64) {
        self.writer.on(at, "heal", "all");
        let perfect = "delay = \"1ms..5ms\", loss = \"0%\", duplicate = \"0%\", reorder = \"0%\", corrupt = \"0%\", \
            truncate = \"0%\", refuse = \"0%\", reset = \"0%\", mtu = \"none\", clog = \"0s\", block = \"none\"";
        self.writer.table(at, "link", perfect);
        for verb in ["plug", "resume", "unstall", "disk_freed"] {
            self.writer.on(at, verb, "*");
        }
        if self.named {
            self.answer(at, &format!("{:?}", [self.address(0), self.address(1)]));
        }
        for (node, name) in self.names.iter().enumerate() {
            match self.processes[node] {
                ProcessState::Moved => (),
                ProcessState::Running if !self.rejoined[node] => (),
                ProcessState::Down if self.seeded => self.writer.on(at + 500, "restart", [name]),
                // By default it would join the first host that runs. That may be a member whose
                // stalled leave has yet to end, and which is restarted next.
                ProcessState::Down => {
                    let keys = format!("join = [{:?}]", self.address(self.join_target()));
                    self.writer.with(at + 500, "restart", [name], &keys);
                }
                ProcessState::Running | ProcessState::Out => {
                    // A process that was paused starts its leave only now, and refuses to rejoin
                    // until it is complete.
                    for later in [500, 9_000] {
                        self.writer.on(at + later, "rejoin", [name]);
                    }
                }
            }
        }
    }

    /// Joins the members that cannot find the cluster by themselves, as an operator would, and no
    /// others.
    fn join_the_lost(&mut self, at: u64) {
        let target = self.join_target();
        let lost = (0..self.names.len()).filter(|&node| node != target && self.is_lost(node));
        let lost: Vec<&String> = lost.map(|node| &self.final_hosts[node]).collect();
        if !lost.is_empty() {
            let keys = format!("targets = [{:?}]", self.address(target));
            self.writer.with(at, "join", lost, &keys);
        }
    }

    /// Returns a member that keeps running, if possible one that knows the cluster.
    fn join_target(&self) -> usize {
        let running =
            (0..self.names.len()).filter(|&node| self.processes[node] != ProcessState::Down);
        running.min_by_key(|&node| self.is_lost(node)).unwrap_or(0)
    }

    /// Returns `true` if a member may have an empty member table while no other member reconnects
    /// to it. Retry-join targets and snapshots prevent that.
    fn is_lost(&self, node: usize) -> bool {
        let forgotten = self.forgets.is_some();
        !self.seeded
            && (self.attacked
                || self.key_operations > 0
                || self.forgets_leavers && self.gone[node]
                || self.started_empty[node] && !self.is_remembered(node)
                || forgotten && !self.snapshot)
    }

    /// Returns `true` if another member has listed this one from the start and still tries to reach
    /// it.
    fn is_remembered(&self, node: usize) -> bool {
        let knows = |other: usize| {
            other != node
                && self.processes[other] == ProcessState::Running
                && !self.started_empty[other]
        };
        self.start == Start::Joined
            && !self.falsely_reported
            && !self.gone[node]
            && (0..self.names.len()).any(knows)
    }
}
