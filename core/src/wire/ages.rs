//! The encodings of the [`Age`]s of user events, in forms that other agents ignore.
//!
//! | Message | Where the ages are |
//! |---|---|
//! | A datagram | In nacks. Each has the lower bound of the run of events in front of it |
//! | An event on a stream | The lower bound follows the event, where decoders ignore it |
//! | A native push/pull | In the payloads of events of Lamport time 0, which no real event has (`native/push_pull.rs`) |
//! | A push/pull in memberlist's encoding | In the field `Ages`, because HashiCorp's agents accept that time |
//! | The page of a fetch | In fields of their own (`serf/events/fetch.rs`) |
//!
//! Each age is written as its lower bound and its *spread*, the distance to its upper bound. Rounding only
//! widens the bounds. Without an upper bound, the spread tells the slack. A datagram has no spread.
//!
//! The events of a datagram are in the order of their ages, oldest first, because Villein 0.2.7 applies a nack at
//! the end of a datagram to all of its events. Like HashiCorp's agent, it takes the other nacks for real ones,
//! which count only if their number is that of a running probe.
//!
//! Serf's push/pull lacks the coalesce flag of an event, so here that flag travels with the age.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Encoding, Message, Received, SerfMessage, UserEvent, memberlist, native};
use crate::base::age::{Age, SLACK_MIN};
use crate::base::types::SeqNo;

/// The unit of a spread, and of the lower bound in a datagram.
const STEP_MILLIS: u64 = 100;
/// The spread of an age without an upper bound, if its slack is below [`SLACK_MIN`]. That of an age with
/// one is one more than its number of steps.
const NO_UPPER_BOUND: u32 = 0;
/// Any other age without an upper bound adds this to the steps of its slack. Villein 0.2.7 reads that as a
/// bound of years, which it treats as none.
const SLACK_BASE: u32 = 1 << 31;
/// In a push/pull, the spread shares a number with the coalesce flag, which is 0 if unknown, 1 if unset and 2
/// if set. That usually saves a byte per event.
const FLAG_STATES: u64 = 3;

/// What a push/pull between Villein agents tells of an event, besides what Serf's does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) age: Age,
    pub(crate) coalesce: Option<bool>,
}

impl Details {
    pub(crate) const UNKNOWN: Self = Self {
        age: Age::UNKNOWN,
        coalesce: None,
    };
}

fn steps(count: u32) -> Duration {
    Duration::from_millis(u64::from(count).saturating_mul(STEP_MILLIS))
}

/// Returns the lower bound in milliseconds, and the spread.
pub(crate) fn split(age: Age) -> (u32, u32) {
    let millis = u32::try_from(age.min().as_millis()).unwrap_or(u32::MAX);
    let count = age.slack().as_millis().div_ceil(STEP_MILLIS.into());
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    let spread = if age.max().is_some() {
        count.saturating_add(1)
    } else if age.slack() >= SLACK_MIN {
        count.saturating_add(SLACK_BASE)
    } else {
        NO_UPPER_BOUND
    };
    (millis, spread)
}

/// Reverses [`split`].
pub(crate) fn join(millis: u32, spread: u32) -> Age {
    let min = Duration::from_millis(millis.into());
    if let Some(count) = spread.checked_sub(SLACK_BASE) {
        return Age::at_least(min).after(Duration::ZERO, steps(count));
    }
    let count = spread.checked_sub(1);
    Age::between(min, count.map(|it| min.saturating_add(steps(it))))
}

/// The lower bound of an age as a datagram tells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Steps(u32);

impl Steps {
    pub(crate) fn of(age: Age) -> Self {
        let count = age.min().as_millis().checked_div(STEP_MILLIS.into());
        Self(u32::try_from(count.unwrap_or(0)).unwrap_or(u32::MAX))
    }

    /// Returns the nack that goes behind a run of events with this age, unless it would tell nothing.
    pub(crate) fn nack(self) -> Option<Message> {
        (self.0 > 0).then_some(Message::Nack(SeqNo(self.0)))
    }

    pub(crate) fn encoded_nack(self, encoding: Encoding) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        encoding.encode(&self.nack()?, &mut bytes);
        Some(bytes)
    }
}

