//! Random short outages, during which a member changes its tags, joins or leaves.
//!
//! Gossip about the change ends before the outage does, and nobody need be reported as failed. The other
//! kinds of scenario compare the member lists only after a long calm phase, in which periodic push/pulls
//! hide a slow repair. Here the lists must be right at a deadline after each outage.

use super::others;
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The profiles, with their probe intervals in milliseconds.
const PROFILES: [(&str, u64); 3] = [("lan", 1_000), ("lan", 1_000), ("wan", 5_000)];

/// The deadline after the end of an outage, in probe intervals.
const DEADLINE: u64 = 10;

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = draw.one_of(&[6, 8, 12, 12, 20, 40]);
    let mut members = Vec::from_iter((1..=count).map(|number| format!("n{number}")));
    let (profile, interval) = draw.one_of(&PROFILES);
    let wire = draw.one_of(&["native", "auto"]);
    let delay = draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]);
    let head = format!(
        "[cluster]\nnodes = {members:?}\nstart = \"joined\"\nprofile = {profile:?}\nwire = {wire:?}\n\
        encrypt = {}\n\n[link]\ndelay = {delay:?}\n",
        draw.chance(30)
    );
    let mut writer = ScenarioWriter::default();
    let mut left: Option<String> = None;
    let mut at = 10 * interval;
    for round in 0..=draw.below(4) {
        draw.shuffle(&mut members);
        let away = members[..draw.one_of(&[1, 1, 2])].to_vec();
        let rest = others(&members, &away);
        let reachable = Vec::from_iter(rest.iter().chain(&left));
        let longest = draw.one_of(&[1, 2, 10]) * interval;
        let heals = at + interval / 2 + draw.below(longest - interval / 2);
        writer.on(at, "cut", [Vec::from_iter(&away), reachable]);
        writer.on(heals, "heal", "all");
        if draw.chance(60) {
            let changer = draw.one_of(&[&away[0], &rest[0]]);
            writer.with(
                at,
                "tags",
                [changer],
                &format!("set = {{ round = \"{round}\" }}"),
            );
        } else if let Some(name) = left.take() {
            writer.with(at, "restart", [&name], &format!("join = [{:?}]", rest[0]));
            members.push(name);
        } else {
            // The last member is on the larger side, because a leave that nobody hears is a failure.
            left = members.pop();
            writer.on(at, "leave", left.as_slice());
        }
        let deadline = heals + DEADLINE * interval;
        at = deadline + interval + draw.below(10 * interval);
        let alive = Vec::from_iter(members.iter().map(|name| format!("{name} = \"alive\"")));
        writer.expect_by(deadline, &format!("sees = {{ {} }}", alive.join(", ")));
        writer.expect_by(deadline, "tags_agree = true");
        // A member that has missed the leave may detect a failure first. Checksums do not tell those apart.
        if let Some(name) = &left {
            let never = format!("never = {{ sees = {{ {name} = \"alive\" }} }}");
            writer.expect_from(deadline, &format!("by = \"{at}ms\"\n{never}"));
        }
    }
    let run = super::run_section(seed, "changes during short outages", at);
    format!("{run}{head}{writer}")
}
