//! The Kafka protocol: all requests that a Kafka 4 client can send and their responses, in all versions; the
//! records of the internal topics; error codes; frames.
//!
//! ```text
//! schema/*.schema  --cargo xtask codegen-->  src/messages, src/records     committed, never edited
//! frame.rs         length | header | message
//! reader.rs        bytes to values: checks every length, borrows from the frame
//! writer.rs        values to chunks: does not copy large byte sequences; records may stay in their file
//! ```
//!
//! Deliberately absent: I/O; the APIs and versions that a broker offers (see `headwater-broker`); the content of
//! record batches (see `headwater-record`); messages that only Kafka's brokers and controllers exchange (see
//! `schema/README.md`).

mod error;
mod error_code;
pub mod frame;
mod header;
pub mod local_response;
mod message;
pub mod messages;
mod reader;
pub mod records;
mod text;
mod versioned;
mod writer;

pub use error::{DecodeError, EncodeError, FrameError};
pub use error_code::ErrorCode;
pub use header::{RequestHeader, ResponseHeader};
pub use headwater_record::Uuid;
pub use message::{Message, Request};
pub use messages::api_key::ApiKey;
pub use reader::{MEMORY_BASE, MEMORY_PER_BYTE, Reader};
pub use text::Str;
pub use versioned::{
    RecordKey, decode_key, decode_versioned, decode_versioned_leniently, encode_key, encode_versioned,
    record_type,
};
pub use writer::{CHUNK_BYTES_MIN, Piece, Writer};
