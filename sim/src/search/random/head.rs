//! The part of a random scenario's file that comes before its steps: `[cluster]` with the nodes'
//! files, settings and join targets (*seeds*), and the links.
//!
//! The *spare* host runs nothing at first, so that a member can move to it.

use std::fmt::Write as _;

use villein_core::config::Wire;

use super::traffic::BALANCER;
use super::{BEGIN, PROFILES, Profile, RandomScenario, SEEDS, SPARE, Start};

impl RandomScenario {
    /// Draws everything between `[run]` and the steps.
    pub(super) fn head(&mut self, seed: u64) -> (String, Profile) {
        let profile = match self.draw.below(20) {
            0..12 => PROFILES[0],
            12..19 => PROFILES[1],
            _ => PROFILES[2],
        };
        let profile = if self.is_large() {
            profile.for_large_cluster()
        } else {
            profile
        };
        // In a mixed cluster, some nodes have only memberlist's encoding.
        let (wire, is_mixed) = match self.draw.below(8) {
            0..3 => (Wire::Native, false),
            3..5 => (Wire::Auto, false),
            5 => (Wire::Memberlist, false),
            _ => (Wire::Auto, true),
        };
        let mut text = self.cluster(profile, wire);
        self.options(&mut text);
        // Messages then reach the size limits sooner, and a run takes less time.
        if seed % 7 < 4 {
            text += "compress = false\n";
        }
        let is_balanced = self.retry_join(&mut text);
        let _ = writeln!(text, "config = {{ {} }}", self.config());
        let link = self.link();
        if self.start == Start::Join && !self.seeded {
            // A first join that fails is not repeated: the links stay perfect until all have
            // joined.
            let link = link.trim_end().replace('\n', ", ");
            self.writer.table(BEGIN, "link", &link);
        } else {
            let _ = write!(text, "\n[link]\n{link}");
        }
        if self.spare {
            let _ = write!(
                text,
                "\n[[node]]\nname = \"{SPARE}\"\ndown = true\ntags = {{ host = \"{SPARE}\" }}\n"
            );
        }
        if is_balanced {
            let first = &self.names[0];
            let _ = write!(
                text,
                "\n[[node]]\nname = {first:?}\nbalancer = {BALANCER:?}\n"
            );
        }
        if self.named {
            self.answer(0, &format!("{:?}", &self.names[..2]));
        }
        if self.start == Start::Islands {
            let islands = self.groups();
            self.writer.on(0, "cut", islands);
            self.heal_later(10_000);
        }
        // Agents with `bind` announce their address in another form. Which ones do is not drawn,
        // because one more draw would change all later ones, and so the scenario of every seed.
        if seed.is_multiple_of(4) {
            let parts = if seed.is_multiple_of(8) { 1 } else { 2 };
            let some = &self.names[..self.names.len().div_ceil(parts)];
            let _ = write!(text, "\n[[node]]\nname = {some:?}\nany_address = false\n");
        }
        // With the tag, a partition that outlasts `reconnect_timeout` does not heal by itself.
        if matches!(seed % 32, 6 | 18) && self.forgets.is_none() {
            let parts = if seed % 32 == 6 { 1 } else { 2 };
            let some = &self.names[..self.names.len().div_ceil(parts)];
            let limit = 10_000 + seed / 32 % 4 * 10_000;
            let tags = format!("tags = {{ forget_after = \"{limit}ms\" }}");
            let _ = write!(text, "\n[[node]]\nname = {some:?}\n{tags}\n");
            self.forget_after = Some(limit);
        }
        if is_mixed {
            let some = self.some();
            text += &format!("\n[[node]]\nname = {some:?}\nwire = \"memberlist\"\n");
        }
        (text, profile)
    }

    /// Draws the hosts and how they form a cluster. Returns the beginning of `[cluster]`.
    fn cluster(&mut self, profile: Profile, wire: Wire) -> String {
        self.native = wire == Wire::Native;
        self.encrypted = self.draw.chance(30);
        self.start = match self.draw.below(20) {
            0..13 => Start::Joined,
            13..18 => Start::Join,
            _ => Start::Islands,
        };
        // A cluster that starts "joined" cannot have a host that is down.
        self.spare = self.start != Start::Joined && self.draw.chance(50);
        let mut names = self.names.clone();
        if self.spare {
            names.push(SPARE.to_owned());
        }
        let profile = profile.name;
        let start = match self.start {
            Start::Joined => "joined",
            Start::Join => "join",
            Start::Islands => "apart",
        };
        format!(
            "[cluster]\nnodes = {names:?}\nprofile = \"{profile}\"\nstart = \"{start}\"\nwire = \"{wire}\"\n"
        )
    }

