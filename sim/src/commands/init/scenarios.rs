//! The scenarios that `sim init` writes.
//!
//! Whatever harms a cluster is an expectation, because `--snapshot=update` accepts any other change.
//! A report begins with the title, so each title names the settings that its scenario depends on.

use std::time::Duration;

use villein_sim::Seconds;

use super::cluster::{Cluster, Deadlines, nodes};
use super::tags::TagFilter;

pub(super) struct Template {
    /// The name of its file, without the extension.
    pub(super) name: &'static str,
    pub(super) write: fn(&Cluster, &Deadlines) -> String,
    /// Explains why a configuration fails it, if that is known.
    pub(super) advice: fn(&Cluster) -> Option<&'static str>,
}

pub(super) const MESSAGES: Template = Template {
    name: "messages",
    write: messages,
    advice: |_| None,
};

pub(super) const ROLLOUT: Template = Template {
    name: "rollout",
    write: rollout,
    advice: |_| None,
};

pub(super) const TEMPLATES: [Template; 7] = [
    Template {
        name: "failures",
        write: failures,
        advice: |_| None,
    },
    Template {
        name: "partition",
        write: partition,
        advice: partition_advice,
    },
    Template {
        name: "late-seeds",
        write: late_seeds,
        advice: join_advice,
    },
    Template {
        name: "cold-start",
        write: cold_start,
        advice: cold_start_advice,
    },
    MESSAGES,
    Template {
        name: "idle",
        write: idle,
        advice: |_| None,
    },
    ROLLOUT,
];

/// The seconds for which a partition lasts at least.
const PARTITION: u64 = 300;
/// The seconds for which new hosts have to wait for their join targets.
const SEEDS_LATE: u64 = 600;

/// The multiple of the usual idle traffic that is still accepted.
const TRAFFIC_FACTOR: u128 = 3;

/// Room for the name and the other fields of a message, which count towards its size limit.
const HEADER_BYTES: usize = 160;

/// Returns a time that no scenario with the usual deadlines exceeds by much.
pub(super) fn longest(cluster: &Cluster) -> Duration {
    let time = cluster.deadlines(100);
    let wait = time
        .separate
        .max(SEEDS_LATE)
        .max(3 * time.detect + 4 * time.spread);
    Duration::from_secs(wait + time.merge)
}

fn failures(cluster: &Cluster, time: &Deadlines) -> String {
    let (last, others) = (format!("n{}", cluster.count), nodes(1, cluster.count - 1));
    let stall = Duration::from_millis(cluster.suspicion().as_millis() as u64 * 6 / 1000 * 100);
    let resume = Seconds(Duration::from_secs(5) + stall).exact();
    let stall = Seconds(stall).exact();
    let stop = 5 + time.detect;
    let restart = stop + time.detect;
    let crash = restart + time.merge;
    let end = crash + time.detect;
    let reports = |from: u64, status: &str, event: &str| {
        if cluster.memory() > time.detect {
            return format!("sees = {{ {last} = \"{status}\", \"*\" = \"alive\" }}");
        }
        // The member may be forgotten before the deadline.
        format!(
            "from = \"{from}s\"\nat = \"{others}\"\nevents = {{ kind = \"{event}\", of = \"{last}\" }}"
        )
    };
    let stopped = if cluster.node.leave_on_terminate {
        let left = reports(stop, "left", "member-leave");
        format!("\n[[expect]]\nby = \"{restart}s\"\n{left}\n")
    } else {
        String::new()
    };
    let failed = reports(crash, "failed", "member-failed");
    let head = cluster.head(
        "failure detection: profile, gossip, leave_on_terminate",
        "joined",
        end,
    );
    format!(
        r#"# One host stalls, is restarted, and then loses power.
{head}

# A stall of {stall}, as in a busy virtual machine, must not count as a failure.
[[step]]
at = "5s"
pause = "{last}"

[[step]]
at = "{resume}"
resume = "{last}"

[[expect]]
by = "{stop}s"
never = {{ sees = {{ {last} = "failed" }} }}

# The agent gets SIGTERM. It leaves only with leave_on_terminate.
[[step]]
at = "{stop}s"
stop = "{last}"
{stopped}
[[step]]
at = "{restart}s"
restart = "{last}"

[[expect]]
by = "{crash}s"
sees = {{ "*" = "alive" }}

# The others must report a dead host in time.
[[step]]
at = "{crash}s"
crash = {{ nodes = "{last}", power = true }}

[[expect]]
by = "{end}s"
{failed}

# A query for that host must give up in time. Its timeout follows gossip_interval.
[[step]]
at = "{crash}s"
query = {{ nodes = "n1", name = "status", for = "{last}" }}

[[expect]]
at = "n1"
replies = "query status"
"#
    )
}

