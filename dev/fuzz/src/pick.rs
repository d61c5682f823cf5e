//! Makes choices from a fuzzer's bytes. After the last byte all choices are zero, so every input is
//! valid.

use std::collections::BTreeSet;

pub(crate) struct Pick<'a>(&'a [u8]);

impl<'a> Pick<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        byte
    }

    pub(crate) fn number(&mut self) -> u16 {
        u16::from_le_bytes([self.byte(), self.byte()])
    }

    /// Returns a number below `end`, which must not be zero.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    pub(crate) fn coin(&mut self) -> bool {
        self.byte() % 2 == 1
    }

    pub(crate) fn one_of<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns `false` after the last byte.
    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 1
    }

    /// Returns `None` now and then, and if there is no item.
    pub(crate) fn among<T: Copy>(&mut self, items: &BTreeSet<T>) -> Option<T> {
        items.iter().nth(self.below(items.len() + 1)).copied()
    }

    pub(crate) fn maybe<T>(&mut self, item: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.coin().then(|| item(self))
    }

    pub(crate) fn list<T>(&mut self, most: usize, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.below(most + 1)).map(|_| item(self)).collect()
    }

    /// Returns up to 15 bytes, so that random input has many choices left.
    pub(crate) fn short(&mut self) -> &'a [u8] {
        self.shorter_than(16)
    }

    /// Returns up to 255 bytes. Their length comes first in the input.
    pub(crate) fn bytes(&mut self) -> &'a [u8] {
        self.shorter_than(256)
    }

    fn shorter_than(&mut self, end: usize) -> &'a [u8] {
        let len = self.below(end).min(self.0.len());
        let (taken, rest) = self.0.split_at(len);
        self.0 = rest;
        taken
    }

    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }
}
