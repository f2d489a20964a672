//! Fuzz targets for all protocol messages in all versions: encoding a decoded message must preserve its value.

use bytes::{Bytes, BytesMut};
use headwater_protocol::{ApiKey, Reader, RequestHeader, ResponseHeader, frame};

use crate::Feed;
use crate::entry::Entry;
use crate::table::MESSAGES;

/// Maximum size of a frame in bytes.
const FRAME_BYTES_MAX: usize = 1 << 20;

fn message(name: &str) -> Option<&'static Entry> {
    MESSAGES.iter().find(|entry| entry.name == name)
}

/// Input: a request, starting with its length.
pub fn protocol_request(input: &[u8]) {
    let mut received = BytesMut::from(input);
    let Ok(Some(frame)) = frame::split_frame(&mut received, FRAME_BYTES_MAX) else { return };
    let mut reader = Reader::new(frame);
    let Ok(header) = RequestHeader::decode(&mut reader) else { return };
    let Some(entry) = message(&format!("{}Request", header.api_key.name())) else {
        panic!("no request type for {}", header.api_key.name());
    };
    (entry.round_trip)(&mut reader, header.api_version);
}

/// Input: API key and version, then a response, starting with its header.
pub fn protocol_response(input: &[u8]) {
    let mut feed = Feed::new(input);
    let Some(api_key) = ApiKey::from_i16(i16::from(feed.u8())) else { return };
    let version = i16::from(feed.u8());
    let Some(entry) = message(&format!("{}Response", api_key.name())) else {
        panic!("no response type for {}", api_key.name());
    };
    if !entry.versions.contains(&version) {
        return;
    }
    let mut reader = Reader::new(Bytes::copy_from_slice(feed.rest()));
    if ResponseHeader::decode(&mut reader, api_key, version).is_ok() {
        (entry.round_trip)(&mut reader, version);
    }
}

/// Input: index in the table and version, then any message, including records of internal topics and the consumer
/// protocol.
pub fn protocol_record(input: &[u8]) {
    let mut feed = Feed::new(input);
    let Some(entry) = MESSAGES.get(usize::from(feed.u8())) else { return };
    let version = i16::from(feed.u8());
    (entry.round_trip)(&mut Reader::new(Bytes::copy_from_slice(feed.rest())), version);
}