fn partition(cluster: &Cluster, time: &Deadlines) -> String {
    let [one, other] = cluster.halves();
    let mut length = time.separate.max(PARTITION);
    // The heal must not come just while the members are being forgotten.
    if cluster.memory() <= length {
        length = length.max(cluster.memory() + time.separate);
    }
    let heal = 5 + length;
    let end = heal + time.merge;
    let head = cluster.head(
        "healing a partition: reconnect_interval, reconnect_timeout",
        "joined",
        end,
    );
    format!(
        r#"# The network splits for {length} seconds. Afterwards, the cluster must heal by itself.
{head}

[[step]]
at = "5s"
cut = [["{one}"], ["{other}"]]

[[step]]
at = "{heal}s"
heal = "all"

[[expect]]
by = "{end}s"
sees = {{ "*" = "alive" }}
"#
    )
}

fn partition_advice(cluster: &Cluster) -> Option<&'static str> {
    (cluster.memory() <= PARTITION).then_some(
        "The two sides of a partition forget each other, and do not merge in time.\n\
         Use retry_join, or a longer reconnect_timeout or forget_after.",
    )
}

fn late_seeds(cluster: &Cluster, time: &Deadlines) -> String {
    let (seeds, end) = (cluster.seeds(), SEEDS_LATE + time.merge);
    let head = cluster.head(
        "late join targets: retry_join, retry_max_attempts, start_join",
        "apart",
        end,
    );
    format!(
        r#"# All hosts are new, and the join targets start {SEEDS_LATE} seconds after the others.
{head}

[[node]]
name = "{seeds}"
down = true

[[step]]
at = "{SEEDS_LATE}s"
restart = "{seeds}"

# No agent gives up.
[[expect]]
shutdown = []

[[expect]]
by = "{end}s"
sees = {{ "*" = "alive" }}
"#
    )
}

fn join_advice(cluster: &Cluster) -> Option<&'static str> {
    if !cluster.node.start_join.is_empty() {
        return Some(
            "An agent exits if the targets of start_join are down.\nMove them to retry_join.",
        );
    }
    let retry_join = cluster.node.serf.retry_join.as_ref();
    retry_join.is_some_and(|it| it.max > 0).then_some(
        "An agent exits if its join targets stay down for some minutes.\nRemove retry_max_attempts.",
    )
}

fn cold_start(cluster: &Cluster, time: &Deadlines) -> String {
    let (others, last) = (cluster.all_but_seeds(), format!("n{}", cluster.count));
    let formed = 15 + time.merge;
    let restart = formed + time.detect;
    let can_rejoin = !cluster.forgets_on_sigterm();
    let end = if can_rejoin {
        restart + time.merge
    } else {
        formed
    };
    let head = cluster.head(
        "a cold start: snapshot_path, rejoin_after_leave, reconnect_interval",
        "joined",
        end,
    );
    let mut text = format!(
        r#"# All hosts lose power, and the join targets stay down. The others must find
# each other through their snapshots.
{head}

[[step]]
at = "10s"
crash = {{ nodes = "*", power = true }}

[[step]]
at = "15s"
restart = "{others}"

[[expect]]
by = "{formed}s"
sees = {{ "{others}" = "alive" }}
"#
    );
    if can_rejoin {
        text += &format!(
            r#"
# An agent must also come back after SIGTERM.
[[step]]
at = "{formed}s"
stop = "{last}"

[[step]]
at = "{restart}s"
restart = "{last}"

[[expect]]
by = "{end}s"
sees = {{ "{others}" = "alive" }}
"#
        );
    }
    text
}

fn cold_start_advice(cluster: &Cluster) -> Option<&'static str> {
    if cluster.node.serf.snapshot.is_some() {
        return join_advice(cluster);
    }
    Some(
        "After a power loss, the hosts stay apart until a join target is back.\n\
         Set snapshot_path, so that they remember each other.",
    )
}

