//! Processes that come and go. Their links show that, so they are not judged.

use alloc::format;
use core::time::Duration;

use super::advice;
use super::case::Case;
use super::explanation::{Advice, Explanation};
use super::survey::{Link, Mark, RECENT, Subject, TESTS, may_be_crash};
use super::words::times;
use crate::api::event::Status;
use crate::api::why::{Cause, Reason};
use crate::base::time::About;
use crate::state::evidence::Tcp;

/// Number of restarts that are a loop, and the time after the last one for which it counts.
const LOOP_MIN: usize = 3;
const LOOP_KEPT: Duration = Duration::from_secs(60);
/// Time that a planned restart usually takes at most.
const RETURN_MAX: Duration = Duration::from_secs(8);

/// Explains the members that left recently, and the `named` one at any time.
pub(super) fn left(case: &mut Case<'_>, named: Option<usize>) {
    for member in case.open() {
        let subject = &case.survey.subjects[member];
        let is_gone = subject.status == Status::Leaving && !case.survey.is_reached(member);
        if subject.status != Status::Left && !is_gone {
            continue;
        }
        case.close(member);
        if subject.status_age > RECENT && named != Some(member) {
            continue;
        }
        let (name, age) = (&subject.name, About(subject.status_age));
        if subject.is_forced {
            let text = format!("{name} was removed {age} ago with 'serf force-leave'.");
            case.blame(Cause::ForceLeft, member, &[], text);
        } else {
            case.blame(
                Cause::Left,
                member,
                &[],
                format!("{name} left {age} ago, and announced that itself."),
            );
        }
    }
}

/// Finds the processes that end again and again without announcing it.
pub(super) fn restart_loops(case: &mut Case<'_>) {
    for member in case.open() {
        let subject = &case.survey.subjects[member];
        let Some(restarts) = subject.restarts.filter(|it| it.count >= LOOP_MIN) else {
            continue;
        };
        // An agent whose joins get no answer also repeats them, and a firewall also refuses.
        let has_answered = case.survey.about(member).any(Link::has_answered);
        let is_new_process = subject.own.map_or_else(
            || {
                has_answered
                    && (case.survey.marked(member, Mark::Outage) > 0
                        || has_ended(subject, LOOP_KEPT))
            },
            |own| own.uptime <= restarts.since_last.saturating_add(TESTS),
        );
        if restarts.since_last <= LOOP_KEPT && is_new_process {
            let text = format!(
                "{} keeps restarting: {} in {}, without a leave.",
                subject.name,
                times(restarts.count),
                About(restarts.since_first)
            );
            let causes = ["a liveness probe or a memory limit kills it", "it crashes"];
            let check = format!(
                "read how its processes end in the log of {}, such as 'journalctl -u serf'",
                subject.name
            );
            let text = Explanation::from(text).advise(Advice::new(&causes, &check));
            case.recall(Cause::RestartLoop, member, restarts.since_first, text);
            case.close(member);
        }
    }
}

/// Returns `true` if the member's last failure was `within` this time, and showed that no process ran.
fn has_ended(subject: &Subject, within: Duration) -> bool {
    let failure = subject.failure.as_ref();
    failure.is_some_and(|failure| failure.reason != Reason::Silent && failure.age <= within)
}

