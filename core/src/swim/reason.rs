//! Marks a `dead` message to say that the member's host refused connections.
//!
//! The mark lets every member tell its operator why the member failed, and saves it the search for
//! a relay (`verdict.rs`). memberlist's message has no field for a reason, so the mark is a suffix
//! of the accuser's name. HashiCorp's agents forward that name unchanged, and only compare it with
//! the member's name: if the two are equal, the message is a leave.
//!
//! Adding or removing the mark must never turn a failure into a leave, or a leave into a failure.

use crate::api::why::Reason;
use crate::base::limits;
use crate::base::types::Name;
use crate::wire::Accused;

const MARK: &[u8] = b" (refused)";

/// Adds the mark, unless the name gets too long or the message would become a leave.
pub(super) fn add_mark(accused: &mut Accused) {
    let marked = [accused.from.as_bytes(), MARK].concat();
    if marked.len() <= limits::NAME_BYTES_MAX && marked != accused.node.as_bytes() {
        accused.from = Name::new(marked);
    }
}

/// Removes the mark. Returns [`Reason::Refused`] if the message had it.
pub(super) fn take_mark(accused: &mut Accused) -> Option<Reason> {
    let accuser = accused.from.as_bytes().strip_suffix(MARK)?;
    // A real name may happen to end like the mark. Keep the suffix if removing it would leave an
    // empty name, or change whether the message is a leave.
    let is_leave = accused.from == accused.node;
    let would_become_leave = accuser == accused.node.as_bytes();
    if accuser.is_empty() || is_leave || would_become_leave {
        return None;
    }
    accused.from = Name::new(accuser);
    Some(Reason::Refused)
}
