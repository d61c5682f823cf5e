//! Prometheus' text format.

use std::fmt::Write as _;

use super::PREFIX;
use villein::internal::log::text::{Breaks, LogText};

/// Names that end with a word that somebody chose: the beginning, the name in Prometheus, and the
/// label for the word.
const LABELLED: [(&str, &str, &str); 4] = [
    ("serf.contact.", "serf.contact", "state"),
    ("serf.events.", "serf.events.by_name", "event"),
    ("serf.queries.", "serf.queries.by_name", "query"),
    ("agent.invoke.", "agent.invoke", "handler"),
];

/// A page of metrics.
#[derive(Default)]
pub(crate) struct Exposition {
    pub(crate) text: String,
    /// Name of the last metric.
    last: String,
}

impl Exposition {
    /// Adds the start time of the process in seconds since 1970, under the name that Prometheus'
    /// own libraries give it.
    pub(crate) fn add_start_time(&mut self, start: u64) {
        let name = "process_start_time_seconds";
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "# TYPE {name} gauge\n{name} {start}");
    }

    /// Adds values of a metric, each with the suffix of its name.
    pub(crate) fn add(&mut self, name: &str, kind: &str, values: &[(&str, f64)]) {
        for (start, family, label) in LABELLED {
            if let Some(word) = name.strip_prefix(start) {
                return self.write(family, kind, &labelled(label, word), values);
            }
        }
        self.write(name, kind, "", values);
    }

    /// Adds the value of a gauge with a label. All values of one metric must follow one another.
    pub(crate) fn add_gauge(&mut self, name: &str, (label, word): (&str, &str), value: f64) {
        self.write(name, "gauge", &labelled(label, word), &[("", value)]);
    }

    fn write(&mut self, name: &str, kind: &str, labels: &str, values: &[(&str, f64)]) {
        let mut name =
            format!("{PREFIX}_{name}").replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if kind == "counter" {
            name.push_str("_total");
        }
        // Writing to a string cannot fail.
        if name != self.last {
            let _ = writeln!(self.text, "# TYPE {name} {kind}");
        }
        for (suffix, value) in values {
            let _ = writeln!(self.text, "{name}{suffix}{labels} {value}");
        }
        self.last = name;
    }
}

/// Returns a label and its value in braces. Control characters are shown as in the log, because
/// not every program that reads the page accepts them.
fn labelled(label: &str, word: &str) -> String {
    let word = LogText(format_args!("{word}"), Breaks::All).to_string();
    let word = word.replace('\\', "\\\\").replace('"', "\\\"");
    format!("{{{label}=\"{}\"}}", word.replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_others_are_labels() {
        let mut page = Exposition::default();
        page.add("serf.events", "counter", &[("", 3.0)]);
        page.add("serf.events.deploy", "counter", &[("", 2.0)]);
        page.add("serf.events.a\"b\\\n", "counter", &[("", 1.0)]);
        page.add("serf.events.a\rb", "counter", &[("", 4.0)]);
        page.add(
            "agent.invoke.true",
            "summary",
            &[("_sum", 0.5), ("_count", 1.0)],
        );
        let wanted = "# TYPE serf_agent_serf_events_total counter\n\
            serf_agent_serf_events_total 3\n\
            # TYPE serf_agent_serf_events_by_name_total counter\n\
            serf_agent_serf_events_by_name_total{event=\"deploy\"} 2\n\
            serf_agent_serf_events_by_name_total{event=\"a\\\"b\\\\\\n\"} 1\n\
            serf_agent_serf_events_by_name_total{event=\"a\\\\rb\"} 4\n\
            # TYPE serf_agent_agent_invoke summary\n\
            serf_agent_agent_invoke_sum{handler=\"true\"} 0.5\n\
            serf_agent_agent_invoke_count{handler=\"true\"} 1\n";
        assert_eq!(page.text, wanted);
    }
}
