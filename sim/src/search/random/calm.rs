//! The second half of a random scenario, after the faults of `faults.rs`. In this *calm phase*
//! every fault ends and every member returns, so the cluster must converge and then deliver events
//! without further warnings. Times are in milliseconds. Steps and expectations are written as TOML
//! through a `Script`.

use super::{ProcessState, Profile, RandomScenario, SPARE, Start, others};

impl RandomScenario {
    /// Ends every fault, restarts every missing member, and adds the expectations for the calm
    /// phase. Returns the time at which that ends.
    pub(super) fn calm(&mut self, at: u64, profile: Profile) -> u64 {
        self.return_to_seed_addresses(at);
        self.end_faults(at);
        let at = self.repair_keys(at, profile);
        self.join_the_lost(at + 1_000);
        self.script.expect("converged = true");
        self.script.expect("tags_agree = true");
        self.script.expect("shutdown = []");
        self.script.expect("delivered = true");
        let converged = at + profile.converges;
        if !self.falsely_reported {
            self.script.expect_by(converged, "converged = true");
        }
        let mut quiet = (at + profile.calm / 2).max(converged + 15_000);
        if self.operations.chance(10) {
            quiet = quiet.max(self.move_in_calm(converged, profile));
        } else if profile.name != villein_core::Profile::Wan {
            quiet = quiet.max(self.disturb(converged, profile));
        }
        self.operations_in_calm(quiet);
        self.rotate_in_calm(quiet);
        let script = &mut self.script;
        let hosts = &self.final_hosts;
        script.with(quiet, "event", [&hosts[0]], "name = \"calm\"");
        let events = "events = { kind = \"user\", name = \"calm\", count = 1 }";
        script.expect_from(quiet, &format!("at = {hosts:?}\n{events}"));
        for line in ["no acks received", "but other probes failed"] {
            let logs = format!("logs = {{ contains = {line:?}, count = 0 }}");
            script.expect_from(quiet, &logs);
        }
        quiet + profile.calm / 2
    }

    /// Crashes one member in the calm phase. If it is back within 2 s, no member may report it as
    /// failed. If it returns at another address, all members must list the new address soon.
    /// Returns the time at which that is over.
    fn disturb(&mut self, at: u64, profile: Profile) -> u64 {
        let node = self
            .draw
            .one_of(&self.all(|state| state != ProcessState::Moved));
        let script = &mut self.script;
        let name = &self.names[node];
        let others = others(&self.final_hosts, std::slice::from_ref(name));
        script.on(at, "crash", [name]);
        if self.spare {
            self.final_hosts[node] = SPARE.to_owned();
            let back = at + self.draw.below(10_000);
            script.restart_as(back, SPARE, name);
            let tags = format!("at = {others:?}\ntags = {{ {name} = {{ host = {SPARE:?} }} }}");
            script.expect_by(back + profile.moves, &tags);
            back + profile.moves
        } else {
            script.on(at + self.draw.below(2_000), "restart", [name]);
            let events = format!("{{ kind = \"member-failed\", of = [{name:?}], count = 0 }}");
            script.expect_from(at, &format!("at = {others:?}\nevents = {events}"));
            at + 2_000
        }
    }

    fn end_faults(&mut self, at: u64) {
        self.script.on(at, "heal", "all");
        let perfect = "delay = \"1ms..5ms\", loss = \"0%\", duplicate = \"0%\", reorder = \"0%\", corrupt = \"0%\", \
            truncate = \"0%\", refuse = \"0%\", reset = \"0%\", mtu = \"none\", clog = \"0s\", block = \"none\"";
        self.script.table(at, "link", perfect);
        for verb in ["plug", "resume", "unstall", "disk_freed"] {
            self.script.on(at, verb, "*");
        }
        if self.named {
            self.answer(at, &format!("{:?}", [self.address(0), self.address(1)]));
        }
        for (node, name) in self.names.iter().enumerate() {
            match self.processes[node] {
                ProcessState::Moved => (),
                ProcessState::Running if !self.rejoined[node] => (),
                ProcessState::Down if self.seeded => self.script.on(at + 500, "restart", [name]),
                // By default it would join the first host that runs. That may be a member whose
                // stalled leave has yet to end, and which is restarted next.
                ProcessState::Down => {
                    let keys = format!("join = [{:?}]", self.address(self.join_target()));
                    self.script.with(at + 500, "restart", [name], &keys);
                }
                ProcessState::Running | ProcessState::Out => {
                    // A process that was paused starts its leave only now, and refuses to rejoin
                    // until it is complete.
                    for later in [500, 9_000] {
                        self.script.on(at + later, "rejoin", [name]);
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
            self.script.with(at, "join", lost, &keys);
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
