//! Random distant and narrow links, with a load of queries, events, a run, `serf why`, or a
//! large state after a restart.
//!
//! A repair that congests its link causes further losses, and can sustain itself long after the load.
//! The other kinds of scenario have no bandwidth, and would only see that everything arrives. Here the
//! traffic of the distant site must also return to its idle level. Times are in milliseconds.

use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The profiles, with their probe intervals and probe timeouts.
const PROFILES: [(&str, u64, u64); 3] = [
    ("lan", 1_000, 500),
    ("lan", 1_000, 500),
    ("wan", 5_000, 3_000),
];

/// The longest duration of the load.
const LOAD: u64 = 40_000;
/// The time after the load in which gossip and repairs must end, in probe intervals.
const SETTLING: u64 = 90;
/// The time for which the idle traffic is measured, in probe intervals.
const IDLE: u64 = 60;
/// The bytes that an idle host sends or receives per probe interval, with a margin.
const IDLE_BYTES: u64 = 800;
/// The same if its acks are late, so that each probe also takes relays and a stream.
const IDLE_BYTES_IF_LATE: u64 = 5_000;

/// A scenario while it is being drawn.
struct SlowLinks {
    draw: Draw,
    writer: ScenarioWriter,
    names: Vec<String>,
    /// The first of `names`, which are behind the slow link.
    distant: Vec<String>,
    /// The rate of their uplink towards the others, in kbit/s.
    rate: u64,
    is_lossy: bool,
    /// The start of the load.
    begin: u64,
}

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = draw.one_of(&[4, 6, 10, 20]);
    let names = Vec::from_iter((1..=count).map(|number| format!("n{number}")));
    let (distant, near) = names.split_at(draw.one_of(&[1, 1, 2]));
    let (profile, interval, probe_timeout) = draw.one_of(&PROFILES);
    let round_trip = draw.one_of(&[20, 80, 300, 600]);
    let rate = draw.one_of(&[256, 256, 1_000, 100_000]);
    let is_lossy = draw.chance(30);
    let head = format!(
        "[cluster]\nnodes = {names:?}\nstart = \"joined\"\nprofile = {profile:?}\nwire = {:?}\nencrypt = {}\ncompress = false\n\
        config = {{ coordinates = {}, query_response_bytes = 8000, user_event_bytes = 9216 }}\n\
        answers = {{ small = {{ payload = {{ bytes = 900 }}, after = {:?} }}, large = {{ payload = {{ bytes = 3000 }} }}, size = \"ok\" }}\n\n\
        [link]\nfrom = {distant:?}\nto = {near:?}\nboth = true\ndelay = \"{}ms..{}ms\"\nloss = \"{}%\"\n",
        draw.one_of(&["native", "auto"]),
        draw.chance(30),
        draw.chance(70),
        draw.one_of(&["1ms..5ms", "0ms..500ms"]),
        round_trip / 2,
        round_trip / 2 + round_trip / 20,
        u64::from(is_lossy),
    );
    let mut writer = ScenarioWriter::default();
    // Each member is probed twice before the load, as in a cluster that has run for a while.
    let begin = 2 * count * interval + draw.below(10 * interval);
    let uplink = format!(
        "up = \"{rate}kbit/s\", down = \"{}kbit/s\", queue = {}",
        rate * draw.one_of(&[1, 8]),
        draw.one_of(&[32_000, 64_000, 128_000])
    );
    writer.with(draw.one_of(&[0, begin]), "uplink", distant, &uplink);
    let mut links = SlowLinks {
        draw,
        writer,
        distant: distant.to_vec(),
        names: names.clone(),
        rate,
        is_lossy,
        begin,
    };
    match links.draw.below(7) {
        0 | 1 => links.queries(),
        2 | 3 => links.events(),
        4 => links.run(),
        5 => links.why(),
        _ => links.restart(),
    }
    let idle = begin + LOAD + SETTLING * interval;
    let is_late = round_trip > probe_timeout;
    let per_interval = if is_late {
        IDLE_BYTES_IF_LATE
    } else {
        IDLE_BYTES
    };
    let bytes = per_interval * IDLE * distant.len() as u64;
    let limits = format!("traffic = {{ max_bytes = {bytes}, max_received_bytes = {bytes} }}");
    let mut writer = links.writer;
    writer.expect_from(idle, &format!("at = {distant:?}\n{limits}"));
    writer.expect("delivered = true");
    writer.expect("converged = true");
    let run = super::run_section(seed, "a distant or narrow link", idle + IDLE * interval);
    format!("{run}{head}{writer}")
}

