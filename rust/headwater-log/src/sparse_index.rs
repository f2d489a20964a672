//! A sorted array of fixed-size entries, which is in memory while it grows and in a file once it is sealed.
//!
//! ```text
//!   active:  all entries in memory, a prefix of them already written to the file
//!   sealed:  all entries in the file, none in memory; lookups read the file
//! ```
//!
//! Unlike Kafka, this does not map index files into memory, because a full disk would then raise SIGBUS. The three
//! index files only differ in their entries: [`crate::offset_index`], [`crate::time_index`],
//! [`crate::transaction_index`].

use std::io;

use headwater_env::DiskFile;

/// A lookup narrows the file down to this many entries and then reads them at once: 4 KiB of the smallest kind.
const BLOCK_ENTRIES: usize = 512;
/// Upper bound for the size of an index file, even with a larger `segment.index.bytes`. Longer files are damaged.
pub(crate) const INDEX_FILE_SIZE_MAX: u64 = 1 << 28;

/// One entry of an index file, big-endian.
pub(crate) trait IndexEntry: Copy + PartialEq + std::fmt::Debug {
    /// Size of an entry in the file, in bytes.
    const SIZE: usize;
    /// The sort key.
    type Key: Ord + Copy;
    fn key(&self) -> Self::Key;
    fn encode(&self, out: &mut Vec<u8>);
    /// Decodes exactly [`IndexEntry::SIZE`] bytes; `None` if they are not a valid entry.
    fn decode(bytes: &[u8]) -> Option<Self>;
}

/// One index of a segment.
#[derive(Debug)]
pub(crate) struct SparseIndex<T> {
    /// All entries; `None` once sealed.
    memory: Option<Vec<T>>,
    count: usize,
    last: Option<T>,
    /// Number of entries that are already in the file; `written <= count`.
    written: usize,
    /// Whether the file has anything after these entries, or does not exist.
    is_outdated: bool,
}

impl<T: IndexEntry> SparseIndex<T> {
    /// Creates an index that can grow. Its first `written` entries are already in the file.
    pub(crate) fn active(entries: Vec<T>, written: usize) -> SparseIndex<T> {
        let count = entries.len();
        let last = entries.last().copied();
        let written = written.min(count);
        SparseIndex { memory: Some(entries), count, last, written, is_outdated: false }
    }

    /// Creates an index that can grow from the first entries of its file. `is_whole` is whether the file has no others.
    pub(crate) fn recovered(entries: Vec<T>, is_whole: bool) -> SparseIndex<T> {
        let written = entries.len();
        SparseIndex { is_outdated: !is_whole, ..SparseIndex::active(entries, written) }
    }

