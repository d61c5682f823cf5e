//! Parts that shrinking must keep if a scenario fails because an expected event is missing. Without
//! them, the result would be a scenario in which the event cannot happen.

use std::collections::BTreeSet;

use villein_core::command::Command;

use crate::record::words;
use crate::scenario::{HostId, Link, NodeSpec, Scenario, Verb, across, one_way};
use crate::world::network::Links;

/// The parts that must be kept.
pub(super) struct Needs {
    /// The scenario before it was shrunk.
    whole: Scenario,
    /// Faults that are still in effect after the last step.
    standing: BTreeSet<String>,
    /// Commands that cause the expected event, each with the node that runs it.
    deeds: BTreeSet<(String, String)>,
    expected: String,
}

impl Needs {
    /// Collects the needs of `scenario`, in which `expected` does not happen.
    pub(super) fn of(scenario: &Scenario, expected: &str) -> Self {
        Self {
            whole: scenario.clone(),
            standing: standing(scenario),
            deeds: deeds(scenario, expected),
            expected: expected.to_owned(),
        }
    }

    /// Returns `true` if a smaller scenario ends its faults and still causes the expected event.
    /// The nodes must also keep their means to find each other.
    pub(super) fn are_met_by(&self, scenario: &Scenario) -> bool {
        let now = deeds(scenario, &self.expected);
        let is_here = |name: &String| scenario.nodes.iter().any(|node| node.name == *name);
        let kinds: BTreeSet<&String> = now.iter().map(|(what, _)| what).collect();
        self.whole.start == scenario.start
            && self.deeds.iter().all(|(what, _)| kinds.contains(what))
            && standing(scenario).is_subset(&self.standing)
            && self
                .deeds
                .iter()
                .all(|deed| !is_here(&deed.1) || now.contains(deed))
            && scenario.nodes.iter().all(|node| {
                let mut before = self.whole.nodes.iter();
                before.any(|before| before.name == node.name && means(before, node))
            })
    }
}

/// Returns `true` if a node can find the others as quickly as before and by the same means.
fn means(before: &NodeSpec, now: &NodeSpec) -> bool {
    before.swim.push_pull_interval == now.swim.push_pull_interval
        && before.serf.reconnect_interval == now.serf.reconnect_interval
        && before.serf.retry_join.is_some() == now.serf.retry_join.is_some()
        && before.down == now.down
}

/// Returns the commands that cause the expected event, each with the node that runs it.
fn deeds(scenario: &Scenario, expected: &str) -> BTreeSet<(String, String)> {
    let mut deeds = BTreeSet::new();
    for step in &scenario.steps {
        let (what, nodes) = match &step.verb {
            Verb::Command { nodes, command } => match command {
                Command::Join { .. } => ("join".to_owned(), nodes),
                Command::SetTags { .. } if expected.contains("tags") => ("tags".to_owned(), nodes),
                Command::Query(_) | Command::Rejoin => (words::command(scenario, command), nodes),
                _ => continue,
            },
            Verb::Event { nodes, name, .. } if expected.contains(&format!("\"{name}\"")) => {
                (format!("event {name}"), nodes)
            }
            // A member that is expected at another address, or at all, must still be started under
            // its name.
            Verb::Restart {
                nodes,
                name: Some(name),
                ..
            } if expected.starts_with("to see") => (format!("restart as {name}"), nodes),
            Verb::Key { nodes, operation } if expected.contains("key") => {
                (format!("{operation:?}"), nodes)
            }
            _ => continue,
        };
        for node in nodes {
            deeds.insert((what.clone(), scenario.name(*node).to_owned()));
        }
    }
    deeds
}

