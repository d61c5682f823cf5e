//! Chooses the address that an agent advertises by default.
//!
//! The choice is that of HashiCorp's agent, so that a replaced agent keeps its address. The exception
//! is a *container bridge* such as `docker0`, whose address is the same on every host (U-146). Where
//! that would be chosen, or nothing, the order is:
//!
//! 1. the address from which this host reaches a join target,
//! 2. another private address,
//! 3. the bridge.
//!
//! The last two are *provisional*: the network of the cluster may not be up yet, or the name server
//! may not have answered. `driver/own_address/` corrects them.
//!
//! An interface with the default route never counts as a container bridge. An address whose label has no
//! colon counts as an interface of its own (`interfaces.rs`).

use std::cmp::Reverse;
use std::iter;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use villein_core::JoinTarget;

use crate::os::address::is_public;
use crate::os::interfaces::{self, AddressState, Interface, is_shared};
use crate::os::paths::{self, Path, source_towards};
use crate::os::{resolve, sys};

/// Time for all lookups together, if there is an address to fall back on.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The address of libvirt's default network. Any other one on `virbr0` was chosen for this host.
const LIBVIRT_DEFAULT: Ipv4Addr = Ipv4Addr::new(192, 168, 122, 1);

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
    pub(crate) standing: Standing,
}

/// How certain the choice of an address is, and so when the agent replaces it although the host still has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The agent keeps this address.
    Final,
    /// The agent has guessed, and moves to an address that leads to a join target.
    Guess,
    /// The name server had not answered yet. The agent moves to the address that its answer leads to.
    Early,
    /// The address belongs to a container bridge, so the agent moves to any other choice.
    LastChoice,
}

/// What the agent's configuration says about the network of its cluster.
#[derive(Clone, Debug, Default)]
pub struct Hints {
    /// The addresses that it joins.
    pub targets: Vec<JoinTarget>,
    /// Set if gossip is encrypted, which allows a public address.
    pub has_key: bool,
}

/// Returns the address to advertise if the agent listens on all addresses, or `None` if the host has
/// no suitable one. Waits longer than [`LOOKUP_TIMEOUT`] only without an address to fall back on.
pub(crate) fn default_address(Hints { targets, has_key }: &Hints) -> Option<DefaultAddress> {
    with_host(|interfaces, routes| {
        let choose_for = |ips: &mut dyn Iterator<Item = IpAddr>| {
            choose(interfaces, routes, paths::to(ips), *has_key)
        };
        let has_fallback = choose_for(&mut paths::literal(targets)).is_some();
        if !has_fallback {
            let answers = paths::resolve_within(targets, resolve::PATIENT);
            return choose_for(&mut answers.flatten().flatten());
        }
        let mut has_timed_out = false;
        // Most hosts need no lookup at all.
        let answers = iter::once_with(|| paths::resolve_within(targets, LOOKUP_TIMEOUT)).flatten();
        let mut ips = answers.flat_map(|answer| {
            has_timed_out |= answer.is_none();
            answer.unwrap_or_default()
        });
        let mut chosen = choose_for(&mut ips)?;
        if has_timed_out && !is_on_bridge(chosen.ip, interfaces, routes) {
            chosen.standing = Standing::Early;
        }
        Some(chosen)
    })
}

/// Returns the choice for which an address of this standing is given up. It may be that same address.
pub(crate) fn preferred_to(
    standing: Standing,
    targets: Vec<IpAddr>,
    has_key: bool,
) -> Option<DefaultAddress> {
    let paths = paths::to(targets);
    with_host(|interfaces, routes| match standing {
        Standing::Final => None,
        Standing::Guess | Standing::Early => choose_path(interfaces, routes, paths, has_key),
        Standing::LastChoice => choose(interfaces, routes, paths, has_key)
            .filter(|it| it.standing != Standing::LastChoice),
    })
}

