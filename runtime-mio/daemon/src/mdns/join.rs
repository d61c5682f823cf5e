//! Joins the agents found by multicast DNS.
//!
//! `discovery.rs` finds agents and chooses which to join next. This part turns its choices into requests
//! for the core, and reports each result back, so that failed addresses are tried again.

use std::net::SocketAddr;
use std::sync::Arc;

use mio::Waker;
use villein::internal::log::Logger;
use villein_core::internal::escape::Breaks;
use villein_core::{Command, JoinTarget, Level, Node, Reply, Time};

use crate::context::{Context, Ticket, join_failure};
use crate::error::StartError;
use crate::mdns::{Discovery, Found, MdnsOptions, concerns};

/// Joins the agents that the mDNS thread finds.
pub(crate) struct Joiner {
    discovery: Discovery,
}

impl Joiner {
    pub(crate) fn start(
        options: MdnsOptions,
        node: &Node,
        waker: &Arc<Waker>,
        logger: &mut Logger,
    ) -> Result<Self, StartError> {
        if let Some(interface) = &options.interface {
            logger.info(format_args!(
                "agent: Starting mDNS listener on interface {interface}"
            ));
        }
        let config = node.config();
        Discovery::start(options, &config.name, config.advertise.socket_addr(), waker)
            .map(|discovery| Self { discovery })
            .map_err(StartError::Mdns)
    }

    /// Receives the agents that were found and joins them, a few at a time.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        while let Ok(found) = self.discovery.found.try_recv() {
            match found {
                Found::Problem(problem) => {
                    context.logger.error(format_args!(
                        "agent.mdns: Failed to poll for new hosts: {problem}"
                    ));
                }
                Found::Hosts(found) => self.discovery.enqueue(found),
            }
        }
        // Do not start joins during a leave.
        while !context.has_requested_leave()
            && let Some(hosts) = self.discovery.next_join()
        {
            let targets = hosts
                .iter()
                .map(|addr| JoinTarget::from(addr.to_string().as_str()))
                .collect();
            context.command(Ticket::Discovery(hosts), Command::JoinDiscovered(targets));
        }
    }

    /// Announces the agent's new address.
    pub(crate) fn on_moved(&mut self, context: &Context<'_>) {
        let addr = context.node.config().advertise.socket_addr();
        self.discovery.move_to(addr);
    }

    /// Returns the current time if there are agents to join.
    pub(crate) fn deadline(&self, context: &Context<'_>) -> Option<Time> {
        if context.has_requested_leave() || !self.discovery.has_next_join() {
            return None;
        }
        Some(context.now)
    }

    /// Records the result of a join.
    pub(crate) fn on_joined(
        &mut self,
        context: &mut Context<'_>,
        hosts: &[SocketAddr],
        reply: &Reply,
    ) {
        self.discovery.joined(hosts, |host| match reply {
            Reply::Joined { contacted, errors } => {
                *contacted == 0 || errors.iter().any(|error| concerns(error, host))
            }
            _ => true,
        });
        if let Some(problem) = join_failure(reply) {
            let line = format_args!("agent.mdns: Failed to join: {problem}");
            context.logger.log_lines(Level::Err, Breaks::List, line);
        } else if let Reply::Joined { contacted, .. } = reply {
            context
                .logger
                .info(format_args!("agent.mdns: Joined {contacted} hosts"));
        }
    }
}
