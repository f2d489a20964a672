//! The errors of decoding, encoding and framing.

/// The bytes are not a valid message. The sender is at fault; close the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end before the value does.
    #[error("the message is truncated: {needed} more bytes expected, {remaining} remaining")]
    Truncated {
        /// Size of the next value in bytes.
        needed: usize,
        /// Bytes remaining in the frame or the tagged field.
        remaining: usize,
    },
    /// A list declares more elements than the rest of the frame can hold.
    #[error("a list of {count} elements does not fit in the remaining {remaining} bytes")]
    Count {
        /// The declared number of elements.
        count: usize,
        /// Remaining bytes.
        remaining: usize,
    },
    /// The lists would need more memory than the reader allows.
    #[error("the lists of the message have too many elements")]
    Memory,
    /// A length that is out of range.
    #[error("invalid length {0}")]
    Length(i32),
    /// Null in a field that cannot be null in this version.
    #[error("unexpected null in a field that cannot be null in this version")]
    Null,
    /// A string that is not valid UTF-8.
    #[error("a string is not valid UTF-8")]
    Utf8,
    /// A variable-length integer that is too long for its type.
    #[error("a variable-length integer is too long for its type")]
    Varint,
    /// A tagged field whose content is shorter than its declared size.
    #[error("a tagged field is {0} bytes shorter than its declared size")]
    TagSize(usize),
    /// An API key that the schema does not define.
    #[error("unknown API key {0}")]
    UnknownApi(i16),
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A record key of an unexpected type.
    #[error("expected a record key of type {expected}, found type {found}")]
    KeyType {
        /// The expected type.
        expected: i16,
        /// The type in the bytes.
        found: i16,
    },
}

/// A value cannot be encoded in the requested version. The caller is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field has a value other than its default, but does not exist in the version and is not ignorable.
    #[error("`{field}` is set, but does not exist in version {version}")]
    NotInVersion {
        /// Structure and field.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// Null in a field that cannot be null in the version.
    #[error("`{field}` cannot be null in version {version}")]
    Null {
        /// Structure and field.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string, byte sequence or list is too long for its length prefix.
    #[error("length {0} does not fit in its prefix")]
    TooLong(usize),
}

/// An invalid frame length. The stream cannot be read any further; close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A negative length.
    #[error("invalid frame length {0}")]
    Negative(i32),
    /// A frame above the limit.
    #[error("a frame of {length} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The declared length in bytes, without the prefix.
        length: usize,
        /// The limit in bytes.
        limit: usize,
    },
}
