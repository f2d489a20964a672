//! The format of responses on a local socket: a frame in parts, some of which are ranges of segment files.
//!
//! The broker does not copy record batches to a client on the same machine. It sends a file descriptor, and the
//! client reads the batches from the file. Requests have the same format as over TCP.
//!
//! ```text
//!   response  length of the frame (4) │ part │ part │ …    until the parts add up to the length
//!   part      0 │ length (4) │ bytes
//!             1 │ length (4) │ position (8)                a file descriptor accompanies the first byte
//! ```
//!
//! Numbers are big-endian.

/// Marks a part whose bytes follow.
pub const BYTES_PART: u8 = 0;

/// Marks a part that is a range of a file, whose descriptor is sent along.
pub const FILE_RANGE_PART: u8 = 1;

/// Prefix of the names of brokers' local sockets.
pub const LOCAL_NAME_PREFIX: &str = "headwater-";
