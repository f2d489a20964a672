//! The entries of a journal file.
//!
//! ```text
//!   crc u32 │ length u32 │ file number u64 │ kind u8 │ base offset i64 │ position u32 │ folder length u8 │ folder │ data
//!           └─────────────────────────────── covered by the CRC-32C ──────────────────────────────────────────────┘
//! ```
//!
//! Numbers are big-endian; `length` counts the bytes after it. The file number distinguishes current entries from stale
//! data in reused disk space. Each write ends with a padding entry. An invalid entry in the last write ends the file,
//! because a power failure can leave that write incomplete. In an earlier write, it is damage.

use std::ops::Range;

use headwater_record::crc32c;

use crate::aligned_buffer::AlignedBuffer;
use crate::log_dir::NAME_LENGTH_MAX;

const CRC_BYTES: usize = 4;
const LENGTH_END: usize = 8;
/// Bytes before the folder's name.
const HEADER_BYTES: usize = 30;

const WRITE: u8 = 0;
const DISCARD: u8 = 1;
const PADDING: u8 = 2;

const _: () = assert!(NAME_LENGTH_MAX <= u8::MAX as usize);

/// A decoded entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    /// Bytes of a segment.
    Write {
        /// Name of the partition's folder.
        folder: &'a str,
        /// Base offset of the segment.
        base_offset: i64,
        /// Where the bytes begin in the segment's file.
        position: u64,
        /// Where the bytes are in the journal file.
        data: Range<usize>,
    },
    /// All earlier entries of segments below this base offset are obsolete.
    Discard { folder: &'a str, below: i64 },
    /// Ends a write, and fills its last block.
    Padding,
    /// A valid entry that only a newer version understands.
    Unknown { kind: u8 },
}

/// Starts a [`Entry::Write`] in `buffer` and returns its start. The caller appends the data and calls [`finish`].
pub(super) fn begin_write(
    buffer: &mut AlignedBuffer,
    number: u64,
    folder: &str,
    base_offset: i64,
    position: u64,
) -> usize {
    // Segments are limited to 2 GiB.
    begin(buffer, number, WRITE, folder, base_offset, position as u32)
}

/// Appends an [`Entry::Discard`] to `buffer`.
pub(super) fn push_discard(buffer: &mut AlignedBuffer, number: u64, folder: &str, below: i64) {
    let start = begin(buffer, number, DISCARD, folder, below, 0);
    finish(buffer, start);
}

/// Appends an [`Entry::Padding`] that makes `buffer` end at a multiple of `block_bytes`.
pub(super) fn pad(buffer: &mut AlignedBuffer, number: u64, block_bytes: usize) {
    let start = begin(buffer, number, PADDING, "", 0, 0);
    let missing = buffer.len().next_multiple_of(block_bytes) - buffer.len();
    buffer.grow(missing).fill(0);
    finish(buffer, start);
}

fn begin(
    buffer: &mut AlignedBuffer,
    number: u64,
    kind: u8,
    folder: &str,
    offset: i64,
    position: u32,
) -> usize {
    let start = buffer.len();
    buffer.push(&[0; LENGTH_END]);
    buffer.push(&number.to_be_bytes());
    buffer.push(&[kind]);
    buffer.push(&offset.to_be_bytes());
    buffer.push(&position.to_be_bytes());
    // The file system limits names to 255 bytes.
    buffer.push(&[folder.len() as u8]);
    buffer.push(folder.as_bytes());
    start
}

/// Completes the entry that begins at `start` and ends with the buffer.
pub(super) fn finish(buffer: &mut [u8], start: usize) {
    let length = (buffer.len() - start - LENGTH_END) as u32;
    buffer[start + CRC_BYTES..start + LENGTH_END].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&buffer[start + CRC_BYTES..]);
    buffer[start..start + CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
}

/// Returns the valid entries of a journal file with this number, and the position of the first damaged one.
pub(super) fn entries(file: &[u8], number: u64) -> (Vec<Entry<'_>>, Option<usize>) {
    let mut entries = Vec::new();
    let mut at = 0;
    // The position of the first invalid entry, and the number of entries before it.
    let mut invalid = None;
    while let Some((start, entry, end)) = next_valid(file, at, number) {
        if start > at {
            invalid.get_or_insert((at, entries.len()));
        }
        entries.push(entry);
        at = end;
    }
    let Some((position, count)) = invalid else { return (entries, None) };
    // Each write ends with padding. So padding before the very last entry shows that a later write has followed.
    let is_followed_by_write = entries[count..].iter().rev().skip(1).any(|entry| *entry == Entry::Padding);
    if is_followed_by_write {
        return (entries, Some(position));
    }
    entries.truncate(count);
    (entries, None)
}

