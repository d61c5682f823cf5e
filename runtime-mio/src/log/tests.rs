//! Tests of which lines are kept and written, and in which order.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Mutex;

use villein_core::GossipAddr;
use villein_testing::untimed;

use super::*;
use crate::limits::{LOG_BYTES_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, OUTPUT_TEXTS_MAX};
use crate::log::format::INDENT;

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Vec<u8>>>);

impl Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic").write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn logger(level: Level) -> (Logger, impl Fn(&mut Logger) -> String) {
    let shared = Shared::default();
    let logger = Logger::new(Box::new(shared.clone()), level);
    let text = move |logger: &mut Logger| {
        logger.finish(|| OUTPUT_END_MAX);
        String::from_utf8(shared.0.lock().expect("no panic").clone()).expect("text")
    };
    (logger, text)
}

#[test]
fn log_lines_wait_for_the_gate_and_other_lines_do_not() {
    let (mut logger, text) = logger(Level::Info);
    logger.info(format_args!("agent: early"));
    logger.debug(format_args!("agent: quiet"));
    logger.print(format_args!("==> Starting"));
    assert_eq!(text(&mut logger), "==> Starting\n");
    logger.open_gate();
    logger.error(format_args!("agent: late"));
    let text = text(&mut logger);
    let shown: Vec<_> = text
        .lines()
        .skip(1)
        .map(|line| line.split_at(24).1)
        .collect();
    assert_eq!(shown, ["[INFO] agent: early", "[ERR] agent: late"]);
    assert!(text.lines().skip(1).all(|line| line.starts_with("    2")));
    assert_eq!(logger.since(0).count(), 3, "every level is kept");
}

#[test]
fn the_ring_holds_the_last_lines_and_a_bounded_number_of_bytes() {
    let (mut logger, _) = logger(Level::Err);
    for number in 0..=LOG_LINES_MAX {
        logger.info(format_args!("{number}"));
    }
    assert_eq!(
        (logger.first(), logger.next()),
        (1, LOG_LINES_MAX as u64 + 1)
    );
    assert_eq!(logger.since(0).count(), LOG_LINES_MAX);
    assert!(
        logger
            .since(logger.next() - 1)
            .all(|line| line.text.ends_with(" 512"))
    );
    assert_eq!(logger.since(u64::MAX).count(), 0);
}

/// Length of the time and level before the text of an INFO line.
const STAMP_BYTES: usize = "2026/11/23 06:07:53 [INFO] ".len();

fn line_of(bytes: usize) -> String {
    "x".repeat(bytes - STAMP_BYTES)
}

#[test]
fn the_ring_holds_a_bounded_number_of_bytes() {
    let (mut logger, _) = logger(Level::Err);
    let part = LOG_BYTES_MAX / LOG_LINE_BYTES_MAX;
    for _ in 0..part {
        logger.info(format_args!("{}", line_of(LOG_LINE_BYTES_MAX)));
    }
    assert_eq!(
        (logger.recent.bytes, logger.since(0).count()),
        (LOG_BYTES_MAX, part),
        "the limit is reached"
    );
    logger.info(format_args!("x"));
    assert_eq!(logger.since(0).count(), part);
    assert_eq!(
        logger.recent.bytes,
        LOG_BYTES_MAX - LOG_LINE_BYTES_MAX + STAMP_BYTES + 1
    );
}

#[test]
fn a_line_that_is_too_long_is_cut_and_that_is_said() {
    let (mut logger, text) = logger(Level::Info);
    logger.open_gate();
    logger.info(format_args!("{}", line_of(LOG_LINE_BYTES_MAX)));
    logger.info(format_args!("{}", line_of(LOG_LINE_BYTES_MAX + 1)));
    // A character is never split.
    logger.info(format_args!("{}\u{e4}xyz", line_of(LOG_LINE_BYTES_MAX - 1)));
    let lines: Vec<_> = logger.since(0).map(|line| line.text.clone()).collect();
    assert_eq!(lines[0].len(), LOG_LINE_BYTES_MAX);
    // The second can change between two lines.
    let [whole, cut] = [0, 1].map(|index| untimed(&lines[index], ""));
    assert_eq!(cut, format!("{whole}... (1 more bytes)"));
    assert!(
        lines[2].ends_with("x... (5 more bytes)"),
        "{}",
        &lines[2][LOG_LINE_BYTES_MAX - 4..]
    );
    let text = text(&mut logger);
    let shown: Vec<_> = text.lines().map(str::trim_start).collect();
    assert!(shown == lines, "what is put out is cut like what is kept");
}