/// Calls `decide` with the host's addresses and default routes.
fn with_host<T>(decide: impl FnOnce(&[Interface], DefaultRoutes<'_>) -> T) -> T {
    let interfaces = interfaces::all();
    let table = sys::read_proc("net/route");
    let routes = match &table {
        Some(table) => DefaultRoutes::read(table),
        None => {
            // Without /proc, ask the system. No real network has this address (RFC 5737).
            let source = source_towards(Ipv4Addr::new(203, 0, 113, 1).into());
            let routed = interfaces.iter().find(|found| Some(found.ip) == source);
            DefaultRoutes {
                via_gateway: routed.map(|found| found.name.as_str()),
                direct: None,
            }
        }
    };
    decide(&interfaces, routes)
}

/// Applies the rules of this file. `paths` is read only as far as necessary.
fn choose(
    interfaces: &[Interface],
    routes: DefaultRoutes<'_>,
    paths: impl Iterator<Item = Path>,
    has_key: bool,
) -> Option<DefaultAddress> {
    let usual = choose_private(interfaces.iter(), routes);
    if usual
        .as_ref()
        .is_some_and(|it| !is_on_bridge(it.ip, interfaces, routes))
    {
        return usual;
    }
    let other = choose_private(
        interfaces.iter().filter(|it| !is_bridge(it, routes)),
        routes,
    );
    let other = other.map(|it| DefaultAddress {
        reason: format!("{}, not counting container bridges", it.reason),
        standing: Standing::Guess,
        ..it
    });
    // Virtual machines often have a `docker0` of their own, while containers reach `virbr0` too.
    let libvirt = choose_private(interfaces.iter().filter(|it| is_libvirt(it)), routes);
    let libvirt = libvirt.map(|it| DefaultAddress {
        reason: "virbr0, because all private addresses are on bridges".to_owned(),
        ..it
    });
    let bridge = libvirt.or(usual).map(|it| DefaultAddress {
        standing: Standing::LastChoice,
        ..it
    });
    choose_path(interfaces, routes, paths, has_key)
        .or(other)
        .or(bridge)
}

/// Chooses the source of the first suitable path.
fn choose_path(
    interfaces: &[Interface],
    routes: DefaultRoutes<'_>,
    paths: impl Iterator<Item = Path>,
    has_key: bool,
) -> Option<DefaultAddress> {
    let is_allowed = |path: &Path| {
        is_private(path.source) || (has_key && is_public(path.source) && is_public(path.target))
    };
    // A target on the bridge is one of this host's containers, for which the bridge is right, unless
    // the way to another target turns up.
    let mut to_container = None;
    for Path { source, target } in paths.filter(is_allowed) {
        let Some(found) = interfaces.iter().find(|it| it.ip == source) else {
            continue;
        };
        let chosen = DefaultAddress {
            ip: source,
            reason: format!("{}, which leads to the join target {target}", found.name),
            has_route: routes.has(found),
            is_doubtful: false,
            standing: Standing::Final,
        };
        if !is_bridge(found, routes) {
            return Some(chosen);
        }
        to_container.get_or_insert(DefaultAddress {
            standing: Standing::Guess,
            ..chosen
        });
    }
    to_container
}

fn is_bridge(found: &Interface, routes: DefaultRoutes<'_>) -> bool {
    (is_libvirt(found) || has_bridge_name(&found.name)) && !routes.has(found)
}

fn is_on_bridge(ip: IpAddr, interfaces: &[Interface], routes: DefaultRoutes<'_>) -> bool {
    interfaces
        .iter()
        .any(|it| it.ip == ip && is_bridge(it, routes))
}

fn is_libvirt(found: &Interface) -> bool {
    found.name == "virbr0" && found.ip == LIBVIRT_DEFAULT
}

/// Returns `true` for the names that Docker, Podman, containerd, Kubernetes, LXC and Incus give their
/// bridges.
fn has_bridge_name(name: &str) -> bool {
    const NUMBERED: [&str; 9] = [
        "docker",
        "podman",
        "cni-podman",
        "nerdctl",
        "cni",
        "cbr",
        "lxcbr",
        "lxdbr",
        "incusbr",
    ];
    let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
    // A user-defined network has the start of its id. `br-lan` is a bridge of the host.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    (stem != name && NUMBERED.contains(&stem))
        || matches!(name, "docker_gwbridge" | "kube-bridge")
        || name.strip_prefix("br-").is_some_and(is_id)
}

/// The interfaces of the default routes with and without a gateway.
#[derive(Clone, Copy)]
struct DefaultRoutes<'a> {
    via_gateway: Option<&'a str>,
    direct: Option<&'a str>,
}

impl<'a> DefaultRoutes<'a> {
    /// Reads the content of /proc/net/route.
    fn read(table: &'a str) -> Self {
        Self {
            via_gateway: default_route(table, true),
            direct: default_route(table, false),
        }
    }

    fn has(self, found: &Interface) -> bool {
        [self.via_gateway, self.direct].contains(&Some(&found.name))
    }
}

