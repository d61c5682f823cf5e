//! Finds the addresses from which this host reaches its join targets.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start, or in the thread of a scan"
)]

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use villein_core::JoinTarget;

use crate::os::clock::Deadline;
use crate::os::names;

/// The way to a join target.
#[derive(Clone, Copy)]
pub(super) struct Path {
    pub(super) source: IpAddr,
    pub(super) target: IpAddr,
}

/// Returns the ways to the targets, in their order. With a `timeout`, all names are looked up at once,
/// and those that take longer are left out. Otherwise each is looked up when its turn comes.
pub(super) fn to(targets: &[JoinTarget], timeout: Option<Duration>) -> impl Iterator<Item = Path> {
    let deadline = timeout.map(Deadline::after);
    let lookups = Vec::from_iter(hosts(targets).map(|host| start_lookup(host, deadline)));
    lookups.into_iter().flat_map(|wait| wait()).filter_map(path)
}

/// Returns the ways to the targets that are IP addresses.
pub(super) fn to_ips(targets: &[JoinTarget]) -> impl Iterator<Item = Path> {
    hosts(targets).filter_map(|host| path(host.parse().ok()?))
}

fn hosts(targets: &[JoinTarget]) -> impl Iterator<Item = String> {
    targets
        .iter()
        .flat_map(|it| it.host_and_port(1))
        .map(|(host, _)| host)
}

/// Returns the function that waits for the addresses of a host.
fn start_lookup(host: String, deadline: Option<Deadline>) -> Box<dyn FnOnce() -> Vec<IpAddr>> {
    let is_name = host.parse::<IpAddr>().is_err();
    let look_up = move || {
        let found = names::look_up(&host, 1).unwrap_or_default();
        found.iter().map(|addr| addr.ip()).collect()
    };
    let Some(deadline) = deadline.filter(|_| is_name) else {
        return Box::new(look_up);
    };
    // A lookup cannot be cancelled, so its thread may outlast the wait. If no thread starts, the name
    // counts as unresolved.
    let (sender, answer) = sync_channel(1);
    let _ = thread::Builder::new()
        .name("names".to_owned())
        .spawn(move || sender.send(look_up()));
    Box::new(move || {
        let left = deadline.remaining();
        answer.recv_timeout(left).unwrap_or_default()
    })
}

fn path(target: IpAddr) -> Option<Path> {
    let target = target.to_canonical();
    let source = source_towards(target)?;
    Some(Path { source, target })
}

/// Returns the source address of packets to `target`. Connecting a UDP socket sends nothing.
pub(super) fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match target {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = mio::net::UdpSocket::bind((any, 0).into()).ok()?;
    socket.connect((target, 9).into()).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