/// Finds the processes that have only just ended. They may be restarting.
pub(super) fn stopped(case: &mut Case<'_>) {
    let survey = case.survey;
    for member in case.open() {
        let (subject, links) = (&survey.subjects[member], survey.about(member));
        // The return of a member that gets no UDP goes unnoticed.
        let is_back = survey.is_reached(member) && subject.since_end.is_some_and(|age| age > TESTS);
        let is_announced = (subject.is_stopping && !is_back)
            || (subject.was_stopped() && subject.status_age <= TESTS);
        let has_answered = links.clone().any(Link::has_answered);
        let is_refused = |link: &Link| link.is_mute() && link.tcp == Some(Tcp::Refused);
        let is_gone = !survey.is_reached(member) && links.clone().any(is_refused);
        let is_going = 2 * links.clone().filter(|link| link.is_mute()).count()
            >= links.clone().count()
            && links.clone().any(is_refused)
            && links.clone().all(Link::has_answered);
        let what = if is_announced {
            "has announced that its agent stops, and has not returned yet"
        } else if subject
            .since_end
            .is_some_and(|age| age <= TESTS + RETURN_MAX)
            && links.clone().any(Link::has_gaps)
            && subject.status == Status::Alive
        {
            "has only just restarted, so its links are not judged"
        } else if (is_gone && has_answered) || is_going {
            "stopped answering during the test, and may be restarting"
        } else {
            continue;
        };
        undecided(case, member, what);
    }
}

fn undecided(case: &mut Case<'_>, member: usize, what: &str) {
    let name = case.survey.name(member);
    let text = format!("{name} {what}. Run 'serf why' again.");
    case.blame(Cause::Undecided, member, &[], text);
    case.close(member);
}

/// Finds the processes that are younger than their names, or than the tests.
pub(super) fn restarted(case: &mut Case<'_>) {
    let survey = case.survey;
    for member in case.open() {
        let subject = &survey.subjects[member];
        let uptime = subject.own.map(|own| own.uptime);
        // A process that is stalled begins its tests late, and may report an old uptime.
        let is_current = subject.links.iter().any(Option::is_some);
        let mut known = survey.about(member).map(|link| link.known_seconds);
        if let Some(uptime) = uptime.filter(|&uptime| uptime <= RECENT)
            && is_current
            && known.any(|seconds| seconds > uptime.as_secs())
        {
            let text = format!("{} was restarted {} ago.", subject.name, About(uptime));
            case.recall(Cause::Restarted, member, uptime, text);
        }
        // The others may have begun their tests before this process did.
        let links = survey.about(member);
        let is_new = match uptime.filter(|_| is_current) {
            Some(uptime) => uptime <= TESTS,
            // A join target that is no member has no age.
            None => {
                subject.status != Status::None
                    && subject.status_age <= TESTS
                    && (subject.failure.is_none() || has_ended(subject, RECENT))
            }
        };
        let outages = survey.marked(member, Mark::Outage);
        let has_outage = outages > 0 && 2 * outages >= links.clone().count();
        let has_begun_late = links.clone().all(Link::has_answered);
        if is_new && has_begun_late && links.clone().any(Link::has_gaps) {
            undecided(
                case,
                member,
                "has only just started, so its links are not judged",
            );
        } else if has_outage && !is_new && survey.is_reached(member) {
            let what = "did not answer for a moment during the test, perhaps because of a restart or packet loss";
            undecided(case, member, what);
        }
    }
}

/// Finds the members that are back after a crash. Their failure has run handlers all over the cluster,
/// so it is a fault even after the restart.
pub(super) fn crashed(case: &mut Case<'_>) {
    let survey = case.survey;
    for (member, subject) in survey.subjects.iter().enumerate() {
        let Some(failure) = subject.recent_failure() else {
            continue;
        };
        let is_planned = !may_be_crash(failure, subject.since_end);
        let is_loop = case.causes(member).any(|it| it == Cause::RestartLoop);
        if is_planned || is_loop || subject.status != Status::Alive || !survey.is_reached(member) {
            continue;
        }
        let name = &subject.name;
        let text = if subject.failed_before_start() {
            let summary = failure.summary();
            format!(
                "{name} is running again, but its previous process was reported as failed ({summary})."
            )
        } else if subject.own.is_none() && failure.reason != Reason::Silent {
            format!("{name} failed {failure} and is back.")
        } else {
            continue;
        };
        let text = Explanation::from(text).advise(advice::crashed(subject));
        case.recall(Cause::Crashed, member, failure.age, text);
    }
}
