//! The addresses through which a node joins, as operators write them.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::base::go::quoted::GoQuoted;

/// Replaces the end of an invalid target, which must stay invalid without it.
const INVALID_REST: &str = "...:...";

/// A join target in the operator's notation: `[name/]host[:port]`. The host `dnssrv+NAME` stands for
/// the SRV records of a name, which the driver resolves. `dnssrvnoa+NAME` means the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JoinTarget(Box<[u8]>);

/// A parsed join target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TargetAddr {
    /// An IP address, which needs no resolver.
    Addr(SocketAddr),
    /// A host name and a port.
    Host(String, u16),
    /// An invalid target, with upstream's error text.
    Bad(String),
}

impl JoinTarget {
    /// Stores the text, which need not be valid. No address contains white space or `=`, but a command
    /// with secrets does. So what follows the first of those characters is dropped. A target with an
    /// encryption key that ends in `=` is dropped as a whole.
    pub fn new(text: impl Into<Box<[u8]>>) -> Self {
        let whole = Self(text.into());
        let text = String::from_utf8_lossy(&whole.0);
        if Self::has_key(&text) {
            return Self(alloc::format!("KEY {INVALID_REST}").into_bytes().into());
        }
        let Some(start) = public_start(&text) else {
            return whole;
        };
        let kept = if Self::command(&text).is_some() {
            "exec=...".into()
        } else if whole.problem().is_some() {
            alloc::format!("{start}{INVALID_REST}")
        } else if let Some(host) = host_after_name(&text) {
            alloc::format!("{start}.../{host}")
        } else {
            alloc::format!("{start}...")
        };
        Self(kept.into_bytes().into())
    }

    /// Returns `true` if output shows only the start of this target.
    #[doc(hidden)]
    pub fn is_shortened(&self) -> bool {
        public_start(&String::from_utf8_lossy(&self.0)).is_some()
    }

    /// Returns `true` if a target has, in the place of a host or port, an encryption key that ends in `=`.
    #[doc(hidden)]
    pub fn has_key(text: &str) -> bool {
        let is_digit = |char: char| char.is_ascii_alphanumeric() || matches!(char, '+' | '/');
        let is_key = |word: &str| {
            let padding = word.trim_start_matches(is_digit);
            matches!((word.len(), padding), (24, "==") | (44, "="))
        };
        Self::command(text).is_none() && text.split([',', ':']).map(str::trim).any(is_key)
    }

    /// Returns the command of `exec=COMMAND`.
    #[doc(hidden)]
    pub fn command(text: &str) -> Option<&str> {
        strip(text.trim_start(), "exec=")
    }

    /// Returns the name whose SRV records a host stands for.
    #[doc(hidden)]
    pub fn service(host: &str) -> Option<&str> {
        strip(host, "dnssrv+").or_else(|| strip(host, "dnssrvnoa+"))
    }

    /// Returns `true` if it would be resolved as a command, however it is spelt.
    pub(crate) fn is_command(&self) -> bool {
        matches!(self.read(0), TargetAddr::Host(host, _) if Self::command(&host).is_some())
    }

    /// Returns `true` if each address of a lookup has a port of its own, or else 0.
    pub(crate) fn lists_ports(&self) -> bool {
        matches!(self.read(0), TargetAddr::Host(host, _) if lists_ports(&host))
    }

    /// Returns why the target is invalid, or `None` if it is not.
    pub fn problem(&self) -> Option<String> {
        match self.read(1) {
            TargetAddr::Bad(problem) => Some(problem),
            TargetAddr::Addr(_) | TargetAddr::Host(..) => None,
        }
    }

    /// Returns the IP address or host name, and the port.
    ///
    /// # Errors
    /// Returns why the target is invalid.
    pub fn host_and_port(&self, default_port: u16) -> Result<(String, u16), String> {
        match self.read(default_port) {
            TargetAddr::Bad(problem) => Err(problem),
            TargetAddr::Addr(addr) => Ok((alloc::format!("{}", addr.ip()), addr.port())),
            TargetAddr::Host(name, port) => Ok((name, port)),
        }
    }

    /// Returns `true` if the target needs a lookup.
    pub(crate) fn is_name(&self) -> bool {
        matches!(self.read(0), TargetAddr::Host(..))
    }

