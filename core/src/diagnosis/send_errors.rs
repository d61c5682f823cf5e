//! An agent's own send errors. They show where packets are lost, which no test of a link can.

use alloc::format;
use alloc::vec::Vec;

use super::advice::Path;
use super::explanation::Explanation;
use super::facts::{Pair, Route};
use super::survey::Survey;
use super::words::names;
use crate::api::why::{Cause, SendError};

/// If the senders of a finding's dead links cannot send on them, says that first, and replaces the
/// guesses. `member` is the one that the finding blames.
pub(super) fn apply(
    survey: &Survey,
    cause: Cause,
    member: usize,
    text: Explanation,
) -> (Cause, Explanation) {
    let error_of = |(from, to): Pair| survey.link(from, to).filter(|it| it.is_mute())?.send_error;
    let mut links = text.links();
    let Some(error) = links.iter().find_map(|&link| error_of(link)) else {
        return (cause, text);
    };
    let dead = links.iter().filter(|&&(from, to)| {
        let link = survey.link(from, to);
        link.is_some_and(|it| it.is_mute())
    });
    let mut dead = Vec::from_iter(dead.map(|&(from, to)| (from.min(to), from.max(to))));
    dead.sort_unstable();
    dead.dedup();
    links.retain(|&link| error_of(link) == Some(error));
    let is_unsent = |&&(a, b): &&Pair| links.contains(&(a, b)) || links.contains(&(b, a));
    let explains_most = 2 * dead.iter().filter(is_unsent).count() > dead.len();
    let Some(route) = Route::take(survey, &mut links) else {
        return (cause, text);
    };
    let (senders, receivers) = route.ends();
    let text = text.lead_with(format!(
        "{} cannot send to {}: {error}.",
        names(survey, senders),
        names(survey, receivers)
    ));
    let advice = route
        .pairs()
        .first()
        .and_then(|&link| Path::new(survey, link).cannot_send(error));
    // An agent with a wrong address causes such errors at all others.
    let has_address_fault = matches!(cause, Cause::WrongAddress | Cause::SameAddress);
    match advice.filter(|_| explains_most) {
        Some(_) if has_address_fault && error != SendError::AddressFamily => (cause, text),
        // Nothing was sent to the member, so its silence says nothing about its host.
        Some(advice) if cause == Cause::HostDown && !senders.contains(&member) => {
            (Cause::PartialLink, text.advise(advice))
        }
        Some(advice) => (cause, text.advise(advice)),
        None => (cause, text),
    }
}
