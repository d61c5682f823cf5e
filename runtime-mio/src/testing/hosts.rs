//! The names and addresses of the simulated hosts.
//!
//! A service's builder should work unchanged, whatever it binds. So all hosts share one address
//! space, in which a host has any IP address that it binds or advertises, even a loopback one.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use villein_core::ResolveError;

use crate::agent::{Builder, Error};
use crate::os::address;

/// The index of a host, in the order of their first starts.
pub(super) type HostId = usize;

const FIRST_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
/// Binding port 0 takes one from the ephemeral range.
const FIRST_CHOSEN_PORT: u16 = 49_152;

#[derive(Default)]
pub(super) struct Hosts {
    /// Indexed by [`HostId`].
    all: Vec<Host>,
    /// The addresses of the running agents.
    listeners: BTreeMap<SocketAddr, HostId>,
}

struct Host {
    name: String,
    /// The addresses of its last agent.
    addrs: Addrs,
}

/// The addresses of an agent.
#[derive(Clone, Copy)]
pub(super) struct Addrs {
    /// The port that the builder asked for, which may be 0.
    pub(super) bind_port: u16,
    pub(super) bound: SocketAddr,
    /// The source of its packets, and a second address that reaches it.
    pub(super) public: SocketAddr,
    /// Differs from `public` if the builder has forgotten to advertise its port.
    pub(super) advertised: SocketAddr,
}

impl Hosts {
    pub(super) fn find(&self, name: &str) -> Option<HostId> {
        self.all.iter().position(|host| host.name == name)
    }

    #[track_caller]
    pub(super) fn id(&self, name: &str) -> HostId {
        let Some(host) = self.find(name) else {
            let known = Vec::from_iter(self.all.iter().map(|host| &host.name));
            panic!("unknown host {name:?}: the cluster has {known:?}");
        };
        host
    }

    pub(super) fn name(&self, host: HostId) -> &str {
        &self.all[host].name
    }

    pub(super) fn source(&self, host: HostId) -> SocketAddr {
        self.all[host].addrs.public
    }

    pub(super) fn listener(&self, addr: SocketAddr) -> Option<HostId> {
        self.listeners.get(&addr).copied()
    }

    /// Returns the host that gets the packets for an address, even if no agent listens there.
    pub(super) fn route(&self, to: SocketAddr) -> Option<HostId> {
        self.listener(to)
            .or_else(|| self.owner(|addr| addr == to))
            .or_else(|| self.owner(|addr| addr.ip() == to.ip()))
    }

    pub(super) fn resolve(&self, name: &str, port: u16) -> Result<SocketAddr, ResolveError> {
        let any_case = || {
            self.all
                .iter()
                .position(|it| it.name.eq_ignore_ascii_case(name))
        };
        match self
            .find(name)
            .or_else(any_case)
            .map(|it| self.all[it].addrs)
        {
            // The agent has bound port 0, so the caller cannot know its port. Ignore the requested
            // one.
            Some(addrs) if addrs.bind_port == 0 => Ok(addrs.bound),
            Some(addrs) => Ok(SocketAddr::new(addrs.bound.ip(), port)),
            None if name == "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
            None => Err(ResolveError(format!("lookup {name}: no such host"))),
        }
    }

    /// Chooses the addresses of a new agent, without taking them.
    pub(super) fn plan(&self, name: &str, builder: &Builder) -> Result<Addrs, Error> {
        let host = self.find(name);
        let is_free = |addr: &SocketAddr| self.listener(*addr).is_none_or(|it| Some(it) == host);
        let own_ip = host.map_or_else(|| self.unused_ip(), |it| self.all[it].addrs.bound.ip());
        let mut bound = parse("bind", &builder.bind, own_ip)?;
        if bound.ip().is_unspecified() {
            bound.set_ip(own_ip);
        }
        let bind_port = bound.port();
        if bind_port == 0 {
            let mut candidates =
                (FIRST_CHOSEN_PORT..=u16::MAX).map(|port| (bound.ip(), port).into());
            let is_unused = |it: &SocketAddr| self.owner(|addr| addr == *it).is_none();
            bound = candidates.find(is_unused).unwrap_or(bound);
        }
        let mut advertised = match &builder.advertise {
            Some(text) => parse("advertised", text, bound.ip())?,
            None => bound,
        };
        let mut public = advertised;
        if builder.advertises_no_port() {
            public.set_port(bound.port());
            if bind_port == 0 {
                advertised = public;
            }
        }
        match [bound, public].into_iter().find(|addr| !is_free(addr)) {
            Some(addr) => Err(Error::AddressInUse(format!(
                "{addr}: address already in use"
            ))),
            None => Ok(Addrs {
                bind_port,
                bound,
                public,
                advertised,
            }),
        }
    }

    /// Gives a host the addresses of its new agent, and adds the host if it is new.
    pub(super) fn listen(&mut self, name: &str, addrs: Addrs) -> HostId {
        let host = self.find(name).unwrap_or(self.all.len());
        match self.all.get_mut(host) {
            Some(known) => known.addrs = addrs,
            None => self.all.push(Host {
                name: name.to_owned(),
                addrs,
            }),
        }
        self.listeners
            .extend([(addrs.bound, host), (addrs.public, host)]);
        host
    }

    pub(super) fn stop_listening(&mut self, host: HostId) {
        self.listeners.retain(|_, listener| *listener != host);
    }

    fn owner(&self, matches: impl Fn(SocketAddr) -> bool) -> Option<HostId> {
        self.all
            .iter()
            .position(|host| matches(host.addrs.bound) || matches(host.addrs.public))
    }

    fn unused_ip(&self) -> IpAddr {
        let mut ip = FIRST_IP.to_bits() + self.all.len() as u32;
        while self.owner(|addr| addr.ip() == Ipv4Addr::from(ip)).is_some() {
            ip += 1;
        }
        Ipv4Addr::from(ip).into()
    }
}

/// Parses an address of a builder without a lookup: a name there can only mean its own host.
fn parse(what: &str, text: &str, own_ip: IpAddr) -> Result<SocketAddr, Error> {
    let text = address::with_gossip_port(text);
    let invalid =
        |problem: &str| Error::Start(format!("{what} address: address {text}: {problem}"));
    let (host, port) =
        address::split_host_port(&text).map_err(|error| invalid(&error.to_string()))?;
    let ip = match host {
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        "" => Ipv4Addr::UNSPECIFIED.into(),
        name if name.contains(char::is_alphabetic) && !name.contains([' ', ':', '/']) => own_ip,
        _ => {
            let ip: IpAddr = host.parse().map_err(|_| invalid("no such host"))?;
            ip.to_canonical()
        }
    };
    Ok(SocketAddr::new(
        ip,
        port.parse().map_err(|_| invalid("invalid port"))?,
    ))
}
