//! The member list in a form that is cheap to take from a large cluster.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::api::event::Status;
use crate::base::identity::Identity;
use crate::base::types::{GossipAddr, Meta, Name, Versions};
use crate::node::{MemberView, Node};
use crate::state::members::Member;
use crate::wire::SwimState;

/// A member at the time of [`Node::shared_members`]. Unlike a [`MemberView`], it
/// shares its name and tags with the node.
#[derive(Clone, Debug)]
pub struct SharedMember {
    identity: Arc<Identity>,
    /// The status.
    pub status: Status,
    /// Its state in the failure detector. `None` if the failure detector has forgotten it.
    pub state: Option<SwimState>,
    /// Set if the member supports the native encoding.
    pub native: bool,
}

impl SharedMember {
    /// Returns the name.
    pub fn name(&self) -> &Name {
        &self.identity.name
    }

    /// Returns the gossip address, in its original byte form.
    pub fn addr(&self) -> GossipAddr {
        self.identity.addr
    }

    /// Returns the metadata, which contains the tags.
    pub fn meta(&self) -> &Meta {
        &self.identity.meta
    }

    /// Returns the protocol version bytes.
    pub fn versions(&self) -> Versions {
        self.identity.versions
    }
}

impl From<MemberView> for SharedMember {
    fn from(view: MemberView) -> Self {
        let identity = Identity {
            name: view.info.name,
            addr: view.info.addr,
            meta: view.info.meta,
            versions: view.info.versions,
        };
        Self {
            identity: Arc::new(identity),
            status: view.info.status,
            state: view.state,
            native: view.native,
        }
    }
}

impl Node {
    /// Returns all members that Serf lists, in no particular order.
    #[doc(hidden)]
    pub fn shared_members(&self) -> Vec<SharedMember> {
        let shared = |member: &Member| SharedMember {
            identity: Arc::clone(&member.identity),
            status: member.status,
            state: member.state(),
            native: member.supports_native(),
        };
        self.table.listed().map(shared).collect()
    }
}