    /// Draws the files and other options of all nodes.
    fn options(&mut self, text: &mut String) {
        *text += "answers = { load = \"1\", restart = { payload = \"ok\", after = \"1ms..3s\" }";
        if self.has_large_messages {
            let _ = write!(text, ", dump = {:?}", self.large_payload());
        }
        *text += " }\n";
        self.snapshot = self.draw.chance(30);
        for (line, wanted) in [
            ("encrypt = true\n", self.encrypted),
            ("snapshot = true\n", self.snapshot),
            ("tags_file = true\n", self.draw.chance(30)),
            (
                "keyring_file = true\n",
                self.encrypted && self.operations.chance(60),
            ),
            ("persist = true\n", self.draw.chance(30)),
            ("replay = true\n", self.traffic.chance(15)),
            ("direct_send = false\n", self.traffic.chance(15)),
        ] {
            if wanted {
                *text += line;
            }
        }
    }

    /// Returns the join target that the `dns` steps answer.
    pub(super) const fn seed_name(&self) -> &'static str {
        SEEDS[self.names.len() % SEEDS.len()]
    }

    /// Draws the retry-join targets, if any. Returns `true` if the target is a load balancer.
    fn retry_join(&mut self, text: &mut String) -> bool {
        self.seeded = self.start == Start::Islands || self.draw.chance(60);
        if !self.seeded {
            return false;
        }
        self.named = self.start != Start::Joined && self.draw.chance(50);
        // With a spare host there are two seeds at least, so that one remains when the other moves
        // there.
        let least = if self.spare { 2 } else { 1 };
        let seeds = least + self.draw.index(self.names.len() + 1 - least);
        let is_balanced = !self.named && !self.spare && self.traffic.chance(40);
        let targets = if self.named {
            vec![self.seed_name().to_owned()]
        } else if is_balanced {
            vec![BALANCER.to_owned()]
        } else {
            self.seeds = self.names[..seeds].to_vec();
            self.seeds.clone()
        };
        *text += &format!("retry_join = {{ targets = {targets:?}, interval = \"5s\" }}\n");
        is_balanced
    }

    /// Draws the settings of all nodes.
    fn config(&mut self) -> String {
        let mut text = "push_pull_interval = \"10s\", reconnect_interval = \"5s\"".to_owned();
        if self.has_large_messages {
            text.push_str(
                ", user_event_bytes = 9216, query_bytes = 9216, query_response_bytes = 9216",
            );
        }
        // The rules for these settings depend most on what happens between two scans of a list.
        let (coalescing, forgetting) = if self.is_large() { (70, 30) } else { (60, 10) };
        if !self.draw.chance(coalescing) {
            text.push_str(", coalesce = false");
        }
        if self.operations.chance(forgetting) {
            let timeout = 10_000 + self.operations.below(20_000);
            text += &format!(", tombstone_timeout = \"{timeout}ms\"");
            self.forgets_leavers = true;
        }
        if self.spare && self.draw.chance(50) {
            text.push_str(", dead_reclaim = \"10s\"");
        }
        if self.draw.chance(forgetting) {
            let timeout = 20_000 + self.draw.below(20_000);
            self.forgets = Some(timeout);
            text += &format!(", reconnect_timeout = \"{timeout}ms\", reap_interval = \"5s\"");
            text.push_str(", gossip_to_dead = \"10s\", tombstone = \"20s\"");
        }
        text
    }

    /// Draws the faults of a link.
    pub(super) fn link(&mut self) -> String {
        let delay = self.draw.one_of(&[
            "0.2ms",
            "1ms..5ms",
            "1ms..5ms",
            "5ms..50ms",
            "20ms..200ms",
            "5ms+50ms",
            "20ms~10ms",
        ]);
        let mut text = format!("delay = \"{delay}\"\n");
        let most = self.draw.one_of(&[0, 0, 2, 10, 30]);
        for (key, most) in [
            ("loss", most),
            ("duplicate", 15),
            ("reorder", 15),
            ("refuse", 10),
            ("reset", 2),
        ] {
            if most > 0 && self.draw.chance(30) {
                let _ = writeln!(text, "{key} = \"{}%\"", 1 + self.draw.below(most));
            }
        }
        if self.draw.chance(10) {
            let _ = writeln!(text, "truncate = \"{}%\"", 1 + self.draw.below(5));
        }
        if self.draw.chance(10) {
            let _ = writeln!(text, "mtu = {}", 60 + self.draw.below(600));
        }
        if self.draw.chance(10) {
            text += &format!("clog = {:?}\n", self.draw.one_of(&["50ms", "400ms", "3s"]));
        }
        // Plain memberlist packets have no checksum of their own, so a flipped bit would be
        // accepted.
        if (self.encrypted || self.native) && self.draw.chance(15) {
            text.push_str("corrupt = \"1%\"\n");
        }
        text
    }
}
