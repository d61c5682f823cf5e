//! Writes values: numbers in their shortest format, and nil for missing values.

use alloc::vec::Vec;

use super::{Dialect, Encode};

/// Appends values to a buffer. The caller determines the order of map keys.
#[derive(Clone, Debug)]
pub struct Writer {
    dialect: Dialect,
    bytes: Vec<u8>,
}

impl Writer {
    /// Makes an empty writer.
    pub const fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            bytes: Vec::new(),
        }
    }

    /// Makes a writer that appends to `bytes`.
    pub const fn append_to(dialect: Dialect, bytes: Vec<u8>) -> Self {
        Self { dialect, bytes }
    }

    /// Writes a byte that is not part of MessagePack: the type of the following message.
    pub fn raw_byte(&mut self, byte: u8) -> &mut Self {
        self.byte(byte)
    }

    /// Writes bytes that are not MessagePack or are already encoded.
    pub(crate) fn raw_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Writes the start of a map with `len` pairs. Each pair is a text key and a value.
    pub fn map(&mut self, len: usize) -> &mut Self {
        match len {
            0..16 => self.byte(0x80 | low(len)),
            16..0x1_0000 => self.tagged(0xde, len, 2),
            _ => self.tagged(0xdf, len, 4),
        }
    }

    /// Writes the start of a list with `len` values.
    pub fn array(&mut self, len: usize) -> &mut Self {
        match len {
            0..16 => self.byte(0x90 | low(len)),
            16..0x1_0000 => self.tagged(0xdc, len, 2),
            _ => self.tagged(0xdd, len, 4),
        }
    }

    /// Writes text, which need not be valid UTF-8.
    pub fn text(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        let text = text.as_ref();
        match text.len() {
            0..32 => self.byte(0xa0 | low(text.len())),
            32..0x100 if self.dialect == Dialect::Rpc => self.tagged(0xd9, text.len(), 1),
            32..0x1_0000 => self.tagged(0xda, text.len(), 2),
            _ => self.tagged(0xdb, text.len(), 4),
        };
        self.bytes.extend_from_slice(text);
        self
    }

    /// Writes a byte string.
    pub fn blob(&mut self, bytes: &[u8]) -> &mut Self {
        if self.dialect == Dialect::Gossip {
            return self.text(bytes);
        }
        match bytes.len() {
            0..0x100 => self.tagged(0xc4, bytes.len(), 1),
            0x100..0x1_0000 => self.tagged(0xc5, bytes.len(), 2),
            _ => self.tagged(0xc6, bytes.len(), 4),
        };
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Starts a structure: a map of up to 15 fields, which counts them itself.
    pub fn structure(&mut self) -> FieldWriter<'_> {
        FieldWriter {
            head_at: self.bytes.len(),
            writer: self.map(0),
        }
    }

    /// Writes an unsigned number.
    pub fn uint(&mut self, number: u64) -> &mut Self {
        let (tag, width) = match number {
            0..0x80 => (None, 1),
            0x80..0x100 => (Some(0xcc), 1),
            0x100..0x1_0000 => (Some(0xcd), 2),
            0x1_0000..0x1_0000_0000 => (Some(0xce), 4),
            _ => (Some(0xcf), 8),
        };
        self.bytes.extend(tag);
        self.big_endian(number, width)
    }

    /// Writes a signed number. Non-negative numbers use the unsigned format (gossip-wire.md 3.3,
    /// the 0.5 way).
    pub fn int(&mut self, number: i64) -> &mut Self {
        let (tag, width) = match number {
            0.. => return self.uint(number.cast_unsigned()),
            -32.. => (None, 1),
            -0x80.. => (Some(0xd0), 1),
            -0x8000.. => (Some(0xd1), 2),
            -0x8000_0000.. => (Some(0xd2), 4),
            _ => (Some(0xd3), 8),
        };
        self.bytes.extend(tag);
        self.big_endian(number.cast_unsigned(), width)
    }

    /// Writes a boolean.
    pub fn boolean(&mut self, value: bool) -> &mut Self {
        self.byte(if value { 0xc3 } else { 0xc2 })
    }

    /// Writes nil.
    pub fn nil(&mut self) -> &mut Self {
        self.byte(0xc0)
    }

    /// Writes a 64-bit float.
    pub fn float(&mut self, number: f64) -> &mut Self {
        self.byte(0xcb);
        self.bytes.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Returns the written bytes.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }

    fn byte(&mut self, byte: u8) -> &mut Self {
        self.bytes.push(byte);
        self
    }

    fn tagged(&mut self, tag: u8, len: usize, width: usize) -> &mut Self {
        self.bytes.push(tag);
        self.big_endian(len as u64, width)
    }

    fn big_endian(&mut self, number: u64, width: usize) -> &mut Self {
        let bytes = number.to_be_bytes();
        self.bytes
            .extend(bytes.iter().skip(bytes.len().saturating_sub(width)));
        self
    }
}

/// Appends the fields of a structure.
pub struct FieldWriter<'w> {
    writer: &'w mut Writer,
    /// Position of the map's first byte, whose low 4 bits are the number of fields.
    head_at: usize,
}

impl FieldWriter<'_> {
    /// Writes a field, unless its value is omitted.
    pub fn field(self, key: &[u8], value: impl Encode) -> Self {
        if !value.is_omitted()
            && let Some(head) = self.writer.bytes.get_mut(self.head_at)
        {
            debug_assert!(*head < 0x8f, "a structure has at most 15 fields");
            *head = head.wrapping_add(1);
            value.encode(self.writer.text(key));
        }
        self
    }
}

/// Returns the low byte of a length that is known to be below 256.
fn low(len: usize) -> u8 {
    u8::try_from(len).unwrap_or_default()
}
