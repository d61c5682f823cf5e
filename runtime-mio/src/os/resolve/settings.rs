//! The settings of the system's resolver, with the defaults and limits of resolv.conf(5).

use std::net::{SocketAddr, SocketAddrV6};
use std::time::Duration;

use resolv_conf::{Config, ScopedIp};

use crate::os::bounded::read_system_file;
use crate::os::interfaces::{self, Interface};
use crate::os::sys;

pub(super) const DNS_PORT: u16 = 53;

pub(super) struct Settings {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search_domains: Vec<String>,
    /// A name with fewer dots is tried in the search domains first.
    pub(super) ndots: usize,
    /// Time for one answer of one server.
    pub(super) timeout: Duration,
    /// Number of times that each server is asked for a name.
    pub(super) attempts: u32,
    pub(super) uses_only_tcp: bool,
}

impl Settings {
    /// Reads /etc/resolv.conf, and the variables that override it.
    pub(super) fn read() -> Self {
        let mut text = String::new();
        // The domain of this host is searched unless a later line replaces it.
        let own_name = sys::read_proc("sys/kernel/hostname").unwrap_or_default();
        if let Some((_, domain)) = own_name.split_once('.') {
            text.extend(["search ", domain, "\n"]);
        }
        text += &read_system_file("/etc/resolv.conf".as_ref());
        for (variable, keyword) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
            if let Ok(value) = std::env::var(variable) {
                text.extend(["\n", keyword, " ", &value]);
            }
        }
        Self::parse(&text, interfaces::all)
    }

    /// Skips what it cannot read, as the system does.
    pub(super) fn parse(text: &str, interfaces: impl Fn() -> Vec<Interface>) -> Self {
        let mut readable = String::new();
        // The system ignores an empty list of domains.
        for line in text.lines().filter(|line| line.trim() != "search") {
            let numeric = with_numeric_zone(line, &interfaces);
            readable.extend([numeric.as_deref().unwrap_or(line), "\n"]);
        }
        let (config, _) = Config::parse_with_errors(readable.as_bytes());
        Self {
            servers: config.nameservers.iter().take(3).map(server_addr).collect(),
            search_domains: config.get_last_search_or_domain().cloned().collect(),
            ndots: config.ndots.min(15) as usize,
            timeout: Duration::from_secs(config.timeout.clamp(1, 30).into()),
            attempts: config.attempts.clamp(1, 5),
            uses_only_tcp: config.use_vc,
        }
    }
}

/// Replaces the interface in `fe80::1%eth0` by its index. That comes before the parser, which refuses
/// names such as `br-lan` and `eth0.10`.
fn with_numeric_zone(line: &str, interfaces: impl Fn() -> Vec<Interface>) -> Option<String> {
    let (before, rest) = line.split_once('%')?;
    let zone = rest.split([' ', '\t', '#', ';']).next()?;
    let interface = interfaces()
        .into_iter()
        .find(|found| found.is_named(zone))?;
    Some(format!("{before}%{}", interface.index?))
}

fn server_addr(server: &ScopedIp) -> SocketAddr {
    match server {
        ScopedIp::V4(ip) => (*ip, DNS_PORT).into(),
        ScopedIp::V6(ip, zone) => {
            let index = zone.as_ref().and_then(|zone| zone.parse().ok());
            SocketAddrV6::new(*ip, DNS_PORT, 0, index.unwrap_or(0)).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interfaces::tests::host;

    #[test]
    fn a_name_server_may_have_a_comment_or_a_zone() {
        for (line, wanted) in [
            ("10.0.0.2 # 100%", "10.0.0.2:53"),
            ("10.0.0.2;site", "10.0.0.2:53"),
            ("\t10.0.0.2 old\r", "10.0.0.2:53"),
            ("fe80::1%br-lan # router", "[fe80::1%1]:53"),
            ("fe80::1%7", "[fe80::1%7]:53"),
            ("junk", "10.0.0.3:53"),
        ] {
            let text =
                format!("# nameserver 10.0.0.1\njunk\nnameserver {line}\nnameserver 10.0.0.3");
            let settings = Settings::parse(&text, || host("lo ::1/128, br-lan fe80::2/64"));
            assert_eq!(settings.servers[0].to_string(), wanted);
        }
    }

    #[test]
    fn options_have_the_defaults_and_limits_of_the_system() {
        for (options, wanted) in [
            ("", (5, 2)),
            ("junk timeout:10 attempts:3", (10, 3)),
            ("timeout:0 attempts:0", (1, 1)),
            ("timeout:99 attempts:99", (30, 5)),
        ] {
            let settings = Settings::parse(&format!("options {options}"), Vec::new);
            assert_eq!((settings.timeout.as_secs(), settings.attempts), wanted);
        }
    }
}
