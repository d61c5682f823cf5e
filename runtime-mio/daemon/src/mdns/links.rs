//! The multicast DNS sockets: one for queries and one for answers on each *link*, which is a
//! network interface in one IP version.
//!
//! A multicast packet leaves through one interface, so a host in several networks must ask in each
//! of them. Interfaces come and go, so the thread adapts the sockets before each query.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::MdnsOptions;
use crate::limits::MDNS_LINKS_MAX;
use villein::internal::os::interfaces::Interface;

/// Port and groups of multicast DNS (RFC 6762, 3).
const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// A network interface in one IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    /// Identified by its first address.
    V4(Ipv4Addr),
    /// Identified by its index.
    V6(u32),
}

/// Returns the links that the options and the host's interfaces allow. Loopback is used only if it
/// is named or there is no other interface.
pub(crate) fn links(options: &MdnsOptions, interfaces: &[Interface]) -> Vec<Link> {
    let is_allowed = |interface: &&Interface| {
        let has_version = match interface.ip {
            IpAddr::V4(_) => options.ipv4,
            IpAddr::V6(_) => options.ipv6,
        };
        let wanted = options.interface.as_ref();
        has_version && wanted.is_none_or(|name| interface.is_named(name))
    };
    let allowed: Vec<&Interface> = interfaces.iter().filter(is_allowed).collect();
    let has_only_loopback = allowed.iter().all(|interface| interface.is_loopback);
    let mut seen = BTreeSet::new();
    let mut links = Vec::new();
    for interface in allowed {
        if interface.is_loopback && !has_only_loopback {
            continue;
        }
        // An interface is listed once for each of its addresses.
        if !seen.insert((interface.index, interface.ip.is_ipv4())) {
            continue;
        }
        match (interface.ip, interface.index) {
            (IpAddr::V4(ip), _) => links.push(Link::V4(ip)),
            (IpAddr::V6(_), Some(index)) => links.push(Link::V6(index)),
            (IpAddr::V6(_), None) => {}
        }
    }
    links.truncate(MDNS_LINKS_MAX);
    links
}

/// The open sockets. [`Sockets::follow`] adapts them to the host's links.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    open: BTreeMap<Link, LinkSockets>,
}

#[derive(Debug)]
pub(crate) struct LinkSockets {
    /// Sends our queries, and receives the answers to them.
    pub(crate) asker: UdpSocket,
    /// Receives the queries of others, and answers them.
    pub(crate) answerer: UdpSocket,
}

impl Sockets {
    /// Opens sockets for new links and closes those of removed links.
    pub(crate) fn follow(&mut self, links: &[Link], registry: &Registry) {
        // One token serves all sockets, because the thread reads each of them when it wakes up.
        // Token 0 is its waker.
        let watch = |mut socket| {
            registry.register(&mut socket, Token(1), Interest::READABLE)?;
            Ok(socket)
        };
        self.open.retain(|link, _| links.contains(link));
        for &link in links {
            // A link that does not support multicast, or has just disappeared, is tried again in
            // the next round.
            if !self.open.contains_key(&link)
                && let Ok(asker) = asker(link).and_then(watch)
                && let Ok(answerer) = answerer(link).and_then(watch)
            {
                self.open.insert(link, LinkSockets { asker, answerer });
            }
        }
    }

    /// Returns `true` if no socket is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Sends a query on all links.
    ///
    /// # Errors
    /// Returns the last error if the query could not be sent on any link.
    pub(crate) fn ask(&self, question: &[u8]) -> io::Result<()> {
        let mut result = Err(io::ErrorKind::NetworkUnreachable.into());
        for (link, sockets) in &self.open {
            let sent = sockets.asker.send_to(question, group(*link));
            if result.is_err() {
                result = sent.map(drop);
            }
        }
        result
    }

    /// Returns the sockets of all links.
    pub(crate) fn all(&self) -> impl Iterator<Item = &LinkSockets> {
        self.open.values()
    }
}

const fn group(link: Link) -> SocketAddr {
    match link {
        Link::V4(_) => SocketAddr::new(IpAddr::V4(GROUP_V4), PORT),
        Link::V6(index) => SocketAddr::V6(SocketAddrV6::new(GROUP_V6, PORT, 0, index)),
    }
}

