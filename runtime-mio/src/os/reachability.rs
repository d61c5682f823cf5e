//! Warns about an address that the other members probably cannot reach.
//!
//! In Docker Swarm and on Fly.io, the address with the default route is local to each host. An agent
//! that advertises it joins, and is then reported as failed. But the name that it joins lists all
//! members, and so also the address at which the others expect this one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use villein_core::JoinTarget;

use crate::os::address::{GOSSIP_PORT, is_link_local};
use crate::os::default_address::LOOKUP_TIMEOUT;
use crate::os::interfaces::{self, Interface};
use crate::os::paths;
use crate::os::resolve::Query;

/// The addresses of the join targets, as the agent's joins find them. So they cost no further lookup.
pub(crate) struct Listed {
    /// The latest answer for each host. `None` until its first lookup has ended.
    answers: BTreeMap<String, Option<BTreeSet<IpAddr>>>,
}

impl Listed {
    pub(crate) fn new(targets: &[JoinTarget]) -> Self {
        let mut answers = BTreeMap::new();
        for (host, _) in targets.iter().flat_map(|target| target.host_and_port(0)) {
            let literal = host.parse().ok().map(|ip| BTreeSet::from([ip]));
            answers.insert(host, literal);
        }
        Self { answers }
    }

    /// Stores an answer if `host` is a join target. Returns `true` if the warning may have become due.
    pub(crate) fn on_lookup(&mut self, host: &str, addrs: &[SocketAddr]) -> bool {
        let Some(answer) = self.answers.get_mut(host) else {
            return false;
        };
        let ips = BTreeSet::from_iter(addrs.iter().map(SocketAddr::ip));
        // A failed lookup keeps the last addresses.
        if answer
            .as_ref()
            .is_some_and(|last| ips.is_empty() || *last == ips)
        {
            return false;
        }
        *answer = Some(ips);
        self.is_complete()
    }

    fn is_complete(&self) -> bool {
        self.answers.values().all(Option::is_some)
    }

    /// Returns the warning for an agent that has `chosen` this address, once all targets have answered.
    pub(crate) fn warning(&self, chosen: SocketAddr, interfaces: &[Interface]) -> Option<String> {
        if !self.is_complete() {
            return None;
        }
        let listed = self.answers.values().flatten().flatten().copied();
        unlisted_warning(chosen, listed, interfaces)
    }
}

/// Returns the warning that an agent would log which has `chosen` this address. Blocks for the lookups.
pub fn check_chosen(chosen: SocketAddr, targets: &[JoinTarget]) -> Option<String> {
    let interfaces = interfaces::all();
    // A host with only one address needs no lookup.
    alternatives(chosen.ip(), &interfaces).next()?;
    // A command or a slow name may list the chosen address.
    if targets
        .iter()
        .any(|target| Query::of(target, 0) == Ok(Query::Command))
    {
        return None;
    }
    let answers: Vec<_> = paths::resolve_within(targets, LOOKUP_TIMEOUT).collect::<Option<_>>()?;
    unlisted_warning(chosen, answers.into_iter().flatten(), &interfaces)
}

/// Returns a warning if `bind` is a loopback address, and a target is another host. Blocks for the lookups.
pub fn check_bind(bind: IpAddr, targets: &[JoinTarget]) -> Option<String> {
    if !bind.to_canonical().is_loopback() {
        return None;
    }
    let interfaces = interfaces::all();
    let is_local = |ip: IpAddr| {
        ip.is_loopback() || ip.is_unspecified() || interfaces.iter().any(|own| own.ip == ip)
    };
    let answers = paths::resolve_within(targets, LOOKUP_TIMEOUT).flatten();
    let remote = answers.flatten().find(|ip| !is_local(ip.to_canonical()))?;
    Some(format!(
        "'bind': the join target {remote} is another host, which cannot reach the loopback address {bind}. Set -bind to 0.0.0.0, or to an address on the cluster's network"
    ))
}

/// Returns the other addresses that this host could advertise. One on the loopback interface usually
/// belongs to a load balancer, and many hosts have it.
fn alternatives(chosen: IpAddr, interfaces: &[Interface]) -> impl Iterator<Item = &Interface> {
    interfaces
        .iter()
        .filter(move |own| own.ip != chosen && !own.is_loopback && !is_link_local(own.ip))
}

/// Returns a warning if the join targets list another address of this host, but not the chosen one.
fn unlisted_warning(
    chosen: SocketAddr,
    listed: impl Iterator<Item = IpAddr>,
    interfaces: &[Interface],
) -> Option<String> {
    let listed = BTreeSet::from_iter(listed.map(|ip| ip.to_canonical()));
    let chosen_ip = chosen.ip().to_canonical();
    if listed.contains(&chosen_ip) {
        return None;
    }
    let Interface { ip, name, .. } =
        alternatives(chosen_ip, interfaces).find(|own| listed.contains(&own.ip))?;
    let value = match (ip, chosen.port()) {
        (IpAddr::V4(_), GOSSIP_PORT) => ip.to_string(),
        (IpAddr::V6(_), GOSSIP_PORT) => format!("[{ip}]"),
        (_, port) => SocketAddr::new(*ip, port).to_string(),
    };
    // One `-iface` suits all hosts, but it stands for the first address of the interface.
    let first = interfaces
        .iter()
        .find(|own| own.is_named(name) && !is_link_local(own.ip));
    let flags = if first.is_some_and(|first| first.ip == *ip) {
        format!("-iface={name} or -advertise={value}")
    } else {
        format!("-advertise={value}")
    };
    Some(format!(
        "This agent advertises {chosen_ip}, but its join targets list this host as {ip}. If other members cannot reach it, start it with {flags}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interfaces::tests::host;

    const HOST: &str =
        "lo 127.0.0.1/8, lo 10.9.9.9/32, eth0 10.0.0.1/24, eth1 172.18.0.2/16, eth1 fdaa::1/64";

    fn flags(listed: &Listed, port: u16) -> Option<String> {
        let warning = listed.warning(([172, 18, 0, 2], port).into(), &host(HOST))?;
        Some(warning.split_once("start it with ").unwrap().1.to_owned())
    }

    #[test]
    fn the_warning_names_a_flag_that_selects_the_listed_address() {
        for (targets, port, wanted) in [
            (
                "10.0.0.2 10.0.0.1",
                7946,
                Some("-iface=eth0 or -advertise=10.0.0.1"),
            ),
            ("fdaa::1", 7946, Some("-advertise=[fdaa::1]")),
            ("fdaa::1", 7000, Some("-advertise=[fdaa::1]:7000")),
            ("10.0.0.1 172.18.0.2", 7946, None),
            ("10.0.0.2 127.0.0.1 10.9.9.9", 7946, None),
        ] {
            let listed = Listed::new(&Vec::from_iter(targets.split(' ').map(JoinTarget::from)));
            assert_eq!(flags(&listed, port).as_deref(), wanted, "{targets}");
        }
    }

    #[test]
    fn a_slow_or_failing_name_may_list_the_chosen_address() {
        let mut listed = Listed::new(&["10.0.0.1".into(), "seeds".into()]);
        assert_eq!(flags(&listed, 1), None);
        for (answer, warns) in [("172.18.0.2:1", false), ("", false), ("10.0.0.2:1", true)] {
            listed.on_lookup("seeds", &Vec::from_iter(answer.parse()));
            assert_eq!(flags(&listed, 1).is_some(), warns, "{answer}");
        }
    }
}