fn messages(cluster: &Cluster, time: &Deadlines) -> String {
    let (count, node) = (cluster.count, &cluster.node);
    let limits = [
        node.serf.user_event_bytes,
        node.serf.query_bytes,
        node.serf.query_response_bytes,
    ];
    let [event, query, response] = limits.map(|limit| limit.saturating_sub(HEADER_BYTES));
    // Each part has a step, and the expectation for its result.
    let mut parts = vec![
        (
            "An event that is nearly as large as user_event_size_limit allows.",
            format!(
                r#"event = {{ nodes = "n1", name = "deploy", payload = {{ bytes = {event} }} }}"#
            ),
            r#"events = { kind = "user", name = "deploy", count = 1 }"#.to_owned(),
        ),
        (
            "The same for query_size_limit and query_response_size_limit.",
            format!(
                r#"query = {{ nodes = "n1", name = "large", for = "n2", payload = {{ bytes = {query} }} }}"#
            ),
            "at = \"n1\"\nanswers = { name = \"large\", count = 1 }".to_owned(),
        ),
        (
            "A query reaches all hosts. Keep the tags by which your tools select them.\n\
             # The values are regular expressions: \".\" accepts any value, and \"^web$\" only web.",
            format!(
                r#"query = {{ nodes = "n1", name = "status", tags = {} }}"#,
                tag_filter(cluster).patterns
            ),
            format!("at = \"n1\"\nanswers = {{ name = \"status\", count = {count} }}"),
        ),
    ];
    if node.delivery.accept_runs {
        parts.push((
            "So does `serf run`.",
            r#"run = { nodes = "n1", name = "status" }"#.to_owned(),
            format!("at = \"n1\"\nreplies = {{ exactly = \"run status: {count} ok\" }}"),
        ));
    }
    let (mut body, mut at) = (String::new(), 0);
    for (comment, step, expectation) in parts {
        let by = at + time.spread;
        body += &format!(
            "\n# {comment}\n[[step]]\nat = \"{at}s\"\n{step}\n\n[[expect]]\nby = \"{by}s\"\n{expectation}\n"
        );
        at = by;
    }
    if node.key.is_some() {
        body += "\n# Gossip is encrypted. The simulator calls your key \"first\".\n[[expect]]\nkeys = [\"first\"]\n";
    }
    // The default timeout of a query is at least 16 gossip intervals.
    let handler_time = Seconds(node.swim.gossip_interval * 3).exact();
    // A query that waits for its timeout must end within the run.
    let head = cluster.head(
        "events, queries and runs: size limits, tags, protocol, gossip_interval",
        "joined",
        at + time.detect,
    );
    format!(
        r#"# The messages that work today must keep working.
{head}

# These stand in for your handlers. They must finish within the default timeout
# of a query, which follows gossip_interval.
[cluster.answers]
status = {{ payload = "ok", after = "{handler_time}" }}
large = {{ payload = {{ bytes = {response} }} }}
{body}"#
    )
}

/// Returns the filter of the query that must reach all hosts.
pub(super) fn tag_filter(cluster: &Cluster) -> TagFilter {
    let room = cluster.node.serf.query_bytes.saturating_sub(HEADER_BYTES);
    TagFilter::new(&cluster.node.tags, room)
}

fn idle(cluster: &Cluster, time: &Deadlines) -> String {
    let swim = &cluster.node.swim;
    let (from, end) = (time.spread, time.spread + time.merge);
    // The accepted number of something that each node does once per interval.
    let limit = |interval: Duration| {
        let rounds = Duration::from_secs(time.merge)
            .as_nanos()
            .checked_div(interval.as_nanos());
        (rounds.unwrap_or(0) + 1) * u128::from(cluster.count) * TRAFFIC_FACTOR
    };
    // A probe has a ping and an ack.
    let packets = limit(swim.probe_interval) * 2;
    let connections = limit(cluster.push_pull_interval());
    let delay = Seconds(swim.probe_timeout / 20).exact();
    let head = cluster.head(
        "idle traffic: probe_interval, probe_timeout, push_pull_interval",
        "joined",
        end,
    );
    format!(
        r#"# Nothing happens, so the cluster must be quiet.
{head}

# Set this to the one-way latency between your most distant hosts.
[link]
delay = "{delay}"

# These limits are a few times today's traffic of all hosts together. Probes
# are packets, and each push/pull is a connection.
[[expect]]
from = "{from}s"
traffic = {{ max_packets = {packets}, max_connections = {connections} }}

[[expect]]
never_events = ["member-failed"]
"#
    )
}

fn rollout(cluster: &Cluster, time: &Deadlines) -> String {
    let ([old, new], count) = (cluster.halves(), cluster.count);
    let start = time.spread;
    let joined = start + time.merge;
    let end = joined + time.spread;
    let no_replay = if cluster.node.delivery.replay {
        String::new()
    } else {
        format!(
            r#"
# The new hosts must not handle an event from before their start, as they would with replay_on_join.
[[step]]
at = "0s"
event = {{ nodes = "n1", name = "earlier" }}

[[expect]]
at = "{new}"
events = {{ kind = "user", name = "earlier", count = 0 }}
"#
        )
    };
    let head = cluster.head(
        "old and new hosts together: encrypt_key, label, wire, discover, replay_on_join",
        "joined",
        end,
    );
    format!(
        r#"# Halfway through a rollout, hosts with the edited configuration join hosts with
# the deployed one. They must form one cluster.
{head}

# These get the configuration of `sim run --previous`, or else the current one.
[[node]]
name = "{old}"
previous = true

[[node]]
name = "{new}"
down = true
{no_replay}
[[step]]
at = "{start}s"
restart = "{new}"

[[expect]]
by = "{joined}s"
sees = {{ "*" = "alive" }}

[[expect]]
never_events = ["member-failed"]

# Events travel in both directions.
[[step]]
at = "{joined}s"
event = {{ nodes = "n1", name = "from-old" }}

[[step]]
at = "{joined}s"
event = {{ nodes = "n{count}", name = "from-new" }}

[[expect]]
from = "{joined}s"
events = {{ kind = "user", count = 2 }}
"#
    )
}
