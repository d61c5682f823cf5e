//! The safety rule for keys: a change that was reported as a success holds in each process that it
//! has counted, until that process ends or a later change undoes it.
//!
//! An operation counts the members that its asker lists as live when it starts, which is once the
//! asker's earlier operations have ended. Two opposed changes that overlap promise nothing, because
//! members can get them in either order. Nor can a member tell the age of a change, so an earlier
//! one that was held up on its way can still undo a later one (docs/operators/key-rotation.md).

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::{Key, KeyRequest, Name, Reply, RequestId, Time};

use super::{Broken, broken};
use crate::scenario::HostId;

/// Time for which gossip over fast links can carry a change after its operation, or a delay, has ended.
pub(crate) const IN_FLIGHT: Duration = Duration::from_secs(10);

/// The key operations of a run. Times are true times.
#[derive(Default)]
pub(crate) struct KeyRules {
    /// The operations without a reply, oldest first.
    pending: Vec<Operation>,
    /// The other operations, each with the time at which it last ended.
    ended: Vec<(KeyRequest, Time)>,
    /// The changes that must hold in the current process of each host.
    confirmed: BTreeMap<HostId, Vec<KeyRequest>>,
}

struct Operation {
    asker: HostId,
    id: RequestId,
    request: KeyRequest,
    /// Set once it has started.
    counted: Option<Counted>,
    has_rival: bool,
}

/// The members that an operation waits for.
pub(crate) struct Counted {
    pub(crate) members: usize,
    /// Those that only one process can answer for, with its host.
    pub(crate) processes: BTreeMap<Name, HostId>,
}

impl KeyRules {
    /// Records a command, which ends the promises that it opposes.
    pub(crate) fn on_command(&mut self, asker: HostId, id: RequestId, request: &KeyRequest) {
        for changes in self.confirmed.values_mut() {
            changes.retain(|change| !are_opposed(change, request));
        }
        let mut has_rival = false;
        for other in &mut self.pending {
            if are_opposed(&other.request, request) {
                (other.has_rival, has_rival) = (true, true);
            }
        }
        self.pending.push(Operation {
            asker,
            id,
            request: request.clone(),
            counted: None,
            has_rival,
        });
    }

    /// Calls `count` if the last input of a host has started an operation.
    pub(crate) fn after_input(&mut self, host: HostId, count: impl FnOnce() -> Counted) {
        if let Some(first) = self.pending.iter_mut().find(|it| it.asker == host) {
            first.counted.get_or_insert_with(count);
        }
    }

    /// Records a reply. Returns the hosts for which it is a new promise.
    pub(crate) fn on_reply(
        &mut self,
        asker: HostId,
        id: RequestId,
        reply: &Reply,
        now: Time,
    ) -> Vec<HostId> {
        let is_answered = |it: &mut Operation| it.asker == asker && it.id == id;
        let operation = self.pending.extract_if(.., is_answered).next();
        if let Some(operation) = &operation {
            self.record_end(&operation.request, now);
        }
        let (Some(operation), Reply::Keys(outcome)) = (operation, reply) else {
            return Vec::new();
        };
        // The list can have changed within the input that started the operation.
        let counted = operation
            .counted
            .filter(|it| it.members == outcome.nodes as usize);
        let Some(counted) = counted.filter(|_| outcome.error().is_none() && !operation.has_rival)
        else {
            return Vec::new();
        };
        for &host in counted.processes.values() {
            let changes = self.confirmed.entry(host).or_default();
            if !changes.contains(&operation.request) {
                changes.push(operation.request.clone());
            }
        }
        counted.processes.into_values().collect()
    }

    /// Records that a process with this name starts or ends. It or another may answer for the name.
    pub(crate) fn on_process_change(&mut self, host: HostId, name: &Name, now: Time) {
        self.confirmed.remove(&host);
        self.forget_operations(host, now);
        for counted in self.pending.iter_mut().flat_map(|it| &mut it.counted) {
            counted.processes.remove(name);
        }
    }

    /// Forgets the operations of a node that has ended.
    pub(crate) fn forget_operations(&mut self, asker: HostId, now: Time) {
        for operation in Vec::from_iter(self.pending.extract_if(.., |it| it.asker == asker)) {
            self.record_end(&operation.request, now);
        }
    }

    fn record_end(&mut self, request: &KeyRequest, now: Time) {
        self.ended.retain(|(other, _)| other != request);
        self.ended.push((request.clone(), now));
    }

