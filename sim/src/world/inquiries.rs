//! The steps `ping` and `releases`, in which a client asks members through its agent.
//!
//! A ping is a request with one note as its result, and a large cluster takes one after the other.
//! For releases the core has no timer, so the client repeats its request until no member is pending,
//! as `serf status` does.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::limits::PING_NODES_MAX;
use villein_core::internal::ranges::natural_order;
use villein_core::{Name, Release, Request, RequestId};

use crate::describe::reply::ReplyLine;
use crate::scenario::{HostId, Inquiry, NoEffectReason, Series};
use crate::world::World;
use crate::world::hosts::Inbound;
use crate::world::schedule::ProcessEvent;

/// Time between two requests for releases.
const SURVEY_INTERVAL: Duration = Duration::from_millis(50);
/// Number of such requests after which a client gives up on the members that are still pending.
const SURVEY_REQUESTS_MAX: u32 = 200;

/// The pings that wait for their result.
#[derive(Default)]
pub(super) struct Inquiries {
    pings: BTreeMap<(HostId, RequestId), Survey>,
    /// Number of requests for pings so far, which gives each its request id.
    count: u64,
}

/// An inquiry in progress.
pub(crate) struct Survey {
    /// The members without a result.
    pending: Vec<Name>,
    /// The other members by their result.
    results: BTreeMap<&'static str, Vec<String>>,
    step: Option<Series>,
    /// Number of requests for releases so far.
    requests: u32,
}

impl Inquiries {
    /// Forgets the pings of a node that has ended, and returns their commands.
    pub(super) fn forget(&mut self, host: HostId) -> Vec<String> {
        let pings = self.pings.extract_if(.., |(whose, _), _| *whose == host);
        pings.map(|_| Inquiry::Ping.name().to_owned()).collect()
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
            pending: members.map_or_else(all, <[Name]>::to_vec),
            results: BTreeMap::new(),
            step: self.pending_commands.step.map(|it| it.series),
            requests: 0,
        };
        match inquiry {
            Inquiry::Ping => self.ping(host, survey),
            Inquiry::Releases => self.ask_releases(host, Box::new(survey)),
        }
    }

    fn ping(&mut self, host: HostId, survey: Survey) {
        self.inquiries.count += 1;
        let id = RequestId(self.inquiries.count);
        let names = survey.pending.iter().take(PING_NODES_MAX).cloned();
        let request = Inbound::Request(id, Box::new(Request::Ping(names.collect())));
        self.inquiries.pings.insert((host, id), survey);
        // The last result may come from an input whose other notes are still to be read.
        self.schedule.arrive(host, Duration::ZERO, request);
    }

    pub(super) fn on_pinged(&mut self, host: HostId, id: RequestId, answered: &[Name]) {
        let Some(mut survey) = self.inquiries.pings.remove(&(host, id)) else {
            return;
        };
        let asked = survey.pending.len().min(PING_NODES_MAX);
        for name in survey.pending.drain(..asked) {
            let result = if answered.contains(&name) {
                "answered"
            } else {
                "silent"
            };
            survey
                .results
                .entry(result)
                .or_default()
                .push(name.to_string());
        }
        if survey.pending.is_empty() {
            self.reply_with(host, Inquiry::Ping, survey);
        } else {
            self.ping(host, survey);
        }
    }

    /// Asks for the pending releases, unless the client has to wait for a frozen agent.
    fn ask_releases(&mut self, host: HostId, mut survey: Box<Survey>) {
        if self.hosts[host].runs() {
            survey.requests += 1;
            let request = Request::AskReleases(survey.pending.clone());
            self.arrive(host, Inbound::from_driver(request));
        }
        self.schedule
            .push_for(host, SURVEY_INTERVAL, ProcessEvent::Survey(survey));
    }

    /// Collects the releases that are known by now, and asks again for the others.
    pub(super) fn continue_survey(&mut self, host: HostId, mut survey: Box<Survey>) {
        let state = &self.hosts[host];
        if let Some(node) = state.core().filter(|_| state.runs() && survey.requests > 0) {
            let is_over = survey.requests >= SURVEY_REQUESTS_MAX;
            for name in std::mem::take(&mut survey.pending) {
                let details = node.details(&name);
                if !is_over && details.as_ref().is_some_and(|it| it.is_pending) {
                    survey.pending.push(name);
                } else {
                    let result = software(details.and_then(|it| it.release).as_ref());
                    survey
                        .results
                        .entry(result)
                        .or_default()
                        .push(name.to_string());
                }
            }
        }
        if survey.pending.is_empty() {
            self.reply_with(host, Inquiry::Releases, *survey);
        } else {
            self.ask_releases(host, survey);
        }
    }

    fn reply_with(&mut self, host: HostId, inquiry: Inquiry, mut survey: Survey) {
        for names in survey.results.values_mut() {
            names.sort_by_cached_key(|it| natural_order(it.as_bytes()));
        }
        let mut line = ReplyLine::of_members(inquiry.name(), &survey.results);
        line.step = survey.step;
        self.observer.on_reply_line(&self.schedule, host, line);
    }
}

/// Names a release without its version, which would change snapshots with every upgrade.
const fn software(release: Option<&Release>) -> &'static str {
    match release {
        Some(Release::Villein(_)) => "villein",
        Some(Release::OlderVillein) => "older villein",
        Some(Release::Serf) => "serf",
        None | Some(_) => "unknown",
    }
}
