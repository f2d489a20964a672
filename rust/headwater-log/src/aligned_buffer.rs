//! Memory for direct I/O: the entries of one write to the journal, or the bytes of one read.

use std::ops::{Deref, DerefMut};

use headwater_env::DIRECT_BLOCK_BYTES;

/// Largest allocation that is kept for the next write, in bytes.
const KEPT_BYTES_MAX: usize = (2 << 20) + DIRECT_BLOCK_BYTES;

/// A growing buffer whose address is aligned for direct I/O. Unlike a `Vec`, it reuses memory without zeroing it.
#[derive(Debug, Default)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    length: usize,
}

impl AlignedBuffer {
    /// Adds `count` bytes and returns them. They may have old content, so the caller must overwrite them.
    pub(crate) fn grow(&mut self, count: usize) -> &mut [u8] {
        let before = self.length;
        if self.start + before + count > self.memory.len() {
            let mut memory = vec![0; (before + count).next_power_of_two() + DIRECT_BLOCK_BYTES];
            let start = memory.as_ptr().align_offset(DIRECT_BLOCK_BYTES);
            memory[start..][..before].copy_from_slice(self);
            self.memory = memory;
            self.start = start;
        }
        self.length += count;
        &mut self[before..]
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.grow(bytes.len()).copy_from_slice(bytes);
    }

    /// Removes the content, and frees the memory if it is large.
    pub(crate) fn clear(&mut self) {
        if self.memory.len() > KEPT_BYTES_MAX {
            *self = AlignedBuffer::default();
        }
        self.length = 0;
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..][..self.length]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][..self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_keeps_the_content_and_the_alignment() {
        let mut buffer = AlignedBuffer::default();
        let mut expected = Vec::new();
        for (byte, count) in (1..).zip([1, 5_000, 0, 70_000, KEPT_BYTES_MAX]) {
            buffer.grow(count).fill(byte);
            expected.resize(expected.len() + count, byte);
            assert!(*buffer == expected);
            assert_eq!(buffer.as_ptr().addr() % DIRECT_BLOCK_BYTES, 0);
        }
        buffer.clear();
        assert!(buffer.is_empty() && buffer.memory.is_empty());
    }
}
