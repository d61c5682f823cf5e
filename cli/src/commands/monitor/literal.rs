//! Formats RPC values in Go's literal syntax, like `%#v`. `serf monitor` prints events that way.

use villein_core::internal::go::number::show_float;
use villein_core::internal::go::quoted::GoQuoted;
use villein_core::internal::msgpack::Value;

/// Maximum number of bytes that are shown of a byte slice. IPv6 addresses fit.
const BYTES_SHOWN: usize = 32;

/// Returns the literal of a top-level value.
pub(crate) fn literal(value: &Value) -> String {
    match value {
        Value::Nil => "<nil>".to_owned(),
        Value::Blob(bytes) => byte_slice("[]byte", bytes),
        other => inner(other),
    }
}

/// Returns the literal of a nested value. Unsigned numbers are hexadecimal, and maps are sorted by
/// key.
fn inner(value: &Value) -> String {
    match value {
        Value::Nil => "interface {}(nil)".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Uint(value) => format!("{value:#x}"),
        Value::Float(value) => show_float(*value),
        Value::Text(text) => GoQuoted(text).to_string(),
        Value::Blob(bytes) => byte_slice("[]uint8", bytes),
        Value::Array(values) => composite("[]interface {}", values.iter().map(inner)),
        Value::Map(entries) => {
            let entry = |(key, value): &(Value, Value)| [inner(key), inner(value)];
            let mut entries: Vec<_> = entries.iter().map(entry).collect();
            entries.sort();
            let entries = entries.iter().map(|entry| entry.join(":"));
            composite("map[interface {}]interface {}", entries)
        }
    }
}

fn composite(type_name: &str, items: impl Iterator<Item = String>) -> String {
    format!("{type_name}{{{}}}", items.collect::<Vec<_>>().join(", "))
}

/// Returns the literal of a byte slice. A long one is shortened, because a payload of 1 kB would
/// fill the screen.
fn byte_slice(type_name: &str, bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(BYTES_SHOWN));
    let mut items = Vec::from_iter(shown.iter().map(|byte| format!("{byte:#x}")));
    if !rest.is_empty() {
        items.push(format!("... ({} more bytes)", rest.len()));
    }
    composite(type_name, items.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    #[test]
    fn literals_are_those_of_go() {
        for (value, expected) in [
            (Value::Blob(b"wo".to_vec()), "[]byte{0x77, 0x6f}"),
            (Value::Blob(Vec::new()), "[]byte{}"),
            (Value::Nil, "<nil>"),
            (Value::Int(127), "127"),
            (Value::Uint(128), "0x80"),
            (Value::Int(-3), "-3"),
            (Value::Float(0.5), "0.5"),
            (text("a\"b"), "\"a\\\"b\""),
        ] {
            assert_eq!(literal(&value), expected);
        }
    }

    #[test]
    fn a_long_payload_does_not_fill_the_screen() {
        let literal = literal(&Value::Blob(vec![0x78; 900]));
        assert!(
            literal.ends_with("0x78, 0x78, ... (868 more bytes)}"),
            "{literal}"
        );
        assert_eq!(literal.matches("0x78").count(), BYTES_SHOWN);
    }

    #[test]
    fn inner_values_spell_their_types_out() {
        let member = Value::Map(vec![
            (text("Port"), Value::Uint(7946)),
            (text("Addr"), Value::Blob(vec![127, 0, 0, 11])),
            (text("Tags"), Value::Nil),
        ]);
        assert_eq!(
            literal(&Value::Array(vec![member, Value::Bool(true)])),
            "[]interface {}{map[interface {}]interface {}{\"Addr\":[]uint8{0x7f, 0x0, 0x0, 0xb}, \"Port\":0x1f0a, \
             \"Tags\":interface {}(nil)}, true}"
        );
    }
}
