//! One scan of the host's addresses.

use std::net::IpAddr;

use crate::os::default_address::{DefaultAddress, Hints, Standing, default_address, preferred_to};
use crate::os::interfaces::{self, Interface};

/// The addresses of each join target. One that has not resolved has none.
pub(super) type Targets = Vec<Vec<IpAddr>>;

#[derive(Default)]
pub(super) struct Scan {
    pub(super) interfaces: Vec<Interface>,
    pub(super) short_lived: Vec<IpAddr>,
    /// What a new start without join targets would choose.
    pub(super) default: Option<DefaultAddress>,
    /// The choice for which a provisional address is given up. It may be that same address.
    pub(super) preferred: Option<DefaultAddress>,
    /// What `preferred` is based on, or `None` if the first lookups had not ended.
    pub(super) targets: Option<Targets>,
}

impl Scan {
    /// Reads the interfaces. `chosen` is the standing of the announced address, unless it is configured.
    pub(super) fn run(chosen: Option<Standing>, targets: Option<Targets>, has_key: bool) -> Self {
        let mut scan = Self::default();
        if let Some(standing) = chosen {
            scan.preferred = targets
                .as_ref()
                .and_then(|it| preferred_to(standing, it.concat(), has_key));
            scan.targets = targets;
            scan.default = default_address(&Hints::default());
        }
        scan.interfaces = interfaces::all();
        scan.short_lived = interfaces::short_lived();
        scan
    }

    pub(super) fn find(&self, ip: IpAddr) -> Option<&Interface> {
        self.interfaces.iter().find(|found| found.ip == ip)
    }

    /// Returns a lasting address in the network of a short-lived `ip` if there is one, or else `ip`.
    pub(super) fn lasting(&self, ip: IpAddr) -> IpAddr {
        let Some(own) = self.find(ip).filter(|_| self.short_lived.contains(&ip)) else {
            return ip;
        };
        let lasts = |it: &&Interface| {
            it.name == own.name && own.is_in_network(it.ip) && !self.short_lived.contains(&it.ip)
        };
        self.interfaces.iter().find(lasts).map_or(ip, |it| it.ip)
    }

    pub(super) fn is_same_choice(&self, announced: IpAddr, chosen: IpAddr) -> bool {
        announced == chosen || announced == self.lasting(chosen)
    }
}

pub(super) fn are_resolved(targets: &Targets) -> bool {
    !targets.iter().any(Vec::is_empty)
}
