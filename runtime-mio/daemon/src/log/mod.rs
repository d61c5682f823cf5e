//! What the daemon adds to the driver's log.
//!
//! [`OutputFormat`] chooses the form of standard output: Serf's text or JSON (`json.rs`), and with
//! priorities if it goes to systemd's journal. `syslog.rs` sends a copy of each line to the syslog.

mod json;
pub(crate) mod syslog;

use villein::internal::log::format::{Entry, Format, Plain, bare_lines};
use villein::internal::os::clock::Clock;
use villein_core::Level;

/// Form of the log's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// The lines of upstream, for people.
    #[default]
    Text,
    /// One JSON object per line, for programs.
    Json,
}

/// The form of the daemon's standard output.
#[derive(Default)]
pub(crate) struct OutputFormat {
    pub(crate) format: LogFormat,
    /// Set to begin each log line with its priority, such as `<4>`, which systemd's journal removes
    /// and stores.
    pub(crate) has_priorities: bool,
}

impl Format for OutputFormat {
    fn entry(&self, entry: &Entry<'_>) -> String {
        let output = match self.format {
            LogFormat::Text => Plain.entry(entry),
            LogFormat::Json => json::line(entry.unix_time, entry.level, entry.text(), entry.record),
        };
        if self.has_priorities {
            with_priority(entry.level, &output)
        } else {
            output
        }
    }

    fn message(&self, level: Level, text: &str) -> String {
        let is_problem = level > Level::Info;
        let output = match self.format {
            LogFormat::Text => Plain.message(level, text),
            // An alert shows one record, which must have the whole reason.
            LogFormat::Json if is_problem => {
                let lines = Vec::from_iter(bare_lines(text));
                json::line(
                    Clock::wall(),
                    level,
                    &format!("agent: {}", lines.join("\n")),
                    None,
                )
            }
            LogFormat::Json => bare_lines(text)
                .map(|line| json::line(Clock::wall(), level, line, None))
                .collect(),
        };
        // The journal takes a line without a priority for information.
        if self.has_priorities && is_problem {
            with_priority(level, &output)
        } else {
            output
        }
    }
}

/// Returns the output with its priority at the beginning of each line, as `sd-daemon(3)` describes.
fn with_priority(level: Level, output: &str) -> String {
    let priority = match level {
        Level::Trace | Level::Debug => "<7>",
        Level::Info => "<6>",
        Level::Warn => "<4>",
        Level::Err => "<3>",
    };
    let lines = output.split_inclusive('\n');
    lines.flat_map(|line| [priority, line]).collect()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use villein::internal::log::Logger;
    use villein_core::internal::escape::Breaks;
    use villein_core::{GossipAddr, Log};
    use villein_testing::{Output, PATIENCE};

    use super::*;

    fn logger(format: LogFormat, has_priorities: bool) -> (Logger, impl Fn(&mut Logger) -> String) {
        let output = Output::default();
        let mut logger = Logger::new(Box::new(output.clone()), Level::Debug);
        logger.set_format(OutputFormat {
            format,
            has_priorities,
        });
        let text = move |logger: &mut Logger| {
            logger.finish(|| PATIENCE);
            output.text()
        };
        (logger, text)
    }

    #[test]
    fn the_journal_of_systemd_gets_the_priority_of_each_line() {
        let (mut logger, text) = logger(LogFormat::Text, true);
        logger.open_gate();
        logger.print(format_args!("==> Serf agent running!"));
        for level in [Level::Debug, Level::Info, Level::Warn] {
            logger.log(level, format_args!("x"));
        }
        logger.log_lines(Level::Err, Breaks::List, format_args!("failed:\n\n\t* y"));
        let text = text(&mut logger);
        let starts: Vec<&str> = text.lines().map(|line| &line[..3]).collect();
        assert_eq!(
            starts,
            ["==>", "<7>", "<6>", "<4>", "<3>", "<3>", "<3>"],
            "{text}"
        );
        assert!(
            logger.since(0).all(|line| line.text.starts_with('2')),
            "serf monitor shows no priorities"
        );
    }

    #[test]
    fn the_journal_of_systemd_gets_the_priority_of_json_lines() {
        let (mut logger, text) = logger(LogFormat::Json, true);
        logger.open_gate();
        logger.warn(format_args!("agent: slow"));
        logger.error(format_args!("agent: stuck"));
        let text = text(&mut logger);
        let starts: Vec<&str> = text.lines().map(|line| &line[..4]).collect();
        assert_eq!(starts, ["<4>{", "<3>{"], "{text}");
    }

    #[test]
    fn in_json_everything_is_one_object_per_line() {
        let (mut logger, text) = logger(LogFormat::Json, false);
        logger.print(format_args!(
            "==> Serf agent running!\n    Node name: 'n1'\n"
        ));
        logger.open_gate();
        let addr = GossipAddr::from(SocketAddr::from(([10, 0, 0, 1], 7946)));
        logger.log_record(&Log::MemberFailed("n\n2".into(), addr), None);
        logger.warn(format_args!("agent: slow"));
        let text = text(&mut logger);
        let lines: Vec<serde_json::Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect();
        let messages: Vec<&str> = lines
            .iter()
            .filter_map(|line| line["message"].as_str())
            .collect();
        assert_eq!(
            messages,
            [
                "Serf agent running!",
                "Node name: 'n1'",
                "EventMemberFailed: n\\n2 10.0.0.1",
                "slow"
            ],
            "{text}"
        );
        let fields =
            ["level", "component", "event", "member"].map(|field| lines[2][field].as_str());
        assert_eq!(
            fields,
            [
                Some("info"),
                Some("serf"),
                Some("MemberFailed"),
                Some("n\n2")
            ]
        );
        assert_eq!(lines[3]["event"], serde_json::Value::Null);
        let kept: Vec<&str> = logger
            .since(0)
            .map(|line| line.text.split_once(' ').map_or("", |(_, rest)| &rest[9..]))
            .collect();
        assert_eq!(
            kept,
            [
                "[INFO] serf: EventMemberFailed: n\\n2 10.0.0.1",
                "[WARN] agent: slow"
            ],
            "serf monitor shows text"
        );
    }
}