/// Returns the first valid entry at or after `from`, with its start and its end.
fn next_valid(file: &[u8], from: usize, number: u64) -> Option<(usize, Entry<'_>, usize)> {
    let wanted = number.to_be_bytes();
    let numbers = (from..).zip(file.get(from + LENGTH_END..)?.windows(wanted.len()));
    for (start, found) in numbers {
        // Compare the last byte first, which rules out most positions cheaply.
        if found[7] == wanted[7]
            && *found == wanted
            && let Some((entry, end)) = decode(file, start, number)
        {
            return Some((start, entry, end));
        }
    }
    None
}

fn decode(file: &[u8], start: usize, number: u64) -> Option<(Entry<'_>, usize)> {
    let header: &[u8; HEADER_BYTES] = file.get(start..)?.first_chunk()?;
    let (crc, rest) = header.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let end = (start + LENGTH_END).checked_add(u32::from_be_bytes(*length) as usize)?;
    if end > file.len() || crc32c(&file[start + CRC_BYTES..end]) != u32::from_be_bytes(*crc) {
        return None;
    }
    let (found, rest) = rest.split_first_chunk()?;
    let (&kind, rest) = rest.split_first()?;
    let (offset, rest) = rest.split_first_chunk()?;
    let (position, rest) = rest.split_first_chunk()?;
    let data = start + HEADER_BYTES + usize::from(*rest.first()?);
    let folder = std::str::from_utf8(file.get(start + HEADER_BYTES..data.min(end))?).ok()?;
    if u64::from_be_bytes(*found) != number || data > end {
        return None;
    }
    let offset = i64::from_be_bytes(*offset);
    let entry = match kind {
        WRITE => Entry::Write {
            folder,
            base_offset: offset,
            position: u64::from(u32::from_be_bytes(*position)),
            data: data..end,
        },
        DISCARD => Entry::Discard { folder, below: offset },
        PADDING => Entry::Padding,
        kind => Entry::Unknown { kind },
    };
    Some((entry, end))
}

#[cfg(test)]
mod tests {
    use headwater_env::{Disk, crashsafe};

    use super::*;
    use crate::journal::{Restore, file_path};

    fn example() -> (Vec<u8>, usize) {
        let mut file = AlignedBuffer::default();
        let start = begin_write(&mut file, 7, "flights-0", 42, 1000);
        file.push(b"records");
        finish(&mut file, start);
        let second = file.len();
        push_discard(&mut file, 7, "flights-0", 43);
        (file.to_vec(), second)
    }

    #[test]
    fn entries_round_trip() {
        let (file, second) = example();
        let found = entries(&file, 7).0;
        let write = Entry::Write {
            folder: "flights-0",
            base_offset: 42,
            position: 1000,
            data: second - b"records".len()..second,
        };
        assert_eq!(found, [write, Entry::Discard { folder: "flights-0", below: 43 }]);
    }

    #[test]
    fn entries_after_padding_of_any_length_are_found() {
        for length in 0..=64 {
            let mut file = AlignedBuffer::default();
            push_discard(&mut file, 7, &"x".repeat(length), 1);
            pad(&mut file, 7, 64);
            assert_eq!(file.len() % 64, 0);
            push_discard(&mut file, 7, "last", 2);
            assert_eq!(entries(&file, 7).0.pop(), Some(Entry::Discard { folder: "last", below: 2 }));
        }
    }

    #[test]
    fn a_journal_with_an_unknown_entry_is_rejected() {
        let mut file = AlignedBuffer::default();
        let start = begin(&mut file, 7, 99, "", 0, 0);
        finish(&mut file, start);
        let folder = tempfile::tempdir().unwrap();
        crashsafe::write_file(&Disk::REAL, &file_path(folder.path(), 7), &file).unwrap();
        let error = Restore::read(&Disk::REAL, folder.path()).err().unwrap();
        assert!(error.to_string().contains("unknown kind 99"), "{error}");
    }

    #[test]
    fn an_invalid_entry_in_the_last_write_ends_the_file() {
        let (file, second) = example();
        assert_eq!(entries(&file, 8).0.len(), 0, "entries of another file");
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert_eq!(entries(&damaged, 7).0.len(), usize::from(at >= second), "byte {at}");
            assert_eq!(entries(&file[..at], 7).0.len(), usize::from(at >= second), "length {at}");
        }
    }
}
