//! The key rotations of a random scenario. Times are in milliseconds.
//!
//! During the faults, the operator is careless, and goes on whatever a step has reported. That can
//! lock members out, so the first key is put back on each host before the calm phase. There, a
//! rotation must succeed.

use super::{Profile, RandomScenario};

/// The keys that the rotations during the faults lead through.
const KEYS: [&str; 3] = ["first", "second", "third"];

/// Gossip can miss a healthy member, which the step then reports. So it is repeated, as by
/// `serf keys -rotate`.
const ATTEMPTS: usize = 3;

impl RandomScenario {
    /// Rotates the key of most encrypted clusters once or twice, from the time of some fault on.
    pub(super) fn rotate_keys(&mut self, faults: &[u64]) {
        if !self.encrypted || !self.operations.chance(60) {
            return;
        }
        let mut at = self.operations.one_of(faults) - self.operations.below(4_000);
        let gap = self.operations.one_of(&[10, 1_000, 3_000]);
        let mut asker = self.operations.one_of(&self.names);
        for [old, new] in KEYS.array_windows().take(1 + self.operations.index(2)) {
            let list = "list = true".to_owned();
            for operation in [
                format!("install = {new:?}"),
                format!("use = {new:?}"),
                format!("remove = {old:?}"),
                list,
            ] {
                if self.operations.chance(20) {
                    asker = self.operations.one_of(&self.names);
                }
                self.writer.with(at, "key", [&asker], &operation);
                self.key_operations += 1;
                at += self.operations.below(gap);
            }
        }
    }

    /// Makes the first key the primary one on each host, when the faults have ended `at` this time.
    /// An agent changes its own keys even if it reaches nobody. Returns the time when that is done.
    pub(super) fn repair_keys(&mut self, at: u64, profile: Profile) -> u64 {
        if self.key_operations == 0 {
            return at;
        }
        // A frozen agent starts its operations only now, and each can take a whole timeout.
        let at = at + 10_000 + self.key_operations * profile.query_timeout;
        for operation in ["install = \"first\"", "use = \"first\""] {
            self.writer.with(at, "key", &self.final_hosts, operation);
        }
        at + 2 * profile.query_timeout
    }

    /// Rotates the key of a healthy cluster, if it has one, and expects that all members follow.
    pub(super) fn rotate_in_calm(&mut self, at: u64) {
        if !self.encrypted {
            return;
        }
        let asker = [self.operations.one_of(&self.final_hosts)];
        let count = self.final_hosts.len();
        let steps = [("install", "last"), ("use", "last")];
        let steps = steps.into_iter().chain(KEYS.map(|key| ("remove", key)));
        for (number, (operation, key)) in (0..).zip(steps) {
            let keys = format!("{operation} = {key:?}");
            for _ in 0..ATTEMPTS {
                self.writer.with(at + number * 5_000, "key", &asker, &keys);
            }
            let reply = format!("keys {operation} {key}: {count} of {count} nodes answered");
            let replies = format!("at = {asker:?}\nreplies = {{ exactly = {reply:?} }}");
            self.writer.expect_from(at, &replies);
        }
        self.writer.expect("keys = [\"last\"]");
    }
}
