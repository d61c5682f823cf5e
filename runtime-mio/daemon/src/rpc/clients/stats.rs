//! The reply to the request `stats` (rpc.md 6.6): named sections of keys and values, all as text.
//!
//! `serf info` prints them. `serf health` and users' scripts look values up by section and key, so
//! these names must not change. Existing programs expect upstream's sections, so most of Villein's
//! additional sections are omitted while they are empty.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use villein_core::diagnosis::{Reach, Trouble};
use villein_core::internal::go::duration::GoDuration;
use villein_core::internal::keyring::SEALED_MAX;
use villein_core::internal::time::About;
use villein_core::{Name, Node, Profile};

use crate::config::CheckedSettings;
use crate::handler_dispatch::Load;
use crate::handlers::event_script::EventScript;
use crate::rpc_protocol::{Pairs, Stats};

/// Maximum number of members or addresses that are listed for one reason. The rest are counted.
const SHOWN_MAX: usize = 5;

/// Returns all sections of the statistics.
pub(crate) fn sections(
    node: &Node,
    settings: &CheckedSettings,
    load: &Load<'_>,
    has_reload_failed: bool,
) -> Stats {
    let stats = node.stats();
    let config = node.config();
    let mut sections: Stats = vec![
        ("agent".into(), pairs([("name", config.name.as_bytes())])),
        ("runtime".into(), runtime()),
        ("gossip".into(), gossip(node, &stats, settings.profile)),
        ("serf".into(), serf(&stats)),
        ("tags".into(), pairs(node.tags())),
        ("event_handlers".into(), handlers(&settings.event_handlers)),
    ];
    let reach = node.reach();
    for (name, entries) in [
        (
            "reachability",
            reachability(&reach, config.advertise.to_string()),
        ),
        ("late_acks", late_acks(node, &reach)),
        ("pauses", pauses(node)),
        ("catching_up", catching_up(node)),
        ("troubles", troubles(node)),
        (
            "reload",
            pairs(has_reload_failed.then_some(("failed", "true"))),
        ),
        ("running_handlers", running_handlers(load)),
        ("failed_handlers", pairs(load.failed.clone())),
    ] {
        if !entries.is_empty() {
            sections.push((name.into(), entries));
        }
    }
    sections
}

fn serf(stats: &villein_core::diagnosis::Stats) -> Pairs {
    let mut serf = vec![
        ("members", stats.members.to_string()),
        ("failed", stats.failed.to_string()),
        ("left", stats.left.to_string()),
        ("health_score", stats.health_score.to_string()),
        ("member_time", stats.member_time.0.to_string()),
        ("event_time", stats.event_time.0.to_string()),
        ("query_time", stats.query_time.0.to_string()),
        ("intent_queue", stats.intent_queue.to_string()),
        ("event_queue", stats.event_queue.to_string()),
        ("query_queue", stats.query_queue.to_string()),
        ("encrypted", stats.encrypted.to_string()),
    ];
    if let Some(resets) = stats.coordinate_resets {
        serf.push(("coordinate_resets", resets.to_string()));
    }
    pairs(serf)
}

fn gossip(node: &Node, stats: &villein_core::diagnosis::Stats, profile: Profile) -> Pairs {
    let config = node.config();
    let mut gossip = vec![
        ("contact", node.contact().to_string()),
        ("encoding", stats.encoding.to_string()),
        ("wire", config.wire.to_string()),
        ("profile", profile.to_string()),
        (
            "probe_interval",
            GoDuration(config.swim.probe_interval).to_string(),
        ),
    ];
    if stats.failed > 0 && node.has_last_peer_left() {
        // This tells a group that was scaled down from a host that has lost its network.
        gossip.push(("last_peer", "left".to_owned()));
    }
    if node.has_contact() && node.has_no_live_target() {
        gossip.push(("join_targets", "absent".to_owned()));
    }
    if stats.without_native > 0 {
        // Because of these members, the cluster uses the memberlist encoding.
        let mut names = Vec::from_iter(node.names_without_native());
        sort_shown(&mut names);
        gossip.push(("because_of", shown(&names)));
    }
    if !config.label.is_empty() {
        gossip.push(("label", String::from_utf8_lossy(&config.label).into_owned()));
    }
    if stats.encrypted {
        gossip.push(("key_budget", key_budget(stats.sealed, stats.sealed_by_all)));
    }
    pairs(gossip)
}

fn pauses(node: &Node) -> Pairs {
    match node.longest_pause(Duration::from_secs(60)) {
        Some(pause) => pairs([("longest_in_last_minute", About(pause).to_string())]),
        None => Pairs::new(),
    }
}

fn catching_up(node: &Node) -> Pairs {
    match node.waiting_events() {
        0 => Pairs::new(),
        count => pairs([("events_undelivered", count.to_string())]),
    }
}

fn troubles(node: &Node) -> Pairs {
    let entry = |it: &Trouble| (it.cause.name(), format!("{}: {}", it.member, it.text));
    pairs(node.troubles().iter().map(entry))
}

fn running_handlers(load: &Load<'_>) -> Pairs {
    if load.running.is_empty() {
        return Pairs::new();
    }
    let mut entries = vec![
        ("running", load.running.join("; ")),
        ("events_waiting", load.waiting.to_string()),
    ];
    if load.waiting > 0 {
        entries.push(("blocked_seconds", load.blocked.as_secs().to_string()));
    }
    if load.is_full {
        entries.push(("queue_full", "true".to_owned()));
    }
    pairs(entries)
}

