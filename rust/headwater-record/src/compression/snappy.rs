//! Snappy in the framing of the Java library ("xerial"). Raw Snappy is also readable.
//!
//! ```text
//! 82 'SNAPPY' 00 · version i32 · compatible version i32 · { length i32 · raw block }*
//! ```

use std::io::{self, Read, Write};

use super::{DecompressBuffer, DecompressError};
use crate::Compression;

const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const HEADER_SIZE: usize = 16;
/// Uncompressed size of a block, as in the Java library.
const BLOCK_SIZE: usize = 32 * 1024;
/// Upper bound for the compression ratio: 3 bytes of Snappy encode at most 64 bytes. Larger declared sizes are invalid.
const RATIO_MAX: usize = 24;

const CODEC: Compression = Compression::Snappy;

/// Appends `source` to `target` in the framing of the Java library.
pub(super) fn compress(source: &[u8], target: &mut Vec<u8>) -> Result<(), snap::Error> {
    write_head(target);
    let mut encoder = snap::raw::Encoder::new();
    for block in source.chunks(BLOCK_SIZE) {
        write_block(&mut encoder, block, target)?;
    }
    Ok(())
}

/// Compresses a stream in the same framing, block by block.
pub(super) fn compress_stream(source: &mut dyn Read, target: &mut dyn Write) -> io::Result<()> {
    let mut encoder = snap::raw::Encoder::new();
    let mut block = Vec::with_capacity(BLOCK_SIZE);
    let mut framed = Vec::new();
    write_head(&mut framed);
    while source.take(BLOCK_SIZE as u64).read_to_end(&mut block)? > 0 {
        write_block(&mut encoder, &block, &mut framed).map_err(io::Error::other)?;
        target.write_all(&framed)?;
        framed.clear();
        block.clear();
    }
    target.write_all(&framed)
}

fn write_head(target: &mut Vec<u8>) {
    target.extend_from_slice(&MAGIC);
    target.extend_from_slice(&1i32.to_be_bytes());
    target.extend_from_slice(&1i32.to_be_bytes());
}

fn write_block(
    encoder: &mut snap::raw::Encoder,
    block: &[u8],
    target: &mut Vec<u8>,
) -> Result<(), snap::Error> {
    let length_at = target.len();
    let block_at = length_at + 4;
    target.resize(block_at + snap::raw::max_compress_len(block.len()), 0);
    let length = encoder.compress(block, &mut target[block_at..])?;
    // The cast is safe, because blocks are small.
    target[length_at..block_at].copy_from_slice(&(length as u32).to_be_bytes());
    target.truncate(block_at + length);
    Ok(())
}

/// Decompresses framed or raw data into `target`.
pub(super) fn decompress(
    source: &[u8],
    limit: usize,
    target: &mut DecompressBuffer,
) -> Result<(), DecompressError> {
    let mut blocks = Blocks::new(source)?;
    let mut budget = limit;
    while let Some((block, length)) = blocks.next_block()? {
        budget = budget.checked_sub(length).ok_or(DecompressError::TooLarge { codec: CODEC, limit })?;
        decode(block, target.grow(length))?;
    }
    Ok(())
}

fn decode(block: &[u8], target: &mut [u8]) -> Result<(), DecompressError> {
    let written = snap::raw::Decoder::new()
        .decompress(block, target)
        .map_err(|error| DecompressError::invalid(CODEC, error))?;
    if written == target.len() {
        Ok(())
    } else {
        Err(DecompressError::invalid(CODEC, "a block is shorter than declared"))
    }
}

/// Iterates over the blocks of framed data. Raw data is a single block.
struct Blocks<'a> {
    rest: &'a [u8],
    framed: bool,
}

impl<'a> Blocks<'a> {
    fn new(source: &'a [u8]) -> Result<Blocks<'a>, DecompressError> {
        if !source.starts_with(&MAGIC) {
            return Ok(Blocks { rest: source, framed: false });
        }
        let rest =
            source.get(HEADER_SIZE..).ok_or_else(|| DecompressError::invalid(CODEC, "incomplete header"))?;
        Ok(Blocks { rest, framed: true })
    }

    /// Returns the next block and its decompressed length, which is checked for plausibility.
    fn next_block(&mut self) -> Result<Option<(&'a [u8], usize)>, DecompressError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let block = if self.framed { self.take_framed()? } else { std::mem::take(&mut self.rest) };
        let length =
            snap::raw::decompress_len(block).map_err(|error| DecompressError::invalid(CODEC, error))?;
        if length > block.len().saturating_mul(RATIO_MAX) {
            return Err(DecompressError::invalid(CODEC, "a block declares an impossible length"));
        }
        Ok(Some((block, length)))
    }

    fn take_framed(&mut self) -> Result<&'a [u8], DecompressError> {
        // Concatenated outputs of the Java library repeat the header.
        if self.rest.starts_with(&MAGIC) {
            self.rest = self.rest.get(HEADER_SIZE..).unwrap_or_default();
        }
        let cut_off = || DecompressError::invalid(CODEC, "incomplete block");
        let (length, rest) = self.rest.split_first_chunk::<4>().ok_or_else(cut_off)?;
        let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| cut_off())?;
        let (block, rest) = rest.split_at_checked(length).ok_or_else(cut_off)?;
        self.rest = rest;
        Ok(block)
    }
}

/// Decompresses block by block, with only one block in memory.
pub(super) struct BlockReader<'a> {
    blocks: Blocks<'a>,
    decoded: Vec<u8>,
    position: usize,
    block_limit: usize,
}

impl<'a> BlockReader<'a> {
    /// Creates a reader. Blocks of more than `block_limit` decompressed bytes are rejected.
    pub(super) fn new(source: &'a [u8], block_limit: usize) -> Result<BlockReader<'a>, DecompressError> {
        Ok(BlockReader { blocks: Blocks::new(source)?, decoded: Vec::new(), position: 0, block_limit })
    }
}

impl std::io::Read for BlockReader<'_> {
    fn read(&mut self, target: &mut [u8]) -> std::io::Result<usize> {
        while self.position == self.decoded.len() {
            let Some((block, length)) = self.blocks.next_block().map_err(std::io::Error::other)? else {
                return Ok(0);
            };
            if length > self.block_limit {
                let error = DecompressError::TooLarge { codec: CODEC, limit: self.block_limit };
                return Err(std::io::Error::other(error));
            }
            self.decoded.resize(length, 0);
            decode(block, &mut self.decoded).map_err(std::io::Error::other)?;
            self.position = 0;
        }
        let count = target.len().min(self.decoded.len() - self.position);
        target[..count].copy_from_slice(&self.decoded[self.position..self.position + count]);
        self.position += count;
        Ok(count)
    }
}
