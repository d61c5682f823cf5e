//! The state machine of a rotation.
//!
//! A member cannot read packets under a key that it lacks, so a wrong order splits the cluster:
//!
//! 1. Install the new key, until every member has saved it. If a keyring is full, first remove a key
//!    that no member uses. Stop if an agent has no keyring file, because it would restart with the old key.
//! 2. Stop if a member is failed, because it would return without the key. Wait for members that have
//!    just left without it, and then go back to 1. Also stop if no join target leads to a live member,
//!    because the cluster may be split. If there is nobody to wait for, that stops step 1 already.
//! 3. Make it the primary key, until every member encrypts with it.
//! 4. Wait for `grace`, and remove all other keys, unless a failed member may still use one. A member
//!    that has just left between 1 and 3 would return with the old primary key, so it is waited for too.
//! 5. Fail if a member has failed or vanished meanwhile, because it may keep an old key. If all live
//!    members had only the new key at the start, only warn: configuration management repeats the
//!    command while hosts are down.
//!
//! Nothing is stored. Each step asks the members for their keys ([`KeyStatus`]) and does only what is
//! missing, so a rotation that was interrupted continues when it is started again.
//!
//! A status shows only the keys in memory, where most changes apply even if they cannot be saved. But
//! each change writes the whole keyring file, and is confirmed only if that succeeds. So a step ends
//! only if all members have confirmed the last change, and the installation is never skipped.
//!
//! Invariants:
//! - Each change directly follows a status that shows no rival (`history.rs`).
//! - Except to make room, a key is removed only if each live or failed member has confirmed the switch.
//! - Hosts that the rotation goes on without are named before the change that can lock them out.
//! - All waits for restarts together take at most [`RESTART_WAIT_MAX`], or the patience if that is shorter.
//!
//! Limits:
//! - Step 2 waits for nobody if no switch is needed, even if an interrupted or parallel command has only just
//!   made the switch.
//! - The agent may have started after a host left (`node/absentees.rs`). If that was in about the last 30 s
//!   before the agent's join (`lan`), the wait counts from the join, even after a forced leave before or
//!   just after the join. A host that left earlier is only named, and only if it has no `forget_after` and a
//!   Villein peer still lists it as left.
//! - After a second restart, the agent names only the former members that it has kept (`serf/contacts/former.rs`).

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;
use core::time::Duration;

use super::history::History;
use super::report::{Failure, Notice, Risk, Rotated, Step};
use super::roster::{Presence, Roster};
use super::status::{KeyReply, KeyStatus, KeyText};
use crate::api::contact::Contact;
use crate::api::event::Status;
use crate::api::phrases::WithoutKeyringFile;
use crate::base::limits::{KEYS_LISTED_MAX, RESTART_WAIT_MAX};
use crate::base::time::Time;
use crate::base::types::Name;
use crate::node::Absentees;
use crate::wire::keyring::{Key, says_full};

/// Delay before members that did not respond are asked again, and between two reads of the member list.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of keys in one pass of removals. A response has room for about 17 keys.
const KEYS_PER_PASS: usize = 32;
/// A rotation that a failed member will stop adds no key to this many. Cron may repeat it for a day, and
/// HashiCorp's agent can crash when it lists more.
const MANY_KEYS: usize = 16;

/// The times that the operator has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Maximum time that a step waits for members that do not respond.
    pub patience: Duration,
    /// Time for which the old keys are kept after all members use the new one.
    pub grace: Duration,
}

impl Timing {
    /// The defaults of `serf keys -rotate`.
    pub const DEFAULT: Self = Self {
        patience: Duration::from_secs(60),
        grace: Duration::from_secs(10),
    };
}

/// An operation on all live members.
#[derive(Clone, PartialEq, Eq)]
pub enum Request {
    /// Lists the keys of each member.
    Status,
    /// Installs a key.
    Install(KeyText),
    /// Makes a key the primary one.
    Use(KeyText),
    /// Removes a key.
    Remove(KeyText),
}

/// What the driver must do next.
pub enum Action {
    /// Send a request to the agent.
    Ask(Request),
    /// Let this time pass.
    Wait(Duration),
    /// Report the result.
    End(Result<Rotated, Failure>),
}

/// The outcome of the last [`Action`].
pub enum Input {
    /// The rotation starts, or a wait has ended.
    Tick,
    /// The reply to [`Request::Status`].
    Status(KeyStatus, Absentees),
    /// The reply to another request.
    Changed(KeyReply),
    /// The agent has not passed the request on, for this reason.
    Refused(Vec<u8>),
}