/// Gives a datagram's events their ages, and removes the nacks that have told them. A real nack is never
/// behind an event, because every agent sends it as the first message.
pub(super) fn take_from_datagram(messages: &mut Vec<Received>) {
    let is_event = |it: &Received| matches!(it.message, Message::Serf(SerfMessage::Event(_)));
    let Some(first_event) = messages.iter().position(is_event) else {
        return;
    };
    let mut age = Age::UNKNOWN;
    for received in messages.iter_mut().skip(first_event).rev() {
        if let Message::Nack(SeqNo(count)) = received.message {
            age = Age::at_least(steps(count));
        }
        received.age = age;
    }
    let is_nack = |it: &mut Received| matches!(it.message, Message::Nack(_));
    messages.extract_if(first_event.., is_nack).for_each(drop);
}

/// Encodes an event that is too large for a datagram, with its age.
pub(crate) fn for_stream(event: &UserEvent, age: Age) -> Vec<u8> {
    let mut bytes = memberlist::event(event);
    native::push(&Steps::of(age).0, &mut bytes);
    bytes
}

/// Returns the age in the result of [`for_stream`], from which `event` has been decoded.
pub(crate) fn of_stream(bytes: &[u8], event: &UserEvent) -> Age {
    let behind = bytes.strip_prefix(&*memberlist::event(event));
    let count = behind.and_then(|it| postcard::from_bytes(it).ok());
    Age::at_least(steps(count.unwrap_or(0)))
}

/// Encodes the `details` of a push/pull's events, one for each in their order.
pub(crate) fn for_push_pull(details: &[Details]) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut previous = 0;
    for &Details { age, coalesce } in details {
        // Events with adjacent Lamport times have similar ages, so the difference is short.
        let (millis, spread) = split(age);
        let difference = millis.wrapping_sub(previous).cast_signed();
        let flag = coalesce.map_or(0, |is_set| if is_set { 2 } else { 1 });
        let packed = u64::from(spread)
            .saturating_mul(FLAG_STATES)
            .saturating_add(flag);
        native::push(&(difference, packed), &mut encoded);
        previous = millis;
    }
    encoded
}

/// Decodes the details of a push/pull with `count` events. Returns `None` unless there is exactly one for
/// each, because an age must never go to the wrong event.
pub(crate) fn of_push_pull(mut encoded: &[u8], count: usize) -> Option<Vec<Details>> {
    let mut details = Vec::new();
    let mut millis = 0_u32;
    for _ in 0..count {
        let ((difference, packed), rest) = postcard::take_from_bytes::<(i32, u64)>(encoded).ok()?;
        encoded = rest;
        millis = millis.wrapping_add_signed(difference);
        let (spread, flag) = (packed / FLAG_STATES, packed % FLAG_STATES);
        details.push(Details {
            age: join(millis, u32::try_from(spread).ok()?),
            coalesce: (flag > 0).then_some(flag == 2),
        });
    }
    encoded.is_empty().then_some(details)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(min: u64, max: Option<u64>) -> Age {
        Age::between(Duration::from_millis(min), max.map(Duration::from_millis))
    }

    #[test]
    fn rounding_only_widens_the_bounds() {
        let (min, spread) = split(millis(150, Some(260)));
        assert_eq!(join(min, spread), millis(150, Some(350)));
        assert_eq!(Steps::of(millis(99, None)), Steps(0));
        assert_eq!(Steps::of(millis(199, None)), Steps(1));
    }

    #[test]
    fn a_slack_travels_in_a_spread_that_is_too_wide_for_an_upper_bound() {
        let with_slack = |slack| millis(150, None).after(Duration::ZERO, slack);
        assert_eq!(split(with_slack(SLACK_MIN / 2)), (150, NO_UPPER_BOUND));
        let (min, spread) = split(with_slack(SLACK_MIN));
        assert_eq!(join(min, spread), with_slack(SLACK_MIN));
        // This is how 0.2.7 reads it.
        assert_eq!(Age::FRESH.after(Duration::ZERO, steps(spread)).max(), None);
    }

    #[test]
    fn a_push_pull_has_details_for_each_event_or_for_none() {
        let details = |number: u64| Details {
            age: millis(5_000_000 - 1_000 * number, Some(5_000_000 - 1_000 * number)),
            coalesce: Some(number.is_multiple_of(2)),
        };
        let ages = Vec::from_iter((0..4_000).map(details).chain([Details::UNKNOWN]));
        let encoded = for_push_pull(&ages);
        assert!(encoded.len() < 3 * ages.len() + 8, "{}", encoded.len());
        assert_eq!(of_push_pull(&encoded, ages.len() - 1), None);
        assert_eq!(of_push_pull(&encoded, ages.len() + 1), None);
        assert_eq!(of_push_pull(&encoded, ages.len()), Some(ages));
    }
}
