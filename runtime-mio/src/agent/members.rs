//! Watches the member list, for `Agent::watch_members`.
//!
//! The program wants a new list whenever the members change. But the list is built in the driver's
//! thread, and a large cluster changes all the time. So a [`Watch`] pauses after each list, and sends
//! one only if it differs from the last in something that the program can see.

use std::time::Duration;

use villein_core::{MemberView, Node, Time};

use crate::agent::events::{Member, is_suspected};
use crate::agent::feed::{Feed, Sender, feed};
use crate::driver::controls::{Control, Controls, NextCall, Observer};

/// The pause between two lists of a watch, per member. Building a list takes about a tenth of that,
/// so constant changes in a large cluster cannot keep the agent busy.
const WATCH_PAUSE: Duration = Duration::from_micros(20);

/// The driver's side of a watch. It ends when the program drops the feed.
struct Watch {
    sender: Sender<Vec<Member>>,
    /// The last list that was built.
    members: Vec<MemberView>,
    /// The revision of the member table for that list. `None` before the first one.
    revision: Option<u64>,
    paused_until: Time,
}

/// Starts a watch, and returns its feed.
pub(super) fn watch(controls: &Controls) -> Feed<Vec<Member>> {
    let (sender, feed) = feed(controls.simulation(), None);
    let watch = Watch {
        sender,
        members: Vec::new(),
        revision: None,
        paused_until: Time::ZERO,
    };
    controls.notify(Control::Observe(Box::new(watch)));
    feed
}

impl Observer for Watch {
    fn observe(&mut self, node: &Node, now: Time) -> NextCall {
        if self.revision != Some(node.revision()) {
            if now < self.paused_until {
                return NextCall::OnChangeOrAt(self.paused_until);
            }
            self.update(node, now);
        }
        if self.sender.is_read() {
            NextCall::OnChange
        } else {
            NextCall::Never
        }
    }
}

impl Watch {
    fn update(&mut self, node: &Node, now: Time) {
        let members = node.members();
        // The revision also changes with details that a `Member` lacks.
        if !look_the_same(&members, &self.members) {
            self.sender
                .replace(members.iter().map(Member::listed).collect());
        }
        self.paused_until = now + WATCH_PAUSE * members.len() as u32;
        self.members = members;
        self.revision = Some(node.revision());
    }
}

/// Returns `true` if a program could not tell two lists apart.
fn look_the_same(new: &[MemberView], old: &[MemberView]) -> bool {
    new.len() == old.len()
        && new
            .iter()
            .zip(old)
            .all(|(new, old)| new.info == old.info && is_suspected(new) == is_suspected(old))
}
