//! The state machine of a rotation.
//!
//! A member cannot read packets under a key that it lacks, so a wrong order splits the cluster:
//!
//! 1. Install the new key, until every member has saved it.
//! 2. Stop if a member is failed, because it would return without the key.
//! 3. Make it the primary key, until every member encrypts with it.
//! 4. Wait for `grace`, and remove all other keys, unless a failed member may still use one.
//! 5. Fail if a member has failed or vanished meanwhile, because it may keep an old key. If all live
//!    members had only the new key at the start, only warn: configuration management repeats the
//!    command while hosts are down.
//!
//! Nothing is stored. Each step asks the members for their keys ([`KeyStatus`]) and does only what is
//! missing, so a rotation that was interrupted continues when it is started again.
//!
//! A status shows only the keys in memory, where a change applies even if it cannot be saved. But
//! each change writes the whole keyring file, and is confirmed only if that succeeds. So a step ends
//! only if all members have confirmed the last change, and the installation is never skipped.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;
use core::time::Duration;

use super::report::{Failure, Notice, Risk, Rotated, Step};
use super::roster::{Presence, Roster};
use super::status::{KeyReply, KeyStatus, KeyText};
use crate::api::event::Status;
use crate::api::open::Contact;
use crate::base::limits::KEYS_LISTED_MAX;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::wire::keyring::Key;

/// Delay before members that did not respond are asked again, and between two reads of the member list.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of keys in one pass of removals. A response has room for about 20 keys.
const KEYS_PER_PASS: usize = 32;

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
    Status(KeyStatus),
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
    /// Packets under the old key may still arrive.
    Grace {
        until: Time,
    },
    Removing(Pass),
}

struct Attempts {
    step: Step,
    began: Time,
    count: u32,
    last_notice: Option<Notice>,
}

