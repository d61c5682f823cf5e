//! Reads every format of both dialects. Each announced length is checked before it is used.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use super::scan::ValueHead;
use super::{Limits, ReadError};

/// Reads values one after another. Nil is read as the zero value of the expected type.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    limits: Limits,
}

/// Identifies a received field of a structure.
pub enum FieldId<'a> {
    /// Its position, if the structure is a list.
    Position(usize),
    /// Its key, if the structure is a map.
    Key(&'a [u8]),
}

impl<'a> Reader<'a> {
    /// Makes a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8], limits: Limits) -> Self {
        Self {
            bytes,
            at: 0,
            limits,
        }
    }

    /// Makes a reader for complete data. No value in it can be longer than the data.
    pub const fn whole(bytes: &'a [u8]) -> Self {
        let length = bytes.len();
        Self::new(bytes, Limits { length, depth: 4 })
    }

    /// Returns the remaining bytes.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    /// Returns the number of bytes read.
    pub const fn position(&self) -> usize {
        self.at
    }

    /// Returns the number of remaining bytes.
    pub const fn left(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }

    /// Returns the reader's limits.
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// Returns the next byte without consuming it.
    ///
    /// # Errors
    /// Fails at the end of the data.
    pub fn peek(&self) -> Result<u8, ReadError> {
        self.bytes
            .get(self.at)
            .copied()
            .ok_or(ReadError::Incomplete)
    }

    /// Consumes the next value if it is nil. Returns `true` if it was.
    ///
    /// # Errors
    /// Fails at the end of the data.
    pub fn nil(&mut self) -> Result<bool, ReadError> {
        let nil = self.peek()? == 0xc0;
        if nil {
            self.at = self.at.saturating_add(1);
        }
        Ok(nil)
    }

    /// Reads the start of a map and returns its number of pairs.
    ///
    /// # Errors
    /// Fails if the value is not a map or has too many pairs.
    pub fn map(&mut self) -> Result<usize, ReadError> {
        let len = match self.byte()? {
            0xc0 => 0,
            byte @ 0x80..=0x8f => u64::from(byte & 0x0f),
            0xde => self.big_endian(2)?,
            0xdf => self.big_endian(4)?,
            _ => return Err(ReadError::Invalid("a map is wanted")),
        };
        self.limits.length(len)
    }

    /// Reads the start of a list and returns its number of values.
    ///
    /// # Errors
    /// Fails if the value is not a list or has too many values.
    pub fn array(&mut self) -> Result<usize, ReadError> {
        let len = match self.byte()? {
            0xc0 => 0,
            byte @ 0x90..=0x9f => u64::from(byte & 0x0f),
            0xdc => self.big_endian(2)?,
            0xdd => self.big_endian(4)?,
            _ => return Err(ReadError::Invalid("a list is wanted")),
        };
        self.limits.length(len)
    }

    /// Reads a structure: a map with keys in any order, or a list (rpc.md 4). Calls `visit` for
    /// each field, which must read or skip its value.
    ///
    /// # Errors
    /// Fails if the value is neither a map nor a list, or if `visit` fails.
    pub fn structure(
        &mut self,
        mut visit: impl FnMut(&mut Self, FieldId<'a>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let is_list = self.is_at_list()?;
        let count = if is_list { self.array()? } else { self.map()? };
        for position in 0..count {
            let field = if is_list {
                FieldId::Position(position)
            } else {
                FieldId::Key(self.text()?)
            };
            visit(self, field)?;
        }
        Ok(())
    }

    /// Reads a structure with one field. Returns the default value if the field is missing.
    ///
    /// # Errors
    /// Those of [`Self::structure`].
    pub fn only_field<T: Default>(
        &mut self,
        key: &[u8],
        read: impl Fn(&mut Self) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut value = T::default();
        self.structure(|reader, field| match field {
            FieldId::Position(1..) => reader.skip(),
            FieldId::Key(other) if other != key => reader.skip(),
            FieldId::Position(0) | FieldId::Key(_) => read(reader).map(|read| value = read),
        })?;
        Ok(value)
    }

    /// Reads a list. Its announced length reserves no memory.
    ///
    /// # Errors
    /// Those of [`Self::array`] and of `read`.
    pub fn list<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, ReadError>,
    ) -> Result<Vec<T>, ReadError> {
        let mut values = Vec::new();
        for _ in 0..self.array()? {
            values.push(read(self)?);
        }
        Ok(values)
    }

    fn is_at_list(&self) -> Result<bool, ReadError> {
        Ok(matches!(self.peek()?, 0x90..=0x9f | 0xdc | 0xdd))
    }

    /// Reads text in any format. It is not checked for valid UTF-8.
    ///
    /// # Errors
    /// Fails if the value is not text or too long.
    pub fn text(&mut self) -> Result<&'a [u8], ReadError> {
        let len = match self.byte()? {
            0xc0 => 0,
            byte @ 0xa0..=0xbf => u64::from(byte & 0x1f),
            0xd9 | 0xc4 => self.big_endian(1)?,
            0xda | 0xc5 => self.big_endian(2)?,
            0xdb | 0xc6 => self.big_endian(4)?,
            _ => return Err(ReadError::Invalid("text is wanted")),
        };
        let len = self.limits.length(len)?;
        self.take(len)
    }

    /// Reads a byte string in any format, including a list of numbers below 256. Returns `None` for
    /// nil.
    ///
    /// # Errors
    /// Fails if the value is not a byte string or too long.
    pub fn blob(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        if self.nil()? {
            Ok(None)
        } else {
            self.raw().map(|bytes| Some(bytes.into_owned()))
        }
    }

    /// Reads text or a byte string in any format. The result is borrowed unless the value is a list
    /// of numbers. Nil is read as empty.
    ///
    /// # Errors
    /// Fails if the value is neither text nor a byte string, or too long.
    pub fn raw(&mut self) -> Result<Cow<'a, [u8]>, ReadError> {
        if !self.is_at_list()? {
            return self.text().map(Cow::Borrowed);
        }
        let bytes = self.list(|reader| reader.narrow("a byte is wanted"))?;
        Ok(Cow::Owned(bytes))
    }

    /// Reads a number like [`Self::uint`], into a type that may be narrower.
    ///
    /// # Errors
    /// Those of [`Self::uint`], or the text `error` if the number does not fit.
    pub fn narrow<T: TryFrom<u64>>(&mut self, error: &'static str) -> Result<T, ReadError> {
        T::try_from(self.uint()?).map_err(|_| ReadError::Invalid(error))
    }

    /// Reads a non-negative number in any integer format, or a float without a fraction (rpc.md 2).
    ///
    /// # Errors
    /// Fails if the value is not such a number.
    pub fn uint(&mut self) -> Result<u64, ReadError> {
        let negative = ReadError::Invalid("a number that is not negative is wanted");
        match self.integer()? {
            Integer::Unsigned(number) => Ok(number),
            Integer::Signed(number) => u64::try_from(number).map_err(|_| negative),
        }
    }

    /// Reads a signed number in any integer format, or a float without a fraction. Values of 2^63
    /// and more wrap, as in upstream.
    ///
    /// # Errors
    /// Fails if the value is not such a number.
    pub fn int(&mut self) -> Result<i64, ReadError> {
        Ok(match self.integer()? {
            Integer::Unsigned(number) => number.cast_signed(),
            Integer::Signed(number) => number,
        })
    }

    fn integer(&mut self) -> Result<Integer, ReadError> {
        Ok(match self.byte()? {
            0xc0 => Integer::Unsigned(0),
            byte @ 0x00..=0x7f => Integer::Unsigned(u64::from(byte)),
            byte @ 0xe0..=0xff => Integer::Signed(i64::from(byte.cast_signed())),
            0xcc => Integer::Unsigned(self.big_endian(1)?),
            0xcd => Integer::Unsigned(self.big_endian(2)?),
            0xce => Integer::Unsigned(self.big_endian(4)?),
            0xcf => Integer::Unsigned(self.big_endian(8)?),
            0xd0 => Integer::Signed(i8::from_be_bytes(self.chunk()?).into()),
            0xd1 => Integer::Signed(i16::from_be_bytes(self.chunk()?).into()),
            0xd2 => Integer::Signed(i32::from_be_bytes(self.chunk()?).into()),
            0xd3 => Integer::Signed(i64::from_be_bytes(self.chunk()?)),
            0xcb => integral(f64::from_be_bytes(self.chunk()?))?,
            _ => return Err(ReadError::Invalid("a number is wanted")),
        })
    }

    /// Reads a boolean. 0 and nil count as `false`, 1 counts as `true`.
    ///
    /// # Errors
    /// Fails if the value is not a boolean.
    pub fn boolean(&mut self) -> Result<bool, ReadError> {
        match self.byte()? {
            0xc0 | 0xc2 | 0x00 => Ok(false),
            0xc3 | 0x01 => Ok(true),
            _ => Err(ReadError::Invalid("a truth value is wanted")),
        }
    }

    /// Reads a float of 32 or 64 bits.
    ///
    /// # Errors
    /// Fails if the value is not a float.
    pub fn float(&mut self) -> Result<f64, ReadError> {
        match self.byte()? {
            0xc0 => Ok(0.0),
            0xcb => Ok(f64::from_be_bytes(self.chunk()?)),
            0xca => Ok(f32::from_be_bytes(self.chunk()?).into()),
            _ => Err(ReadError::Invalid("a float is wanted")),
        }
    }

    /// Skips one value of any type, without recursion.
    ///
    /// # Errors
    /// Fails if the value is incomplete or too long, or contains the reserved byte.
    pub fn skip(&mut self) -> Result<(), ReadError> {
        let mut pending: u64 = 1;
        while pending > 0 {
            pending = pending.saturating_sub(1).saturating_add(self.skip_one()?);
        }
        Ok(())
    }

    /// Skips one value without its elements. Returns the number of elements.
    fn skip_one(&mut self) -> Result<u64, ReadError> {
        let head = ValueHead::of(self.byte()?)?;
        let number = self.big_endian(head.width)?;
        let (values, bytes) = head.holds(number);
        let bytes = self.limits.length(bytes)?;
        self.take(bytes)?;
        Ok(values)
    }

    pub(super) fn byte(&mut self) -> Result<u8, ReadError> {
        let byte = self.peek()?;
        self.at = self.at.saturating_add(1);
        Ok(byte)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], ReadError> {
        let end = self.at.saturating_add(len);
        let bytes = self.bytes.get(self.at..end).ok_or(ReadError::Incomplete)?;
        self.at = end;
        Ok(bytes)
    }

    fn chunk<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        self.take(N)?.try_into().map_err(|_| ReadError::Incomplete)
    }

    fn big_endian(&mut self, width: usize) -> Result<u64, ReadError> {
        Ok(self
            .take(width)?
            .iter()
            .fold(0, |number, &byte| number.wrapping_shl(8) | u64::from(byte)))
    }
}

enum Integer {
    Unsigned(u64),
    Signed(i64),
}

/// Converts a float without a fraction to an integer. Its magnitude must be below 2^53.
fn integral(float: f64) -> Result<Integer, ReadError> {
    let bits = float.to_bits();
    let exponent = (bits >> 52) & 0x7ff;
    let mantissa = (bits & ((1 << 52) - 1)) | (1 << 52);
    if bits << 1 == 0 {
        return Ok(Integer::Unsigned(0));
    }
    // The value is `mantissa * 2^(exponent - 1075)`. It is integral only if no set bit is shifted
    // out.
    let shift = u32::try_from(1075_u64.saturating_sub(exponent)).unwrap_or(64);
    let whole = mantissa.checked_shr(shift).unwrap_or_default();
    if exponent > 1075 || whole.checked_shl(shift) != Some(mantissa) {
        return Err(ReadError::Invalid("a whole number is wanted"));
    }
    let magnitude = whole.cast_signed();
    Ok(Integer::Signed(if bits >> 63 == 1 {
        magnitude.wrapping_neg()
    } else {
        magnitude
    }))
}
