//! MessagePack values that are easy to compare. `rmpv` encodes them, independently of the code under
//! test.

use std::io::{self, Read};

use rmp::encode::{write_array_len, write_map_len, write_str_len};
use rmpv::encode::write_value;

/// A MessagePack value.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Value {
    Nil,
    Bool(bool),
    Uint(u64),
    Float(f64),
    Text(Vec<u8>),
    Blob(Vec<u8>),
    Array(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

/// Returns a text value.
pub fn text(text: impl AsRef<[u8]>) -> Value {
    Value::Text(text.as_ref().to_vec())
}

/// Returns a map with text keys.
pub fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
    Value::Map(
        entries
            .into_iter()
            .map(|(key, value)| (text(key), value))
            .collect(),
    )
}

impl Value {
    /// Returns the value of a text key. Panics if it is missing.
    pub fn field(&self, name: &str) -> &Self {
        let Self::Map(entries) = self else {
            panic!("{self:?} is no map")
        };
        let found = entries.iter().find(|(key, _)| *key == text(name));
        &found.unwrap_or_else(|| panic!("no {name} in {self:?}")).1
    }

    /// Returns a text or a blob as text.
    pub fn text(&self) -> String {
        let (Self::Text(bytes) | Self::Blob(bytes)) = self else {
            panic!("{self:?} is no text")
        };
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// Returns a number.
    pub fn uint(&self) -> u64 {
        let Self::Uint(number) = self else {
            panic!("{self:?} is no number")
        };
        *number
    }

    /// Returns the values of an array. Agents send an empty one as nil.
    pub fn list(&self) -> &[Self] {
        match self {
            Self::Array(values) => values,
            Self::Nil => &[],
            other => panic!("{other:?} is no array"),
        }
    }

    /// Appends the encoded value.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let written = match self {
            Self::Nil => write_value(out, &rmpv::Value::Nil),
            Self::Bool(value) => write_value(out, &(*value).into()),
            Self::Uint(number) => write_value(out, &(*number).into()),
            Self::Float(number) => write_value(out, &(*number).into()),
            Self::Blob(bytes) => write_value(out, &bytes[..].into()),
            // Go's strings need not be UTF-8, so `rmpv` cannot hold them, or what contains them.
            Self::Text(bytes) => write_str_len(out, bytes.len() as u32).map(|_| out.extend(bytes)),
            Self::Array(values) => write_array_len(out, values.len() as u32)
                .map(|_| values.iter().for_each(|value| value.encode(out))),
            Self::Map(entries) => write_map_len(out, entries.len() as u32).map(|_| {
                let values = entries.iter().flat_map(|(key, value)| [key, value]);
                values.for_each(|value| value.encode(out));
            }),
        };
        written.expect("a vector takes all bytes");
    }

    /// Reads one value of a kind that agents and their clients send.
    ///
    /// # Errors
    /// Returns an error if the input ends or a read fails.
    pub fn read(from: &mut impl Read) -> io::Result<Self> {
        Ok(rmpv::decode::read_value(from)?.into())
    }
}

impl From<rmpv::Value> for Value {
    fn from(value: rmpv::Value) -> Self {
        match value {
            rmpv::Value::Nil => Self::Nil,
            rmpv::Value::Boolean(value) => Self::Bool(value),
            rmpv::Value::Integer(number) => Self::Uint(number.as_u64().expect("no sign")),
            rmpv::Value::F64(number) => Self::Float(number),
            rmpv::Value::String(text) => Self::Text(text.into_bytes()),
            rmpv::Value::Binary(bytes) => Self::Blob(bytes),
            rmpv::Value::Array(values) => Self::Array(values.into_iter().map(Self::from).collect()),
            rmpv::Value::Map(entries) => Self::Map(
                entries
                    .into_iter()
                    .map(|(key, value)| (key.into(), value.into()))
                    .collect(),
            ),
            other => panic!("unexpected value {other}"),
        }
    }
}