/// An [`Input`] whose data has been recorded.
#[derive(Clone, Copy)]
enum Event {
    Tick,
    Status,
    Changed,
}

enum Phase {
    Starting,
    /// A step is repeated until all members have confirmed it.
    Changing(Attempts),
    /// A key is being removed from a full keyring.
    MakingRoom(Attempts),
    /// These members have left before they confirmed the step, and may be restarting.
    Awaiting(Absence),
    /// Packets under the old key may still arrive.
    Grace {
        until: Time,
    },
    Removing(Pass),
    /// The next status begins a pass.
    BetweenPasses {
        last_progress: Time,
    },
}

struct Absence {
    members: Vec<Name>,
    step: Step,
    began: Time,
    until: Time,
}

struct Attempts {
    step: Step,
    began: Time,
    count: u32,
    /// The pause after the last attempt. It was begun for another attempt, so it does not end the patience.
    pause: Duration,
    last_notice: Option<Notice>,
}

/// One attempt to remove each of the keys that a status has shown.
struct Pass {
    untried: VecDeque<KeyText>,

    /// The end of the last pass that has removed a key.
    last_progress: Time,
}

enum Next {
    Ask(Request, Phase),
    Wait(Duration, Phase),
    Done(Rotated),
}

/// A key rotation in progress.
pub struct Rotation {
    key: KeyText,
    timing: Timing,
    now: Time,
    phase: Phase,
    roster: Roster,
    history: History,
    absentees: Absentees,
    /// The time that is left for the waits for restarts.
    restart_wait: Duration,
    /// The latest status, and the one at the end of the installation.
    status: KeyStatus,
    before_switch: KeyStatus,
    /// The reply to the last change that this rotation has sent.
    last_change: Option<KeyReply>,
    /// Whether all live members have answered the first status with only the new key.
    was_finished: Option<bool>,
    has_had_grace: bool,
    /// The keys that this rotation has set out to remove.
    old_keys: BTreeSet<KeyText>,
    /// The most of them that were gone after a pass. A key seems to be gone while its member is silent.
    most_removed: usize,
    /// The absent hosts that a notice has named.
    named: BTreeSet<Name>,
    /// The embedded agents that a notice has named.
    named_embedded: BTreeSet<Name>,
    has_no_live_target: bool,
    notices: Vec<Notice>,
}

impl Rotation {
    /// Prepares a rotation through an agent with this `contact`, if that is known.
    ///
    /// # Errors
    /// Refuses an agent without contact. It may have forgotten all other members, and would then lock
    /// itself out.
    pub fn new(
        key: &Key,
        timing: Timing,
        contact: Option<Contact>,
        has_no_live_target: bool,
    ) -> Result<Self, Failure> {
        if let Some(contact @ (Contact::CutOff | Contact::Joining)) = contact {
            return Err(Failure::NoContact(contact));
        }
        let fingerprint = key.fingerprint();
        Ok(Self {
            key: key.to_base64().into_bytes(),
            timing,
            now: Time::ZERO,
            phase: Phase::Starting,
            roster: Roster::default(),
            history: History::default(),
            absentees: Absentees::default(),
            restart_wait: timing.patience.min(RESTART_WAIT_MAX),
            status: KeyStatus::default(),
            before_switch: KeyStatus::default(),
            last_change: None,
            was_finished: None,
            has_had_grace: false,
            old_keys: BTreeSet::new(),
            most_removed: 0,
            named: BTreeSet::new(),
            named_embedded: BTreeSet::new(),
            has_no_live_target,
            notices: [Notice::Started { fingerprint }].into(),
        })
    }

    /// Returns `true` until [`Self::on_live_target`], if the agent had no live join target at the start.
    pub const fn awaits_target(&self) -> bool {
        self.has_no_live_target
    }

    /// Records that a live member is at one of the agent's join targets again.
    pub const fn on_live_target(&mut self) {
        self.has_no_live_target = false;
    }

