//! Asks the agent for its members. Older agents and HashiCorp's tell less, and leave fields empty.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, SystemTime};

use villein::daemon::rpc::protocol::{Member, Request, Stats};
use villein_core::ranges::natural_order;
use villein_core::{Contact, Encoding, Release};

use crate::commands::selection::Selection;
use crate::commands::{contact, stopwatch};
use crate::output::lossy;
use crate::rpc::{Client, statistic};

/// The time between two requests while the agent asks members for their release.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for those answers.
const SETTLE_MAX: Duration = Duration::from_secs(5);

/// Which members are shown.
pub(super) struct Filter {
    pub(super) selection: Selection,
    /// Empty for all.
    pub(super) statuses: Vec<&'static str>,
}

/// The cluster as one agent sees it.
pub(super) struct View {
    pub(super) at: SystemTime,
    pub(super) agent: Vec<u8>,
    pub(super) contact: Option<Contact>,
    /// The selected members, in natural order.
    pub(super) rows: Vec<Row>,
    /// The number of all members.
    pub(super) total: usize,
    /// The names of `-node` that no member has.
    pub(super) unknown: Vec<Vec<u8>>,
}

pub(super) struct Row {
    pub(super) member: Member,
    /// For how long the member has had its status.
    pub(super) age: Option<Duration>,
    pub(super) release: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) is_suspected: bool,
    is_pending: bool,
}

impl View {
    /// Waits until each selected member has been asked for its release.
    pub(super) fn settled(client: &mut Client, filter: &mut Filter) -> Result<Self, String> {
        let began = stopwatch();
        // The result of one member can become outdated again while another is still asked.
        let mut settled = BTreeSet::new();
        loop {
            let view = Self::fetch(client, filter)?;
            let done = view.rows.iter().filter(|row| !row.is_pending);
            settled.extend(done.map(|row| row.member.name.clone()));
            let is_settled = |row: &Row| settled.contains(&row.member.name);
            if view.rows.iter().all(is_settled) || stopwatch() - began >= SETTLE_MAX {
                return Ok(view);
            }
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// Returns what the agent knows now.
    #[expect(clippy::disallowed_methods, reason = "turns ages into dates")]
    pub(super) fn fetch(client: &mut Client, filter: &mut Filter) -> Result<Self, String> {
        let stats = client.stats()?;
        let mut members = client.members_filtered(&Request::MembersFiltered {
            tags: Vec::new(),
            status: Vec::new(),
            name: Vec::new(),
            encodings: true,
            details: true,
        })?;
        let at = SystemTime::now();
        let total = members.len();
        filter.selection.update(&members);
        let unknown = filter.selection.unknown(&members);
        let unknown = unknown.into_iter().map(<[u8]>::to_vec).collect();
        let has_status = |member: &Member| {
            let mut wanted = filter.statuses.iter();
            filter.statuses.is_empty() || wanted.any(|it| it.as_bytes() == member.status)
        };
        members.retain(|member| has_status(member) && filter.selection.includes(member));
        members.sort_by_cached_key(|member| natural_order(&member.name));
        let agent = statistic(&stats, "agent", "name").unwrap_or_default();
        let row = |member| Row::new(member, agent, &stats);
        Ok(Self {
            at,
            agent: agent.to_vec(),
            contact: contact(&stats),
            rows: members.into_iter().map(row).collect(),
            total,
            unknown,
        })
    }

    /// Returns `true` if only time has passed between two views.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&Row, &Row)| {
            let (a, b) = (&one.member, &other.member);
            (&a.name, &a.addr, a.port, &a.status, &a.tags)
                == (&b.name, &b.addr, b.port, &b.status, &b.tags)
                && (&one.release, one.is_suspected) == (&other.release, other.is_suspected)
        };
        self.contact == other.contact
            && self.rows.len() == other.rows.len()
            && self.rows.iter().zip(&other.rows).all(is_same)
    }
}

impl Row {
    fn new(mut member: Member, agent: &[u8], stats: &Stats) -> Self {
        member.tags.sort();
        let text = |bytes: &[u8]| (!bytes.is_empty()).then(|| lossy(bytes));
        let Some(details) = member.details.take() else {
            let failure = member.failure.as_deref();
            return Self {
                age: None,
                release: guess_release(&member, agent, stats),
                reason: failure.filter(|_| member.status == b"failed").map(lossy),
                is_suspected: false,
                is_pending: false,
                member,
            };
        };
        Self {
            age: details.age.map(Duration::from_nanos),
            release: text(&details.release),
            reason: text(&details.reason),
            is_suspected: details.is_suspected && member.status == b"alive",
            is_pending: details.is_pending,
            member,
        }
    }
}

/// Returns the release as far as an agent without details shows it.
fn guess_release(member: &Member, agent: &[u8], stats: &Stats) -> Option<String> {
    if member.name == agent {
        // HashiCorp's agent has the version of Go here.
        let version = statistic(stats, "runtime", "version")?.strip_prefix(b"villein");
        return Some(version.map_or_else(|| Release::Serf.to_string(), lossy));
    }
    let is_legacy = |name: Option<&[u8]>| name == Some(Encoding::Memberlist.name().as_bytes());
    // With `-wire=memberlist`, Villein's agents look like HashiCorp's.
    (is_legacy(member.encoding.as_deref()) && !is_legacy(statistic(stats, "gossip", "wire")))
        .then(|| Release::Serf.to_string())
}
