//! Fields of messages that serde encodes in a special way, or whose received values have bounds.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::base::types::{Meta, Name};
use crate::wire::{WireError, bounds};

/// Decodes the name of a recipient, which may be empty.
#[inline(always)]
pub(crate) fn addressee<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
    checked(deserializer, bounds::addressee)
}

/// Decodes the name of a member.
#[inline(always)]
pub(crate) fn member<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
    checked(deserializer, bounds::member)
}

/// Decodes metadata.
#[inline(always)]
pub(crate) fn meta<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Meta, D::Error> {
    checked(deserializer, bounds::meta)
}

#[inline(always)]
fn checked<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    check: impl FnOnce(&'de [u8]) -> Result<T, WireError>,
) -> Result<T, D::Error> {
    check(Deserialize::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// A byte string. Serde's own form encodes the same bytes, but one by one.
pub(crate) mod bytes {
    use alloc::boxed::Box;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Box<[u8]>, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Into::into)
    }
}

/// A coordinate in single precision. It is the only value that differs between the two encodings.
pub(crate) mod coordinate {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::base::coordinate::{Coordinate, NUMBERS};

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Coordinate>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.map(Coordinate::to_f32s).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Coordinate>, D::Error> {
        let numbers = Option::<[f32; NUMBERS]>::deserialize(deserializer)?;
        Ok(numbers.as_ref().map(Coordinate::from_f32s))
    }
}
