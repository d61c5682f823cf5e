//! What a part gets from the loop, and how its commands are answered.
//!
//! A part only reads the node, and never changes it directly. It lists commands in its [`Context`],
//! and the loop carries them out after the call. Each reply comes back with a [`Ticket`], which
//! says who waits for it.

use std::cell::Cell;
use std::net::SocketAddr;

use villein::internal::driver::context;
use villein_core::Reply;
use villein_core::internal::command::JoinErrors;

use crate::handlers::invocation::Invocation;
use crate::handlers::pipes::Tail;
use crate::rpc_protocol::Request;

/// What a part may use while the loop calls it.
pub(crate) type Context<'a> = context::Context<'a, Ticket>;

/// The purpose of a command, which decides who gets the reply.
#[derive(Debug)]
pub(crate) enum Ticket {
    /// The start-up join.
    Start,
    /// A signal that requested a leave.
    Signal,
    /// A configuration reload that sets the tags.
    Reload,
    /// An event handler that responds to a query.
    Handler(Response),
    /// The mDNS discovery, which joins these agents.
    Discovery(Vec<SocketAddr>),
    /// An RPC client.
    Client(Box<Pending>),
}

/// A response to a query, while it waits for the core's reply.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) invocation: Invocation,
    /// What to send instead if the response is too long.
    pub(crate) shorter: Option<Tail>,
}

/// A client's request that waits for the core.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) client: u64,
    /// The request's sequence number, which query records carry.
    pub(crate) seq: u64,
    pub(crate) request: Request,
    /// Set if the client has its reply, although the core's is still to come.
    pub(crate) is_confirmed: Cell<bool>,
}

/// Returns the reason if a join has reached nobody.
pub(crate) fn join_failure(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Joined {
            contacted: 0,
            errors,
        } => Some(JoinErrors(errors).to_string()),
        Reply::Failed(error) => Some(error.to_string()),
        _ => None,
    }
}
