//! Finds the addresses from which this host reaches its join targets.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use villein_core::JoinTarget;

use crate::os::resolve::{Query, resolve_all};
use crate::os::sockets;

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
    queries(targets).filter_map(|query| match query {
        Query::Ip(addr) => Some(addr.ip()),
        Query::Name(..) | Query::Srv(..) | Query::Command => None,
    })
}

/// Looks up all names at once. Returns the addresses of each target, or `None` for one that takes longer.
pub(crate) fn resolve_within(
    targets: &[JoinTarget],
    timeout: Duration,
) -> impl Iterator<Item = Option<Vec<IpAddr>>> {
    resolve_all(queries(targets).collect(), timeout).map(|answer| {
        let addrs = answer?.unwrap_or_default();
        Some(addrs.iter().map(SocketAddr::ip).collect())
    })
}

fn queries(targets: &[JoinTarget]) -> impl Iterator<Item = Query> {
    // The port plays no part in a route.
    targets.iter().flat_map(|target| Query::of(target, 1))
}

/// Returns the source address of packets to `target`.
pub(super) fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let socket = sockets::connect_udp((target, 9).into()).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
