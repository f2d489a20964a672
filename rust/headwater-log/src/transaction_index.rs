//! Entries of `.txnindex`: the transactions whose abort marker lies in the segment.
//!
//! ```text
//! 0 version i16 (0)   2 producer id i64   10 first offset i64   18 last offset i64 (the marker's)
//! 26 last stable offset i64, right after the marker was appended
//! ```
//!
//! A `read_committed` fetch of `[from, to)` collects entries from its segment on, until an entry's last stable offset
//! reaches `to`. Later markers cannot abort anything below that offset.
//!
//! A wrong or missing entry would give aborted records to consumers, and Kafka's format cannot reveal one. So the file
//! `.aborts-crc` has the [`checksums`] of the index. If the two files differ, or only the checksums exist, the index is
//! rebuilt from the log. They may therefore be written in any order.

use headwater_record::crc32c;

use crate::sparse_index::IndexEntry;

/// The number of entries that are read and checked together.
pub(crate) const BLOCK_ENTRIES: usize = 128;

/// A CRC-32C, big-endian.
pub(crate) type Checksum = [u8; 4];

/// Returns the checksum of each block of entries.
pub(crate) fn checksums(entries: &[AbortedEntry]) -> Vec<Checksum> {
    let checksum = |block: &[AbortedEntry]| {
        let mut bytes = Vec::with_capacity(block.len() * AbortedEntry::SIZE);
        for entry in block {
            entry.encode(&mut bytes);
        }
        crc32c(&bytes).to_be_bytes()
    };
    entries.chunks(BLOCK_ENTRIES).map(checksum).collect()
}

/// The only existing version.
const VERSION: i16 = 0;

/// One index entry: an aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AbortedEntry {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) last_stable: i64,
}

impl IndexEntry for AbortedEntry {
    const SIZE: usize = 34;
    type Key = i64;

    fn key(&self) -> i64 {
        self.last_offset
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        for number in [self.producer_id, self.first_offset, self.last_offset, self.last_stable] {
            out.extend_from_slice(&number.to_be_bytes());
        }
    }

    fn decode(bytes: &[u8]) -> Option<AbortedEntry> {
        let (version, rest) = bytes.split_first_chunk()?;
        if i16::from_be_bytes(*version) != VERSION || rest.len() != 32 {
            return None;
        }
        let (numbers, _) = rest.as_chunks();
        let mut numbers = numbers.iter().copied().map(i64::from_be_bytes);
        Some(AbortedEntry {
            producer_id: numbers.next()?,
            first_offset: numbers.next()?,
            last_offset: numbers.next()?,
            last_stable: numbers.next()?,
        })
    }
}
