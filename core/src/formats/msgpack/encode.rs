//! Writes values in the format that their type determines.

use alloc::string::String;
use alloc::vec::Vec;

use super::Writer;
use crate::base::lamport::LamportTime;
use crate::base::types::Name;

/// A value that can be a field of a structure.
pub trait Encode {
    /// Writes the value.
    fn encode(&self, writer: &mut Writer);

    /// Writes a slice of values as a list. Bytes and pairs have their own formats.
    fn encode_slice(values: &[Self], writer: &mut Writer)
    where
        Self: Sized,
    {
        writer.array(values.len());
        values.iter().for_each(|value| value.encode(writer));
    }

    /// Returns `true` if a structure leaves out the field with this value.
    fn is_omitted(&self) -> bool {
        false
    }
}

/// Implements [`Encode`] with one method of the writer.
macro_rules! encode_with {
    ($($value:ident: $type:ty => $method:ident($argument:expr),)*) => {$(
        impl Encode for $type {
            fn encode(&self, writer: &mut Writer) {
                let $value = self;
                writer.$method($argument);
            }
        }
    )*};
}

encode_with! {
    flag: bool => boolean(*flag),
    number: u16 => uint(u64::from(*number)),
    number: u32 => uint(u64::from(*number)),
    number: u64 => uint(*number),
    number: usize => uint(*number as u64),
    number: i32 => int(i64::from(*number)),
    number: i64 => int(*number),
    number: f64 => float(*number),
    time: LamportTime => uint(time.0),
    text: str => text(text),
    text: String => text(text),
    name: Name => text(name.as_bytes()),
}

/// A slice of bytes is text. In the gossip dialect that is also the format of byte strings.
impl Encode for u8 {
    fn encode(&self, writer: &mut Writer) {
        writer.uint(u64::from(*self));
    }

    fn encode_slice(text: &[Self], writer: &mut Writer) {
        writer.text(text);
    }
}

/// A slice of pairs is a map.
impl<K: Encode, V: Encode> Encode for (K, V) {
    fn encode(&self, writer: &mut Writer) {
        self.0.encode(writer);
        self.1.encode(writer);
    }

    fn encode_slice(pairs: &[Self], writer: &mut Writer) {
        writer.map(pairs.len());
        pairs.iter().for_each(|pair| pair.encode(writer));
    }
}

impl<T: Encode> Encode for [T] {
    fn encode(&self, writer: &mut Writer) {
        T::encode_slice(self, writer);
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, writer: &mut Writer) {
        T::encode_slice(self, writer);
    }
}

impl<T: Encode + ?Sized> Encode for &T {
    fn encode(&self, writer: &mut Writer) {
        T::encode(self, writer);
    }
}

/// `None` is nil.
impl<T: Encode> Encode for Option<T> {
    fn encode(&self, writer: &mut Writer) {
        match self {
            Some(value) => value.encode(writer),
            None => _ = writer.nil(),
        }
    }
}

/// A field that is left out if it is `None`.
pub struct Optional<T>(pub Option<T>);

impl<T: Encode> Encode for Optional<T> {
    fn encode(&self, writer: &mut Writer) {
        self.0.encode(writer);
    }

    fn is_omitted(&self) -> bool {
        self.0.is_none()
    }
}

/// A value that a function writes.
pub struct WrittenBy<F: Fn(&mut Writer)>(pub F);

impl<F: Fn(&mut Writer)> Encode for WrittenBy<F> {
    fn encode(&self, writer: &mut Writer) {
        self.0(writer);
    }
}

/// Turns an empty list or payload into nil, like upstream's command line (gossip-wire.md 6.2).
pub fn nil_if_empty<T>(values: &[T]) -> Option<&[T]> {
    (!values.is_empty()).then_some(values)
}
