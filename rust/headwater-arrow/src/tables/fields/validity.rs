//! Which values of a column are null.

use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};

/// Like Arrow's `NullBufferBuilder`, but a value that is not null only increments a counter.
#[derive(Default)]
pub(super) struct Validity {
    len: usize,
    /// A bit for each value up to the last null, which is set for a null.
    nulls: Vec<u8>,
}

impl Validity {
    #[inline(always)]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline(always)]
    pub(super) fn append_non_null(&mut self) {
        self.len += 1;
    }

    #[inline]
    pub(super) fn append_null(&mut self) {
        let byte = self.len / 8;
        if self.nulls.len() <= byte {
            self.nulls.resize(byte + 1, 0);
        }
        self.nulls[byte] |= 1 << (self.len % 8);
        self.len += 1;
    }

    pub(super) fn append_n_nulls(&mut self, count: usize) {
        let end = self.len + count;
        while self.len < end {
            if self.len.is_multiple_of(8) && end - self.len >= 8 {
                self.nulls.resize(self.len / 8, 0);
                self.nulls.resize(end / 8, u8::MAX);
                self.len = end / 8 * 8;
            } else {
                self.append_null();
            }
        }
    }

    pub(super) fn is_valid(&self, index: usize) -> bool {
        self.nulls.get(index / 8).is_none_or(|byte| byte & (1 << (index % 8)) == 0)
    }

    pub(super) fn truncate(&mut self, len: usize) {
        if len < self.len {
            self.len = len;
            self.nulls.truncate(len.div_ceil(8));
            if let Some(last) = self.nulls.get_mut(len / 8) {
                *last &= (1 << (len % 8)) - 1;
            }
        }
    }

    /// Returns the buffer, if any value is null, and starts again.
    pub(super) fn finish(&mut self) -> Option<NullBuffer> {
        let Validity { len, nulls: mut bits } = std::mem::take(self);
        if bits.iter().all(|byte| *byte == 0) {
            return None;
        }
        bits.resize(len.div_ceil(8), 0);
        bits.iter_mut().for_each(|byte| *byte = !*byte);
        Some(NullBuffer::new(BooleanBuffer::new(Buffer::from(bits), 0, len)))
    }
}

#[cfg(test)]
mod long {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn agrees_with_a_list_of_flags(steps in vec((0..3, 0usize..30), 0..12)) {
            let mut validity = Validity::default();
            let mut flags = Vec::new();
            for (step, count) in steps {
                match step {
                    0 => (0..count).for_each(|_| validity.append_non_null()),
                    1 => validity.append_n_nulls(count),
                    _ => validity.truncate(count),
                }
                if step < 2 { flags.extend(vec![step == 0; count]) } else { flags.truncate(count) }
            }
            prop_assert!(flags.iter().enumerate().all(|(index, flag)| validity.is_valid(index) == *flag));
            prop_assert_eq!(validity.finish(), flags.contains(&false).then(|| NullBuffer::from(flags)));
        }
    }
}