    /// Creates an index whose entries are all in the file.
    pub(crate) fn sealed(count: usize, last: Option<T>) -> SparseIndex<T> {
        SparseIndex { memory: None, count, last, written: count, is_outdated: false }
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn last(&self) -> Option<T> {
        self.last
    }

    pub(crate) fn in_memory(&self) -> Option<&[T]> {
        self.memory.as_deref()
    }

    /// Appends an entry. Only while the index is active.
    pub(crate) fn push(&mut self, entry: T) {
        debug_assert!(self.last.is_none_or(|last| last.key() <= entry.key()), "index entries are sorted");
        if let Some(memory) = &mut self.memory {
            memory.push(entry);
            self.count += 1;
            self.last = Some(entry);
        }
    }

    /// Keeps the longest prefix of entries that `keep` accepts. Only while the index is active.
    pub(crate) fn truncate_where(&mut self, keep: impl FnMut(&T) -> bool) {
        if let Some(memory) = &mut self.memory {
            let kept = memory.iter().copied().take_while(keep).count();
            memory.truncate(kept);
            self.count = kept;
            self.last = memory.last().copied();
            self.is_outdated |= kept < self.written;
            self.written = self.written.min(kept);
        }
    }

    /// Forgets which entries are already in the file. Only while the index is active.
    pub(crate) fn distrust_file(&mut self) {
        if self.memory.is_some() && self.written > 0 {
            self.written = 0;
            self.is_outdated = true;
        }
    }

    /// Returns whether the file does not have exactly these entries.
    pub(crate) fn has_pending(&self) -> bool {
        self.written < self.count || self.is_outdated
    }

    /// Removes outdated entries from the file and writes the new ones. After a failure, the next call does the rest.
    pub(crate) fn write_pending(&mut self, file: &DiskFile) -> io::Result<()> {
        let Some(memory) = &self.memory else { return Ok(()) };
        debug_assert!(self.written <= self.count && self.count == memory.len());
        if self.is_outdated {
            file.set_len((self.written * T::SIZE) as u64)?;
        }
        let pending = memory.get(self.written..).unwrap_or_default();
        if !pending.is_empty() {
            let mut bytes = Vec::with_capacity(pending.len() * T::SIZE);
            for entry in pending {
                entry.encode(&mut bytes);
            }
            // A failed write may leave some of the entries in the file.
            self.is_outdated = true;
            file.write_all_at(&bytes, (self.written * T::SIZE) as u64)?;
            self.written = self.count;
        }
        self.is_outdated = false;
        Ok(())
    }

    /// Drops the entries from memory if the file has exactly the same.
    pub(crate) fn seal(&mut self) {
        if !self.has_pending() {
            self.memory = None;
        }
    }

    /// Finds the last entry whose key is not above `key`, in memory. Returns `None` if the entries are only in the
    /// file.
    pub(crate) fn floor_in_memory(&self, key: T::Key) -> Option<Option<T>> {
        self.memory.as_ref().map(|memory| floor_of(memory, key))
    }

    /// Finds the last entry whose key is not above `key`, in the file.
    pub(crate) fn floor_in_file(&self, file: &DiskFile, key: T::Key) -> io::Result<Option<T>> {
        let block = self.block_around(file, |entry| entry.key() > key)?;
        Ok(floor_of(&block, key))
    }

    /// Finds the first entry in the file for which `is_past_target` is true. It must be true for all later entries, too.
    pub(crate) fn first_in_file(
        &self,
        file: &DiskFile,
        is_past_target: impl Fn(&T) -> bool,
    ) -> io::Result<Option<T>> {
        let block = self.block_around(file, &is_past_target)?;
        Ok(block.into_iter().find(|entry| is_past_target(entry)))
    }

    /// Reads a block of entries that contains the first one for which `is_past_target` is true, and the entry before it.
    fn block_around(&self, file: &DiskFile, is_past_target: impl Fn(&T) -> bool) -> io::Result<Vec<T>> {
        // Invariant: `is_past_target` is false for entries below `low`, and true from `high` on.
        let mut low = 0;
        let mut high = self.count;
        while high - low > BLOCK_ENTRIES {
            let middle = low + (high - low) / 2;
            if self.read_range(file, middle, middle + 1)?.first().is_none_or(&is_past_target) {
                high = middle;
            } else {
                low = middle;
            }
        }
        // Read one more entry on either side, so that the boundary is inside the block.
        self.read_range(file, low.saturating_sub(1), high + 1)
    }

    /// Reads the entries `from..to` of the file.
    pub(crate) fn read_range(&self, file: &DiskFile, from: usize, to: usize) -> io::Result<Vec<T>> {
        let mut bytes = vec![0; to.min(self.count).saturating_sub(from) * T::SIZE];
        file.read_exact_at(&mut bytes, (from * T::SIZE) as u64)?;
        Ok(bytes.chunks_exact(T::SIZE).map_while(T::decode).collect())
    }
}

fn floor_of<T: IndexEntry>(entries: &[T], key: T::Key) -> Option<T> {
    let above = entries.partition_point(|entry| entry.key() <= key);
    above.checked_sub(1).and_then(|index| entries.get(index)).copied()
}

/// Reads the entries of a file up to the first invalid one. Also returns whether the whole file was valid.
pub(crate) fn read_entries<T: IndexEntry>(file: &DiskFile) -> io::Result<(Vec<T>, bool)> {
    let length = file.len()?;
    if length > INDEX_FILE_SIZE_MAX {
        return Ok((Vec::new(), false));
    }
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, 0)?;
    let entries: Vec<T> = bytes.chunks_exact(T::SIZE).map_while(T::decode).collect();
    let whole = entries.len() * T::SIZE == bytes.len();
    Ok((entries, whole))
}

#[cfg(test)]
mod tests {
    use headwater_env::{Disk, OpenMode};

    use super::*;
    use crate::offset_index::OffsetEntry;

    fn entry(number: u32) -> OffsetEntry {
        OffsetEntry { relative_offset: number * 10, position: number * 4096 }
    }

    #[test]
    fn file_and_memory_agree() {
        let folder = tempfile::tempdir().unwrap();
        let file = Disk::REAL.open(&folder.path().join("x.index"), OpenMode::Create).unwrap();
        let mut index = SparseIndex::active((1..=1500).map(entry).collect(), 0);
        index.write_pending(&file).unwrap();
        for key in [0, 9, 10, 11, 19, 20, 4999, 5000, 7505, 14_999, 15_000, 15_001, u32::MAX] {
            let expected = index.floor_in_memory(key).unwrap();
            assert_eq!(index.floor_in_file(&file, key).unwrap(), expected, "{key}");
        }
        index.seal();
        assert!(index.in_memory().is_none());
        let (entries, whole) = read_entries::<OffsetEntry>(&file).unwrap();
        assert!(whole);
        assert_eq!(entries.len(), 1500);
        assert_eq!(entries.last().copied(), index.last());
    }

    #[test]
    fn truncation_also_applies_to_written_entries() {
        let folder = tempfile::tempdir().unwrap();
        let file = Disk::REAL.open(&folder.path().join("x.index"), OpenMode::Create).unwrap();
        let mut index = SparseIndex::active((1..=10).map(entry).collect(), 0);
        index.write_pending(&file).unwrap();
        index.truncate_where(|entry| entry.relative_offset < 50);
        assert!(index.has_pending());
        index.push(entry(7));
        index.write_pending(&file).unwrap();
        let (entries, _) = read_entries::<OffsetEntry>(&file).unwrap();
        assert_eq!(entries, [1, 2, 3, 4, 7].map(entry));
    }
}