/// Chooses among the private addresses of interfaces that are up. The interface with the default
/// route comes first, then IPv4, then the largest network.
/// Duplicate addresses come last. So do deprecated ones, but they still work, and so are no reason to leave
/// the network of the default route.
///
/// HashiCorp's Serf considers only default routes with a gateway, and breaks a tie by the system's
/// order. Here a tie goes to the interface with a default route without a gateway, and then to one
/// that is not loopback.
fn choose_private<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
    routes: DefaultRoutes<'_>,
) -> Option<DefaultAddress> {
    let DefaultRoutes {
        via_gateway,
        direct,
    } = routes;
    let candidates: Vec<&Interface> = interfaces
        .filter(|found| found.is_up && is_private(found.ip))
        .collect();
    let is_only = candidates.len() == 1;
    let has = |route: Option<&str>, found: &Interface| route == Some(found.name.as_str());
    let chosen = candidates.into_iter().min_by_key(|found| {
        (
            found.state == AddressState::Duplicate,
            Reverse(has(via_gateway, found)),
            found.state,
            found.ip.is_ipv6(),
            found.prefix,
            Reverse(has(direct, found)),
            found.is_loopback,
        )
    })?;
    let has_route = routes.has(chosen);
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
        standing: Standing::Final,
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
pub(crate) fn is_private(ip: IpAddr) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interfaces::tests::host;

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

    /// Chooses for a host without join targets.
    fn choose(interfaces: Vec<Interface>, routes: &str) -> Option<DefaultAddress> {
        super::choose(
            &interfaces,
            DefaultRoutes::read(routes),
            [].into_iter(),
            false,
        )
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
        check("br0 172.17.0.1/16, lan0 10.0.0.5/24", &[], "172.17.0.1");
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
    fn a_container_bridge_is_the_last_choice() {
        let public = [("eth0", GATEWAY, 0)];
        for name in ["docker0", "br-0123456789ab", "podman1", "cni0", "lxdbr0"] {
            let host = format!("eth0 8.8.4.4/24, {name} 172.17.0.1/16");
            check(&host, &public, "172.17.0.1");
            check(&format!("{host}, wg0 10.1.0.5/24"), &public, "10.1.0.5");
            check(&format!("{host}, eth1 fd00::5/64"), &[], "fd00::5");
            let routed = [(name, GATEWAY, 0)];
            check(&format!("{host}, wg0 10.1.0.5/8"), &routed, "172.17.0.1");
        }
        for name in ["br0", "br-lan", "docker", "cnice0", "virbr0"] {
            let host = format!("{name} 172.17.0.1/16, wg0 10.1.0.5/24");
            check(&host, &[], "172.17.0.1");
        }
    }

    #[test]
    fn virbr0_is_a_bridge_only_at_its_default_address() {
        check(
            "docker0 172.17.0.1/16, virbr0 192.168.122.1/24",
            &[],
            "192.168.122.1",
        );
        check("virbr0 192.168.122.1/24, wg0 10.1.0.5/24", &[], "10.1.0.5");
        check("virbr0 192.168.7.1/24, wg0 10.1.0.5/24", &[], "192.168.7.1");
    }

    #[test]
    fn a_join_target_decides_only_instead_of_a_bridge_or_nothing() {
        const RENTED: &str =
            "eth0 8.8.4.4/24, docker0 172.17.0.1/16, eth1 10.9.0.5/20, wg0 10.1.0.5/24";
        let (overlay, container) = ("10.1.0.5 10.1.0.1", "172.17.0.1 172.17.0.2");
        let (internet, unrouted) = ("8.8.4.4 9.9.9.9", "8.8.4.4 10.1.0.1");
        for (interfaces, paths, has_key, want) in [
            (RENTED, &[overlay][..], false, "10.1.0.5"),
            (
                RENTED,
                &["127.0.0.1 127.0.0.1", container, overlay],
                false,
                "10.1.0.5",
            ),
            (RENTED, &[container], false, "172.17.0.1"),
            (RENTED, &[internet], true, "8.8.4.4"),
            (RENTED, &[internet], false, "10.9.0.5"),
            (RENTED, &[unrouted], true, "10.9.0.5"),
            ("eth0 8.8.4.4/24", &[internet], true, "8.8.4.4"),
            ("eth0 8.8.4.4/24", &[internet], false, ""),
            (
                "eth1 10.9.0.5/20, wg0 10.1.0.5/24",
                &[overlay],
                false,
                "10.9.0.5",
            ),
        ] {
            let path = |text: &&str| {
                let (source, target) = text.split_once(' ').unwrap();
                let (source, target) = (source.parse().unwrap(), target.parse().unwrap());
                Path { source, target }
            };
            let table = routes(&[("eth0", GATEWAY, 0)]);
            let routes = DefaultRoutes::read(&table);
            let chosen = super::choose(&host(interfaces), routes, paths.iter().map(path), has_key);
            let ip = chosen.map_or_else(String::new, |it| it.ip.to_string());
            assert_eq!(ip, want, "{interfaces} {paths:?} {has_key}");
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
}