    /// Returns what to tell the operator, and what to do then. `members` is the agent's member list,
    /// which the driver must have read after the last action.
    pub fn handle(
        &mut self,
        now: Time,
        input: Input,
        members: Vec<(Name, Status)>,
    ) -> (Vec<Notice>, Action) {
        self.now = now;
        self.roster.update(members);
        let action = match self.record(input).and_then(|event| self.advance(event)) {
            Ok(Next::Ask(request, phase)) => {
                self.phase = phase;
                Action::Ask(request)
            }
            Ok(Next::Wait(time, phase)) => {
                self.phase = phase;
                Action::Wait(time)
            }
            Ok(Next::Done(rotated)) => Action::End(Ok(rotated)),
            Err(failure) => Action::End(Err(failure)),
        };
        (mem::take(&mut self.notices), action)
    }

    fn record(&mut self, input: Input) -> Result<Event, Failure> {
        match input {
            Input::Tick => Ok(Event::Tick),
            Input::Status(mut status, absentees) => {
                for name in self.roster.with(Presence::Alive) {
                    status.expect(name);
                }
                if self.was_finished.is_none() {
                    self.on_first_status(&status)?;
                }
                if let Some((member, sign)) = self.history.on_status(&status, &self.key) {
                    return Err(Failure::Rival {
                        member,
                        sign,
                        primaries: status.primaries(),
                        members: status.asked(),
                    });
                }
                for (name, _) in &absentees.just_left {
                    self.roster.add_left(name);
                }
                self.status = status;
                self.absentees = absentees;
                Ok(Event::Status)
            }
            Input::Changed(reply) => {
                if reply.messages != self.refusals() {
                    let messages = reply.messages.iter().cloned();
                    self.notices
                        .extend(messages.map(|(name, text)| Notice::Message(name, text)));
                }
                self.last_change = Some(reply);
                Ok(Event::Changed)
            }
            // A reported key may be invalid.
            Input::Refused(why) if matches!(self.phase, Phase::Removing(_)) => {
                self.notices.push(Notice::Refused(why));
                Ok(Event::Changed)
            }
            Input::Refused(why) => Err(Failure::Refused(why)),
        }
    }

    fn on_first_status(&mut self, status: &KeyStatus) -> Result<(), Failure> {
        self.was_finished = Some(status.has_only(&self.key));
        if status.with(&self.key).is_empty() && status.most_keys() >= MANY_KEYS {
            check_none(self.roster.with(Presence::Missing), Risk::UsesAnyKey)?;
        }
        Ok(())
    }

    fn advance(&mut self, event: Event) -> Result<Next, Failure> {
        match (mem::replace(&mut self.phase, Phase::Starting), event) {
            (Phase::Starting, _) => Ok(self.begin(Step::Install)),
            (Phase::Changing(attempts), Event::Status) => self.check_step(attempts),
            (Phase::Changing(attempts), Event::Changed) => Ok(self.after_attempt(attempts)),
            (Phase::MakingRoom(attempts), _) => {
                self.last_change = None;
                Ok(Next::Ask(Request::Status, Phase::Changing(attempts)))
            }
            (Phase::Awaiting(absence), _) => Ok(self.wait_for_restarts(absence)),
            (Phase::Grace { until }, _) => Ok(self.wait_for_packets(until)),
            (Phase::Removing(pass), Event::Status) => self.remove_next(pass),
            (Phase::BetweenPasses { last_progress }, Event::Status) => {
                self.begin_pass(last_progress)
            }
            (phase, Event::Tick | Event::Changed) => Ok(Next::Ask(Request::Status, phase)),
        }
    }

    const fn begin(&self, step: Step) -> Next {
        Next::Ask(Request::Status, Phase::Changing(self.attempts(step)))
    }

    const fn attempts(&self, step: Step) -> Attempts {
        Attempts {
            step,
            began: self.now,
            count: 0,
            pause: Duration::ZERO,
            last_notice: None,
        }
    }

    /// Repeats a step until no member is missing and all have confirmed it, or until the patience
    /// ends after at least one attempt.
    fn check_step(&mut self, attempts: Attempts) -> Result<Next, Failure> {
        let step = attempts.step;
        if self.status.is_unencrypted() {
            return Err(Failure::Unencrypted);
        }
        if step == Step::Install {
            self.check_lockouts()?;
        }
        if self.behind(step).is_empty() && self.status.error().is_none() && self.is_saved() {
            self.history.on_confirmed(step, &self.status, &self.key);
            return match step {
                Step::Install => self.after_install(),
                Step::Switch => self.after_switch(),
                Step::Save => self.finish(),
            };
        }
        // Even without patience, room is made once, and one attempt follows that.
        if (attempts.count == 1 || self.has_patience(&attempts))
            && let Some(key) = self.key_to_evict()?
        {
            self.notices.push(Notice::MakingRoom);
            self.old_keys.insert(key.clone());
            return Ok(Next::Ask(Request::Remove(key), Phase::MakingRoom(attempts)));
        }
        if attempts.count > 0 && self.last_change.is_some() && !self.has_patience(&attempts) {
            let last_error = || self.last_change.as_ref()?.error.as_deref();
            return Err(Failure::Incomplete {
                step,
                members: self.remaining(step),
                error: self.status.error().or_else(last_error).map(Into::into),
                refusal: self.refusals().first().cloned(),
            });
        }
        Ok(self.attempt(attempts))
    }

