//! Asks the agent for its members. HashiCorp's agent tells less, and leaves fields empty.
//!
//! Gossip does not carry the release of a member. The agent marks a member as *pending* if it should
//! be asked, so the first [`View`] lacks releases. The [`Poller`] has the agent find them, and fetches
//! the list again.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use villein_core::diagnosis::{Encoding, Release};
use villein_core::internal::limits::{PING_TIMEOUT_MAX, RELEASES_ASKED_MAX, RELEASES_FOUND_MAX};
use villein_core::internal::ranges::natural_order;
use villein_core::{Contact, Status};
use villein_daemon::rpc_protocol::texts::read_runtime_version;
use villein_daemon::rpc_protocol::{Member, Request, Stats};

use crate::client::explain::contact;
use crate::client::selection::Selection;
use crate::client::stopwatch;
use crate::error::ErrorMessage;
use crate::output::lossy;
use crate::rpc::{Client, statistic};

/// By how much the start of a status can differ between two views.
const JITTER_MAX: Duration = Duration::from_secs(2);

/// Fetches views, and lets the agent ask the selected members for their release.
pub(super) struct Poller {
    selection: Selection,
    /// Empty for all.
    statuses: Vec<&'static str>,
    wants_details: bool,
    /// The members to ask next. They take turns if there are too many for one request.
    pending: VecDeque<Vec<u8>>,
}

/// The cluster as one agent sees it.
pub(super) struct View {
    pub(super) at: SystemTime,
    /// The agent's own name.
    pub(super) agent: Vec<u8>,
    pub(super) contact: Option<Contact>,
    /// The selected members, in natural order.
    pub(super) rows: Vec<Row>,
    /// The number of all members.
    pub(super) total: usize,
    /// The names of `-node` that no member has.
    pub(super) unknown: Vec<Vec<u8>>,
    /// The keys of `-tag` that no member has.
    pub(super) unknown_keys: Vec<Vec<u8>>,
    /// Set if the wait for releases has timed out.
    pub(super) is_partial: bool,
}

/// One member of a view.
pub(super) struct Row {
    pub(super) member: Member,
    /// For how long the member has had its status.
    pub(super) age: Option<Duration>,
    /// When that status began, in seconds since 1970, if the agent tells that too.
    pub(super) since: Option<i64>,
    pub(super) release: Option<String>,
    /// Why it has failed.
    pub(super) reason: Option<String>,
    pub(super) is_suspected: bool,
    /// Set while the agent should ask it for its release.
    is_pending: bool,
}

impl Poller {
    pub(super) const fn new(
        selection: Selection,
        statuses: Vec<&'static str>,
        wants_details: bool,
    ) -> Self {
        Self {
            selection,
            statuses,
            wants_details,
            pending: VecDeque::new(),
        }
    }

    /// Waits until each selected member has been asked for its release.
    pub(super) fn settled(&mut self, client: &mut Client) -> Result<View, ErrorMessage> {
        // These may be left from another agent.
        self.pending.clear();
        let first = self.fetch(client)?;
        let names = Vec::from(std::mem::take(&mut self.pending));
        if names.is_empty() {
            return Ok(first);
        }
        let mut has_timed_out = false;
        for nodes in names.chunks(RELEASES_FOUND_MAX).map(<[_]>::to_vec) {
            let began = stopwatch();
            client.perform("retrieving members", &Request::FindReleases { nodes })?;
            has_timed_out |= stopwatch() - began >= PING_TIMEOUT_MAX;
        }
        let mut view = self.fetch(client)?;
        // Without a timeout, a member is pending only if it is new or due again.
        view.is_partial = has_timed_out && view.rows.iter().any(|row| row.is_pending);
        Ok(view)
    }

