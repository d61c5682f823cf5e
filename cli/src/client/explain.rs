//! Says on stderr why the result of a command may be empty or incomplete.
//!
//! An agent does not complain about a filter that matches nobody, and answers from its own member
//! list even while it is cut off. The command's output and exit code stay as they are in Serf.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use villein_core::Contact;
use villein_core::internal::go_regex::GoRegex;
use villein_core::internal::{faults, ranges};
use villein_daemon::rpc_protocol::{Member, Stats};

use super::node_set;
use crate::output::{lossy, shown};
use crate::rpc::{Client, RpcError, statistic};
use crate::ui;

/// More unknown names than this are printed as ranges, on one line.
const UNKNOWN_LISTED_MAX: usize = 3;
/// Further members at one address are only counted.
const OWNERS_LISTED_MAX: usize = 5;

/// Names an invalid regular expression on stderr, because agents do not: they close the connection,
/// or no member matches.
pub(crate) fn explain_pattern(flag: &str, pattern: &[u8]) {
    if let Err(error) = GoRegex::new(pattern) {
        ui::complain(shown(
            format!("Invalid regular expression in {flag}: {error}").as_bytes(),
        ));
    }
}

/// Names the invalid regular expressions of the flag `-tag`.
pub(crate) fn explain_tag_patterns(tags: &BTreeMap<Vec<u8>, Vec<u8>>) {
    for (key, pattern) in tags {
        explain_pattern(&format!("-tag {}", String::from_utf8_lossy(key)), pattern);
    }
}

/// Returns whether the agent is in contact with its cluster. HashiCorp's agents do not report that.
pub(crate) fn contact(stats: &Stats) -> Option<Contact> {
    let name = statistic(stats, "gossip", "contact")?;
    let mut all = Contact::ALL.iter().copied();
    all.find(|contact| contact.name().as_bytes() == name)
}

/// Warns on stderr if the agent's member list cannot be trusted.
pub(crate) fn warn_without_contact(client: &mut Client) -> Result<(), RpcError> {
    warn_about_contact(client.stats_if_allowed()?.and_then(|stats| contact(&stats)));
    Ok(())
}

/// Warns on stderr if an agent with this contact may have a wrong member list.
pub(crate) fn warn_about_contact(contact: Option<Contact>) {
    if contact == Some(Contact::Joining) {
        ui::warn(
            "the agent is still joining, and has reached no other member. Members may be missing",
        );
    } else if contact == Some(Contact::CutOff) {
        ui::warn(
            "the agent is cut off: no other member answers. Its member list may be out of date",
        );
    }
}

/// Prints on stderr which of the names belong to no member.
pub(crate) fn explain_unknown_names(members: &[Member], names: &[Vec<u8>]) {
    let known = node_set::known(members);
    let names = names.iter().map(Vec::as_slice);
    let unknown = Vec::from_iter(names.filter(|name| !known.contains(name)));
    if unknown.len() > UNKNOWN_LISTED_MAX {
        let names = shown(&ranges::fold(unknown.into_iter()));
        ui::complain(format!("No member has the names {names}"));
        return;
    }
    for name in unknown {
        ui::complain(format!("No member has the name '{}'", shown(name)));
        let owners = members.iter().filter(|member| has_address(member, name));
        let owners = Vec::from_iter(
            owners.map(|member| format!("'{}' ({})", shown(&member.name), member.read_status())),
        );
        if !owners.is_empty() {
            let owners = faults::list(&owners, OWNERS_LISTED_MAX);
            ui::hint(format!("that is the address of {owners}. Use the name"));
        }
    }
}

/// Returns `true` if a word is the address of a member, with or without its port.
fn has_address(member: &Member, word: &[u8]) -> bool {
    let word = lossy(word);
    let has_ip = |ip: IpAddr| member.ip() == Some(ip.to_canonical());
    match word.parse::<SocketAddr>() {
        Ok(addr) => has_ip(addr.ip()) && member.port == addr.port(),
        Err(_) => word.trim_matches(['[', ']']).parse().is_ok_and(has_ip),
    }
}
