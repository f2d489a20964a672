//! Produce versions 0 to 2, which are advertised but always rejected.
//!
//! librdkafka up to 2.11 only compresses if the advertised range starts at 0, although it then uses a newer
//! version. A request that really has one of these versions gets UNSUPPORTED_VERSION for each partition. The protocol
//! crate does not support them, so their few fields are decoded and encoded here.
//!
//! ```text
//! request   acks i16 | timeout i32 | [ topic string | [ partition i32 | records bytes ] ]
//! response  [ topic string | [ partition i32 | error i16 | offset i64 | v2: append time i64 ] ] | v1: throttle i32
//! ```

use headwater_protocol::messages::produce::ProduceRequest;
use headwater_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, Str};

use super::super::HandlerResult;
use crate::request::call::Call;
use crate::request::reply::{HandlerError, Reply};

/// The smallest size of a list element, in bytes.
const ELEMENT_BYTES_MIN: usize = 6;

/// Rejects all partitions of the request.
pub(crate) fn reject(call: &Call, mut reader: Reader) -> HandlerResult {
    let acks = reader.int16()?;
    let topics = partitions(&mut reader)?;
    if acks == 0 {
        return Err(HandlerError::UnsupportedVersion {
            api: ApiKey::Produce.name(),
            version: call.version(),
            min: ProduceRequest::MIN_VERSION,
            max: ProduceRequest::MAX_VERSION,
        });
    }
    let mut writer = Reply::begin(&call.context)?;
    writer.put_int32(i32::try_from(topics.len()).unwrap_or(i32::MAX));
    for (name, indexes) in topics {
        writer.put_string(false, &name)?;
        writer.put_int32(i32::try_from(indexes.len()).unwrap_or(i32::MAX));
        for index in indexes {
            writer.put_int32(index);
            writer.put_int16(ErrorCode::UnsupportedVersion.code());
            writer.put_int64(-1);
            if call.version() >= 2 {
                writer.put_int64(-1);
            }
        }
    }
    if call.version() >= 1 {
        writer.put_int32(call.throttle_ms());
    }
    Ok(Reply::from_writer(writer, call.throttle_ms()))
}

fn partitions(reader: &mut Reader) -> Result<Vec<(Str, Vec<i32>)>, DecodeError> {
    reader.int32()?;
    let mut topics = Vec::new();
    for _ in 0..count(reader)? {
        let name = reader.string(false)?;
        let mut indexes = Vec::new();
        for _ in 0..count(reader)? {
            indexes.push(reader.int32()?);
            reader.nullable_bytes(false)?;
        }
        topics.push((name, indexes));
    }
    Ok(topics)
}

/// Reads the length of a list and checks it against the remaining bytes.
fn count(reader: &mut Reader) -> Result<usize, DecodeError> {
    let count = reader.int32()?;
    let count = usize::try_from(count).map_err(|_| DecodeError::Length(count))?;
    let remaining = reader.remaining();
    if count > remaining / ELEMENT_BYTES_MIN {
        return Err(DecodeError::Count { count, remaining });
    }
    Ok(count)
}
