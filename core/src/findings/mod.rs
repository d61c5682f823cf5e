//! Turns the table of links into findings. It is a pure function of a [`Survey`].
//!
//! Faults of whole hosts come first, because they spoil all links of a host. The remaining bad
//! links are then explained by as few members as possible. A rule picks the cause and the links;
//! `facts` says what was observed on them, and `advice` has everything that is guessed.
//!
//! `serf/why/` collects the survey, from tests of the links and from what each member has recorded
//! (`state/evidence.rs`). docs/operators/troubleshooting.md lists the causes.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

mod past;

mod profiles;

mod troubles;

mod changes;

mod hosts;

mod unreadable_hosts;

mod loss;

mod links;

mod case;

mod send_errors;

mod advice;

mod explanation;

mod facts;

mod words;

pub(crate) mod survey;

use crate::api::event::Status;
use crate::api::why::{Diagnosis, Finding};
use crate::base::faults;
use crate::base::types::Name;
use case::Case;
use survey::Survey;

/// Returns all findings, or those about `focus`, which is a name or an IP address.
pub(crate) fn diagnose(survey: &Survey, focus: Option<&Name>) -> Diagnosis {
    let by_name = survey
        .all()
        .find(|&subject| Some(survey.name(subject)) == focus);
    let has_ip = |subject: &usize| {
        Some(&Name::new(survey.subjects[*subject].addr.ip().to_string())) == focus
    };
    let named = by_name.or_else(|| survey.all().find(has_ip));
    let mut case = Case::new(survey);
    changes::left(&mut case, named);
    changes::restart_loops(&mut case);
    changes::stopped(&mut case);
    unreadable_hosts::asker_differs(&mut case);
    hosts::asker_is_cut_off(&mut case);
    hosts::unreached(&mut case);
    hosts::misannounced(&mut case);
    troubles::report(&mut case);
    troubles::unresolved_targets(&mut case);
    hosts::frozen(&mut case);
    links::stateful_firewalls(&mut case);
    changes::restarted(&mut case);
    loss::between_sites(&mut case);
    loss::of_hosts(&mut case);
    links::explain(&mut case);
    unreadable_hosts::outside(&mut case);
    past::unexplained(&mut case);
    changes::crashed(&mut case);
    hosts::asker_has_forgotten_all(&mut case);
    troubles::still_joining(&mut case);

    let mut findings = case.into_findings();
    if let Some(focus) = focus {
        // A finding about a host that cannot be read has its address in the place of a name.
        let subject = named.map(|named| &survey.subjects[named]);
        let address = subject
            .filter(|it| it.status != Status::Alive)
            .map(|it| Name::new(it.addr.ip().to_string()));
        let is_meant = |name: &Name| {
            [Some(focus), subject.map(|it| &it.name), address.as_ref()].contains(&Some(name))
        };
        findings
            .retain(|Finding { member, with, .. }| is_meant(member) || with.iter().any(is_meant));
    }
    let mut tested: Vec<usize> = survey
        .all()
        .filter(|&subject| survey.subjects[subject].is_tested())
        .collect();
    tested.sort_by(|&one, &other| survey.name(one).cmp(survey.name(other)));
    let row = |&from: &usize| {
        let cells = tested.iter().map(|&to| words::cell(survey, from, to));
        (survey.name(from).clone(), cells.collect())
    };
    Diagnosis {
        asked: tested.iter().map(|_| 1).sum(),
        answered: tested
            .iter()
            .map(|&subject| u32::from(survey.subjects[subject].own.is_some()))
            .sum(),
        findings,
        notes: notes(survey, &tested),
        evidence: named
            .map(|named| words::evidence(survey, named))
            .unwrap_or_default(),
        matrix: tested.iter().map(row).collect(),
    }
}

/// Returns what is worth knowing but no fault, and what the survey cannot show.
fn notes(survey: &Survey, tested: &[usize]) -> Vec<String> {
    let is_quiet =
        |subject: &usize| survey.subjects[*subject].own.is_none() && survey.is_reached(*subject);
    let (ours, foreign): (Vec<usize>, Vec<usize>) = tested
        .iter()
        .copied()
        .filter(is_quiet)
        .partition(|&subject| survey.subjects[subject].can_report);
    let mut notes = Vec::from_iter(profiles::note(survey));
    for (members, why) in [
        (foreign, "HashiCorp's Serf, or -wire=memberlist"),
        (ours, "probably a bad link"),
    ] {
        if !members.is_empty() {
            notes.push(format!(
                "No report from {} ({why}). Not known: their local problems, past stalls and restarts, and the links between such members, which 'serf xray -links' tests.",
                words::names(survey, &members)
            ));
        }
    }
    if !survey.absent_seeds.is_empty() {
        notes.push(format!(
            "No member has these join addresses: {}. If agents are still running there, the cluster is split.",
            faults::list(&survey.absent_seeds, words::NAMES_SHOWN)
        ));
    }
    if !survey.unresolved_targets.is_empty() && !survey.is_asker_alone() {
        notes.push(format!(
            "These join targets do not resolve: {}. If they are still in use, the cluster may be split.",
            faults::list(&survey.unresolved_targets, words::NAMES_SHOWN)
        ));
    }
    if survey.untested > 0 {
        notes.push(format!(
            "This is a sample: {} more members were not tested, {} of them failed. 'serf why NAME' includes that member.",
            survey.untested, survey.untested_failed
        ));
    }
    notes
}
