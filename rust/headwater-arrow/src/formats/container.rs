//! Avro's object container files, which some producers write as single keys or values.
//!
//! ```text
//!  "Obj" 1 · metadata: map of bytes · marker: 16 bytes · { count · size · records · marker }*
//! ```

use headwater_error::{Explain, Explanation};
use headwater_record::compression::decompress;
use headwater_record::{Compression, DecompressError};

use super::framing::inflate;
use super::model::{Input, Read};
use crate::values::limit::{DecodeLimit, TOO_LARGE};

const MARKER_BYTES: usize = 16;
/// A block of Snappy ends with a CRC-32, which adds nothing to the checksum of the batch.
const SNAPPY_CRC_BYTES: usize = 4;

/// The parts of a container file.
#[derive(Default)]
pub(super) struct Container<'a> {
    pub(super) schema: &'a [u8],
    codec: &'a [u8],
    records: i64,
    /// The last block that has records.
    block: &'a [u8],
}

impl<'a> Container<'a> {
    /// Splits what follows the first four bytes. A record of Kafka is one row, so the file must have one record.
    pub(super) fn split(bytes: &'a [u8]) -> Result<Container<'a>, Explanation> {
        let container = Container::read(Input(bytes))
            .map_err(|reason| format!("an invalid container file of Avro: {reason}"))?;
        match container.records {
            1 => Ok(container),
            count => Err(format!("a container file of Avro with {count} records, which are not one row")
                .with_hint("use the format `bytes`, and open the files with a library for Avro")),
        }
    }

    fn read(mut input: Input<'a>) -> Read<Container<'a>> {
        let bytes = |input: &mut Input<'a>| input.zigzag().and_then(|length| input.take(length));
        let mut container = Container { codec: b"null", ..Container::default() };
        loop {
            let count = input.zigzag()?;
            if count == 0 {
                break;
            } else if count < 0 {
                let _size = input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                match (bytes(&mut input)?, bytes(&mut input)?) {
                    (b"avro.schema", schema) => container.schema = schema,
                    (b"avro.codec", codec) => container.codec = codec,
                    _ => {}
                }
            }
        }
        let marker = input.take(MARKER_BYTES)?;
        while !input.0.is_empty() {
            let count = input.zigzag()?;
            let block = bytes(&mut input)?;
            if count < 0 || input.take(MARKER_BYTES)? != marker {
                return Err("a block is damaged");
            }
            if count > 0 {
                container.records = container.records.saturating_add(count);
                container.block = block;
            }
        }
        Ok(container)
    }

    /// Returns the encoded record. The error says why it is bad.
    pub(super) fn record(&self, limit: DecodeLimit) -> Result<Vec<u8>, String> {
        let (codec, block) = match self.codec {
            b"deflate" => return inflate(self.block, false, limit),
            b"null" => (Compression::None, self.block),
            b"snappy" => {
                (Compression::Snappy, &self.block[..self.block.len().saturating_sub(SNAPPY_CRC_BYTES)])
            }
            b"zstandard" => (Compression::Zstd, self.block),
            other => {
                let name = String::from_utf8_lossy(other);
                return Err(format!("a container file of Avro with the unsupported codec `{name:.20}`"));
            }
        };
        decompress(codec, block, limit.input()).map_err(|error| match error {
            DecompressError::TooLarge { .. } => TOO_LARGE.to_owned(),
            invalid => invalid.to_string(),
        })
    }
}