    /// Returns what the agent knows now.
    #[expect(clippy::disallowed_methods, reason = "turns ages into dates")]
    pub(super) fn fetch(&mut self, client: &mut Client) -> Result<View, ErrorMessage> {
        let count = self.pending.len().min(RELEASES_ASKED_MAX);
        let asked = Vec::from_iter(self.pending.drain(..count));
        let stats = client.stats()?;
        let mut members = client.members_filtered(&Request::MembersFiltered {
            tags: Vec::new(),
            status: Vec::new(),
            name: Vec::new(),
            encodings: self.wants_details,
            details: if self.wants_details {
                Some(asked)
            } else {
                None
            },
        })?;
        let at = SystemTime::now();
        let total = members.len();
        self.selection.update(&members);
        let unknown = self.selection.unknown(&members);
        let unknown = unknown.into_iter().map(<[u8]>::to_vec).collect();
        let unknown_keys = self.selection.unknown_keys(&members);
        let has_status = |member: &Member| {
            let mut wanted = self.statuses.iter();
            self.statuses.is_empty() || wanted.any(|it| it.as_bytes() == member.status)
        };
        members.retain(|member| has_status(member) && self.selection.includes(member));
        members.sort_by_cached_key(|member| natural_order(&member.name));
        let agent = statistic(&stats, "agent", "name").unwrap_or_default();
        let rows = Vec::from_iter(members.into_iter().map(|it| Row::new(it, agent, &stats)));
        if self.pending.is_empty() {
            let pending = rows.iter().filter(|row| row.is_pending);
            self.pending = pending.map(|row| row.member.name.clone()).collect();
        }
        Ok(View {
            at,
            agent: agent.to_vec(),
            contact: contact(&stats),
            rows,
            total,
            unknown,
            unknown_keys,
            is_partial: false,
        })
    }
}

impl View {
    /// Returns `true` if only time has passed since an `other` view.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let passed = self.at.duration_since(other.at).unwrap_or_default();
        let is_same = |(row, before): (&Row, &Row)| row.is_like(before, passed);
        self.contact == other.contact
            && self.rows.len() == other.rows.len()
            && self.rows.iter().zip(&other.rows).all(is_same)
    }
}

impl Row {
    pub(super) fn new(mut member: Member, agent: &[u8], stats: &Stats) -> Self {
        member.tags.sort();
        let status = member.read_status();
        let text = |bytes: &[u8]| match bytes {
            [] => None,
            _ => Some(lossy(bytes)),
        };
        let Some(details) = member.details.take() else {
            let failure = member.failure.as_deref();
            return Self {
                age: None,
                since: None,
                release: guess_release(&member, agent, stats),
                reason: failure.filter(|_| status == Status::Failed).map(lossy),
                is_suspected: false,
                is_pending: false,
                member,
            };
        };
        Self {
            age: details.age.map(Duration::from_nanos),
            since: details.since.and_then(|it| it.try_into().ok()),
            release: text(&details.release),
            reason: text(&details.reason),
            is_suspected: details.is_suspected && status == Status::Alive,
            is_pending: details.is_pending,
            member,
        }
    }

    /// Returns `true` if nothing has changed in the time that has `passed` since `before`.
    fn is_like(&self, before: &Self, passed: Duration) -> bool {
        // A restart between two views shows only in the age of the status.
        let has_restarted = match (self.age, before.age) {
            (Some(age), Some(earlier_age)) => age + JITTER_MAX < earlier_age + passed,
            _ => false,
        };
        self.member.name == before.member.name
            && self.member.addr == before.member.addr
            && self.member.port == before.member.port
            && self.member.status == before.member.status
            && self.member.tags == before.member.tags
            && self.release == before.release
            && self.is_suspected == before.is_suspected
            && !has_restarted
    }
}

/// Guesses a member's release from the statistics and its encoding, for an agent that does not
/// report releases.
fn guess_release(member: &Member, agent: &[u8], stats: &Stats) -> Option<String> {
    if member.name == agent {
        let version = statistic(stats, "runtime", "version")?;
        return Some(match read_runtime_version(version) {
            Some(release) => lossy(release),
            None => Release::Serf.to_string(),
        });
    }
    let is_legacy = |name: Option<&[u8]>| name == Some(Encoding::Memberlist.name().as_bytes());
    // With `-wire=memberlist`, Villein's agents look like HashiCorp's.
    if is_legacy(statistic(stats, "gossip", "wire")) || !is_legacy(member.encoding.as_deref()) {
        return None;
    }
    Some(Release::Serf.to_string())
}