    /// Parses the target. A missing port becomes `default_port` (cli.md 2.6). An IPv6 address
    /// without a port needs no brackets. The error texts are those of a Serf agent.
    pub(crate) fn read(&self, default_port: u16) -> TargetAddr {
        let text = String::from_utf8_lossy(&self.0);
        if text.ends_with(INVALID_REST) {
            return TargetAddr::Bad(alloc::format!("lookup {self}: no such host"));
        }
        let host = match text.split_once('/') {
            Some(("", _)) => return TargetAddr::Bad("empty node name provided".into()),
            Some((_, host)) => host,
            None => &text,
        };
        let host = strip(host, "dns+").unwrap_or(host);
        if let Ok(addr) = host.parse::<SocketAddr>() {
            return TargetAddr::Addr(addr);
        }
        if let Ok(ip) = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse::<IpAddr>()
        {
            return TargetAddr::Addr(SocketAddr::new(ip, default_port));
        }
        // Templates put brackets around every address, also around one of IPv4.
        if let Some((ip, port)) = host.rsplit_once(':')
            && !port.starts_with('+')
            && let (Some(ip), Ok(port)) = (bracketed(ip), port.parse())
        {
            return TargetAddr::Addr(SocketAddr::new(ip, port));
        }
        match host.rsplit_once(':') {
            None if host.is_empty() => TargetAddr::Bad("lookup : no such host".into()),
            None if lists_ports(host) => TargetAddr::Host(host.into(), 0),
            None => TargetAddr::Host(host.into(), default_port),
            // Rust accepts a plus sign in front of a number, Go does not.
            Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
                match port.parse() {
                    Ok(number) if !port.starts_with('+') => TargetAddr::Host(name.into(), number),
                    Ok(_) | Err(_) => TargetAddr::Bad(bad_port(port)),
                }
            }
            Some(_) => TargetAddr::Bad(alloc::format!("lookup {host}: no such host")),
        }
    }
}

fn ends_address(char: char) -> bool {
    char.is_whitespace() || char == '='
}

/// Returns a target up to and including its first white space or `=`, if a secret may follow.
fn public_start(text: &str) -> Option<&str> {
    // The daemon replaces a command by a label such as `exec=aws#1`.
    let is_label = |char: char| char.is_ascii_alphanumeric() || "._-#".contains(char);
    if JoinTarget::command(text).is_some_and(|line| line.chars().all(is_label)) {
        return None;
    }
    let (_, rest) = text.trim_start().split_once(ends_address)?;
    text.strip_suffix(rest).filter(|_| !rest.trim().is_empty())
}

/// Returns the host of a target such as `web 1/10.0.0.1`, which is valid because a member's name can
/// have any character. That host is kept for the join, but is not shown.
fn host_after_name(text: &str) -> Option<&str> {
    let (name, host) = text.split_once('/')?;
    if host.contains(ends_address) || host.contains('/') {
        return None;
    }
    // The end of `--token ab/cd` or `provider=aws secret_access_key=ab/cd` must not reach a name server.
    let is_of_command = |word: &str| {
        let is_flag = word.starts_with('-') && word.contains(char::is_alphabetic);
        is_flag || word.contains("provider=") || word.eq_ignore_ascii_case("exec")
    };
    let mut words = name.split(|char: char| char.is_whitespace() || char == ':');
    let may_leak = words.any(is_of_command) && JoinTarget::from(host).is_name();
    (!may_leak).then_some(host)
}

fn strip<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

fn lists_ports(host: &str) -> bool {
    JoinTarget::service(host).is_some() || JoinTarget::command(host).is_some()
}

/// Returns the address in `[ADDRESS]`.
fn bracketed(text: &str) -> Option<IpAddr> {
    text.strip_circumfix('[', ']')?.parse().ok()
}

/// Returns Go's error text for an invalid port.
fn bad_port(port: &str) -> String {
    let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let problem = if digits {
        "value out of range"
    } else {
        "invalid syntax"
    };
    alloc::format!(
        "strconv.ParseUint: parsing {}: {problem}",
        GoQuoted(port.as_bytes())
    )
}

impl From<&str> for JoinTarget {
    fn from(text: &str) -> Self {
        Self::new(text.as_bytes())
    }
}

impl fmt::Display for JoinTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.0);
        match public_start(&text) {
            Some(start) => write!(f, "{start}..."),
            None => f.write_str(&text),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn a_malformed_target_loses_what_may_be_secret() {
        for (text, shown) in [
            ("list --token hunter2", "list ..."),
            (" EXEC\tlist hunter2", " EXEC\t..."),
            ("/bin/list hunter2", "/bin/list ..."),
            ("curl -u admin:hunter2", "curl ..."),
            ("n/token=hunter2", "n/token=..."),
            ("provider=aws secret_access_key=a/hunter2", "provider=..."),
            ("list --token a/hunter2", "list ..."),
            ("exec:list a/hunter2", "exec:list ..."),
            ("exec=aws hunter2", "exec=..."),
            ("exec=aws#1", "exec=aws#1"),
            (" web1 \r", " web1 \r"),
        ] {
            let (target, whole) = (JoinTarget::from(text), JoinTarget(text.as_bytes().into()));
            assert_eq!(target.to_string(), shown);
            assert!(
                !String::from_utf8_lossy(&target.0).contains("hunter2"),
                "{text}"
            );
            if whole.problem().is_some() {
                assert_eq!(
                    target.problem(),
                    Some(alloc::format!("lookup {shown}: no such host"))
                );
            }
        }
    }

    #[test]
    fn the_name_before_a_host_may_have_white_space_or_an_equals_sign() {
        for (text, host) in [
            ("web 1/db:7", "db"),
            ("dc=a,role=b -1/db:7", "db"),
            ("web -a/10.0.0.1:7", "10.0.0.1"),
        ] {
            assert_eq!(
                JoinTarget::from(text).host_and_port(0),
                Ok((host.into(), 7))
            );
        }
    }
}