    /// Refuses to go on if hosts that are running well would be locked out. A command that has nothing left to
    /// change passes, because configuration management repeats it.
    fn check_lockouts(&mut self) -> Result<(), Failure> {
        // A target that has just left may be rebooting.
        if self.absentees.just_left.is_empty() {
            self.check_targets()?;
        }
        let agents = self.status.unsaved(WithoutKeyringFile::Agent, &self.key);
        if !agents.is_empty() {
            return Err(Failure::NoKeyringFile(agents));
        }
        let mut embedded = self.status.unsaved(WithoutKeyringFile::Embedded, &self.key);
        embedded.retain(|name| self.named_embedded.insert(name.clone()));
        if !embedded.is_empty() {
            self.notices.push(Notice::Embedded(embedded));
        }
        Ok(())
    }

    fn check_targets(&self) -> Result<(), Failure> {
        if self.has_no_live_target && !self.status.others(&self.key).is_empty() {
            return Err(Failure::NoLiveTarget);
        }
        Ok(())
    }

    /// Returns a key to remove if a keyring is full. Each rotation that a rival stops leaves one behind.
    fn key_to_evict(&self) -> Result<Option<KeyText>, Failure> {
        let Some((name, _)) = self.refusals().iter().find(|(_, it)| says_full(it)) else {
            return Ok(None);
        };
        // A failed or silent member may use any key.
        check_none(self.roster.with(Presence::Missing), Risk::UsesAnyKey)?;
        if self.status.answers().any(|(_, it)| it.keys().is_empty()) {
            return Ok(None);
        }
        Ok(self.status.spare_key(name, &self.key).cloned())
    }

    fn has_patience(&self, attempts: &Attempts) -> bool {
        self.now.since(attempts.began) < self.timing.patience.saturating_add(attempts.pause)
    }

    fn attempt(&mut self, mut attempts: Attempts) -> Next {
        let step = attempts.step;
        let notice = match self.remaining(step).len() {
            0 => Notice::CheckingSaved,
            remaining => Notice::Changing {
                step,
                remaining,
                members: self.status.asked().max(remaining as u64),
            },
        };
        // Without a silent member, the same line would be printed every second.
        let was_quick = self.is_saved() || !self.refusals().is_empty();
        if attempts.last_notice.as_ref() != Some(&notice) || !was_quick {
            self.notices.push(notice.clone());
        }
        attempts.last_notice = Some(notice);
        attempts.pause = Duration::ZERO;
        attempts.count = attempts.count.saturating_add(1);
        let request = match step {
            Step::Install | Step::Save => Request::Install(self.key.clone()),
            Step::Switch => Request::Use(self.key.clone()),
        };
        Next::Ask(request, Phase::Changing(attempts))
    }

    fn after_attempt(&mut self, mut attempts: Attempts) -> Next {
        // A reply does not name the members that have confirmed, but the last status was just before it.
        let asked = self.last_change.as_ref().map(|it| it.asked);
        if self.is_saved()
            && self.status.error().is_none()
            && asked == Some(self.status.answers().count() as u64)
        {
            self.history
                .on_confirmed(attempts.step, &self.status, &self.key);
        }
        // The pause comes before the status, because that must be fresh when the change is repeated.
        let may_repeat = !self.is_saved() || attempts.count > 1;
        if may_repeat && self.has_patience(&attempts) {
            attempts.pause = RETRY_DELAY;
            return Next::Wait(RETRY_DELAY, Phase::Changing(attempts));
        }
        Next::Ask(Request::Status, Phase::Changing(attempts))
    }

