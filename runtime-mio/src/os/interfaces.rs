//! The host's network interfaces, and the choice of the address that an agent advertises by
//! default.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr};

use getifaddrs::{InterfaceFlags, getifaddrs};

use crate::os::sys;

/// An address of a network interface. An interface with several addresses appears once for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The name of the interface, such as `eth0`.
    pub name: String,
    /// Another name that selects it, such as `ethernet_32769` for `Ethernet` on Windows.
    pub alias: String,
    /// Number of the interface. `None` if it has just been removed.
    pub index: Option<u32>,
    /// The address.
    pub ip: IpAddr,
    /// Number of bits of the network's address.
    pub prefix: u32,
    /// Set if the interface is running.
    pub is_up: bool,
    /// Set if only this host can reach it.
    pub is_loopback: bool,
}

impl Interface {
    /// Returns `true` for its name and for its alias.
    pub fn is_named(&self, name: &str) -> bool {
        name == self.name || name == self.alias
    }
}

/// Returns the addresses of all interfaces, in the system's order.
pub fn all() -> Vec<Interface> {
    let found = getifaddrs().into_iter().flatten();
    let addresses = found.filter_map(|found| {
        let prefix = match found.address.netmask()? {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        Some(Interface {
            ip: found.address.ip_addr()?,
            prefix,
            name: sys::interface_name(&found).to_owned(),
            alias: found.name,
            index: found.index,
            is_up: found.flags.contains(sys::INTERFACE_UP),
            is_loopback: found.flags.contains(InterfaceFlags::LOOPBACK),
        })
    });
    addresses.collect()
}

/// The address that an agent advertises if neither `bind` nor `advertise` names one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultAddress {
    /// The address.
    pub ip: IpAddr,
    /// Its interface and why it was chosen, for example `eth0, which has the default route`.
    pub reason: String,
    /// Set if the default route is on its interface, so that other hosts probably reach the
    /// address.
    pub has_route: bool,
    /// Set if the default route is on another interface.
    pub is_doubtful: bool,
}

/// Returns the address to advertise if the agent listens on all addresses. Returns `None` if the
/// host has no private one.
///
/// HashiCorp's agent makes the same choice, so that a replaced agent keeps its address.
pub(crate) fn default_address() -> Option<DefaultAddress> {
    let interfaces = all();
    match sys::read_proc("net/route") {
        Some(routes) => choose(interfaces, &routes),
        None => {
            // Without /proc, ask the system which address it would send from.
            let source = default_source();
            let routed = interfaces.iter().find(|found| Some(found.ip) == source);
            let routed = routed.map(|found| found.name.clone());
            let routes = DefaultRoutes {
                via_gateway: routed.as_deref(),
                direct: None,
            };
            choose_by(interfaces, routes)
        }
    }
}

/// Returns the source address of packets that take the default route. Connecting a UDP socket sends
/// nothing, and no real network has this address (RFC 5737).
fn default_source() -> Option<IpAddr> {
    let socket = mio::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0).into()).ok()?;
    socket
        .connect((Ipv4Addr::new(203, 0, 113, 1), 9).into())
        .ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Chooses among the private addresses of interfaces that are up. The interface with the default
/// route comes first, then IPv4, then the largest network.
///
/// HashiCorp's Serf considers only default routes with a gateway, and breaks a tie by the system's
/// order. Here a tie goes to the interface with a default route without a gateway, and then to one
/// that is not loopback. `routes` is the content of /proc/net/route.
fn choose(interfaces: Vec<Interface>, routes: &str) -> Option<DefaultAddress> {
    let routes = DefaultRoutes {
        via_gateway: default_route(routes, true),
        direct: default_route(routes, false),
    };
    choose_by(interfaces, routes)
}

/// The interfaces of the default routes with and without a gateway.
#[derive(Clone, Copy)]
struct DefaultRoutes<'a> {
    via_gateway: Option<&'a str>,
    direct: Option<&'a str>,
}

