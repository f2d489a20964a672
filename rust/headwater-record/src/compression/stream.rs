//! Streaming decompression, for data that does not have to be in memory at once.

use std::cell::RefCell;
use std::io::{self, Read};

use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name};

use super::{DecompressError, snappy};
use crate::Compression;

/// A thread does not keep a larger context. A frame of a few bytes can ask for a window of 128 MiB.
const KEPT_CONTEXT_BYTES_MAX: usize = 10 << 20;

thread_local! {
    static ZSTD: RefCell<Option<DCtx<'static>>> = const { RefCell::new(None) };
}

/// Calls `work` with a reader for the decompressed `source`.
///
/// `work` must enforce the total `limit` itself. Here it only limits the size of Snappy blocks, which are decoded as a
/// whole. `work` must not call this function, because there is only one context per thread.
pub(crate) fn with_stream<T>(
    codec: Compression,
    source: &[u8],
    limit: usize,
    work: impl FnOnce(&mut dyn Read) -> Result<T, DecompressError>,
) -> Result<T, DecompressError> {
    let invalid = |error: io::Error| DecompressError::from_io(codec, error);
    match codec {
        Compression::None => work(&mut &source[..]),
        Compression::Gzip => work(&mut flate2::bufread::MultiGzDecoder::new(source)),
        Compression::Snappy => work(&mut snappy::BlockReader::new(source, limit)?),
        Compression::Lz4 => work(&mut lz4_flex::frame::FrameDecoder::new(source)),
        Compression::Zstd => ZSTD.with_borrow_mut(|slot| {
            let decoder = match slot {
                Some(decoder) => decoder,
                None => {
                    slot.insert(DCtx::try_create().ok_or_else(|| invalid(io::ErrorKind::OutOfMemory.into()))?)
                }
            };
            decoder.reset(ResetDirective::SessionOnly).map_err(zstd_error).map_err(invalid)?;
            let outcome = work(&mut ZstdReader { decoder, source, in_frame: false });
            slot.take_if(|decoder| decoder.sizeof() > KEPT_CONTEXT_BYTES_MAX);
            outcome
        }),
    }
}

fn zstd_error(code: usize) -> io::Error {
    io::Error::other(get_error_name(code))
}

struct ZstdReader<'a> {
    decoder: &'a mut DCtx<'static>,
    source: &'a [u8],
    in_frame: bool,
}

impl Read for ZstdReader<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.source.is_empty() && !self.in_frame || target.is_empty() {
                return Ok(0);
            }
            let mut input = InBuffer::around(self.source);
            let mut output = OutBuffer::around(&mut *target);
            let hint = self.decoder.decompress_stream(&mut output, &mut input).map_err(zstd_error)?;
            let consumed = input.pos();
            let written = output.pos();
            self.source = &self.source[consumed..];
            // A hint of zero means the end of a frame. Another frame may follow.
            self.in_frame = hint != 0;
            if written > 0 {
                return Ok(written);
            }
            if consumed == 0 && self.in_frame {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete frame"));
            }
        }
    }
}