/// Returns the signs that this agent and its cluster do not reach each other. `serf health` turns
/// them into warnings.
fn reachability(reach: &Reach, address: String) -> Pairs {
    let mut signs = Vec::new();
    if !reach.missed.is_empty() {
        signs.push(("missed", shown(&reach.missed)));
    }
    if reach.is_unanswered {
        signs.push(("no_answers", "true".to_owned()));
    }
    if reach.is_unpinged {
        signs.push(("no_pings", "true".to_owned()));
    }
    if let Some(name) = &reach.same_address {
        signs.push(("same_address", name.to_string()));
    }
    if !reach.silent.is_empty() {
        signs.push(("silent", reach.silent.len().to_string()));
        signs.push(("silent_members", shown(&reach.silent)));
    }
    if !signs.is_empty() {
        signs.insert(0, ("address", address));
    }
    pairs(signs)
}

/// Describes the members whose acks arrive after the probe timeout.
fn late_acks(node: &Node, reach: &Reach) -> Pairs {
    let Some(late) = node.late_acks() else {
        return Pairs::new();
    };
    let is_late = |name: &&Name| late.members.binary_search(name).is_ok();
    let silent = reach.silent.iter().filter(is_late).count();
    let timeout = node.config().swim.probe_timeout;
    pairs([
        ("count", late.members.len().to_string()),
        ("members", shown(&late.members)),
        ("silent", silent.to_string()),
        ("round_trip_ms", late.round_trip.as_millis().to_string()),
        ("probe_timeout_ms", timeout.as_millis().to_string()),
    ])
}

/// Lists the first items and counts the rest.
fn shown<T: ToString>(items: &[T]) -> String {
    villein_core::internal::faults::list(items, SHOWN_MAX)
}

/// Sorts only what [`shown`] lists, because most commands ask for the statistics, also in a large cluster.
fn sort_shown<T: Ord>(items: &mut [T]) {
    if items.len() > SHOWN_MAX {
        let (first, _, _) = items.select_nth_unstable(SHOWN_MAX);
        first.sort_unstable();
    } else {
        items.sort_unstable();
    }
}

/// Returns how much of a key's message limit has been used, in percent. The estimate assumes that
/// every member has encrypted ("sealed") as many messages as this agent.
fn key_budget(sealed: u64, all: u64) -> String {
    let hundredths = u128::from(all) * 10_000 / u128::from(SEALED_MAX);
    format!(
        "{}.{:02} % ({sealed} messages sealed here)",
        hundredths / 100,
        hundredths % 100
    )
}

fn pairs(entries: impl IntoIterator<Item = (impl Into<Vec<u8>>, impl Into<Vec<u8>>)>) -> Pairs {
    let entries = entries.into_iter();
    entries
        .map(|(key, text)| (key.into(), text.into()))
        .collect()
}

/// Returns the section that upstream fills from Go's runtime. This agent does all its work in one
/// thread.
fn runtime() -> Pairs {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    pairs([
        ("os", go_name(std::env::consts::OS)),
        ("arch", go_name(std::env::consts::ARCH)),
        ("version", crate::rpc_protocol::texts::RUNTIME_VERSION),
        ("max_procs", "1"),
        ("goroutines", "1"),
        ("cpu_count", &processors.to_string()),
    ])
}

/// Returns Go's name for a system or a processor architecture.
fn go_name(name: &str) -> &str {
    match name {
        "macos" => "darwin",
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "loongarch64" => "loong64",
        "powerpc64" => "ppc64",
        other => other,
    }
}

/// Lists the scripts by filter. If several share a filter, only the last one is shown, as upstream
/// does.
fn handlers(scripts: &[EventScript]) -> Pairs {
    // The colon is there even if the name is empty.
    let filter = |script: &EventScript| format!("{}:{}", script.event.as_str(), script.name);
    let entry = |script: &EventScript| (filter(script), script.script.clone());
    pairs(scripts.iter().map(entry).collect::<BTreeMap<_, _>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keys_budget_is_that_of_all_members() {
        assert_eq!(
            key_budget(429_497, 42_949_700),
            "1.00 % (429497 messages sealed here)"
        );
        assert_eq!(key_budget(0, 0), "0.00 % (0 messages sealed here)");
    }

    #[test]
    fn only_a_bad_network_has_a_section() {
        assert!(reachability(&Reach::default(), "10.0.0.6:7946".to_owned()).is_empty());
        let silent = (1..=7)
            .map(|number| format!("n{number}").as_str().into())
            .collect();
        let section = reachability(
            &Reach {
                silent,
                ..Reach::default()
            },
            "10.0.0.6:7946".to_owned(),
        );
        let wanted = [
            ("address", "10.0.0.6:7946"),
            ("silent", "7"),
            ("silent_members", "n1, n2, n3, n4, n5 and 2 more"),
        ];
        assert_eq!(
            section,
            wanted.map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
        );
    }

    #[test]
    fn of_several_scripts_with_one_filter_the_last_is_shown() {
        let parse = |text| EventScript::parse(text).expect("reads");
        let scripts = [
            parse("user:a,query=1.sh"),
            parse("2.sh"),
            parse("query=3.sh"),
        ]
        .concat();
        let want = [("*:", "2.sh"), ("query:", "3.sh"), ("user:a", "1.sh")];
        assert_eq!(
            handlers(&scripts),
            want.map(|(key, script)| (key.as_bytes().to_vec(), script.as_bytes().to_vec()))
        );
    }
}