/// Returns the faults that are still in effect after the last step. They contain node names, not
/// indices, so that they mean the same in a smaller scenario.
fn standing(scenario: &Scenario) -> BTreeSet<String> {
    let mut faults = BTreeSet::new();
    let mut network = Links::new(scenario.seed, scenario.nodes.len(), Link::PERFECT);
    network.begin(scenario.link, &scenario.rules);
    let mut mark = |nodes: &[HostId], what: &str, is_wrong: bool| {
        for node in nodes {
            let fault = format!("{what} {}", scenario.name(*node));
            if is_wrong {
                faults.insert(fault);
            } else {
                faults.remove(&fault);
            }
        }
    };
    for (host, node) in scenario.hosts().zip(&scenario.nodes) {
        mark(&[host], "crash", node.down);
    }
    for step in &scenario.steps {
        if let Some((fault, nodes, begins)) = step.verb.lasting() {
            mark(nodes, fault, begins.is_some());
        }
        match &step.verb {
            Verb::Cut { groups, .. } => across(groups).for_each(|(from, to)| network.cut(from, to)),
            Verb::CutOneWay { from, to } => {
                one_way(from, to).for_each(|(from, to)| network.cut(from, to))
            }
            Verb::Heal(None) => network.heal_all(),
            Verb::Heal(Some(groups)) => {
                across(groups).for_each(|(from, to)| network.heal(from, to))
            }
            Verb::Leave { nodes, .. } => mark(nodes, "out", true),
            Verb::Restart { nodes, .. }
            | Verb::Command {
                nodes,
                command: Command::Rejoin,
            } => mark(nodes, "out", false),
            Verb::Stall { nodes, .. } => mark(nodes, "stalled", true),
            Verb::Unstall { nodes, .. } => mark(nodes, "stalled", false),
            Verb::Link(rule) => network.add_rule(rule),
            _ => {}
        }
    }
    for from in scenario.hosts() {
        for to in scenario.hosts().filter(|to| *to != from) {
            let ends = format!("{} {}", scenario.name(from), scenario.name(to));
            let (one, other) = (&scenario.nodes[from.index()], &scenario.nodes[to.index()]);
            let are_strangers = (&one.label, &one.key) != (&other.label, &other.key);
            let link = network.link(from, to);
            let wrong = (link.faults().map(|(name, _)| name))
                .chain(network.is_cut(from, to).then_some("cut"))
                .chain(are_strangers.then_some("other label or key"));
            faults.extend(wrong.map(|what| format!("{what} {ends}")));
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "[run]\nuntil = \"60s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\nretry_join = { targets = [\"a\"] }\n";

    fn scenario(steps: &str) -> Scenario {
        Scenario::parse("test.toml", &format!("{HEAD}{steps}"))
            .unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn a_fault_may_go_with_its_end_and_not_without_it() {
        let cut = "[[step]]\nat = \"5s\"\ncut = [[\"a\"], [\"b\", \"c\"]]\n";
        let heal = "[[step]]\nat = \"9s\"\nheal = \"all\"\n";
        let needs = Needs::of(&scenario(&[cut, heal].concat()), "all to agree");
        assert!(needs.are_met_by(&scenario(&[cut, heal].concat())));
        assert!(needs.are_met_by(&scenario(heal)) && needs.are_met_by(&scenario("")));
        assert!(!needs.are_met_by(&scenario(cut)));
    }

    #[test]
    fn a_bad_link_ends_where_and_when_it_did() {
        let rule = "[[link]]\nfrom = [\"a\"]\nto = [\"b\"]\nloss = \"50%\"\n";
        let good = "[[step]]\nat = \"9s\"\nlink = { loss = \"0%\" }\n";
        let needs = Needs::of(&scenario(&[rule, good].concat()), "all to agree");
        assert!(
            needs.are_met_by(&scenario(&[rule, good].concat())) && needs.are_met_by(&scenario(""))
        );
        assert!(!needs.are_met_by(&scenario(rule)));
        let needs = Needs::of(&scenario(rule), "all to agree");
        assert!(needs.are_met_by(&scenario(rule)));
        assert!(!needs.are_met_by(&scenario(&rule.replace("[\"b\"]", "[\"c\"]"))));
    }

    #[test]
    fn nodes_of_one_cluster_get_no_labels_or_keys_of_their_own() {
        let labelled = |names: &str| {
            scenario(&format!(
                "[[node]]\nname = {names}\nlabel = \"two\"\nkey = \"two\"\n"
            ))
        };
        let needs = Needs::of(&labelled("[\"b\", \"c\"]"), "to see b alive");
        assert!(needs.are_met_by(&labelled("[\"b\", \"c\"]")) && needs.are_met_by(&scenario("")));
        assert!(!needs.are_met_by(&labelled("[\"b\"]")));
    }

    #[test]
    fn what_is_waited_for_is_still_said() {
        let say = "[[step]]\nat = \"9s\"\nevent = { nodes = [\"a\"], name = \"calm\" }\n";
        let other = "[[step]]\nat = \"9s\"\nevent = { nodes = [\"a\"], name = \"storm\" }\n";
        let needs = Needs::of(
            &scenario(&[say, other].concat()),
            "exactly  user events \"calm\"",
        );
        assert!(needs.are_met_by(&scenario(say)));
        assert!(!needs.are_met_by(&scenario(other)));
    }

    #[test]
    fn a_node_that_is_started_late_is_still_started() {
        let down = "[[node]]\nname = \"c\"\ndown = true\n";
        let restart = "[[step]]\nat = \"9s\"\nrestart = [\"c\"]\n";
        let needs = Needs::of(&scenario(&[down, restart].concat()), "all to agree");
        assert!(needs.are_met_by(&scenario(&[down, restart].concat())));
        assert!(!needs.are_met_by(&scenario(down)));
    }

    #[test]
    fn the_means_to_find_together_stay() {
        let needs = Needs::of(&scenario(""), "all to agree");
        let alone = HEAD.replace("retry_join = { targets = [\"a\"] }\n", "");
        assert!(!needs.are_met_by(&Scenario::parse("test.toml", &alone).expect("a scenario")));
    }
}
