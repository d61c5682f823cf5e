//! Members whose profiles differ.
//!
//! A member with a short probe interval reports a failure sooner than the others would, and all accept its
//! report. So one host that was left at `lan` undoes `wan` for the cluster. The difference can be intended,
//! for example during a rollout, which is why it is a note and no finding.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::survey::Survey;
use super::words::names;
use crate::api::config::{Profile, SwimConfig};
use crate::base::go::duration::GoDuration;

/// Returns a sentence with each reported probe interval and its members, unless all are the same.
pub(super) fn note(survey: &Survey) -> Option<String> {
    let mut by_interval = BTreeMap::<Duration, Vec<usize>>::new();
    for member in survey.all() {
        if let Some(interval) = survey.subjects[member].probe_interval {
            by_interval.entry(interval).or_default().push(member);
        }
    }
    if by_interval.len() < 2 {
        return None;
    }
    let mut groups = Vec::new();
    for (&interval, members) in by_interval.iter() {
        let (profiles, members) = (profiles_with(interval), names(survey, members));
        groups.push(format!(
            "{} ({profiles}) on {members}",
            GoDuration(interval)
        ));
    }
    Some(format!(
        "The probe intervals differ: {}. A member with a shorter one reports failures sooner, and all others follow it. Give all members the same 'profile', which 'serf info' shows.",
        groups.join("; ")
    ))
}

/// Names the profiles that have this probe interval.
fn profiles_with(interval: Duration) -> String {
    let has_it = |profile: &&Profile| SwimConfig::new(**profile).probe_interval == interval;
    let profiles = Vec::from_iter(Profile::ALL.iter().filter(has_it).map(ToString::to_string));
    if profiles.is_empty() {
        "set by 'gossip.probe_interval'".into()
    } else {
        format!("as in the profile {}", profiles.join(" or "))
    }
}
