//! The user events, queries and `serf run` commands of a random scenario. They are sent just before
//! and after each of its faults (`faults.rs`). Times are in milliseconds.

use super::{RandomScenario, load};
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The address of the load balancer.
pub(super) const BALANCER: &str = "10.9.9.9";

/// Adds a few events between the times `from` and `until`, and expects that they are delivered.
pub(super) fn some_events(
    seed: u64,
    writer: &mut ScenarioWriter,
    names: &[String],
    from: u64,
    until: u64,
) {
    let mut draw = Draw::new(!seed, Purpose::RandomScenario);
    for number in 0..=draw.below(3) {
        let at = from + draw.below(until - from);
        let sender = [draw.one_of(names)];
        let keys = format!("name = \"notice\", coalesce = false, payload = \"{number}\"");
        writer.with(at, "event", sender, &keys);
    }
    writer.expect("delivered = true");
}

impl RandomScenario {
    /// Starts a stream or a burst of events just before the fault with this number.
    pub(super) fn load_around(&mut self, at: u64, fault: usize) {
        let sender = self.traffic.one_of(&self.names);
        let at = at - self.traffic.below(2_000);
        let coalesce = self.traffic.chance(15);
        let (events_max, payload_bytes) = self.traffic.one_of(&[(1_200, 10), (600, 300)]);
        let stream = load::Stream {
            at,
            sender: &sender,
            name: &format!("load{fault}"),
            coalesce,
            events_max,
            payload_bytes,
        };
        stream.add_to(&mut self.writer, &mut self.traffic);
    }

    /// Sends events, queries and runs around the fault with this number. Some come from a host whose
    /// process is down or cut off at that time.
    pub(super) fn traffic_around(&mut self, at: u64, fault: usize) {
        for number in 0..self.traffic.below(4) {
            let span = self.traffic.one_of(&[100, 2_000, 10_000]);
            let at = at - span.min(1_000) + self.traffic.below(2 * span);
            let sender = [self.traffic.one_of(&self.names)];
            if self.traffic.chance(20) {
                let batch = self.traffic.one_of(&["100%", "50%", "1"]);
                // No handler restarts here, so only a fault can make such a member `ok`.
                let more =
                    ["", ", pause = \"1s\"", ", wait_for_restart = \"8s\""][(at % 3) as usize];
                let keys = format!(
                    "name = \"restart\", batch = {batch:?}, max_errors = 2, timeout = \"8s\"{more}"
                );
                self.writer.with(at, "run", sender, &keys);
            } else if self.traffic.chance(70) {
                let keys =
                    format!("name = \"deploy\", coalesce = false, payload = \"{fault}.{number}\"");
                self.writer.with(at, "event", sender, &keys);
            } else {
                let keys = format!("name = \"load\", ack = {}", self.traffic.chance(70));
                self.writer.with(at, "query", sender, &keys);
            }
        }
    }
}
