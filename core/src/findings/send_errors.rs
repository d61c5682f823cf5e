//! An agent's own send errors. They show where packets are lost, which no test of a link can.

use alloc::format;
use alloc::vec::Vec;

use super::advice::{self, Path};
use super::explanation::Explanation;
use super::facts::{Pair, Route};
use super::survey::{Link, Survey};
use super::words::names;
use crate::api::why::{Cause, SendError};

/// If most dead links of a finding have a send error, states that instead of what the pings have
/// shown, and replaces the guesses. `member` is the one that the finding blames.
pub(super) fn apply(
    survey: &Survey,
    cause: Cause,
    member: usize,
    text: Explanation,
) -> (Cause, Explanation) {
    let dead = |(from, to): Pair| survey.link(from, to).filter(|link| link.is_mute());
    let error_of = |pair: Pair| dead(pair).and_then(|link: &Link| link.send_error);
    let mut pairs = text.links();
    pairs.retain(|&pair| dead(pair).is_some());
    let mut pairs = Vec::from_iter(pairs.into_iter().map(|(a, b)| (a.min(b), a.max(b))));
    pairs.sort_unstable();
    pairs.dedup();
    let has_error = |&&(a, b): &&Pair| error_of((a, b)).is_some() || error_of((b, a)).is_some();
    if 2 * pairs.iter().filter(has_error).count() <= pairs.len() {
        return (cause, text);
    }
    let mut links = Vec::from_iter(pairs.iter().flat_map(|&(a, b)| [(a, b), (b, a)]));
    let mut text = text.without_observations();
    let mut first = None;
    // One sentence for each of the two most telling errors.
    for _ in 0..2 {
        let Some(error) = links.iter().filter_map(|&link| error_of(link)).min() else {
            break;
        };
        let same = links.extract_if(.., |link| error_of(*link) == Some(error));
        if let Some(route) = Route::take(survey, &mut same.collect()) {
            let (senders, receivers) = route.ends();
            let (from, to) = (names(survey, senders), names(survey, receivers));
            text = text.lead_with(format!("{from} cannot send to {to}: {error}."));
            first.get_or_insert((route, error));
        }
    }
    let Some((route, error)) = first else {
        return (cause, text);
    };
    let (senders, receivers) = route.ends();
    let Some(&(from, to)) = route.pairs().first() else {
        return (cause, text);
    };
    let is_ipv4 = |it: usize| survey.subjects[it].addr.ip().is_ipv4();
    let path = Path::new(survey, (from, to));
    let (cause, advice) = if is_ipv4(from) != is_ipv4(to)
        && matches!(error, SendError::AddressFamily | SendError::NoRoute)
    {
        (
            Cause::WrongAddress,
            path.cannot_send(SendError::AddressFamily),
        )
    } else if error == SendError::NoRoute
        && senders.len() > 1
        && receivers.len() == 1
        && !survey.is_reached(to)
    {
        // One wrong address is likelier than several missing routes.
        (
            Cause::WrongAddress,
            advice::wrong_address(&survey.subjects[to]),
        )
    } else if cause == Cause::HostDown && !senders.contains(&member) {
        // Nothing was sent to the member, so its silence says nothing about its host.
        (Cause::PartialLink, path.cannot_send(error))
    } else {
        (cause, path.cannot_send(error))
    };
    (cause, text.advise(advice))
}
