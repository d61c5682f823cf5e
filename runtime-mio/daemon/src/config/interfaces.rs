//! Finds the network interface that a setting names, and its address.

use std::net::IpAddr;

use villein::internal::os::address::is_link_local;
use villein::internal::os::interfaces;
use villein::internal::os::sys::interface_name;

/// Returns `true` if the host has a network interface with this name.
pub(super) fn interface_exists(name: &str) -> bool {
    getifaddrs::if_nametoindex(name).is_ok() || interface_names().iter().any(|it| it == name)
}

/// Returns the names of the host's network interfaces, sorted.
pub(super) fn interface_names() -> Vec<String> {
    let found = getifaddrs::getifaddrs().into_iter().flatten();
    Vec::from_iter(std::collections::BTreeSet::from_iter(
        found.map(|it| interface_name(&it).to_owned()),
    ))
}

/// Returns the address to bind to on an interface.
///
/// If `bind` is 0.0.0.0 or ::, this is the interface's first address that is not link-local. Deprecated
/// and duplicate ones come last.
/// Otherwise it is `bind`, which the interface must have.
///
/// # Errors
/// Returns upstream's message if the interface has no suitable address (cli.md 3.3, step 9).
pub(super) fn interface_addr(name: &str, bind: IpAddr) -> Result<IpAddr, String> {
    let mut found = interfaces::all();
    found.retain(|it| it.is_named(name));
    found.sort_by_key(|it| it.state);
    let ips = Vec::from_iter(found.iter().map(|it| it.ip));
    choose(name, &ips, bind)
}

fn choose(name: &str, ips: &[IpAddr], bind: IpAddr) -> Result<IpAddr, String> {
    if ips.is_empty() {
        return Err(format!("Interface '{name}' has no addresses"));
    }
    if !bind.is_unspecified() {
        let bound = ips.iter().find(|&&ip| ip == bind).copied();
        return bound.ok_or_else(|| format!("Interface '{name}' has no '{bind}' address"));
    }
    let usable = ips.iter().find(|&&ip| !is_link_local(ip)).copied();
    usable.ok_or_else(|| format!("Failed to find usable address for interface '{name}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn an_interface_must_have_the_address() {
        let ips = ["169.254.0.1", "10.0.0.1"].map(ip);
        assert_eq!(choose("lo", &ips, ip("0.0.0.0")), Ok(ip("10.0.0.1")));
        assert_eq!(choose("lo", &ips, ip("169.254.0.1")), Ok(ip("169.254.0.1")));
        for (ips, bind, want) in [
            (&ips[..0], "0.0.0.0", "Interface 'lo' has no addresses"),
            (
                &ips[..1],
                "0.0.0.0",
                "Failed to find usable address for interface 'lo'",
            ),
            (
                &ips[..],
                "10.0.0.2",
                "Interface 'lo' has no '10.0.0.2' address",
            ),
        ] {
            assert_eq!(choose("lo", ips, ip(bind)), Err(want.to_owned()));
        }
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn the_loopback_interface_is_found_by_name() {
        assert!(interface_exists("lo") && !interface_exists("nosuch0"));
        assert_eq!(interface_addr("lo", ip("127.0.0.1")), Ok(ip("127.0.0.1")));
        let refusal = Err("Interface 'nosuch0' has no addresses".to_owned());
        assert_eq!(interface_addr("nosuch0", ip("127.0.0.1")), refusal);
    }
}
