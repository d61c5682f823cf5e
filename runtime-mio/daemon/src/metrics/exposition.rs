//! Writes metrics in Prometheus' text format.
//!
//! Serf's names have dots, and some end with a word that a user chose, such as the name of an event.
//! Here the dots become `_`, and such a word becomes a label: the counter `serf.events.deploy` is
//! `serf_agent_serf_events_by_name_total{event="deploy"}`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use villein_core::internal::escape::{Breaks, LogText};

use super::PREFIX;

/// Metrics whose names in Serf differ only in their last part.
struct Family {
    /// The common beginning of Serf's names.
    prefix: &'static str,
    /// The one name that they have in Prometheus.
    name: &'static str,
    /// The label for the last part.
    label: &'static str,
}

const FAMILIES: [Family; 4] = [
    Family {
        prefix: "serf.contact.",
        name: "serf.contact",
        label: "state",
    },
    Family {
        prefix: "serf.events.",
        name: "serf.events.by_name",
        label: "event",
    },
    Family {
        prefix: "serf.queries.",
        name: "serf.queries.by_name",
        label: "query",
    },
    Family {
        prefix: "agent.invoke.",
        name: "agent.invoke",
        label: "handler",
    },
];

/// The value of a metric, with its type in Prometheus.
#[derive(Clone, Copy)]
pub(crate) enum Value {
    Counter(f64),
    Gauge(f64),
    Summary { sum: f64, count: f64 },
}

impl Value {
    const fn type_name(self) -> &'static str {
        match self {
            Self::Counter(_) => "counter",
            Self::Gauge(_) => "gauge",
            Self::Summary { .. } => "summary",
        }
    }
}

/// A page of metrics.
#[derive(Default)]
pub(crate) struct Exposition {
    pub(crate) text: String,
    /// Name of the last metric. All values of one name share a single `# TYPE` line.
    last: String,
    /// How often each name has had each label.
    series: BTreeMap<String, usize>,
}

impl Exposition {
    /// Adds the start time of the process in seconds since 1970, under the name that Prometheus'
    /// own libraries give it.
    pub(crate) fn add_start_time(&mut self, start: u64) {
        let name = "process_start_time_seconds";
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "# TYPE {name} gauge\n{name} {start}");
    }

    /// Adds a metric under Serf's name.
    pub(crate) fn add(&mut self, name: &str, value: Value) {
        for family in FAMILIES {
            if let Some(word) = name.strip_prefix(family.prefix) {
                return self.write_labelled(family.name, family.label, word, value);
            }
        }
        self.write(name, "", value);
    }

    /// Adds the value of a gauge whose `label` is `word`. All values of one metric must follow one
    /// another.
    pub(crate) fn add_gauge(&mut self, name: &str, label: &str, word: &str, value: f64) {
        self.write_labelled(name, label, word, Value::Gauge(value));
    }

    /// Different words can look alike once they are escaped or shortened. The format forbids a
    /// repeated series, so a further label tells them apart.
    fn write_labelled(&mut self, name: &str, label: &str, word: &str, value: Value) {
        let label = labelled(label, word);
        let count = self.series.entry(format!("{name} {label}")).or_default();
        *count += 1;
        let labels = match *count {
            1 => format!("{{{label}}}"),
            count => format!("{{{label},variant=\"{count}\"}}"),
        };
        self.write(name, &labels, value);
    }

    fn write(&mut self, name: &str, labels: &str, value: Value) {
        let mut name =
            format!("{PREFIX}_{name}").replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if matches!(value, Value::Counter(_)) {
            name.push_str("_total");
        }
        // Writing to a string cannot fail.
        if name != self.last {
            let _ = writeln!(self.text, "# TYPE {name} {}", value.type_name());
        }
        match value {
            Value::Counter(value) | Value::Gauge(value) => {
                let _ = writeln!(self.text, "{name}{labels} {value}");
            }
            Value::Summary { sum, count } => {
                let _ = writeln!(self.text, "{name}_sum{labels} {sum}");
                let _ = writeln!(self.text, "{name}_count{labels} {count}");
            }
        }
        self.last = name;
    }
}

/// Returns a label and its value. Control characters are shown as in the log, because
/// not every program that reads the page accepts them.
fn labelled(label: &str, word: &str) -> String {
    let word = LogText(format_args!("{word}"), Breaks::All).to_string();
    let word = word.replace('\\', "\\\\").replace('"', "\\\"");
    format!("{label}=\"{}\"", word.replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_look_alike_are_different_series() {
        let mut page = Exposition::default();
        page.add("serf.events.a\r", Value::Counter(1.0));
        page.add("serf.events.a\\r", Value::Counter(2.0));
        for wanted in [r#"{event="a\\r"} 1"#, r#"{event="a\\r",variant="2"} 2"#] {
            assert!(page.text.contains(wanted), "{}", page.text);
        }
    }

    #[test]
    fn words_of_others_are_labels() {
        let mut page = Exposition::default();
        page.add("serf.events", Value::Counter(3.0));
        page.add("serf.events.deploy", Value::Counter(2.0));
        page.add("serf.events.a\"b\\\n", Value::Counter(1.0));
        page.add("serf.events.a\rb", Value::Counter(4.0));
        page.add(
            "agent.invoke.true",
            Value::Summary {
                sum: 0.5,
                count: 1.0,
            },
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