/// Same as [`choose`], for routes that are known.
fn choose_by(interfaces: Vec<Interface>, routes: DefaultRoutes<'_>) -> Option<DefaultAddress> {
    let DefaultRoutes {
        via_gateway,
        direct,
    } = routes;
    let candidates: Vec<Interface> = interfaces
        .into_iter()
        .filter(|found| found.is_up && is_private(found.ip))
        .collect();
    let is_only = candidates.len() == 1;
    let has = |route: Option<&str>, found: &Interface| route == Some(found.name.as_str());
    let chosen = candidates.into_iter().min_by_key(|found| {
        (
            Reverse(has(via_gateway, found)),
            found.ip.is_ipv6(),
            found.prefix,
            Reverse(has(direct, found)),
            found.is_loopback,
        )
    })?;
    let has_route = has(via_gateway, &chosen) || has(direct, &chosen);
    let why = if has_route {
        "which has the default route"
    } else if is_only {
        "the only private address"
    } else {
        "the largest private network, because no private address is on the interface of the default route"
    };
    let is_doubtful = via_gateway.or(direct).is_some() && !has_route;
    Some(DefaultAddress {
        ip: chosen.ip,
        reason: format!("{}, {why}", chosen.name),
        has_route,
        is_doubtful,
    })
}

/// Returns the interface of the IPv4 default route with the lowest metric, among those with or
/// without a gateway.
fn default_route(routes: &str, has_gateway: bool) -> Option<&str> {
    const UP: u32 = 1;
    const GATEWAY: u32 = 2;
    const REJECT: u32 = 0x200;
    let wanted = if has_gateway { UP | GATEWAY } else { UP };
    let defaults = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", _, flags, _, _, metric, "00000000", ..] = fields[..] else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()? & (UP | GATEWAY | REJECT);
        if flags != wanted {
            return None;
        }
        Some((metric.parse::<u32>().ok()?, name))
    });
    defaults
        .min_by_key(|(metric, _)| *metric)
        .map(|(_, name)| name)
}

/// Returns `true` for addresses that upstream announces by default: those of RFC 6890 that routers
/// forward. Since upstream counts the whole of 2001::/16 among them, some global IPv6 addresses
/// belong to them, too.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let is_special = matches!(ip.octets(), [192, 88, 99, _] | [198, 18 | 19, ..]);
            ip.is_private() || is_shared(ip) || is_special
        }
        IpAddr::V6(ip) => match ip.segments() {
            [0x2001, 0x0db8, ..] | [0x2001, 0x0010..=0x001f, ..] => false,
            [0x2001 | 0x2002, ..] | [0x0100, 0, 0, 0, ..] | [0x0064, 0xff9b, 0, 0, 0, 0, ..] => {
                true
            }
            _ => ip.is_unique_local(),
        },
    }
}

