//! The findings so far, and the members whose links they do not explain yet.

use alloc::vec::Vec;
use core::time::Duration;

use super::explanation::Explanation;
use super::facts::Pair;
use super::survey::Survey;
use super::{send_errors, words};
use crate::api::event::Status;
use crate::api::why::{Cause, Finding};

/// A diagnosis in progress. Members are indices into the survey.
pub(super) struct Case<'a> {
    pub(super) survey: &'a Survey,
    open: Vec<usize>,
    /// The explained links between open members. They are sorted, with the lower index first.
    closed_links: Vec<Pair>,
    findings: Vec<Finding>,
}

impl<'a> Case<'a> {
    pub(super) fn new(survey: &'a Survey) -> Self {
        Self {
            survey,
            open: survey.all().collect(),
            closed_links: Vec::new(),
            findings: Vec::new(),
        }
    }

    pub(super) fn has_fault(&self) -> bool {
        self.findings.iter().any(|finding| finding.cause.is_fault())
    }

    /// Returns the members whose links can still show a fault.
    pub(super) fn open(&self) -> Vec<usize> {
        self.open.clone()
    }

    /// Returns each pair of them once, unless its link is explained.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        let later = |one| self.open.iter().filter(move |&&other| other > one);
        self.open
            .iter()
            .flat_map(move |&one| later(one).map(move |&other| (one, other)))
            .filter(|&pair| self.is_open_link(pair))
    }

    pub(super) fn is_open_link(&self, (a, b): Pair) -> bool {
        self.closed_links
            .binary_search(&(a.min(b), a.max(b)))
            .is_err()
    }

    pub(super) fn close_links(&mut self, links: &[Pair]) {
        self.closed_links
            .extend(links.iter().map(|&(a, b)| (a.min(b), a.max(b))));
        self.closed_links.sort();
    }

    /// Ignores all links of a member from now on.
    pub(super) fn close(&mut self, member: usize) {
        self.open.retain(|&other| other != member);
    }

    /// Adds a finding. Its age is that of the member's status, unless the member is alive.
    pub(super) fn blame(
        &mut self,
        cause: Cause,
        member: usize,
        with: &[usize],
        text: impl Into<Explanation>,
    ) {
        let (cause, text) = send_errors::apply(self.survey, cause, member, text.into());
        let (text, facts) = text.finish(self.survey);
        let subject = &self.survey.subjects[member];
        self.add(Finding {
            cause,
            member: subject.name.clone(),
            with: with
                .iter()
                .map(|&other| self.survey.name(other).clone())
                .collect(),
            age: matches!(subject.status, Status::Failed | Status::Left)
                .then_some(subject.status_age),
            text,
            facts,
            evidence: words::evidence(self.survey, member),
        });
    }

    /// Adds a finding about an event that was `age` ago.
    pub(super) fn recall(
        &mut self,
        cause: Cause,
        member: usize,
        age: Duration,
        text: impl Into<Explanation>,
    ) {
        self.blame(cause, member, &[], text);
        self.set_age(age);
    }

    /// Sets the age of the last finding.
    pub(super) fn set_age(&mut self, age: Duration) {
        self.findings
            .last_mut()
            .into_iter()
            .for_each(|finding| finding.age = Some(age));
    }

    pub(super) fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Returns the causes of the findings that name a member.
    pub(super) fn causes(&self, member: usize) -> impl Iterator<Item = Cause> {
        let name = self.survey.name(member);
        let is_named =
            move |finding: &&Finding| finding.member == *name || finding.with.contains(name);
        self.findings
            .iter()
            .filter(is_named)
            .map(|finding| finding.cause)
    }

    /// Returns the findings, worst first.
    pub(super) fn into_findings(mut self) -> Vec<Finding> {
        let rank = |finding: &Finding| (!finding.cause.is_fault(), finding.cause);
        self.findings
            .sort_by(|one, other| (rank(one), &one.text).cmp(&(rank(other), &other.text)));
        self.findings
    }
}
