//! The tag `forget_after`, with which a member says that it will not return after a failure.
//!
//! Hosts of an autoscaling group vanish without a leave, and would be listed as failed for a day.
//! A lower `reconnect_timeout` would also forget the permanent hosts, so each member brings its own
//! limit (U-145). It travels as a tag, because HashiCorp's agents pass nothing else on.
//!
//! Every node applies the limit by itself: `serf/membership/reap.rs` forgets the member, and
//! `serf/contacts/former.rs` stops looking for it later.

use core::fmt;
use core::time::Duration;

use crate::base::go::duration;
use crate::base::go::quoted::GoQuoted;
use crate::base::types::Tags;

/// The key of the tag.
pub const TAG: &[u8] = b"forget_after";

/// Shorter values count as this one, which leaves time for the events about the failure.
const MIN: Duration = Duration::from_secs(10);

/// Returns the limit that a value of the tag stands for, or `None` if it is invalid.
pub fn parse(value: &[u8]) -> Option<Duration> {
    let nanos = duration::parse(str::from_utf8(value).ok()?.trim()).ok()?;
    Some(Duration::from_nanos(nanos.try_into().ok()?).max(MIN))
}

/// Returns the limit in these tags, if they have a valid one.
pub fn of(tags: &Tags) -> Option<Duration> {
    parse(tags.get(TAG)?)
}

/// Returns a configured timeout for a member with this limit.
pub(crate) fn shortened(timeout: Duration, limit: Option<Duration>) -> Duration {
    limit.map_or(timeout, |limit| limit.min(timeout))
}

/// Displays the warning about an invalid value.
pub struct Invalid<'a>(pub &'a [u8]);

impl fmt::Display for Invalid<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "'forget_after' has no effect, because {} is invalid: write a duration such as 90s, 2m or 1h",
            GoQuoted(self.0)
        )
    }
}
