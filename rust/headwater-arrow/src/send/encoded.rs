//! The encoded values of some rows.

/// The size limit of the buffer. Rows with larger values are encoded one at a time while they are sent.
const BYTES_MAX: usize = 32 << 20;
/// After this many rows, the space for the others is reserved.
const SAMPLE_ROWS: usize = 64;

/// Consecutive values in one buffer.
#[derive(Default)]
pub(super) struct EncodedValues {
    bytes: Vec<u8>,
    /// The end of each value in `bytes`, and false if the value is null.
    ends: Vec<(u32, bool)>,
}

impl EncodedValues {
    /// Appends a value, of `count` in total. Returns `None` if the buffer would exceed [`BYTES_MAX`].
    #[inline]
    pub(super) fn push(&mut self, value: Option<&[u8]>, count: usize) -> Option<()> {
        if self.ends.len() == SAMPLE_ROWS {
            self.bytes.reserve((self.bytes.len() / SAMPLE_ROWS * count * 9 / 8).min(BYTES_MAX));
            self.ends.reserve(count);
        }
        let bytes = value.unwrap_or_default();
        let end = Some(self.bytes.len() + bytes.len()).filter(|end| *end <= BYTES_MAX)?;
        self.bytes.extend_from_slice(bytes);
        self.ends.push((end as u32, value.is_some()));
        Some(())
    }

    #[inline]
    pub(super) fn get(&self, row: usize) -> Option<&[u8]> {
        let start = row.checked_sub(1).map_or(0, |previous| self.ends[previous].0);
        let (end, exists) = self.ends[row];
        exists.then(|| &self.bytes[start as usize..end as usize])
    }
}
