//! Encodes LZW as Go does (gossip-wire.md 1.4).
//!
//! The state of 30,000 members has 5 MB, and the node answers no probe while it compresses that. `weezl`,
//! which decodes, takes twice as long to encode as this hash table does.

use alloc::vec;
use alloc::vec::Vec;

/// The code that empties the table.
const CLEAR: u32 = 256;
/// The code that ends the data. The codes of the table follow it.
const END: u32 = 257;
/// The code in whose place Go starts a new table.
const CODE_MAX: u32 = 4_095;
const CODE_BITS_MIN: u32 = 9;
const CODE_BITS_MAX: u32 = 12;
/// The table has this many buckets per entry, so that most searches end at their first one.
const BUCKETS_PER_ENTRY: usize = 4;

pub(super) fn encode(plain: &[u8]) -> Vec<u8> {
    let mut output = Output::new(plain.len());
    let mut table = Table::new(plain.len());
    output.write(CLEAR);
    if let Some((&first, rest)) = plain.split_first() {
        // The code of the longest string in the table that the unwritten bytes begin with.
        let mut code = u32::from(first);
        for &byte in rest {
            let string = code << 8 | u32::from(byte);
            match table.find(string) {
                Ok(longer) => code = longer,
                Err(bucket) => {
                    match output.write_string(code) {
                        Some(new_code) => table.insert(bucket, string, new_code),
                        None => table.buckets.fill(0),
                    }
                    code = byte.into();
                }
            }
        }
        output.write_string(code);
    }
    output.write(END);
    output.finish()
}

/// The strings that have a code, each as the code of its prefix followed by its last byte.
struct Table {
    /// A string in the high bits and its code in the low ones, or 0. The length is a power of two.
    buckets: Vec<u32>,
}

impl Table {
    fn new(plain_bytes: usize) -> Self {
        let entries = plain_bytes.min(CODE_MAX as usize);
        let buckets = entries
            .saturating_mul(BUCKETS_PER_ENTRY)
            .next_power_of_two();
        Self {
            buckets: vec![0; buckets],
        }
    }

    /// Returns the code of a string, or else the free bucket for it.
    fn find(&self, string: u32) -> Result<u32, usize> {
        let mask = self.buckets.len().saturating_sub(1);
        // The factor is 2^32 divided by the golden ratio. It spreads neighbouring numbers evenly.
        let mut bucket = (string.wrapping_mul(0x9e37_79b9) >> 18) as usize & mask;
        while let Some(&entry @ 1..) = self.buckets.get(bucket) {
            if entry >> CODE_BITS_MAX == string {
                return Ok(entry & CODE_MAX);
            }
            bucket = bucket.wrapping_add(1) & mask;
        }
        Err(bucket)
    }

    fn insert(&mut self, bucket: usize, string: u32, code: u32) {
        if let Some(entry) = self.buckets.get_mut(bucket) {
            *entry = string << CODE_BITS_MAX | code;
        }
    }
}

/// Packs codes into bytes, lowest bit first.
struct Output {
    bytes: Vec<u8>,
    /// The bits that do not fill four bytes yet.
    pending: u64,
    pending_bits: u32,
    code_bits: u32,
    /// The highest code that the decoder knows.
    last_code: u32,
}

impl Output {
    fn new(plain_bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(plain_bytes >> 1),
            pending: 0,
            pending_bits: 0,
            code_bits: CODE_BITS_MIN,
            last_code: END,
        }
    }

    fn write(&mut self, code: u32) {
        self.pending |= u64::from(code) << self.pending_bits;
        self.pending_bits = self.pending_bits.wrapping_add(self.code_bits);
        if let Some(rest) = self.pending_bits.checked_sub(u32::BITS) {
            let [a, b, c, d, ..] = self.pending.to_le_bytes();
            self.bytes.extend_from_slice(&[a, b, c, d]);
            self.pending >>= u32::BITS;
            self.pending_bits = rest;
        }
    }

    /// Writes the code of a string. Returns the code that the decoder then gives to that string with its
    /// next byte, or `None` if the table was full and has been cleared.
    fn write_string(&mut self, code: u32) -> Option<u32> {
        self.write(code);
        self.last_code = self.last_code.wrapping_add(1);
        if self.last_code == CODE_MAX {
            self.write(CLEAR);
            (self.code_bits, self.last_code) = (CODE_BITS_MIN, END);
            return None;
        }
        if self.last_code.is_power_of_two() {
            self.code_bits = self.code_bits.wrapping_add(1);
        }
        Some(self.last_code)
    }

    fn finish(mut self) -> Vec<u8> {
        let rest = self.pending.to_le_bytes().into_iter();
        self.bytes
            .extend(rest.take(self.pending_bits.div_ceil(8) as usize));
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};
    use weezl::BitOrder;

    use super::*;

    /// Returns random bytes that have only the bits of `mask`.
    fn random(length: usize, mask: u8) -> Vec<u8> {
        let mut bytes = vec![0; length];
        ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut bytes);
        bytes.iter().map(|byte| byte & mask).collect()
    }

    /// Incompressible data ends once with each number of codes, so also just before and after each change
    /// of their width, and after a new table.
    #[test]
    fn weezl_decodes_data_of_any_length() {
        let noise = random(4_200, 0xff);
        let prefixes = (0..noise.len()).map(|length| noise.iter().copied().take(length).collect());
        for plain in prefixes.chain([0, 1, 0xf, 0xff].map(|mask| random(100_000, mask))) {
            let decoded = weezl::decode::Decoder::new(BitOrder::Lsb, 8).decode(&encode(&plain));
            assert!(decoded.is_ok_and(|it| it == plain), "{}", plain.len());
        }
    }
}
