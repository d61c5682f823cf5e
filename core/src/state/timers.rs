//! All timers of a node, ordered by deadline.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::deadline::{Activity, Deadline, TimerKind};
use crate::base::slot_map::SlotMap;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::timer::Timer;

type Key = (Time, u64);

/// The timers, ordered by deadline.
///
/// Timers with equal deadlines fire in the order in which they were armed. Arming a kind again
/// replaces its deadline.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Timers {
    /// Timers of kinds that exist once per node. Few are armed at a time, so a list is enough.
    few: Vec<(Key, Timer)>,
    /// Timers of numbered kinds, by activity and deadline. There may be thousands.
    queues: [SortedMap<Key, Timer>; Activity::COUNT],
    numbered: Numbered,
    stalled: [bool; Activity::COUNT],
    insertions: u64,
    /// The earliest timer that is not stalled. Cached, because every input reads it and few change
    /// it.
    first: Option<(Key, Timer)>,
}

/// The deadlines of the numbered timers. Only suspicions come in thousands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Numbered {
    suspicions: SlotMap<Key>,
    others: SortedMap<Timer, Key>,
}

impl Numbered {
    const fn len(&self) -> usize {
        self.suspicions.len().saturating_add(self.others.len())
    }

    fn get(&self, timer: Timer) -> Option<Key> {
        if let Timer::Suspicion(slot) = timer {
            return self.suspicions.get(slot).copied();
        }
        self.others.get(&timer).copied()
    }

    fn insert(&mut self, timer: Timer, key: Key) -> Option<Key> {
        if let Timer::Suspicion(slot) = timer {
            return self.suspicions.insert(slot, key);
        }
        self.others.insert(timer, key)
    }

    fn remove(&mut self, timer: Timer) -> Option<Key> {
        if let Timer::Suspicion(slot) = timer {
            return self.suspicions.remove(slot);
        }
        self.others.remove(&timer)
    }
}

impl Timers {
    /// Arms `timer` for `at`. Replaces an earlier deadline of the same kind.
    pub(crate) fn arm(&mut self, timer: Timer, at: Time) {
        let key = (at, self.insertions);
        self.insertions = self.insertions.wrapping_add(1);
        if timer.is_numbered() {
            if let Some(before) = self.numbered.insert(timer, key) {
                self.queue(timer.activity()).remove(&before);
            }
            self.queue(timer.activity()).insert(key, timer);
        } else if let Some(place) = self.few.iter_mut().find(|(_, armed)| *armed == timer) {
            place.0 = key;
        } else {
            self.few.push((key, timer));
        }
        if self.first.is_some_and(|(_, first)| first == timer) {
            self.first = self.find_first();
        } else if !self.is_stalled(timer.activity())
            && self.first.is_none_or(|(first, _)| key < first)
        {
            self.first = Some((key, timer));
        }
    }

    /// Arms `timer` unless it is armed already.
    pub(crate) fn arm_if_idle(&mut self, timer: Timer, at: Time) {
        if self.deadline(timer).is_none() {
            self.arm(timer, at);
        }
    }

    /// Disarms `timer`. Does nothing if it is not armed.
    pub(crate) fn disarm(&mut self, timer: Timer) {
        if timer.is_numbered() {
            let Some(key) = self.numbered.remove(timer) else {
                return;
            };
            self.queue(timer.activity()).remove(&key);
        } else {
            let Some(place) = self.few.iter().position(|&(_, armed)| armed == timer) else {
                return;
            };
            self.few.swap_remove(place);
        }
        if self.first.is_some_and(|(_, first)| first == timer) {
            self.first = self.find_first();
        }
    }

    /// Returns `true` if `timer` is armed.
    pub(crate) fn is_armed(&self, timer: Timer) -> bool {
        self.deadline(timer).is_some()
    }

    /// Returns the members whose suspicions have an armed timer, in slot order.
    pub(crate) fn suspicions(&self) -> impl Iterator<Item = Slot> {
        self.numbered.suspicions.slots()
    }

    /// Returns the deadline of `timer`, or `None` if it is not armed.
    pub(crate) fn deadline(&self, timer: Timer) -> Option<Time> {
        if timer.is_numbered() {
            return self.numbered.get(timer).map(|(at, _)| at);
        }
        self.few
            .iter()
            .find(|&&(_, armed)| armed == timer)
            .map(|&((at, _), _)| at)
    }

    /// Same as [`Self::deadline`] for a timer's public name. It searches all timers.
    pub(crate) fn deadline_of_kind(&self, kind: TimerKind) -> Option<Time> {
        let few = self.few.iter().map(|(key, timer)| (key, timer));
        let numbered = self.queues.iter().flat_map(SortedMap::iter);
        let (&(at, _), _) = few
            .chain(numbered)
            .find(|(_, timer)| timer.kind() == kind)?;
        Some(at)
    }

    /// Returns the earliest deadline that is not stalled.
    pub(crate) fn next(&self) -> Option<Deadline> {
        self.first.map(|((at, _), timer)| Deadline {
            at,
            why: timer.kind(),
            activity: timer.activity(),
        })
    }

