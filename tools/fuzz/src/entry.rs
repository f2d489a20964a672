//! Type-erased access to a message, for targets that cover all messages.

use std::ops::RangeInclusive;

use bytes::Bytes;
use headwater_protocol::{Message, Reader};

/// One message.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) versions: RangeInclusive<i16>,
    /// Decodes a message. If it is valid, encodes and decodes it again, and expects the same value.
    pub(crate) round_trip: fn(&mut Reader, i16),
    /// Encodes a message whose fields have their defaults.
    pub(crate) default: fn(i16) -> Option<Bytes>,
}

pub(crate) const fn entry_of<M: Message>() -> Entry {
    Entry {
        name: M::NAME,
        versions: M::MIN_VERSION..=M::MAX_VERSION,
        round_trip: round_trip::<M>,
        default: |version| M::default().to_bytes(version).ok(),
    }
}

fn round_trip<M: Message>(reader: &mut Reader, version: i16) {
    let Ok(value) = M::decode(reader, version) else { return };
    let bytes = value.to_bytes(version).expect("an encodable message");
    let again = M::from_bytes(bytes.clone(), version).expect("a valid message");
    // NaN is not equal to itself, so compare the debug format as well.
    if again != value {
        assert_eq!(format!("{again:?}"), format!("{value:?}"), "{} version {version}", M::NAME);
    }
    let bytes_again = again.to_bytes(version).expect("an encodable message");
    assert_eq!(bytes_again, bytes, "{} version {version}", M::NAME);
}

/// Creates the entry of a message, for example `messages::produce::ProduceRequest`.
macro_rules! entry {
    ($($path:ident)::+) => {
        crate::entry::entry_of::<headwater_protocol::$($path)::+>()
    };
}
pub(crate) use entry;
