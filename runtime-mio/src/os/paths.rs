//! Finds the addresses from which this host reaches its join targets.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start, or in the thread of a scan"
)]

use std::net::IpAddr;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein_core::JoinTarget;

use crate::os::clock::Deadline;
use crate::os::{names, sockets, threads};

/// The way to a join target.
#[derive(Clone, Copy)]
pub(super) struct Path {
    pub(super) source: IpAddr,
    pub(super) target: IpAddr,
}

/// Returns the ways to those of the addresses that have a route.
pub(super) fn to(targets: impl IntoIterator<Item = IpAddr>) -> impl Iterator<Item = Path> {
    targets.into_iter().filter_map(|target| {
        let target = target.to_canonical();
        let source = source_towards(target)?;
        Some(Path { source, target })
    })
}

/// Returns the targets that are IP addresses.
pub(super) fn literal(targets: &[JoinTarget]) -> impl Iterator<Item = IpAddr> {
    hosts(targets).filter_map(|host| host.parse().ok())
}

/// Returns the addresses of the targets, and looks their names up as it goes.
pub(super) fn resolve(targets: &[JoinTarget]) -> impl Iterator<Item = IpAddr> {
    hosts(targets).flat_map(|host| look_up(&host))
}

/// Looks up all names at once. Returns the addresses of each target, or `None` for one that takes longer.
pub(crate) fn resolve_within(
    targets: &[JoinTarget],
    timeout: Duration,
) -> impl Iterator<Item = Option<Vec<IpAddr>>> {
    let deadline = Deadline::after(timeout);
    let start = |host: String| {
        let (sender, answer) = sync_channel(1);
        match host.parse() {
            Ok(ip) => _ = sender.send(vec![ip]),
            // A lookup cannot be cancelled, so its thread may outlast the wait. If no thread starts,
            // there is no answer either.
            Err(_) => {
                let work = move || _ = sender.send(look_up(&host));
                _ = threads::spawn("names", names::STACK_BYTES, work);
            }
        }
        answer
    };
    let answers = Vec::from_iter(hosts(targets).map(start));
    answers
        .into_iter()
        .map(move |it| it.recv_timeout(deadline.remaining()).ok())
}

fn hosts(targets: &[JoinTarget]) -> impl Iterator<Item = String> {
    targets
        .iter()
        .flat_map(|it| it.host_and_port(1))
        .map(|(host, _)| host)
}

fn look_up(host: &str) -> Vec<IpAddr> {
    let found = match JoinTarget::service(host) {
        Some(name) => super::srv::look_up(name, 0),
        None => names::look_up(host, 1),
    };
    found.iter().flatten().map(|addr| addr.ip()).collect()
}

/// Returns the source address of packets to `target`.
pub(super) fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let socket = sockets::connect_udp((target, 9).into()).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
