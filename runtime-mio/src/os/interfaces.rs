//! The host's network interfaces.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use getifaddrs::{InterfaceFlags, getifaddrs};

use crate::os::sys;

/// An address of a network interface. An interface with several addresses appears once for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The name of the interface, such as `eth0`.
    pub name: String,
    /// Another name that selects it, such as the address's label `eth0:1` on Linux, or
    /// `ethernet_32769` for `Ethernet` on Windows.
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
    /// Whether the address is still meant to be used.
    pub state: AddressState,
}

/// The state of an address, from the best choice to the worst. Only Linux tells it, and only IPv6 has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressState {
    /// Nothing speaks against it.
    #[default]
    Preferred,
    /// It still works, but is about to go, or is a floating address that nothing should pick.
    Deprecated,
    /// The system has disabled it, because another host has it.
    Duplicate,
}

impl Interface {
    /// Returns `true` for its name and for its alias.
    pub fn is_named(&self, name: &str) -> bool {
        name == self.name || name == self.alias
    }

    /// Returns `true` if `ip` is in the network of this address.
    pub(crate) fn is_in_network(&self, ip: IpAddr) -> bool {
        let common_bits = match (self.ip, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix
    }
}

/// Returns the addresses of all interfaces, in the system's order.
pub fn all() -> Vec<Interface> {
    let table = ipv6_table();
    let found = getifaddrs().into_iter().flatten();
    let addresses = found.filter_map(|found| {
        let prefix = match found.address.netmask()? {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        let ip = found.address.ip_addr()?;
        Some(Interface {
            ip,
            state: state_of(ip, &table),
            prefix,
            name: without_label(sys::interface_name(&found)).to_owned(),
            alias: found.name,
            index: found.index,
            is_up: found.flags.contains(sys::INTERFACE_UP),
            is_loopback: found.flags.contains(InterfaceFlags::LOOPBACK),
        })
    });
    addresses.collect()
}

/// Returns the interface of a label such as `eth0:1`, which Linux reports in place of the name.
fn without_label(name: &str) -> &str {
    name.split_once(':')
        .map_or(name, |(interface, _)| interface)
}

/// Returns the host's temporary and deprecated IPv6 addresses, and those that another host has too.
/// Only Linux tells them.
pub(crate) fn short_lived() -> Vec<IpAddr> {
    short_lived_of(&ipv6_table())
}

// The flags of an address in that table.
const TEMPORARY: u32 = 0x01;
const DUPLICATE: u32 = 0x08;
const DEPRECATED: u32 = 0x20;

fn ipv6_table() -> String {
    sys::read_proc("net/if_inet6").unwrap_or_default()
}

/// Returns the addresses of the table that have one of these flags.
fn with_flag(table: &str, wanted: u32) -> impl Iterator<Item = IpAddr> {
    table.lines().filter_map(move |line| {
        let mut fields = line.split_whitespace();
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(fields.next()?, 16).ok()?);
        let flags = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
        (flags & wanted != 0).then_some(ip.into())
    })
}

fn short_lived_of(table: &str) -> Vec<IpAddr> {
    with_flag(table, TEMPORARY | DUPLICATE | DEPRECATED).collect()
}

fn state_of(ip: IpAddr, table: &str) -> AddressState {
    let has = |flag| ip.is_ipv6() && with_flag(table, flag).any(|it| it == ip);
    if has(DUPLICATE) {
        AddressState::Duplicate
    } else if has(DEPRECATED) {
        AddressState::Deprecated
    } else {
        AddressState::Preferred
    }
}

/// Returns `true` for 100.64.0.0/10, the shared address space of carriers.
pub(crate) const fn is_shared(ip: Ipv4Addr) -> bool {
    matches!(ip.octets(), [100, 64..=127, ..])
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Reads `NAME ADDRESS/PREFIX`, with `!` before the name of an interface that is down.
    pub(crate) fn host(text: &str) -> Vec<Interface> {
        let read = |(index, line): (usize, &str)| {
            let (name, address) = line.trim().split_once(' ').expect("a name and an address");
            let (ip, prefix) = address.split_once('/').expect("a prefix");
            Interface {
                name: without_label(name.trim_start_matches('!')).to_owned(),
                alias: name.trim_start_matches('!').to_owned(),
                index: Some(index as u32),
                ip: ip.parse().expect("an address"),
                prefix: prefix.parse().expect("a number"),
                is_up: !name.starts_with('!'),
                is_loopback: name == "lo",
                state: AddressState::Preferred,
            }
        };
        text.split(',').enumerate().map(read).collect()
    }

    #[test]
    fn temporary_and_deprecated_addresses_are_short_lived() {
        let table = [(1, "80"), (2, "01"), (3, "a0"), (4, "00")]
            .map(|(host, flags)| format!("fd{host:030} 02 40 00 {flags}     eth0\n"));
        assert_eq!(
            format!("{:?}", short_lived_of(&table.concat())),
            "[fd00::2, fd00::3]"
        );
    }

    #[test]
    fn the_flags_of_an_address_tell_its_state() {
        use AddressState::{Deprecated, Duplicate, Preferred};
        let table = [(1, "80"), (2, "01"), (3, "a0"), (4, "c8")]
            .map(|(host, flags)| format!("fd{host:030} 02 40 00 {flags}     eth0\n"));
        let state = |host| state_of(format!("fd00::{host}").parse().unwrap(), &table.concat());
        assert_eq!(
            [1, 2, 3, 4].map(state),
            [Preferred, Preferred, Deprecated, Duplicate]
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