/// One attempt to remove each of the keys that a status has shown.
struct Pass {
    keys: BTreeSet<KeyText>,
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
    /// The latest status, and the one at the end of the installation.
    status: KeyStatus,
    before_switch: KeyStatus,
    /// The reply to the last change that this rotation has sent.
    last_change: Option<KeyReply>,
    /// Whether all live members have answered the first status with only the new key.
    was_finished: Option<bool>,
    has_had_grace: bool,
    removed: BTreeSet<KeyText>,
    /// The absent hosts that a notice has named.
    named: BTreeSet<Name>,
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
        let mut notices = Vec::from_iter(has_no_live_target.then_some(Notice::NoLiveTarget));
        notices.push(Notice::Started {
            fingerprint: key.fingerprint(),
        });
        Ok(Self {
            key: key.to_base64().into_bytes(),
            timing,
            now: Time::ZERO,
            phase: Phase::Starting,
            roster: Roster::default(),
            status: KeyStatus::default(),
            before_switch: KeyStatus::default(),
            last_change: None,
            was_finished: None,
            has_had_grace: false,
            removed: BTreeSet::new(),
            named: BTreeSet::new(),
            notices,
        })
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
            Input::Status(mut status) => {
                for name in self.roster.with(Presence::Alive) {
                    status.expect(name);
                }
                self.was_finished
                    .get_or_insert_with(|| status.has_only(&self.key));
                self.status = status;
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

    fn advance(&mut self, event: Event) -> Result<Next, Failure> {
        match (mem::replace(&mut self.phase, Phase::Starting), event) {
            (Phase::Starting, _) => Ok(self.begin(Step::Install)),
            (Phase::Changing(attempts), Event::Status) => self.check_step(attempts),
            (Phase::Changing(attempts), Event::Tick) => Ok(self.attempt(attempts)),
            (phase @ Phase::Changing(_), Event::Changed) => Ok(Next::Ask(Request::Status, phase)),
            (Phase::Grace { until }, _) => self.wait_for_packets(until),
            (Phase::Removing(pass), Event::Status) => self.end_pass(pass),
            (Phase::Removing(pass), Event::Changed) => Ok(self.remove_next(pass)),
            (Phase::Removing(pass), Event::Tick) => self.begin_pass(pass.last_progress),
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
        if self.behind(step).is_empty() && self.status.error().is_none() && self.is_saved() {
            return match step {
                Step::Install => self.after_install(),
                Step::Switch => self.after_switch(),
                Step::Save => self.finish(),
            };
        }
        if attempts.count > 0 && self.now.since(attempts.began) >= self.timing.patience {
            let last_error = || self.last_change.as_ref()?.error.as_deref();
            return Err(Failure::Incomplete {
                step,
                members: self.remaining(step),
                error: self.status.error().or_else(last_error).map(Into::into),
                refusal: self.refusals().first().cloned(),
            });
        }
        if attempts.count > 0 {
            return Ok(Next::Wait(RETRY_DELAY, Phase::Changing(attempts)));
        }
        Ok(self.attempt(attempts))
    }

    fn attempt(&mut self, mut attempts: Attempts) -> Next {
        let step = attempts.step;
        let notice = match self.remaining(step).len() {
            0 => Notice::CheckingSaved,
            remaining => Notice::Changing {
                step,
                remaining,
                members: self.status.asked(),
            },
        };
        // Members refuse at once, so the same line would be printed every second.
        if attempts.last_notice.as_ref() != Some(&notice) || self.refusals().is_empty() {
            self.notices.push(notice.clone());
        }
        attempts.last_notice = Some(notice);
        attempts.count = attempts.count.saturating_add(1);
        let request = match step {
            Step::Install | Step::Save => Request::Install(self.key.clone()),
            Step::Switch => Request::Use(self.key.clone()),
        };
        Next::Ask(request, Phase::Changing(attempts))
    }

    /// Returns the members whose status does not show the effect of a step.
    fn behind(&self, step: Step) -> Vec<Name> {
        match step {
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
            self.name_absent();
        }
        self.before_switch = self.status.clone();
        Ok(self.begin(Step::Switch))
    }

    fn after_switch(&mut self) -> Result<Next, Failure> {
        if self.has_had_grace || self.status.others(&self.key).is_empty() {
            return self.begin_pass(self.now);
        }
        self.has_had_grace = true;
        if !self.timing.grace.is_zero() {
            self.notices.push(Notice::Grace(self.timing.grace));
        }
        self.wait_for_packets(self.now + self.timing.grace)
    }

    fn wait_for_packets(&mut self, until: Time) -> Result<Next, Failure> {
        if self.now < until {
            return Ok(Next::Wait(
                RETRY_DELAY.min(until.since(self.now)),
                Phase::Grace { until },
            ));
        }
        let missing = self.roster.with(Presence::Missing);
        check_none(
            missing.filter(|it| !self.status.covers(it)),
            Risk::UsesOldKey,
        )?;
        // A member that has returned during the wait may have missed the switch.
        if !self
            .roster
            .with(Presence::Alive)
            .all(|it| self.status.covers(it))
        {
            return Ok(self.begin(Step::Switch));
        }
        self.begin_pass(self.now)
    }

    /// Begins to remove the other keys, starting with the former primary key.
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
        let keys = self.status.others(&self.key);
        let mut by_use = Vec::from_iter(keys.iter().cloned());
        by_use.sort_by_cached_key(|it| Reverse(self.before_switch.usage(it)));
        by_use.truncate(KEYS_PER_PASS);
        Ok(self.remove_next(Pass {
            keys,
            untried: by_use.into(),
            last_progress,
        }))
    }

    fn remove_next(&mut self, mut pass: Pass) -> Next {
        let Some(key) = pass.untried.pop_front() else {
            return Next::Ask(Request::Status, Phase::Removing(pass));
        };
        self.notices.push(Notice::Removing {
            remaining: self.status.with(&key).len(),
            members: self.status.asked(),
        });
        Next::Ask(Request::Remove(key), Phase::Removing(pass))
    }

    fn end_pass(&mut self, pass: Pass) -> Result<Next, Failure> {
        let before = self.removed.len();
        let others = self.status.others(&self.key);
        self.removed.extend(pass.keys.difference(&others).cloned());
        let removed = self.removed.len();
        // The limit ends the rotation even if a member keeps inventing new keys.
        if (removed > before && removed <= KEYS_LISTED_MAX) || self.status.has_only(&self.key) {
            return self.begin_pass(self.now);
        }
        if self.now.since(pass.last_progress) + RETRY_DELAY >= self.timing.patience {
            let members = self.status.leftovers(&self.key);
            return Err(Failure::Leftovers { removed, members });
        }
        Ok(Next::Wait(RETRY_DELAY, Phase::Removing(pass)))
    }

    fn finish(&mut self) -> Result<Next, Failure> {
        match check_none(self.roster.with(Presence::Missing), Risk::KeepsOldKey) {
            Err(failure) if self.was_finished == Some(true) => {
                self.notices.push(Notice::Tolerated(failure));
            }
            result => result?,
        }
        if !self.removed.is_empty() {
            self.name_absent();
        }
        Ok(Next::Done(Rotated {
            members: self.status.asked(),
            removed: self.removed.len(),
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

    /// Names each host that the rotation goes on without, once.
    fn name_absent(&mut self) {
        let left = self.roster.with(Presence::Left);
        let left = Vec::from_iter(left.filter(|&it| self.named.insert(it.clone())).cloned());
        if !left.is_empty() {
            self.notices.push(Notice::NotRunning(left));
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
