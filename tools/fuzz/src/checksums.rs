//! Corrects the checksums of mutated input, because decoders would otherwise reject it before they parse it.

use headwater_record::crc32c;

/// Positions in a record batch: of its length, its checksum, and the first byte that the checksum covers.
const BATCH_LENGTH_AT: usize = 8;
const BATCH_CRC_AT: usize = 17;
const BATCH_COVERED_FROM: usize = 21;

fn put(bytes: &mut [u8], crc_at: usize, covered: std::ops::Range<usize>) {
    let crc = crc32c(&bytes[covered]);
    bytes[crc_at..crc_at + 4].copy_from_slice(&crc.to_be_bytes());
}

fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    let length = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_be_bytes(length.try_into().ok()?) as usize)
}

/// Fixes a sequence of record batches, up to the first invalid length.
pub(crate) fn fix_batches(bytes: &mut [u8]) {
    let mut at = 0;
    while let Some(length) = length_at(bytes, at + BATCH_LENGTH_AT) {
        let end = at + BATCH_LENGTH_AT + 4 + length;
        if end > bytes.len() || end < at + BATCH_COVERED_FROM {
            return;
        }
        put(bytes, at + BATCH_CRC_AT, at + BATCH_COVERED_FROM..end);
        at = end;
    }
}

/// Fixes a producer snapshot: a version, the checksum of the rest, the rest.
pub(crate) fn fix_producer_snapshot(bytes: &mut [u8]) {
    if bytes.len() >= 6 {
        put(bytes, 2, 6..bytes.len());
    }
}

/// Fixes a sequence of `length u32 | crc u32 | bytes` that starts at `at`.
fn fix_blocks(bytes: &mut [u8], mut at: usize) {
    while let Some(length) = length_at(bytes, at) {
        let end = at + 8 + length;
        if length == 0 || end > bytes.len() {
            return;
        }
        put(bytes, at + 4, at + 8..end);
        at = end;
    }
}

/// Fixes a segment of the metadata log: 28 bytes, their checksum, frames.
pub(crate) fn fix_metadata_segment(bytes: &mut [u8]) {
    if bytes.len() >= 32 {
        put(bytes, 28, 0..28);
        fix_blocks(bytes, 32);
    }
}

/// Fixes a metadata snapshot: magic and version, blocks.
pub(crate) fn fix_metadata_snapshot(bytes: &mut [u8]) {
    fix_blocks(bytes, 12);
}

/// Fixes `quorum.properties`, a text whose last line contains its checksum.
pub(crate) fn fix_quorum_properties(bytes: &mut Vec<u8>) {
    const LAST: &[u8] = b"crc32c=";
    if let Some(at) = bytes.windows(LAST.len()).rposition(|window| window == LAST) {
        bytes.truncate(at);
        let crc = crc32c(bytes);
        bytes.extend(format!("crc32c={crc:08x}\n").bytes());
    }
}
