//! Declares Go's structures once for both directions.
//!
//! Upstream writes a structure as a map with its keys in alphabetical order. It reads a map in any
//! order, or a list in the order of Go's declaration. So a declaration has one row for each field,
//! in alphabetical order. A row begins with the position in the list and the key in the map.

/// Declares a structure, in one of two forms.
///
/// `Name { rows }` implements `read` and [`Encode`](super::Encode) for an existing type whose fields
/// are those on the wire.
///
/// ```text
/// 2 b"Payload" payload: read_bytes(limit) => nil_if_empty,
/// ```
///
/// This row reads the field `payload` with `read_bytes(reader, limit)` and writes
/// `nil_if_empty(&self.payload)`. The arguments and the part from `=>` on are optional. Parameters
/// after the name of the type become parameters of `read`. A missing field has its default value.
///
/// `Name from (parameters) { rows }` defines a new type, for received fields that must be checked or
/// combined before they are a message.
///
/// ```text
/// 1 b"Node" node: Raw<'a> = &ping.node,
/// ```
///
/// `read` stores this field as `node`, without copying it. For that it calls the method `update` of
/// the field's type (`wire/memberlist/fields.rs`). `write` takes the parameters, and writes the
/// expression. A field that allocates is marked with `[budget]`, and so is its structure.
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
            pub(crate) fn read(
                reader: &mut Reader<'_>,
                $($($parameter: $parameter_type),*)?
            ) -> Result<Self, ReadError> {
                let mut value = Self::default();
                $crate::internal::msgpack::read_fields!(reader, $(
                    $position $key =>
                        value.$field $([$index])? = $($read)::+(reader, $($($argument),*)?)?,
                )*)?;
                Ok(value)
            }
        }

        impl Encode for $type {
            fn encode(&self, writer: &mut Writer) {
                $crate::internal::msgpack::structure!(@has_all_fields self $($field $([$index])?)*);
                writer.structure()$(.field($key, $($convert)?(&self.$field $([$index])?)))*;
            }
        }
    };
    ($vis:vis $name:ident $(<$a:lifetime>)? $([$budget:ident])? from ($($source:tt)*) {$(
        $position:literal $key:literal $field:ident $([$lent:ident])?: $type:ty = $value:expr,
    )*}) => {
        #[derive(Default)]
        $vis struct $name<$($a)?> {
            $($field: $type,)*
        }

        impl<$($a)?> $name<$($a)?> {
            $vis fn write(writer: &mut Writer, $($source)*) {
                writer.structure()$(.field($key, $value))*;
            }

            #[allow(dead_code, reason = "a nested structure is only updated")]
            fn read(
                reader: &mut Reader<$($a)?>,
                $($budget: &mut Budget)?
            ) -> Result<Self, ReadError> {
                let mut fields = Self::default();
                fields.update(reader, $($budget)?)?;
                Ok(fields)
            }

            fn update(
                &mut self,
                reader: &mut Reader<$($a)?>,
                $($budget: &mut Budget)?
            ) -> Result<(), ReadError> {
                $crate::internal::msgpack::read_fields!(reader, $(
                    $position $key => self.$field.update(reader, $($lent)?)?,
                )*)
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
            use $crate::internal::msgpack::FieldId;
            match field {
                $(FieldId::Position($position) | FieldId::Key($key) => $read,)*
                FieldId::Position(_) | FieldId::Key(_) => $reader.skip()?,
            }
            Ok(())
        })
    };
}

pub use {msgpack_read_fields as read_fields, msgpack_structure as structure};
