//! Declares Go's structures once for both directions.
//!
//! Upstream writes a structure as a map with its keys in alphabetical order. It reads a map in any
//! order, or a list in the order of Go's declaration. So a declaration has one row for each field,
//! in alphabetical order. A row begins with the position in the list and the key in the map.

/// Implements `read` and [`Encode`](super::Encode) for a type whose fields are those on the wire.
///
/// ```text
/// 2 b"Payload" payload: read_bytes(limit) => nil_if_empty,
/// ```
///
/// This row reads the field `payload` with `read_bytes(reader, limit)` and writes
/// `nil_if_empty(&self.payload)`. The arguments and the part from `=>` on are optional. Parameters
/// after the name of the type become parameters of `read`. A missing field has its default value.
#[doc(hidden)]
#[macro_export]
macro_rules! msgpack_structure {
    // Does not compile if a field has no row. A type with several rows for one array is not checked.
    (@has_all_fields $value:ident $($field:ident)*) => { let Self { $($field: _),* } = $value; };
    (@has_all_fields $($with_array:tt)*) => {};
    ($type:ident $(($($parameter:ident: $parameter_type:ty),*))? {$(
        $position:literal $key:literal $field:ident $([$index:literal])?:
            $($read:ident)::+ $(($($argument:expr),*))? $(=> $convert:path)?,
    )*}) => {
        impl $type {
            fn read(
                reader: &mut Reader<'_>,
                $($($parameter: $parameter_type),*)?
            ) -> Result<Self, ReadError> {
                let mut value = Self::default();
                $crate::msgpack::read_fields!(reader, $(
                    $position $key =>
                        value.$field $([$index])? = $($read)::+(reader, $($($argument),*)?)?,
                )*)?;
                Ok(value)
            }
        }

        impl Encode for $type {
            fn encode(&self, writer: &mut Writer) {
                $crate::msgpack::structure!(@has_all_fields self $($field $([$index])?)*);
                writer.structure()$(.field($key, $($convert)?(&self.$field $([$index])?)))*;
            }
        }
    };
}

/// Reads a structure. Evaluates the expression of each field that occurs, with the reader in front
/// of its value. Unknown fields are skipped.
#[doc(hidden)]
#[macro_export]
macro_rules! msgpack_read_fields {
    ($reader:ident, $($position:literal $key:literal => $read:expr,)*) => {
        $reader.structure(|$reader, field| {
            use $crate::msgpack::FieldId;
            match field {
                $(FieldId::Position($position) | FieldId::Key($key) => $read,)*
                FieldId::Position(_) | FieldId::Key(_) => $reader.skip()?,
            }
            Ok(())
        })
    };
}

pub use {msgpack_read_fields as read_fields, msgpack_structure as structure};
