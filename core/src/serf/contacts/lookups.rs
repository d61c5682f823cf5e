//! The lookups of host names that the driver has not answered yet.
//!
//! A name server can hang for many seconds. So each target has its own lookup, and nothing waits for
//! the lookup of another target. Retry-join and reconnects share that lookup, so that they do not
//! ask twice. A join command always asks anew, because the operator may just have fixed the name.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::io::{Host, Output, ResolveError, ResolveId};
use crate::base::types::{Addr, JoinTarget, TargetAddr};
use crate::state::ctx::Ctx;
use crate::state::owed::Owed;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Lookups {
    last_id: u64,
    shared: BTreeMap<JoinTarget, Lookup>,
}

/// A shared lookup, and what is done with its answer apart from storing it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Lookup {
    id: ResolveId,
    /// Most lookups repeat every few seconds, so only the periodic check of the seeds sets this.
    pub(super) logs_error: bool,
    /// An absent address to contact, unless the answer no longer lists it.
    pub(super) reconnects_to: Option<Addr>,
}

impl Lookups {
    /// Asks the driver for the addresses of a host name. The caller waits for the returned id.
    pub(super) fn ask(&mut self, ctx: &mut Ctx<'_>, name: String, port: u16) -> ResolveId {
        self.last_id = self.last_id.saturating_add(1);
        let id = ResolveId(self.last_id);
        let host = Box::new(Host { name, port });
        ctx.out.push(Output::Resolve { id, host });
        ctx.await_answer(Owed::Lookup(id));
        id
    }

    /// Starts the shared lookup of a target, unless it is running. Returns that lookup, or `None` if
    /// the target is not a name.
    pub(super) fn request(
        &mut self,
        ctx: &mut Ctx<'_>,
        target: &JoinTarget,
    ) -> Option<&mut Lookup> {
        if !self.is_running(target)
            && let TargetAddr::Host(name, port) = target.read(ctx.config.advertise.port())
        {
            let lookup = Lookup {
                id: self.ask(ctx, name, port),
                logs_error: false,
                reconnects_to: None,
            };
            self.shared.insert(target.clone(), lookup);
        }
        self.shared.get_mut(target)
    }

    pub(super) fn is_running(&self, target: &JoinTarget) -> bool {
        self.shared.contains_key(target)
    }

    /// Ends the shared lookup with this id, if there is one.
    pub(super) fn finish(&mut self, id: ResolveId) -> Option<(JoinTarget, Lookup)> {
        let (target, _) = self.shared.iter().find(|(_, lookup)| lookup.id == id)?;
        self.shared.remove_entry(&target.clone())
    }
}

/// The driver's answer to a lookup.
pub(super) type Resolved = Result<Box<[SocketAddr]>, ResolveError>;

/// Returns at least one address, or else the reason why the target has none.
pub(super) fn found_addrs(
    target: &JoinTarget,
    result: Resolved,
) -> Result<Box<[SocketAddr]>, String> {
    let (host, _) = target.host_and_port(0)?;
    let reason = match result {
        Ok(addrs) if !addrs.is_empty() => return Ok(addrs),
        Ok(_) => format!("lookup {host}: no such host"),
        Err(ResolveError(reason)) => reason,
    };
    // What looks like the host after a member's name may be the end of a secret.
    match reason.strip_prefix(&format!("lookup {host}")) {
        Some(rest) if target.is_shortened() => Err(format!("lookup {target}{rest}")),
        Some(_) | None => Err(reason),
    }
}