#[test]
fn a_flood_of_one_kind_is_counted_and_other_lines_are_not_touched() {
    let (mut logger, text) = logger(Level::Info);
    logger.open_gate();
    for number in 0..1_000 {
        logger.warn(format_args!("agent: complaint {number}"));
        if number % 100 == 0 {
            logger.info(format_args!("agent: news {number}"));
        }
    }
    assert!(logger.is_holding());
    logger.release(true);
    let text = text(&mut logger);
    let complaints: Vec<_> = text
        .lines()
        .filter(|line| line.contains("complaint"))
        .collect();
    // The test may run across the end of a second.
    assert!((11..=12).contains(&complaints.len()), "{text}");
    assert!(complaints[9].ends_with("agent: complaint 9"), "{text}");
    let more = |line: &str| {
        line.split_once(" (and ").map_or(0, |(_, more)| {
            more.trim_end_matches(" more like it)")
                .parse::<usize>()
                .expect("a number")
        })
    };
    assert_eq!(
        complaints.iter().map(|line| 1 + more(line)).sum::<usize>(),
        1_000,
        "each is counted: {text}"
    );
    assert_eq!(text.matches("agent: news").count(), 10);
    assert_eq!(text.lines().count(), complaints.len() + 10);
}

#[test]
fn a_name_that_a_peer_chose_is_no_line_of_its_own() {
    let (mut logger, text) = logger(Level::Info);
    logger.open_gate();
    let forged = "x\n    2026/11/23 06:07:53 [INFO] serf: EventMemberFailed: y\x1b[0m";
    logger.log_record(&Log::MemberUpdate(forged.into()), None);
    // Only 10 warnings are written at once, so the last two are held back.
    for _ in 0..12 {
        logger.warn(format_args!("agent: {forged}"));
    }
    logger.release(true);
    let text = text(&mut logger);
    assert_eq!(text.lines().count(), 12, "{text}");
    let shown = r"x\n    2026/11/23 06:07:53 [INFO] serf: EventMemberFailed: y\x1b[0m";
    assert!(text.lines().all(|line| line.contains(shown)), "{text}");
    assert!(
        logger
            .since(0)
            .all(|line| line.text.contains(shown) && !line.text.contains(['\n', '\x1b']))
    );
}

#[test]
fn lines_that_find_no_room_are_counted_and_told_in_their_place() {
    let (reader, sink) = villein_testing::stalled();
    let mut logger = Logger::new(Box::new(sink), Level::Info);
    for number in 0..OUTPUT_TEXTS_MAX {
        logger.print(format_args!("line {number}"));
    }
    logger.print(format_args!("lost\nlost"));
    logger.info(format_args!("agent: held by the gate"));
    logger.print(format_args!("lost"));
    reader.read_on();
    logger.outlet.wait_until_left(0);
    assert_eq!(
        reader.text().lines().count(),
        OUTPUT_TEXTS_MAX,
        "nothing else comes"
    );
    logger.print(format_args!("back"));
    assert_eq!(logger.lost_lines, 0);
    drop(logger);
    let text = reader.text();
    let last: Vec<_> = text.lines().skip(OUTPUT_TEXTS_MAX - 1).collect();
    let (first, notice, back) = (&last[0], &last[1], &last[2]);
    assert_eq!((*first, *back, last.len()), ("line 4095", "back", 3));
    let notice = notice.split_once(" [").map(|(_, notice)| notice);
    assert_eq!(
        notice,
        Some("WARN] agent: dropped 3 log lines: output is blocked or too slow")
    );
}

#[test]
fn lines_that_were_lost_before_the_end_are_told_at_the_end() {
    let (reader, sink) = villein_testing::stalled();
    let mut logger = Logger::new(Box::new(sink), Level::Info);
    for _ in 0..=OUTPUT_TEXTS_MAX {
        logger.print(format_args!("line"));
    }
    reader.read_on();
    logger.outlet.wait_until_left(0);
    drop(logger);
    assert!(
        reader
            .text()
            .ends_with(" dropped 1 log lines: output is blocked or too slow\n")
    );
}

#[test]
fn what_the_gate_holds_is_bounded_and_the_rest_is_counted() {
    let (mut logger, text) = logger(Level::Info);
    // Each line also gets an indent and a line break.
    let part = line_of(LOG_GATED_BYTES_MAX / 16 - INDENT.len() - 1);
    for _ in 0..16 {
        logger.info(format_args!("{part}"));
    }
    assert_eq!(
        logger
            .startup_buffer
            .as_ref()
            .map(|gate| (gate.text.len(), gate.dropped)),
        Some((LOG_GATED_BYTES_MAX, 0))
    );
    for _ in 0..2 {
        logger.info(format_args!("x"));
    }
    logger.open_gate();
    assert!(text(&mut logger).ends_with("[WARN] agent: 2 log lines of the start were dropped\n"));
}

#[test]
fn a_member_that_changes_again_and_again_does_not_fill_the_log() {
    let (mut logger, text) = logger(Level::Info);
    logger.open_gate();
    let addr = GossipAddr::from(SocketAddr::from(([10, 0, 0, 1], 7946)));
    for _ in 0..2_000 {
        logger.log_record(&Log::MemberFailed("x".into(), addr), None);
        logger.log_record(&Log::MemberJoin("x".into(), addr), None);
    }
    logger.log_record(&Log::MemberJoin("n1".into(), addr), None);
    logger.release(true);
    let text = text(&mut logger);
    let lines = text.lines().count();
    assert!(lines < 250, "{lines} lines");
    assert!(
        text.contains("[INFO] serf: EventMemberJoin: n1 10.0.0.1\n"),
        "others are not held up: {text}"
    );
    assert!(text.contains(" more like it)\n"), "{text}");
}