/// Returns `true` for 100.64.0.0/10, the shared address space of carriers.
pub(crate) const fn is_shared(ip: Ipv4Addr) -> bool {
    matches!(ip.octets(), [100, 64..=127, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str =
        "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
    /// A default route through a gateway, and one without.
    const GATEWAY: &str = "0003";
    const DIRECT: &str = "0001";

    fn routes(defaults: &[(&str, &str, u32)]) -> String {
        let line = |(name, flags, metric): &(&str, &str, u32)| {
            format!("{name}\t00000000\t0100000A\t{flags}\t0\t0\t{metric}\t00000000\t0\t0\t0\n")
        };
        let connected = "eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        [HEAD.to_owned(), connected.to_owned()]
            .into_iter()
            .chain(defaults.iter().map(line))
            .collect()
    }

    /// Reads `NAME ADDRESS/PREFIX`, with `!` before the name of an interface that is down.
    fn host(text: &str) -> Vec<Interface> {
        let read = |(index, line): (usize, &str)| {
            let (name, address) = line.trim().split_once(' ').expect("a name and an address");
            let (ip, prefix) = address.split_once('/').expect("a prefix");
            Interface {
                name: name.trim_start_matches('!').to_owned(),
                alias: String::new(),
                index: Some(index as u32),
                ip: ip.parse().expect("an address"),
                prefix: prefix.parse().expect("a number"),
                is_up: !name.starts_with('!'),
                is_loopback: name == "lo",
            }
        };
        text.split(',').enumerate().map(read).collect()
    }

    #[track_caller]
    fn check(interfaces: &str, defaults: &[(&str, &str, u32)], want: &str) {
        let chosen = choose(host(interfaces), &routes(defaults));
        assert_eq!(
            chosen.map_or_else(String::new, |chosen| chosen.ip.to_string()),
            want,
            "{interfaces} {defaults:?}"
        );
    }

    #[test]
    fn the_interface_with_the_default_route_is_announced() {
        let bridge = "lo 127.0.0.1/8, virbr0 192.168.122.1/24, lan0 10.13.0.5/24";
        check(bridge, &[("lan0", GATEWAY, 0)], "10.13.0.5");
        check(
            "tun0 10.9.0.2/32, eth0 10.1.0.5/24",
            &[("eth0", GATEWAY, 100)],
            "10.1.0.5",
        );
        let two = "eth0 10.1.0.5/24, eth1 10.0.0.5/24";
        check(
            two,
            &[("eth0", GATEWAY, 200), ("eth1", GATEWAY, 100)],
            "10.0.0.5",
        );
        check(
            two,
            &[("eth0", "0201", 10), ("eth1", GATEWAY, 100)],
            "10.0.0.5",
        );
        check(two, &[("eth1", DIRECT, 0)], "10.0.0.5");
        check(
            two,
            &[("eth0", GATEWAY, 100), ("eth1", DIRECT, 0)],
            "10.1.0.5",
        );
        check(
            "eth0 10.1.0.5/24, eth1 8.8.4.4/24",
            &[("eth1", GATEWAY, 0)],
            "10.1.0.5",
        );
    }

    #[test]
    fn without_a_default_route_the_largest_network_counts_and_loopback_comes_last() {
        check("docker0 172.17.0.1/16, lan0 10.0.0.5/24", &[], "172.17.0.1");
        check("eth0 192.168.5.5/24, eth1 10.0.0.5/16", &[], "10.0.0.5");
        check("lo 10.0.0.100/32, eth0 10.0.0.5/24", &[], "10.0.0.5");
        check("lo 10.0.0.100/32, eth0 10.0.0.5/32", &[], "10.0.0.5");
        check("eth0 fd00:1::5/64, eth1 fd00:2::5/48", &[], "fd00:2::5");
        check("eth0 fd00:1::5/48, eth1 10.0.0.5/24", &[], "10.0.0.5");
        check(
            "eth0 10.1.0.5/24, eth0 10.3.0.5/24, eth1 10.2.0.5/24",
            &[],
            "10.1.0.5",
        );
    }

    #[test]
    fn interfaces_that_are_down_and_addresses_that_are_not_private_do_not_count() {
        check("!eth0 192.168.77.1/16, lan0 10.13.0.5/24", &[], "10.13.0.5");
        for ip in [
            "198.18.0.5/15",
            "100.64.0.1/10",
            "192.88.99.5/24",
            "2001:470::5/64",
            "2002:1::5/64",
            "100::5/64",
        ] {
            check(
                &format!("eth0 8.8.8.8/24, eth0 {ip}"),
                &[],
                ip.split('/').next().expect("an address"),
            );
        }
        for ip in [
            "127.0.0.1/8",
            "169.254.3.4/16",
            "192.0.2.1/24",
            "2a01::5/64",
            "fe80::1/64",
            "2001:db8::5/64",
            "::1/128",
        ] {
            check(&format!("eth0 {ip}"), &[], "");
        }
    }

    #[test]
    fn the_reason_names_the_interface() {
        let reason = |interfaces, defaults| {
            choose(host(interfaces), &routes(defaults))
                .expect("a choice")
                .reason
        };
        assert_eq!(
            reason(
                "eth0 10.0.0.5/24, eth1 10.1.0.5/24",
                &[("eth1", GATEWAY, 0)]
            ),
            "eth1, which has the default route"
        );
        assert_eq!(
            reason("eth0 10.0.0.5/24, eth1 8.8.8.8/24", &[]),
            "eth0, the only private address"
        );
        let doubtful = choose(
            host("docker0 172.17.0.1/16, eth0 8.8.8.8/24"),
            &routes(&[("eth0", GATEWAY, 0)]),
        );
        assert!(doubtful.expect("a choice").is_doubtful);
        let several = reason("eth0 10.0.0.5/24, eth1 10.1.0.5/16", &[]);
        assert!(
            several.starts_with("eth1, the largest private network, because"),
            "{several}"
        );
    }

    #[test]
    fn the_loopback_interface_is_listed() {
        let all = all();
        let loopback = all
            .iter()
            .find(|found| found.ip == IpAddr::from([127, 0, 0, 1]))
            .expect("is there");
        assert!(
            loopback.is_up
                && loopback.is_loopback
                && [8, 32].contains(&loopback.prefix)
                && loopback.index.is_some()
        );
    }
}