    /// Returns the members whose status does not show the effect of a step.
    fn behind(&self, step: Step) -> Vec<Name> {
        match step {
            // The agent has not asked the suspects that it does not list, but the switch would lock them out.
            Step::Install if !self.status.not_using(&self.key).is_empty() => {
                let lacking = self.status.lacking(&self.key, self.is_saved());
                [lacking, self.absentees.suspects.clone()].concat()
            }
            Step::Install | Step::Save => self.status.lacking(&self.key, self.is_saved()),
            Step::Switch => self.status.not_using(&self.key),
        }
    }

    /// Returns the members that are behind, or have refused the last change.
    fn remaining(&self, step: Step) -> Vec<Name> {
        let mut members = BTreeSet::from_iter(self.behind(step));
        members.extend(self.refusals().iter().map(|(name, _)| name.clone()));
        members.into_iter().collect()
    }

    fn after_install(&mut self) -> Result<Next, Failure> {
        if !self.status.not_using(&self.key).is_empty() {
            check_none(self.roster.with(Presence::Missing), Risk::LacksNewKey)?;
            if let Some(wait) = self.await_restarts(Step::Install) {
                return Ok(wait);
            }
            self.name_absent(Step::Install);
        }
        self.check_targets()?;
        self.before_switch = self.status.clone();
        self.check_step(self.attempts(Step::Switch))
    }

    /// Begins to wait for the members that have just left before `step`, if there are any and time remains.
    fn await_restarts(&mut self, step: Step) -> Option<Next> {
        let just_left = self.absentees.just_left.iter();
        let awaited = just_left.filter(|(name, _)| {
            self.roster.has_left(name) && self.history.missed_step(name) == Some(step)
        });
        let (mut members, ages): (Vec<Name>, Vec<Duration>) = awaited.cloned().unzip();
        let time = RESTART_WAIT_MAX
            .saturating_sub(ages.into_iter().min()?)
            .min(self.restart_wait);
        if time.is_zero() {
            return None;
        }
        members.sort();
        self.notices.push(Notice::Awaiting(members.clone(), time));
        Some(self.wait_for_restarts(Absence {
            members,
            step,
            began: self.now,
            until: self.now + time,
        }))
    }

    /// Repeats the step as soon as one member is back, because that member may leave again.
    fn wait_for_restarts(&mut self, absence: Absence) -> Next {
        if self.now < absence.until && absence.members.iter().all(|it| self.roster.has_left(it)) {
            return self.pause_until(absence.until, Phase::Awaiting(absence));
        }
        self.restart_wait = self
            .restart_wait
            .saturating_sub(self.now.since(absence.began));
        self.last_change = None;
        self.begin(absence.step)
    }

    /// Waits in short steps, so that the roster sees how members go.
    fn pause_until(&self, until: Time, phase: Phase) -> Next {
        Next::Wait(RETRY_DELAY.min(until.since(self.now)), phase)
    }

    fn after_switch(&mut self) -> Result<Next, Failure> {
        let grace = self.timing.grace;
        if self.has_had_grace || grace.is_zero() || self.status.others(&self.key).is_empty() {
            return self.begin_pass(self.now);
        }
        self.has_had_grace = true;
        self.notices.push(Notice::Grace(grace));
        Ok(self.wait_for_packets(self.now + grace))
    }

    fn wait_for_packets(&self, until: Time) -> Next {
        if self.now < until {
            return self.pause_until(until, Phase::Grace { until });
        }
        Next::Ask(
            Request::Status,
            Phase::BetweenPasses {
                last_progress: self.now,
            },
        )
    }

    /// Begins to remove the other keys, starting with the former primary key. The newest key comes
    /// last, because it may be that of a rival that a truncated list has hidden.
    ///
    /// A member may report invented keys that cannot be removed, so one failure does not stop the
    /// removal of other keys. Keys that do not fit into a member's response appear once earlier
    /// ones are removed, so the patience counts from the last pass that has removed a key.
    fn begin_pass(&mut self, last_progress: Time) -> Result<Next, Failure> {
        if self.status.has_only(&self.key) {
            return if self.is_saved() {
                self.finish()
            } else {
                Ok(self.begin(Step::Save))
            };
        }
        let mut keys = Vec::from_iter(self.status.others(&self.key));
        keys.sort_by_cached_key(|it| {
            (Reverse(self.before_switch.usage(it)), self.status.place(it))
        });
        keys.truncate(KEYS_PER_PASS);
        self.remove_next(Pass {
            untried: keys.into(),
            last_progress,
        })
    }

