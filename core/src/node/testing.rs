//! States that the integration tests need, and that no input brings about.

use crate::base::types::Slot;
use crate::node::Node;

impl Node {
    /// Makes the node behave as if it had had its first push/pull, although it knows no member.
    #[doc(hidden)]
    pub fn assume_contact(&mut self) {
        self.serf.delivery().assume_contact();
    }

    /// Looks up a member that does not exist, as a bug in the core would.
    #[doc(hidden)]
    pub fn provoke_defect(&self) {
        self.table.entry(Slot(u32::MAX));
    }
}
