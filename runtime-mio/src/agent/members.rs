//! Watches the member list.

use std::time::Duration;

use villein_core::{MemberView, Time};

use crate::agent::events::{Member, is_suspected};
use crate::agent::feed::{Feed, feed};
use crate::driver::controls::{Control, Controls};

/// The pause between two lists of a watch, per member. Building a list takes about a tenth of that,
/// so constant changes in a large cluster cannot keep the agent busy.
const WATCH_PAUSE: Duration = Duration::from_micros(20);

pub(super) fn watch(controls: &Controls) -> Feed<Vec<Member>> {
    let (sender, feed) = feed(controls.simulation(), None);
    let (mut known, mut revision, mut not_before) = (Vec::new(), None, Time::ZERO);
    controls.notify(Control::Observe(Box::new(move |node, now| {
        if revision != Some(node.revision()) {
            if now < not_before {
                return Some(not_before);
            }
            // The revision also changes with details that a `Member` lacks.
            let members = node.members();
            let is_same = |(one, other): (&MemberView, &MemberView)| {
                one.info == other.info && is_suspected(one) == is_suspected(other)
            };
            if members.len() != known.len() || !members.iter().zip(&known).all(is_same) {
                sender.replace(members.iter().map(Member::listed).collect());
            }
            not_before = now + WATCH_PAUSE * members.len() as u32;
            (known, revision) = (members, Some(node.revision()));
        }
        sender.is_read().then_some(Time::MAX)
    })));
    feed
}
