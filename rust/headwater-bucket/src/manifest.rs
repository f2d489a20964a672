//! Manifests. Each has a whole state, so that damage to one affects no other.
//!
//! ```text
//!  │ checksum │ version │ size of the state │ state: JSON, zstd │ index: postcard, zstd │
//! ```
//!
//! Only the newest ones are in `manifests/`, where one short listing finds them. The others move to `history/`, without
//! their index.

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use headwater_error::Explain;
use headwater_record::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::index::{self, Index, are_ordered};
use crate::{Error, Result, State};

pub(crate) const FORMAT_VERSION: u32 = 3;
pub(crate) const NEWEST: &str = "manifests";
pub(crate) const HISTORY: &str = "history";
/// How many manifests keep their index and its objects. Each can stand in for a damaged later one.
pub(crate) const NEWEST_COUNT: u64 = 3;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
const COMPRESSION_LEVEL: i32 = 1;

pub(crate) fn key(folder: &str, number: u64) -> String {
    format!("{folder}/{number:020}")
}

pub(crate) fn number_in(name: &str) -> Option<u64> {
    let (folder, number) = name.split_once('/')?;
    // Only the range of `i64` is accepted, so that adding to a forged number cannot overflow.
    let number = u64::try_from(number.parse::<i64>().ok()?).ok()?;
    (key(folder, number) == name).then_some(number)
}

/// Fails unless this version of Headwater reads the format. `subject` is what has it.
pub(crate) fn check_version(subject: &str, version: u32) -> Result<()> {
    let hint = match version {
        FORMAT_VERSION => return Ok(()),
        ..FORMAT_VERSION => "read it with the version that wrote it, and back up to another location",
        _ => "upgrade Headwater",
    };
    let text = format!(
        "{subject} has format {version}, but this version of Headwater reads format {FORMAT_VERSION}"
    );
    Err(Error::Invalid(text.with_hint(hint)))
}

pub(crate) fn encode(state: &State) -> Result<Bytes> {
    if let Some(defect) = defect(state) {
        return Err(Error::Invalid(format!("cannot write manifest {}: {defect}", state.number).into()));
    }
    let json = to_json(state)?;
    let index = compress(&index::encode(&*state.index))?;
    Ok(join(&json, &index))
}

/// Returns the state without its catalog. One from the history has an empty index.
pub(crate) fn decode(key: &str, bytes: &[u8]) -> Result<State> {
    let (json, index) = split(key, bytes)?;
    let mut state: State = from_json(key, json)?;
    if number_in(key) != Some(state.number) {
        return Err(Error::damaged(key, format!("it contains manifest {}", state.number)));
    }
    if key.starts_with(NEWEST) {
        let index =
            postcard::from_bytes(&decompress(key, index)?).map_err(|error| Error::damaged(key, error))?;
        state.index = Arc::new(Index { number: state.number, ..index });
    }
    match defect(&state) {
        Some(defect) => Err(Error::damaged(key, defect)),
        None => Ok(state),
    }
}

/// Returns the form for the history. A damaged manifest stays as it is.
pub(crate) fn without_index(key: &str, bytes: &Bytes) -> Bytes {
    match split(key, bytes) {
        Ok((json, _)) => join(json, &[]),
        Err(_) => bytes.clone(),
    }
}

fn join(json: &[u8], index: &[u8]) -> Bytes {
    let rest = [&FORMAT_VERSION.to_be_bytes(), &(json.len() as u32).to_be_bytes(), json, index].concat();
    [&crc32c(&rest).to_be_bytes(), &rest[..]].concat().into()
}

fn split<'a>(key: &str, bytes: &'a [u8]) -> Result<(&'a [u8], &'a [u8])> {
    let too_short = || Error::damaged(key, "it is too short");
    let number = |bytes: &'a [u8]| {
        bytes
            .split_first_chunk()
            .map(|(first, rest)| (u32::from_be_bytes(*first), rest))
            .ok_or_else(too_short)
    };
    let (crc, rest) = number(bytes)?;
    if crc32c(rest) != crc {
        return Err(Error::damaged(key, "its checksum is wrong"));
    }
    let (version, rest) = number(rest)?;
    check_version(&format!("`{key}`"), version)?;
    let (size, rest) = number(rest)?;
    rest.split_at_checked(size as usize).ok_or_else(too_short)
}

/// Checks what readers rely on.
fn defect(state: &State) -> Option<String> {
    let partitions = || state.topics.values().flat_map(|topic| &topic.partitions);
    let gaps = partitions().flat_map(|partition| &partition.gaps).map(|gap| gap.offsets.clone());
    let mut ranges = partitions().map(|partition| partition.start..partition.end).chain(gaps);
    if let Some(range) = ranges.find(|range| range.start < 0 || range.start > range.end) {
        return Some(format!("the offsets {range:?} are invalid"));
    }
    let (log, _) = state.index.roots.iter().find(|(_, extents)| !are_ordered(extents))?;
    Some(format!("the index of partition {} of topic {} is out of order", log.partition, log.topic))
}

pub(crate) fn to_json(value: &impl Serialize) -> Result<Vec<u8>> {
    compress(&serde_json::to_vec(value).expect("all keys are text or numbers"))
}

pub(crate) fn from_json<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(&decompress(key, bytes)?).map_err(|error| Error::damaged(key, error))
}

fn compress(bytes: &[u8]) -> Result<Vec<u8>> {
    if bytes.len() > DECOMPRESSED_BYTES_MAX {
        return Err(Error::Failed(
            format!("the state of the backup would have more than {DECOMPRESSED_BYTES_MAX} bytes")
                .with_hint("divide the topics among several backups"),
        ));
    }
    zstd::bulk::compress(bytes, COMPRESSION_LEVEL).map_err(|error| Error::Failed(error.to_string().into()))
}

/// Decompresses a part of a manifest. Output beyond the size limit is cut off, so the caller then fails to decode it.
fn decompress(key: &str, bytes: &[u8]) -> Result<Vec<u8>> {
    let mut plain = Vec::new();
    zstd::Decoder::with_buffer(bytes)
        .and_then(|decoder| decoder.take(DECOMPRESSED_BYTES_MAX as u64).read_to_end(&mut plain))
        .map_err(|error| Error::damaged(key, error))?;
    Ok(plain)
}