    /// Checks the keys of a process. `keys` returns them with the primary one first. `was_held_up`
    /// says whether something can have delayed a change until less than [`IN_FLIGHT`] ago.
    pub(crate) fn check<'k, I: Iterator<Item = &'k Key>>(
        &mut self,
        host: HostId,
        now: Time,
        keys: impl Fn() -> I,
        was_held_up: impl Fn() -> bool,
    ) -> Result<(), Broken> {
        let Some(changes) = self.confirmed.get_mut(&host) else {
            return Ok(());
        };
        let mut result = Ok(());
        changes.retain(|change| {
            let place = |key: &[u8]| keys().position(|it| it.as_bytes() == key);
            let (holds, seen) = match change {
                KeyRequest::Install(key) => (place(key).is_some(), "an installed key is missing"),
                KeyRequest::Use(key) => (place(key) == Some(0), "another key is the primary one"),
                KeyRequest::Remove(key) => (place(key).is_none(), "a removed key is there"),
                KeyRequest::List | KeyRequest::Status => return false,
            };
            let may_be_late = |(earlier, ended): &(KeyRequest, Time)| {
                are_opposed(earlier, change) && (now.since(*ended) < IN_FLIGHT || was_held_up())
            };
            if !holds && !self.ended.iter().any(may_be_late) {
                result = broken("a successful change of keys holds", seen.to_owned());
            }
            holds
        });
        result
    }
}

/// Returns `true` if the result of two changes depends on their order.
fn are_opposed(one: &KeyRequest, other: &KeyRequest) -> bool {
    use KeyRequest::{Install, Remove, Use};
    match (one, other) {
        (Install(one), Remove(other)) | (Remove(one), Install(other)) => one == other,
        (Use(one), Use(other)) => one != other,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use villein_core::KeyOutcome;

    use super::*;

    const A: HostId = HostId(0);
    const B: HostId = HostId(1);

    fn key(byte: u8) -> Key {
        Key::new(&[byte; 16]).expect("a key")
    }

    /// Starts an operation at `A` that counts only `B`.
    fn start(rules: &mut KeyRules, id: u64, request: fn(Box<[u8]>) -> KeyRequest, byte: u8) {
        rules.on_command(A, RequestId(id), &request(key(byte).as_bytes().into()));
        rules.after_input(A, || Counted {
            members: 1,
            processes: [("b".into(), B)].into(),
        });
    }

    fn end(rules: &mut KeyRules, id: u64, responses: u32) {
        let outcome = KeyOutcome {
            nodes: 1,
            responses,
            ..KeyOutcome::default()
        };
        rules.on_reply(
            A,
            RequestId(id),
            &Reply::Keys(Box::new(outcome)),
            Time::ZERO,
        );
    }

    fn allows_after(rules: &KeyRules, ring: &[u8], seconds: u64, was_held_up: bool) -> bool {
        let keys = Vec::from_iter(ring.iter().copied().map(key));
        let now = Time::ZERO + Duration::from_secs(seconds);
        let mut rules = KeyRules {
            pending: Vec::new(),
            ended: rules.ended.clone(),
            confirmed: rules.confirmed.clone(),
        };
        rules.check(B, now, || keys.iter(), || was_held_up).is_ok()
    }

    fn allows(rules: &KeyRules, ring: &[u8]) -> bool {
        allows_after(rules, ring, 0, true)
    }

    #[test]
    fn an_earlier_change_may_arrive_late_only_after_a_delay() {
        let mut rules = KeyRules::default();
        start(&mut rules, 1, KeyRequest::Use, 2);
        end(&mut rules, 1, 0);
        start(&mut rules, 2, KeyRequest::Use, 1);
        end(&mut rules, 2, 1);
        assert!(allows_after(&rules, &[2, 1], 9, false));
        assert!(allows_after(&rules, &[2, 1], 60, true));
        assert!(!allows_after(&rules, &[2, 1], 10, false));
    }

    #[test]
    fn each_successful_change_must_hold() {
        let mut rules = KeyRules::default();
        start(&mut rules, 1, KeyRequest::Install, 2);
        end(&mut rules, 1, 1);
        assert!(allows(&rules, &[1, 2]) && !allows(&rules, &[1]));
        start(&mut rules, 2, KeyRequest::Use, 2);
        end(&mut rules, 2, 1);
        assert!(allows(&rules, &[2, 1]) && !allows(&rules, &[1, 2]));
        start(&mut rules, 3, KeyRequest::Remove, 1);
        end(&mut rules, 3, 1);
        assert!(allows(&rules, &[2]) && !allows(&rules, &[2, 1]));
        start(&mut rules, 4, KeyRequest::Install, 1);
        assert!(allows(&rules, &[2, 1]) && !allows(&rules, &[1]));
        rules.on_process_change(B, &"b".into(), Time::ZERO);
        assert!(allows(&rules, &[1]));
    }

    #[test]
    fn failed_overlapping_and_interrupted_changes_promise_nothing() {
        let interruptions: [fn(&mut KeyRules); 3] = [
            |rules| end(rules, 1, 0),
            |rules| start(rules, 2, KeyRequest::Remove, 2),
            |rules| rules.on_process_change(HostId(2), &"b".into(), Time::ZERO),
        ];
        for interrupt in interruptions {
            let mut rules = KeyRules::default();
            start(&mut rules, 1, KeyRequest::Install, 2);
            interrupt(&mut rules);
            end(&mut rules, 1, 1);
            assert!(allows(&rules, &[1]));
        }
    }
}