impl SlowLinks {
    /// Returns the time that the uplink needs for this many bytes from or to each member.
    fn time_for(&self, bytes: u64) -> u64 {
        bytes * self.names.len() as u64 * 8 / self.rate
    }

    /// Adds queries whose responses need at most a third of the link, and expects all of them.
    fn queries(&mut self) {
        let (name, bytes) = self.draw.one_of(&[("small", 900), ("large", 3_000)]);
        let every = (3 * self.time_for(bytes)).max(2_000);
        let times = (LOAD / 2).div_ceil(every);
        let asker = &self.distant[0];
        for number in 0..times {
            let keys = format!("name = {name:?}, timeout = \"15s\"");
            self.writer
                .with(self.begin + number * every, "query", [asker], &keys);
        }
        let count = times * self.names.len() as u64;
        self.writer.expect(&format!(
            "at = {asker:?}\nanswers = {{ name = {name:?}, count = {count} }}"
        ));
    }

    /// Adds a stream of events, whose copies to all members may be far more than the link can carry.
    fn events(&mut self) {
        let sender = [self.draw.one_of(&self.names[..=self.distant.len()])];
        let every = self.draw.one_of(&[100, 200, 1_000]);
        let bytes = self.draw.one_of(&[50, 400]);
        let keys = format!("name = \"reading\", coalesce = false, payload = {{ bytes = {bytes} }}");
        for number in 0..self.draw.one_of(&[5_000, LOAD]) / every {
            self.writer
                .with(self.begin + number * every, "event", &sender, &keys);
        }
    }

    /// Adds a run with a large payload, and expects that it succeeds everywhere.
    fn run(&mut self) {
        let bytes = self.draw.one_of(&[2_000, 10_000, 30_000]);
        let keys = format!("name = \"size\", payload = {{ bytes = {bytes} }}");
        let asker = &self.distant[0];
        self.writer.with(self.begin, "run", [asker], &keys);
        self.writer.expect(&format!(
            "at = {asker:?}\nreplies = {{ exactly = \"run size: {} ok\" }}",
            self.names.len()
        ));
    }

    /// Restarts a distant host after large events, with which its push/pulls can outlast the stream timeout.
    fn restart(&mut self) {
        let near = &self.names[self.distant.len()..];
        // Each host behind the link needs its own copies.
        let count = self.draw.one_of(&[20, 40]) / self.distant.len() as u64;
        let keys = "name = \"report\", coalesce = false, payload = { bytes = 8000 }";
        for number in 0..count {
            let at = self.begin + number * LOAD / 2 / count;
            self.writer.with(at, "event", &near[..1], keys);
        }
        let targets = &near[..self.draw.one_of(&[1, 2])];
        let keys = format!("join = {targets:?}");
        self.writer
            .with(self.begin + LOAD, "restart", &self.distant[..1], &keys);
    }

    /// Adds a diagnosis, and expects that it does not invent packet loss.
    fn why(&mut self) {
        let asker = self.draw.one_of(&self.names);
        self.writer.on(self.begin, "why", [&asker]);
        if !self.is_lossy {
            self.writer.expect(&format!(
                "at = {asker:?}\nreplies = {{ contains = \"[loss]\", count = 0 }}"
            ));
        }
    }
}
