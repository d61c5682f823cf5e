//! The mark with which a dead message says that the member's host refuses connections.
//!
//! The message has no field for a reason. So the mark follows the accuser's name, which all agents
//! forward and only compare with the member's name. No rule depends on it.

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

/// Removes the mark. Returns `true` if the message had it.
pub(super) fn take_mark(accused: &mut Accused) -> bool {
    let is_accuser = |name: &&[u8]| {
        !name.is_empty() && *name != accused.node.as_bytes() && accused.from != accused.node
    };
    let Some(name) = accused
        .from
        .as_bytes()
        .strip_suffix(MARK)
        .filter(is_accuser)
    else {
        return false;
    };
    accused.from = Name::new(name);
    true
}
