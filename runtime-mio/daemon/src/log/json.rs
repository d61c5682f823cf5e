//! Log lines as JSON objects.

use serde_json::{Map, Value};
use villein_core::{Level, Log};

use villein::internal::os::local_time::rfc3339;

/// Returns an object with its line break. `text` begins with the component, as in `serf:
/// EventMemberJoin: n1 10.0.0.1`. A `record` of the core adds the fields `event` and `member`.
pub(super) fn line(now: i64, level: Level, text: &str, record: Option<&Log>) -> String {
    let is_component = |word: &str| {
        word.bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'.')
    };
    let (component, message) = text
        .split_once(": ")
        .filter(|(word, _)| is_component(word))
        .unwrap_or(("agent", text));
    let mut object = Map::new();
    let mut add = |name: &str, value: String| object.insert(name.to_owned(), Value::String(value));
    add("time", rfc3339(now));
    add("level", level.to_string().to_lowercase());
    add("component", component.to_owned());
    if let Some(record) = record {
        add("event", record.name().to_owned());
        if let Some(member) = record.member() {
            add("member", member.to_string());
        }
    }
    add("message", message.to_owned());
    format!("{}\n", Value::Object(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_its_parts_in_fields() {
        let addr = std::net::SocketAddr::from(([10, 0, 0, 1], 7946));
        let record = Log::MemberFailed("n1".into(), addr.into());
        let wanted = concat!(
            r#"{"time":"2026-11-23T05:25:00Z","level":"info","component":"serf","event":"MemberFailed","member":"n1","#,
            r#""message":"EventMemberFailed: n1 10.0.0.1"}"#,
            "\n"
        );
        assert_eq!(
            line(
                1_795_411_500,
                Level::Info,
                "serf: EventMemberFailed: n1 10.0.0.1",
                Some(&record)
            ),
            wanted
        );
        let plain = line(0, Level::Err, "Node name: 'a\"b'", None);
        assert_eq!(
            plain,
            r#"{"time":"1970-01-01T00:00:00Z","level":"err","component":"agent","message":"Node name: 'a\"b'"}"#.to_owned() + "\n"
        );
    }
}
