//! Compression, at Kafka's default levels if none is given.

use std::cell::RefCell;
use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::snappy;
use crate::Compression;

/// Kafka's default for `compression.zstd.level`.
const ZSTD_LEVEL: i32 = 3;
/// Kafka's default for `compression.gzip.level` (-1: zlib's own).
const GZIP_LEVEL: u32 = 6;

thread_local! {
    static ZSTD: RefCell<Option<(i32, zstd::bulk::Compressor<'static>)>> = const { RefCell::new(None) };
    static LZ4: RefCell<FrameEncoder<Vec<u8>>> = RefCell::new(FrameEncoder::with_frame_info(lz4_frame(), Vec::new()));
}

/// Returns the settings of Kafka's Java client: independent blocks of 64 KiB, and no checksums except for the header.
fn lz4_frame() -> FrameInfo {
    FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent)
}

/// The codec failed, for example because it could not allocate memory.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{codec} compression failed: {reason}")]
pub struct CompressError {
    /// The codec.
    pub codec: Compression,
    /// The error message of the codec.
    pub reason: String,
}

/// Compresses `source` into a new vector. `level` is on the codec's own scale; `None` is Kafka's default. Snappy and
/// lz4 ignore it.
///
/// # Errors
/// [`CompressError`], in practice only if there is no memory left.
pub fn compress(codec: Compression, level: Option<i32>, source: &[u8]) -> Result<Vec<u8>, CompressError> {
    let mut target = Vec::new();
    compress_into(codec, level, source, &mut target)?;
    Ok(target)
}

/// Like [`compress`], but appends to `target`.
///
/// # Errors
/// Like [`compress`]. The content of `target` beyond its former end is undefined then.
pub fn compress_into(
    codec: Compression,
    level: Option<i32>,
    source: &[u8],
    target: &mut Vec<u8>,
) -> Result<(), CompressError> {
    let done = match codec {
        Compression::None => {
            target.extend_from_slice(source);
            Ok(())
        }
        Compression::Gzip => gzip(level, source, target).map_err(|error| error.to_string()),
        Compression::Snappy => snappy::compress(source, target).map_err(|error| error.to_string()),
        Compression::Lz4 => lz4(source, target).map_err(|error| error.to_string()),
        Compression::Zstd => zstd(level, source, target).map_err(|error| error.to_string()),
    };
    done.map_err(|reason| CompressError { codec, reason })
}

/// Compresses a stream. Memory use is bounded by the codec's window.
pub(crate) fn compress_stream(
    codec: Compression,
    level: Option<i32>,
    source: &mut dyn Read,
    target: &mut dyn Write,
) -> io::Result<()> {
    match codec {
        Compression::None => io::copy(source, target).map(drop),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(target, gzip_level(level));
            io::copy(source, &mut encoder)?;
            encoder.try_finish()
        }
        Compression::Snappy => snappy::compress_stream(source, target),
        Compression::Lz4 => {
            let mut encoder = FrameEncoder::with_frame_info(lz4_frame(), target);
            io::copy(source, &mut encoder)?;
            finish_lz4(&mut encoder)
        }
        Compression::Zstd => {
            let mut encoder = zstd::stream::write::Encoder::new(target, level.unwrap_or(ZSTD_LEVEL))?;
            if level > Some(8) {
                // Without knowing the size of its input, the highest level would take 700 MB.
                use zstd::zstd_safe::CParameter::{ChainLog, HashLog, WindowLog};
                for limit in [WindowLog(22), HashLog(20), ChainLog(21)] {
                    encoder.set_parameter(limit)?;
                }
            }
            io::copy(source, &mut encoder)?;
            encoder.finish().map(drop)
        }
    }
}

fn gzip(level: Option<i32>, source: &[u8], target: &mut Vec<u8>) -> std::io::Result<()> {
    let mut encoder = flate2::write::GzEncoder::new(target, gzip_level(level));
    encoder.write_all(source)?;
    encoder.try_finish()
}

fn gzip_level(level: Option<i32>) -> flate2::Compression {
    let level = level.and_then(|level| u32::try_from(level).ok()).unwrap_or(GZIP_LEVEL);
    flate2::Compression::new(level.min(9))
}

fn lz4(source: &[u8], target: &mut Vec<u8>) -> std::io::Result<()> {
    LZ4.with_borrow_mut(|encoder| {
        if source.is_empty() {
            // A reused encoder starts a frame with the first byte. Only a new encoder writes the header of an empty
            // frame.
            *encoder = FrameEncoder::with_frame_info(lz4_frame(), Vec::new());
        }
        // Swap the output in and out, so that the encoder keeps its hash table and block buffers.
        std::mem::swap(encoder.get_mut(), target);
        let done = encoder.write_all(source).and_then(|()| finish_lz4(encoder));
        std::mem::swap(encoder.get_mut(), target);
        if done.is_err() {
            *encoder = FrameEncoder::with_frame_info(lz4_frame(), Vec::new());
        }
        done
    })
}

fn finish_lz4(encoder: &mut FrameEncoder<impl Write>) -> io::Result<()> {
    // Otherwise the header of a frame with one block would get the size of the content, which Java's frames lack.
    encoder.flush()?;
    Ok(encoder.try_finish()?)
}

fn zstd(level: Option<i32>, source: &[u8], target: &mut Vec<u8>) -> std::io::Result<()> {
    let level = level.unwrap_or(ZSTD_LEVEL);
    ZSTD.with_borrow_mut(|slot| {
        let compressor = match slot {
            Some((current, compressor)) => {
                if *current != level {
                    compressor.set_compression_level(level)?;
                    *current = level;
                }
                compressor
            }
            None => &mut slot.insert((level, zstd::bulk::Compressor::new(level)?)).1,
        };
        let start = target.len();
        target.resize(start + zstd::zstd_safe::compress_bound(source.len()), 0);
        let length = compressor.compress_to_buffer(source, &mut target[start..])?;
        target.truncate(start + length);
        Ok(())
    })
}
