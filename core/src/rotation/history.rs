//! What each member has shown and confirmed during a rotation, and the signs of a rival in that.
//!
//! Two rotations split a cluster if one removes the key that the other is switching to. There is no lock,
//! so a rotation stops when it meets a *rival*: a key that appears on a member, or a member that switches
//! away from the rotation's key.
//!
//! That is enough for new keys. A rotation removes only keys that were there before it installed its own.
//! If one of them is a rival's, that rival began earlier, and so sees this rotation's key appear. A truncated
//! list hides new keys, so there any switch to another key than the rotation's counts as a rival.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::report::{Sign, Step};
use super::status::{Answer, KeyStatus, KeyText};
use crate::base::types::Name;

#[derive(Default)]
pub(super) struct History {
    /// The last complete list of each member.
    keys: BTreeMap<Name, Vec<KeyText>>,
    /// The last known primary key of each member.
    primaries: BTreeMap<Name, KeyText>,
    /// The members that have saved the installation, and those that have saved the switch.
    installed: BTreeSet<Name>,
    switched: BTreeSet<Name>,
}

impl History {
    /// Records a status. Returns the first member on which a rival of `new_key` has been at work.
    pub(super) fn on_status(&mut self, status: &KeyStatus, new_key: &[u8]) -> Option<(Name, Sign)> {
        for (name, answer) in status.answers() {
            let Some(primary) = answer.keys().first() else {
                continue;
            };
            let is_truncated = matches!(answer, Answer::Truncated { .. });
            if let Some(before) = self.primaries.insert(name.clone(), primary.clone())
                && *primary != before
                && primary != new_key
                && (before == new_key || is_truncated)
            {
                return Some((name.clone(), Sign::SwitchedAway));
            }
            if let Some(before) = self.keys.get(name)
                && answer
                    .keys()
                    .iter()
                    .any(|it| it != new_key && !before.contains(it))
            {
                return Some((name.clone(), Sign::NewKey));
            }
            if let Answer::Keys(keys) = answer {
                self.keys.insert(name.clone(), keys.clone());
            }
        }
        None
    }

    /// Records that all members of a status have confirmed a step.
    pub(super) fn on_confirmed(&mut self, step: Step, status: &KeyStatus, new_key: &[u8]) {
        let names = || status.answers().map(|(name, _)| name.clone());
        self.installed.extend(names());
        if step == Step::Switch {
            self.primaries
                .extend(names().map(|name| (name, new_key.to_vec())));
            self.switched.extend(names());
        }
    }

    /// Returns the first step that a member has not confirmed.
    pub(super) fn missed_step(&self, name: &Name) -> Option<Step> {
        if !self.installed.contains(name) {
            Some(Step::Install)
        } else if !self.switched.contains(name) {
            Some(Step::Switch)
        } else {
            None
        }
    }
}
