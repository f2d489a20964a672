//! Decompresses a small batch in one call. A slow producer writes a batch for each record.
//!
//! The streams of gzip and lz4 allocate and clear 40 to 64 KiB before their first byte, which takes longer than the
//! record itself. This shortcut only takes valid data with the usual header. The streams decide about everything else.

use std::cell::RefCell;

use flate2::{Crc, Decompress, FlushDecompress, Status};

use crate::Compression;

/// With more data, the start of a stream hardly matters.
const SOURCE_BYTES_MAX: usize = 4 << 10;
/// The magic number, the method, and flags that announce no further fields.
const GZIP_START: [u8; 4] = [0x1f, 0x8b, 8, 0];
const GZIP_HEADER_SIZE: usize = 10;
/// The magic number, the settings of Kafka's Java client and librdkafka, and their checksum.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_END: [u8; 4] = [0; 4];
const LZ4_BLOCK_BYTES_MAX: usize = 64 << 10;

thread_local! {
    static DEFLATE: RefCell<Decompress> = RefCell::new(Decompress::new(false));
}

/// Decompresses `source` to the start of `target`, and returns its length. After `None`, its content is undefined.
pub(super) fn decompress(codec: Compression, source: &[u8], target: &mut [u8]) -> Option<usize> {
    match codec {
        _ if source.len() > SOURCE_BYTES_MAX => None,
        Compression::Gzip => gzip(source, target),
        Compression::Lz4 => lz4(source, target),
        _ => None,
    }
}

fn gzip(source: &[u8], target: &mut [u8]) -> Option<usize> {
    if !source.starts_with(&GZIP_START) {
        return None;
    }
    let rest = source.get(GZIP_HEADER_SIZE..)?;
    let (rest, length) = rest.split_last_chunk()?;
    let (data, checksum) = rest.split_last_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > target.len() {
        return None;
    }
    let is_whole = DEFLATE.with_borrow_mut(|decoder| {
        decoder.reset(false);
        let status = decoder.decompress(data, target, FlushDecompress::Finish);
        matches!(status, Ok(Status::StreamEnd))
            && decoder.total_in() == data.len() as u64
            && decoder.total_out() == length as u64
    });
    let mut crc = Crc::new();
    crc.update(&target[..length]);
    (is_whole && crc.sum() == u32::from_le_bytes(*checksum)).then_some(length)
}

fn lz4(source: &[u8], target: &mut [u8]) -> Option<usize> {
    let (size, block) = source.strip_prefix(&LZ4_HEADER)?.strip_suffix(&LZ4_END)?.split_first_chunk()?;
    // This also rejects a block that is stored without compression, because its size has the highest bit set.
    if block.is_empty() || u32::from_le_bytes(*size) as usize != block.len() {
        return None;
    }
    lz4_flex::block::decompress_into(block, target).ok().filter(|length| *length <= LZ4_BLOCK_BYTES_MAX)
}
