//! Joins, and waits for changes of the member list.

use std::time::Duration;

use villein_core::{Command, JoinTarget, MemberView, Node, Reply, Status, Time};

use crate::agent::events::{Member, is_suspected};
use crate::agent::feed::{Feed, Pending, Sender, feed, pending};
use crate::agent::request::{Error, refusal, request};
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

pub(super) fn join(controls: &Controls, targets: Vec<JoinTarget>, replay: bool) -> Pending<u32> {
    request(controls, Command::Join { targets, replay }, |reply| {
        Some(join_outcome(reply).and_then(|outcome| match outcome {
            (0, Some(problems)) => Err(Error::Join(problems)),
            (contacted, _) => Ok(contacted),
        }))
    })
}

/// Waits for another live member. After the timeout, the join in `attempt` supplies the reason.
pub(super) fn joined(controls: &Controls, timeout: Duration, attempt: Command) -> Pending<()> {
    let (sender, pending) = pending(controls.simulation());
    let (mut waiter, mut deadline) = (Some((sender, attempt, controls.clone())), None);
    controls.notify(Control::Observe(Box::new(move |node, now| {
        let deadline = *deadline.get_or_insert(now + timeout);
        let is_alone = is_alone(node);
        if is_alone && now < deadline {
            return waiter.as_ref()?.0.is_read().then_some(deadline);
        }
        let (sender, attempt, controls) = waiter.take()?;
        if is_alone {
            join_once_more(&controls, attempt, sender);
        } else {
            sender.send(Ok(()));
        }
        None
    })));
    pending
}

/// A join also succeeds with the agent's own address, so the member list decides the result.
fn join_once_more(controls: &Controls, attempt: Command, sender: Sender<Result<(), Error>>) {
    let mut waiter = Some((sender, controls.clone()));
    request::<()>(controls, attempt, move |reply| {
        let error = match join_outcome(reply) {
            Ok((_, Some(problems))) => Error::Join(problems),
            Ok((_, None)) => Error::Join("no other member has been found".into()),
            Err(error) => error,
        };
        let (sender, controls) = waiter.take()?;
        controls.notify(Control::Look(Box::new(move |node, _| {
            sender.send(if is_alone(node) { Err(error) } else { Ok(()) });
        })));
        None
    });
}

fn is_alone(node: &Node) -> bool {
    let mut members = node.members().into_iter();
    !members.any(|it| it.info.status == Status::Alive && it.info.name != node.config().name)
}

/// Returns the number of targets that have answered, and the problems with the others.
fn join_outcome(reply: Reply) -> Result<(u32, Option<String>), Error> {
    let Reply::Joined { contacted, errors } = reply else {
        return Err(refusal(reply));
    };
    let problems = Vec::from_iter(errors.iter().map(ToString::to_string));
    Ok((contacted, (!errors.is_empty()).then(|| problems.join("; "))))
}
