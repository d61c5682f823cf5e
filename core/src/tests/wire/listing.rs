//! Lists the bytes of messages between agents, for a snapshot.
//!
//! Postcard encodes a variant as its position, and fields in the order of their declaration. So an edit
//! that the compiler accepts can make two releases misread each other. A line that is added to such a
//! snapshot is a new message or variant. A line that changes breaks the wire format.

use alloc::string::String;
use core::any::type_name;
use core::fmt::{Debug, Write};

use serde::de::value::Error;
use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};

use crate::tests::*;

/// The text of a snapshot.
#[derive(Default)]
pub(crate) struct Listing(pub(crate) String);

impl Listing {
    /// Adds a line with the bytes.
    pub(crate) fn bytes(&mut self, label: &str, bytes: &[u8]) {
        writeln!(self.0, "{label}: {}", hex(bytes)).expect("a string takes everything");
    }

    /// Adds a line with the bytes of a value. Its fields should differ, so that a swap shows.
    pub(crate) fn value(&mut self, label: &str, value: &impl Serialize) {
        self.bytes(label, &postcard::to_vec(value).expect("encodes"));
    }

    /// Adds a line for each sample of an enum. Every variant needs a sample.
    pub(crate) fn samples<'de, T: Debug + Serialize + Deserialize<'de>>(&mut self, samples: &[T]) {
        let variant = |sample: &T| {
            let text = format!("{sample:?}");
            String::from_iter(text.chars().take_while(char::is_ascii_alphanumeric))
        };
        for name in variant_names::<T>() {
            let has_sample = samples.iter().any(|sample| variant(sample) == *name);
            assert!(has_sample, "{}::{name} has no sample", short_name::<T>());
        }
        for sample in samples {
            let label = format!("{}::{}", short_name::<T>(), variant(sample));
            self.value(&label, sample);
        }
    }

    /// Adds a line with the number of each variant of an enum without fields.
    pub(crate) fn variants<'de, T: Deserialize<'de>>(&mut self) {
        for (number, name) in variant_names::<T>().iter().enumerate() {
            self.value(&format!("{}::{name}", short_name::<T>()), &number);
        }
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))
}

fn short_name<T>() -> &'static str {
    type_name::<T>().rsplit("::").next().expect("a name")
}

/// Returns the variants of an enum, in the order in which serde numbers them.
fn variant_names<'de, T: Deserialize<'de>>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    _ = T::deserialize(VariantNames(&mut names));
    assert!(!names.is_empty(), "{} is no enum", short_name::<T>());
    names
}

/// A deserializer without data, which only records the variants that an enum tells it.
struct VariantNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantNames<'_> {
    type Error = Error;

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("there is no data"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