    /// Returns the earliest deadline that has passed and is not stalled.
    pub(crate) fn first_due(&self, now: Time) -> Option<Time> {
        self.first.map(|((at, _), _)| at).filter(|&at| at <= now)
    }

    /// Removes and returns the earliest timer that is due at `now` and not stalled.
    pub(crate) fn pop_due(&mut self, now: Time) -> Option<Timer> {
        let ((at, _), timer) = self.first?;
        if at > now {
            return None;
        }
        self.disarm(timer);
        Some(timer)
    }

    /// Stalls the timers of `activity`. `Upkeep` cannot be stalled.
    pub(crate) fn stall(&mut self, activity: Activity) {
        if activity != Activity::Upkeep {
            *self.stalled_flag(activity) = true;
            self.first = self.find_first();
        }
    }

    /// Resumes the timers of `activity`.
    pub(crate) fn resume(&mut self, activity: Activity) {
        *self.stalled_flag(activity) = false;
        self.first = self.find_first();
    }

    /// Returns `true` if `activity` is stalled.
    pub(crate) fn is_stalled(&self, activity: Activity) -> bool {
        self.stalled
            .get(activity.index())
            .copied()
            .unwrap_or_default()
    }

    /// Returns the number of armed timers.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.few.len().saturating_add(self.numbered.len())
    }

    /// Checks the consistency of the index.
    ///
    /// # Errors
    /// Returns a description of the first inconsistency.
    pub(crate) fn check(&self) -> Result<(), alloc::string::String> {
        if self.first != self.find_first() {
            return Err(alloc::format!(
                "{:?} is held for the first timer, not {:?}",
                self.first,
                self.find_first()
            ));
        }
        let queued = self
            .queues
            .iter()
            .fold(0_usize, |sum, queue| sum.saturating_add(queue.len()));
        if queued != self.numbered.len() {
            return Err(alloc::format!(
                "{queued} timers are queued, {} are armed",
                self.numbered.len()
            ));
        }
        Ok(())
    }

    fn find_first(&self) -> Option<(Key, Timer)> {
        let mut first: Option<(&Key, &Timer)> = None;
        for (key, timer) in &self.few {
            if first.is_none_or(|(first, _)| key < first) && !self.is_stalled(timer.activity()) {
                first = Some((key, timer));
            }
        }
        if self.numbered.len() > 0 {
            for (queue, &stalled) in self.queues.iter().zip(&self.stalled) {
                if let Some((key, timer)) = queue.first_key_value()
                    && !stalled
                    && first.is_none_or(|(first, _)| key < first)
                {
                    first = Some((key, timer));
                }
            }
        }
        first.map(|(&key, &timer)| (key, timer))
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "Activity::index is below COUNT for every variant"
    )]
    fn queue(&mut self, activity: Activity) -> &mut SortedMap<Key, Timer> {
        &mut self.queues[activity.index()]
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "Activity::index is below COUNT for every variant"
    )]
    fn stalled_flag(&mut self, activity: Activity) -> &mut bool {
        &mut self.stalled[activity.index()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::from_millis(millis)
    }

    #[test]
    fn timers_fire_by_deadline_then_by_insertion() {
        let mut timers = Timers::default();
        timers.arm(Timer::Gossip, at(5));
        timers.arm(Timer::ProbeTick, at(5));
        timers.arm(Timer::Reap, at(4));
        assert_eq!(timers.pop_due(at(5)), Some(Timer::Reap));
        assert_eq!(timers.pop_due(at(5)), Some(Timer::Gossip));
        assert_eq!(timers.pop_due(at(5)), Some(Timer::ProbeTick));
        assert_eq!(timers.pop_due(at(5)), None);
    }

    #[test]
    fn arming_again_moves_the_deadline() {
        let mut timers = Timers::default();
        timers.arm(Timer::Gossip, at(5));
        timers.arm(Timer::Gossip, at(9));
        assert_eq!(timers.pop_due(at(8)), None);
        assert_eq!(timers.len(), 1);
        timers.arm_if_idle(Timer::Gossip, at(1));
        assert_eq!(timers.deadline(Timer::Gossip), Some(at(9)));
    }

    #[test]
    fn a_stalled_activity_holds_its_timers_and_no_others() {
        let mut timers = Timers::default();
        timers.arm(Timer::ProbeDeadline, at(1));
        timers.arm(Timer::Suspicion(Slot(3)), at(2));
        timers.stall(Activity::Probe);
        timers.stall(Activity::Upkeep);
        assert_eq!(
            timers.next().map(|next| next.why),
            Some(TimerKind::Suspicion(Slot(3)))
        );
        assert_eq!(timers.pop_due(at(9)), Some(Timer::Suspicion(Slot(3))));
        assert_eq!(timers.pop_due(at(9)), None);
        timers.resume(Activity::Probe);
        assert_eq!(timers.pop_due(at(9)), Some(Timer::ProbeDeadline));
    }
}