    fn remove_next(&mut self, mut pass: Pass) -> Result<Next, Failure> {
        // Another command with the same key may have removed some.
        pass.untried.retain(|it| !self.status.with(it).is_empty());
        let Some(key) = pass.untried.pop_front() else {
            return self.end_pass(&pass);
        };
        let may_use_it = |name: &Name| self.history.missed_step(name).is_some();
        let missing = self.roster.with(Presence::Missing);
        check_none(missing.filter(|it| may_use_it(it)), Risk::UsesOldKey)?;
        // A member that has joined or returned meanwhile may have missed the switch.
        if self.status.answers().any(|(name, _)| may_use_it(name)) {
            self.last_change = None;
            return self.check_step(self.attempts(Step::Switch));
        }
        if let Some(wait) = self.await_restarts(Step::Switch) {
            return Ok(wait);
        }
        self.name_absent(Step::Switch);
        self.notices.push(Notice::Removing {
            remaining: self.status.with(&key).len(),
            members: self.status.asked(),
        });
        self.old_keys.extend(self.status.others(&self.key));
        Ok(Next::Ask(Request::Remove(key), Phase::Removing(pass)))
    }

    fn end_pass(&mut self, pass: &Pass) -> Result<Next, Failure> {
        let removed = self.removed();
        // The limit ends the rotation even if a member keeps inventing new keys.
        let has_progress = removed > self.most_removed && removed <= KEYS_LISTED_MAX;
        self.most_removed = self.most_removed.max(removed);
        if has_progress || self.status.has_only(&self.key) {
            return self.begin_pass(self.now);
        }
        let last_progress = pass.last_progress;
        if self.now.since(last_progress) + RETRY_DELAY >= self.timing.patience {
            let members = self.status.leftovers(&self.key);
            return Err(Failure::Leftovers { removed, members });
        }
        Ok(Next::Wait(
            RETRY_DELAY,
            Phase::BetweenPasses { last_progress },
        ))
    }

    /// Returns the number of old keys that no member reports any more.
    fn removed(&self) -> usize {
        self.old_keys
            .difference(&self.status.others(&self.key))
            .count()
    }

    fn finish(&mut self) -> Result<Next, Failure> {
        match check_none(self.roster.with(Presence::Missing), Risk::KeepsOldKey) {
            Err(failure) if self.was_finished == Some(true) => {
                self.notices.push(Notice::Tolerated(failure));
            }
            result => result?,
        }
        if !self.old_keys.is_empty() {
            self.name_absent(Step::Switch);
            let left = self.roster.with(Presence::Left);
            let switched = Vec::from_iter(
                left.filter(|it| self.history.missed_step(it).is_none())
                    .cloned(),
            );
            if !switched.is_empty() {
                self.notices.push(Notice::MissedRemoval(switched));
            }
        }
        Ok(Next::Done(Rotated {
            members: self.status.asked(),
            removed: self.removed(),
        }))
    }

    /// Returns `true` if all members have confirmed the last change.
    fn is_saved(&self) -> bool {
        self.last_change
            .as_ref()
            .is_some_and(|it| it.error.is_none())
    }

    /// Returns the members that have reported an error for the last change, with their messages.
    fn refusals(&self) -> &[(Name, Vec<u8>)] {
        self.last_change.as_ref().map_or(&[], |it| &it.messages)
    }

    /// Names each absent host that has missed `step` or an earlier one, once.
    fn name_absent(&mut self, step: Step) {
        let mut is_new = |name: &&Name| self.named.insert((*name).clone());
        let has_missed = |name: &&Name| self.history.missed_step(name).is_some_and(|it| it <= step);
        let left = self.roster.with(Presence::Left).filter(has_missed);
        let left = Vec::from_iter(left.filter(&mut is_new).cloned());
        let unseen = Vec::from_iter(self.absentees.unseen.iter().filter(is_new).cloned());
        if !left.is_empty() {
            self.notices.push(Notice::NotRunning(left));
        }
        if !unseen.is_empty() {
            self.notices.push(Notice::Unseen(unseen));
        }
    }
}

fn check_none<'a>(missing: impl Iterator<Item = &'a Name>, risk: Risk) -> Result<(), Failure> {
    let members = Vec::from_iter(missing.cloned());
    if members.is_empty() {
        return Ok(());
    }
    Err(Failure::Missing(risk, members))
}
