//! Kafka's UUIDs: 128 bits, written as 22 characters of unpadded base64url.
//!
//! The caller provides the randomness for new ones: see [`Uuid::from_random`].

use std::fmt;
use std::str::FromStr;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const TEXT_LENGTH: usize = 22;

/// A 128-bit id of a topic, a directory, a cluster or a client.
///
/// ```
/// use headwater_record::Uuid;
/// let id: Uuid = "AAAAAAAAAAAAAAAAAAAAAQ".parse()?;
/// assert_eq!(id, Uuid::from_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]));
/// assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
/// # Ok::<(), headwater_record::ParseUuidError>(())
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Uuid([u8; 16]);

impl Uuid {
    /// All bits zero, which means "no id" in the protocol.
    pub const ZERO: Uuid = Uuid([0; 16]);

    /// Creates an id from its bytes, most significant first.
    pub const fn from_bytes(bytes: [u8; 16]) -> Uuid {
        Uuid(bytes)
    }

    /// Creates a random version 4 UUID that Kafka accepts. `fill` provides random bytes and may be called more than
    /// once.
    pub fn random(fill: impl Fn(&mut [u8])) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            fill(&mut bytes);
            if let Some(id) = Uuid::from_random(bytes) {
                return id;
            }
        }
    }

    /// Creates a version 4 UUID from 16 random bytes.
    ///
    /// Returns `None` for ids that Kafka does not use: ids below 100, and ids whose text begins with `-`, which looks
    /// like an option on the command line. Try again with other bytes.
    pub fn from_random(mut bytes: [u8; 16]) -> Option<Uuid> {
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        // The version bits ensure that the id is not below 100. The first six bits decide the first character.
        (bytes[0] >> 2 != 62).then_some(Uuid(bytes))
    }

    /// Returns the bytes, most significant first.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Returns whether this is [`Uuid::ZERO`].
    pub fn is_zero(&self) -> bool {
        *self == Uuid::ZERO
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0u8; TEXT_LENGTH];
        let bits = u128::from_be_bytes(self.0);
        for (index, byte) in text.iter_mut().enumerate() {
            // 22 characters encode 132 bits: the last one has the two lowest bits and four zeros.
            let sextet = match index {
                21 => (bits & 0x03) << 4,
                _ => bits >> (122 - 6 * index),
            };
            *byte = ALPHABET[(sextet & 0x3f) as usize];
        }
        formatter.pad(std::str::from_utf8(&text).unwrap_or_default())
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl FromStr for Uuid {
    type Err = ParseUuidError;

    fn from_str(text: &str) -> Result<Uuid, ParseUuidError> {
        if text.len() != TEXT_LENGTH {
            return Err(ParseUuidError { length: text.len() });
        }
        let mut bits = 0u128;
        for (index, byte) in text.bytes().enumerate() {
            let sextet = match byte {
                b'A'..=b'Z' => byte - b'A',
                b'a'..=b'z' => byte - b'a' + 26,
                b'0'..=b'9' => byte - b'0' + 52,
                b'-' => 62,
                b'_' => 63,
                _ => return Err(ParseUuidError { length: text.len() }),
            };
            bits = match index {
                21 if sextet & 0x0f != 0 => return Err(ParseUuidError { length: text.len() }),
                21 => (bits << 2) | u128::from(sextet >> 4),
                _ => (bits << 6) | u128::from(sextet),
            };
        }
        Ok(Uuid(bits.to_be_bytes()))
    }
}

/// The text is not a UUID in Kafka's format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid UUID of {length} characters, expected 22 characters of unpadded base64url")]
pub struct ParseUuidError {
    /// Length of the text, in bytes.
    pub length: usize,
}