fn open(link: Link) -> io::Result<Socket> {
    let domain = Domain::for_address(group(link));
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if domain == Domain::IPV6 {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// Opens the socket for queries. It has its own port, so that unicast answers reach us and not
/// another program that shares port 5353.
fn asker(link: Link) -> io::Result<UdpSocket> {
    let socket = open(link)?;
    let any: IpAddr = match link {
        Link::V4(ip) => {
            socket.set_multicast_if_v4(&ip)?;
            Ipv4Addr::UNSPECIFIED.into()
        }
        Link::V6(index) => {
            socket.set_multicast_if_v6(index)?;
            Ipv6Addr::UNSPECIFIED.into()
        }
    };
    socket.bind(&SockAddr::from(SocketAddr::new(any, 0)))?;
    Ok(UdpSocket::from_std(socket.into()))
}

/// Opens the socket for answers.
fn answerer(link: Link) -> io::Result<UdpSocket> {
    let socket = open(link)?;
    crate::sys::bind_multicast(&socket, group(link))?;
    match link {
        Link::V4(ip) => socket.join_multicast_v4(&GROUP_V4, &ip)?,
        Link::V6(index) => socket.join_multicast_v6(&GROUP_V6, index)?,
    }
    Ok(UdpSocket::from_std(socket.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str, index: u32, ip: &str) -> Interface {
        let ip = ip.parse().expect("an address");
        Interface {
            name: name.to_owned(),
            alias: format!("ethernet_{index}"),
            index: Some(index),
            ip,
            prefix: 24,
            is_up: true,
            is_loopback: name == "lo",
            state: villein::internal::os::interfaces::AddressState::Preferred,
        }
    }

    #[test]
    fn so_many_links_are_used() {
        let host: Vec<_> = (1..=33)
            .map(|n| interface(&format!("eth{n}"), n, &format!("10.0.{n}.1")))
            .collect();
        let options = MdnsOptions {
            cluster: "c".to_owned(),
            interface: None,
            ipv4: true,
            ipv6: true,
        };
        assert_eq!(MDNS_LINKS_MAX, 32);
        assert_eq!(
            [32, 33].map(|count| links(&options, &host[..count]).len()),
            [32, 32]
        );
    }

    #[test]
    fn each_network_is_asked_once_in_each_ip_version() {
        let host = [
            interface("lo", 1, "127.0.0.1"),
            interface("eth0", 2, "10.0.0.1"),
            interface("eth0", 2, "10.0.0.2"),
            interface("eth0", 2, "fe80::1"),
            interface("eth0", 2, "fd00::1"),
            interface("eth1", 3, "10.1.0.1"),
        ];
        let plain = MdnsOptions {
            cluster: "c".to_owned(),
            interface: None,
            ipv4: true,
            ipv6: true,
        };
        let v4 = |ip: &str| Link::V4(ip.parse().expect("an address"));
        let named = |name: &str| MdnsOptions {
            interface: Some(name.to_owned()),
            ..plain.clone()
        };
        for (options, host, want) in [
            (
                plain.clone(),
                &host[..],
                vec![v4("10.0.0.1"), Link::V6(2), v4("10.1.0.1")],
            ),
            (plain.clone(), &host[..1], vec![v4("127.0.0.1")]),
            (named("lo"), &host, vec![v4("127.0.0.1")]),
            (named("eth0"), &host, vec![v4("10.0.0.1"), Link::V6(2)]),
            (
                MdnsOptions {
                    ipv4: false,
                    ..named("eth0")
                },
                &host,
                vec![Link::V6(2)],
            ),
            (
                MdnsOptions {
                    ipv6: false,
                    ..plain.clone()
                },
                &host,
                vec![v4("10.0.0.1"), v4("10.1.0.1")],
            ),
            (named("nosuch0"), &host, vec![]),
        ] {
            assert_eq!(links(&options, host), want, "{options:?}");
        }
    }

    #[test]
    fn an_interface_is_selected_by_either_name() {
        let host = [
            interface("Wi-Fi", 1, "10.0.1.1"),
            interface("Ethernet", 2, "10.0.2.1"),
        ];
        for name in ["Ethernet", "ethernet_2"] {
            let options = MdnsOptions {
                cluster: "c".to_owned(),
                interface: Some(name.to_owned()),
                ipv4: true,
                ipv6: true,
            };
            assert_eq!(links(&options, &host), [Link::V4([10, 0, 2, 1].into())]);
        }
    }
}
