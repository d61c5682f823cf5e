//! Names the messages that travel in carriers (`transport/carrier.rs`), for the simulator's packet trace and checks.

use crate::api::io::Activity;
use crate::serf::transport::control::{Control, MemberControl};
use crate::serf::{run, why};
use crate::wire::{Message, Query, Received};

/// Returns a few words for the message in a query, if the query is a carrier.
pub fn carried_message(query: &Query) -> Option<&'static str> {
    if run::is_carrier(query) {
        return run::describe(query);
    }
    if *query.name == *why::CARRIER_NAME {
        return Some("link test");
    }
    if !Control::is_in(query) {
        return None;
    }
    let (_, control) = Control::read(query)?;
    Some(match control {
        Control::Poll { .. } => "poll",
        Control::Unseen { .. } => "query not seen",
        Control::Repeat { .. } => "repeated query",
        Control::Declined(_) => "query declined",
        Control::Ready { .. } => "response ready",
        Control::Fetch(_) => "fetch response",
        Control::Summary(_) => "event summary",
        Control::FetchRequest(_) => "fetch events",
        Control::Page(_) => "fetched events",
        Control::Check { .. } => "event check",
        Control::Reached(_) => "events confirmed",
        Control::Process { .. } => "process id",
        Control::Members(MemberControl::AskGone { .. }) => "fetch former members",
        Control::Members(MemberControl::Gone(_)) => "former members",
        Control::Members(MemberControl::WasFailed(_)) => "failure notice",
        Control::Members(MemberControl::AskRelease(_)) => "ask for release",
        Control::Members(MemberControl::Release(_)) => "release",
    })
}

/// Returns `true` if a datagram with these messages may be as large as Serf's: a lone broadcast, or a
/// test of `serf why`. The simulator and the fuzzer check that.
pub fn may_fill_lone_packet(activity: Activity, messages: &[Received]) -> bool {
    let is_test =
        |it: &Received| matches!(&it.message, Message::Serf(it) if why::payload(it).is_some());
    (activity == Activity::Gossip && messages.len() == 1) || messages.first().is_some_and(is_test)
}
