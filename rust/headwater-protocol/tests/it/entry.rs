//! Type-erased access to a message, for tests that loop over all messages.

use std::ops::RangeInclusive;

use bytes::Bytes;
use headwater_protocol::{DecodeError, Message, Reader};

/// The result of decoding bytes and encoding the value again.
#[derive(Debug, PartialEq)]
pub(crate) struct Outcome {
    /// The decoded value in debug format.
    pub(crate) value: String,
    /// Number of bytes after the message.
    pub(crate) left: usize,
    /// The encoded value.
    pub(crate) bytes: Bytes,
}

/// One message.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) versions: RangeInclusive<i16>,
    /// Decodes a value, drops it, and returns the number of bytes after it.
    pub(crate) decode: fn(Bytes, i16) -> Result<usize, DecodeError>,
    /// Decodes, encodes, decodes again and compares.
    pub(crate) round_trip: fn(Bytes, i16) -> Result<Outcome, String>,
}

pub(crate) const fn entry_of<M: Message>() -> Entry {
    Entry {
        name: M::NAME,
        versions: M::MIN_VERSION..=M::MAX_VERSION,
        decode: decode::<M>,
        round_trip: round_trip::<M>,
    }
}

fn decode<M: Message>(bytes: Bytes, version: i16) -> Result<usize, DecodeError> {
    let mut reader = Reader::new(bytes);
    M::decode(&mut reader, version).map(|_| reader.remaining())
}

fn round_trip<M: Message>(bytes: Bytes, version: i16) -> Result<Outcome, String> {
    let mut reader = Reader::new(bytes);
    let value = M::decode(&mut reader, version).map_err(|e| format!("decoding: {e}"))?;
    let bytes = value.to_bytes(version).map_err(|e| format!("encoding: {e}"))?;
    let again = M::from_bytes(bytes.clone(), version).map_err(|e| format!("decoding again: {e}"))?;
    if again != value {
        return Err(format!("{value:?} became {again:?}"));
    }
    Ok(Outcome { value: format!("{value:?}"), left: reader.remaining(), bytes })
}

/// Creates the entry of a message, for example `messages::produce::ProduceRequest`.
macro_rules! entry {
    ($($path:ident)::+) => {
        crate::entry::entry_of::<headwater_protocol::$($path)::+>()
    };
}
pub(crate) use entry;
