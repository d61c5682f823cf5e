//! The steps `ping` and `releases`, in which a client asks members through its agent.
//!
//! Each is a command with one reply, and a large cluster takes one after the other, as with
//! `serf watch` and `serf status`.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::diagnosis::Release;
use villein_core::internal::limits::{PING_NODES_MAX, RELEASES_FOUND_MAX};
use villein_core::internal::ranges::natural_order;
use villein_core::{Command, Name, RequestId, Stimulus};

use crate::describe::reply::ReplyLine;
use crate::scenario::{HostId, Inquiry, NoEffectReason, Series};
use crate::world::World;
use crate::world::hosts::Inbound;

/// The inquiries that wait for the result of a request.
#[derive(Default)]
pub(super) struct Inquiries {
    surveys: BTreeMap<(HostId, RequestId), Survey>,
}

/// An inquiry in progress.
struct Survey {
    inquiry: Inquiry,
    /// The members without a result.
    pending: Vec<Name>,
    /// The other members by their result.
    results: BTreeMap<&'static str, Vec<String>>,
    step: Option<Series>,
}

impl Survey {
    /// Returns the number of members in the next request.
    fn batch(&self) -> usize {
        self.pending.len().min(match self.inquiry {
            Inquiry::Ping => PING_NODES_MAX,
            Inquiry::Releases => RELEASES_FOUND_MAX,
        })
    }

    /// Records the results of the last request.
    fn record(&mut self, result_of: impl Fn(&Name) -> &'static str) {
        for name in self.pending.drain(..self.batch()) {
            let names = self.results.entry(result_of(&name)).or_default();
            names.push(name.to_string());
        }
    }
}

impl Inquiries {
    /// Forgets the inquiries of a node that has ended, and returns their commands.
    pub(super) fn forget(&mut self, host: HostId) -> Vec<String> {
        let surveys = self.surveys.extract_if(.., |(whose, _), _| *whose == host);
        surveys
            .map(|(_, it)| it.inquiry.name().to_owned())
            .collect()
    }
}

impl World<'_> {
    /// Starts an inquiry about some members, or about all that the node lists.
    pub(super) fn ask(&mut self, host: HostId, inquiry: Inquiry, members: Option<&[Name]>) {
        let Some(node) = self.hosts[host].core() else {
            let problem = match self.hosts[host].node() {
                Some(_) => NoEffectReason::InquiryUnsupported.to_string(),
                None => "no process runs".to_owned(),
            };
            let line = ReplyLine::plain(inquiry.name(), &problem);
            return self.observer.record_reply(&self.schedule, host, line);
        };
        let all = || node.members().into_iter().map(|it| it.info.name).collect();
        let survey = Survey {
            inquiry,
            pending: members.map_or_else(all, <[Name]>::to_vec),
            results: BTreeMap::new(),
            step: self.pending_commands.step.map(|it| it.series),
        };
        self.ask_batch(host, survey);
    }

    fn ask_batch(&mut self, host: HostId, survey: Survey) {
        let id = self.pending_commands.next_id(host);
        let names = survey.pending[..survey.batch()].to_vec();
        let command = match survey.inquiry {
            Inquiry::Ping => Command::Ping(names),
            Inquiry::Releases => Command::FindReleases(names),
        };
        self.inquiries.surveys.insert((host, id), survey);
        // The last result may come from an input whose other outputs are still to be performed.
        let input = Inbound::other(Stimulus::Command { id, command });
        self.schedule.arrive(host, Duration::ZERO, input);
    }

    pub(super) fn on_pinged(&mut self, host: HostId, id: RequestId, answered: &[Name]) {
        let Some(mut survey) = self.inquiries.surveys.remove(&(host, id)) else {
            return;
        };
        survey.record(|name| match answered.contains(name) {
            true => "answered",
            false => "silent",
        });
        self.continue_survey(host, survey);
    }

    pub(super) fn on_releases_found(&mut self, host: HostId, id: RequestId) {
        let Some(mut survey) = self.inquiries.surveys.remove(&(host, id)) else {
            return;
        };
        let node = self.hosts[host].core();
        let release_of = |name: &Name| node?.details(name)?.release;
        survey.record(|name| software(release_of(name).as_ref()));
        self.continue_survey(host, survey);
    }

    /// Asks about the next members, or replies if none is left.
    fn continue_survey(&mut self, host: HostId, mut survey: Survey) {
        if !survey.pending.is_empty() {
            return self.ask_batch(host, survey);
        }
        for names in survey.results.values_mut() {
            names.sort_by_cached_key(|it| natural_order(it.as_bytes()));
        }
        let mut line = ReplyLine::of_members(survey.inquiry.name(), &survey.results);
        line.step = survey.step;
        self.observer.on_reply_line(&self.schedule, host, line);
    }
}

/// Names a release without its version, which would change snapshots with every upgrade.
const fn software(release: Option<&Release>) -> &'static str {
    match release {
        Some(Release::Villein(_)) => "villein",
        Some(Release::Serf) => "serf",
        None => "unknown",
    }
}
