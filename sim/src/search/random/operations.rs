//! The changes of tags, filters, large messages, pings and requests for releases in a random scenario.
//! During the faults, only the safety rules apply to them. In the calm phase they must succeed.
//! Times are in milliseconds.

use super::{RandomScenario, others, some_of};

/// Time in the calm phase within which all members learn a change of tags.
const TAGS_SPREAD: u64 = 25_000;

impl RandomScenario {
    /// Adds a few commands around the fault with this number. Some go to a host whose process is
    /// down or cut off at that time.
    pub(super) fn operations_around(&mut self, at: u64, fault: usize) {
        for number in 0..self.operations.below(3) {
            let span = self.operations.one_of(&[100, 2_000, 10_000]);
            let at = at - span.min(1_000) + self.operations.below(2 * span);
            let host = [self.operations.one_of(&self.names)];
            let some = some_of(&self.names, &mut self.operations);
            let role = self.operations.one_of(&["web", "db", "cache"]);
            // Each has its own payload, by which the safety rule finds its filters.
            let query = format!("name = \"load\", payload = \"{fault}.{number}\"");
            if self.has_large_messages && self.operations.chance(40) {
                self.large_message(at, &host);
                continue;
            }
            let writer = &mut self.writer;
            match self.operations.below(11) {
                0 => writer.with(
                    at,
                    "tags",
                    some,
                    &format!("set = {{ \"check.app\" = {role:?} }}"),
                ),
                1 => writer.with(at, "tags", some, &format!("set = {{ role = {role:?} }}")),
                2 => writer.with(
                    at,
                    "tags",
                    host,
                    &format!("set = {{ role = {role:?}, v = \"{at}\" }}"),
                ),
                3 => writer.with(at, "tags", some, "delete = [\"role\", \"v\"]"),
                4 => writer.with(at, "query", host, &format!("{query}, for = {some:?}")),
                5 => {
                    let filter = format!("tags = {{ role = \"^({role}|db)$\" }}");
                    writer.with(at, "query", host, &format!("{query}, {filter}"));
                }
                6 => {
                    let filters = format!("for = {some:?}, tags = {{ role = {role:?} }}");
                    writer.with(at, "query", host, &format!("{query}, {filters}"));
                }
                7 => writer.on(at, "ping", host),
                8 => writer.on(at, "releases", host),
                9 => writer.on(at, "why", host),
                _ => {
                    let name = self.operations.one_of(&["restart", "unhandled"]);
                    let filter = format!("tags = {{ role = \"{role}|web\" }}, exclude = {host:?}");
                    writer.with(
                        at,
                        "run",
                        host,
                        &format!("name = {name:?}, {filter}, timeout = \"8s\""),
                    );
                }
            }
        }
    }

    /// Draws a payload on either side of the size from which it takes a stream.
    pub(super) fn large_payload(&mut self) -> String {
        "x".repeat(self.operations.one_of(&[1_000, 1_200, 1_500, 4_000]))
    }

    /// Sends a large event or query, or asks for a large response or output.
    fn large_message(&mut self, at: u64, host: &[String]) {
        let payload = format!("payload = \"{at} {}\"", self.large_payload());
        let relays = self.operations.below(3);
        let (verb, keys) = match self.operations.below(4) {
            0 => (
                "event",
                format!("name = \"large\", coalesce = false, {payload}"),
            ),
            1 => ("query", format!("name = \"load\", {payload}")),
            2 => ("query", format!("name = \"dump\", relay_factor = {relays}")),
            _ => ("run", "name = \"dump\", timeout = \"8s\"".to_owned()),
        };
        self.writer.with(at, verb, host, &keys);
    }

    /// Tags some members of a healthy cluster, and asks them by their tags and by their names.
    pub(super) fn operations_in_calm(&mut self, at: u64) {
        let asker = [self.operations.one_of(&self.final_hosts)];
        let targets = some_of(&self.final_hosts, &mut self.operations);
        let rest = others(&self.final_hosts, &targets);
        let members = self.final_hosts.iter().zip(&self.final_names);
        let names = members.filter(|(host, _)| targets.contains(host));
        let names = Vec::from_iter(names.map(|(_, name)| name));
        let writer = &mut self.writer;
        writer.with(at, "tags", &targets, "set = { role = \"calm\" }");
        let asked = at + TAGS_SPREAD;
        for (query, filter) in [
            ("by-tag", "tags = { role = \"^ca.m$\" }".to_owned()),
            ("by-name", format!("for = {names:?}")),
        ] {
            writer.with(
                asked,
                "query",
                &asker,
                &format!("name = {query:?}, {filter}"),
            );
            for (hosts, count) in [(&targets, 1), (&rest, 0)] {
                let events = format!("{{ kind = \"query\", name = {query:?}, count = {count} }}");
                writer.expect(&format!("at = {hosts:?}\nevents = {events}"));
            }
        }
        let all = &self.final_names;
        for (inquiry, result) in [("ping", "answered"), ("releases", "villein")] {
            writer.with(asked, inquiry, &asker, &format!("for = {all:?}"));
            let reply = format!("{inquiry}: {} {result}", all.len());
            let replies = format!("at = {asker:?}\nreplies = {{ exactly = {reply:?} }}");
            writer.expect_from(asked, &replies);
        }
    }
}
