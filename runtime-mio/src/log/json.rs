//! Log lines as JSON objects.

use serde_json::{Map, Value};
use villein_core::log::Level;

use crate::os::local_time::rfc3339;

/// Returns a line without its line break. `text` begins with the component, as in `serf:
/// EventMemberJoin: n1 10.0.0.1`. `record` has the name of the event and the member that it is
/// about.
pub(super) fn line(
    now: i64,
    level: Level,
    text: &str,
    record: Option<(&'static str, Option<String>)>,
) -> String {
    let is_component = |word: &str| {
        word.bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'.')
    };
    let (component, message) = text
        .split_once(": ")
        .filter(|(word, _)| is_component(word))
        .unwrap_or(("agent", text));
    let time = rfc3339(now);
    let (event, member) = record.unzip();
    let fields = [
        ("time", Some(time)),
        ("level", Some(level.to_string().to_lowercase())),
        ("component", Some(component.to_owned())),
        ("event", event.map(str::to_owned)),
        ("member", member.flatten()),
        ("message", Some(message.to_owned())),
    ];
    let fields = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), Value::String(value?))));
    Value::Object(fields.collect::<Map<_, _>>()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_its_parts_in_fields() {
        let record = Some(("MemberFailed", Some("n1".to_owned())));
        let wanted = concat!(
            r#"{"time":"2026-11-23T05:25:00Z","level":"info","component":"serf","event":"MemberFailed","member":"n1","#,
            r#""message":"EventMemberFailed: n1 10.0.0.1"}"#
        );
        assert_eq!(
            line(
                1_795_411_500,
                Level::Info,
                "serf: EventMemberFailed: n1 10.0.0.1",
                record
            ),
            wanted
        );
        let plain = line(0, Level::Err, "Node name: 'a\"b'", None);
        assert_eq!(
            plain,
            r#"{"time":"1970-01-01T00:00:00Z","level":"err","component":"agent","message":"Node name: 'a\"b'"}"#
        );
    }
}
