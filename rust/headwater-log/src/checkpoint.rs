//! Kafka's text checkpoints: a version line `0`, a line with the count, then one line per entry.
//!
//! The directory's checkpoints (recovery points, log start offsets, high watermarks) have lines of the form
//! `topic partition offset`; a partition's leader epochs have lines of the form `epoch offset`. Files are replaced
//! atomically (see `crashsafe`), so a malformed file means damage, not an interrupted write.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::Path;

use headwater_env::{Disk, crashsafe};
use headwater_record::{TopicPartition, crc32c};

/// Recovery point per partition: everything below it is on stable storage.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// Log start offsets that differ from the first segment's base offset.
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The offsets below which logs have been compacted.
pub(crate) const CLEANED: &str = "cleaner-offset-checkpoint";
/// The offsets below which compaction has removed tombstones or markers. Kafka has no such file.
pub(crate) const FORGOTTEN: &str = "headwater-forgotten-offset-checkpoint";
/// High watermarks.
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";

/// The first word of the entry that holds a checksum.
pub(crate) const CHECKSUM: &str = "#crc32c";

/// Upper bound for the size of a checkpoint: enough for 100,000 partitions with names of maximum length.
pub(crate) const CHECKPOINT_SIZE_MAX: usize = 32 << 20;

/// Why the text of a checkpoint is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub(crate) struct CheckpointError {
    /// Line number, counted from 1.
    pub(crate) line: usize,
    pub(crate) reason: &'static str,
}

/// The text of a checkpoint with these entries.
pub(crate) fn encode(entries: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = format!("0\n{}\n", entries.len());
    for entry in entries {
        text.push_str(&entry);
        text.push('\n');
    }
    text
}

/// The entry lines of a checkpoint, each with its line number.
pub(crate) fn decode(text: &str) -> Result<Vec<(usize, &str)>, CheckpointError> {
    let mut lines = text.lines().enumerate().map(|(index, line)| (index + 1, line));
    match lines.next() {
        Some((_, "0")) => {}
        _ => return Err(CheckpointError { line: 1, reason: "expected version 0" }),
    }
    let count: usize = lines
        .next()
        .and_then(|(_, line)| line.parse().ok())
        .ok_or(CheckpointError { line: 2, reason: "expected the number of entries" })?;
    let entries: Vec<_> = lines.collect();
    if entries.len() != count {
        return Err(CheckpointError { line: 2, reason: "the number of entries does not match" });
    }
    Ok(entries)
}

/// The text of a directory checkpoint.
pub(crate) fn encode_offsets(offsets: &BTreeMap<TopicPartition, i64>) -> String {
    encode(offsets.iter().map(|(partition, offset)| {
        let mut line = String::with_capacity(partition.topic.len() + 24);
        // Writing into a String cannot fail.
        write!(line, "{} {} {offset}", partition.topic, partition.partition).ok();
        line
    }))
}

/// Like [`encode_offsets`], with a checksum of the entries as one more entry. The name of that entry is not a valid
/// topic name.
pub(crate) fn encode_offsets_with_checksum(offsets: &BTreeMap<TopicPartition, i64>) -> String {
    let mut all = offsets.clone();
    if !offsets.is_empty() {
        all.insert(TopicPartition::new(CHECKSUM, 0), checksum(offsets));
    }
    encode_offsets(&all)
}

fn checksum(offsets: &BTreeMap<TopicPartition, i64>) -> i64 {
    crc32c(encode_offsets(offsets).as_bytes()).into()
}

/// The entries of a directory checkpoint, verified if it has a checksum.
pub(crate) fn decode_offsets(text: &str) -> Result<BTreeMap<TopicPartition, i64>, CheckpointError> {
    let mut offsets = decode_entries(text)?;
    match offsets.remove(&TopicPartition::new(CHECKSUM, 0)) {
        Some(stored) if stored != checksum(&offsets) => {
            Err(CheckpointError { line: 3, reason: "the checksum does not match the entries" })
        }
        _ => Ok(offsets),
    }
}

fn decode_entries(text: &str) -> Result<BTreeMap<TopicPartition, i64>, CheckpointError> {
    let mut offsets = BTreeMap::new();
    for (line, entry) in decode(text)? {
        let Some((partition, offset)) = decode_entry(entry) else {
            return Err(CheckpointError { line, reason: "expected topic, partition and offset" });
        };
        offsets.insert(partition, offset);
    }
    Ok(offsets)
}

fn decode_entry(entry: &str) -> Option<(TopicPartition, i64)> {
    let mut words = entry.split(' ');
    let topic = words.next()?;
    let partition = words.next()?.parse().ok()?;
    let offset = words.next()?.parse().ok()?;
    if topic.is_empty() || words.next().is_some() {
        return None;
    }
    Some((TopicPartition::new(topic, partition), offset))
}

/// Reads a text file; `None` if it does not exist. Invalid UTF-8 is replaced, so that parsers report it.
pub(crate) fn read_text(disk: &Disk, path: &Path) -> io::Result<Option<String>> {
    match crashsafe::read_file(disk, path, CHECKPOINT_SIZE_MAX) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_digit_does_not_match_the_checksum() {
        let offsets = BTreeMap::from([(TopicPartition::new("t", 0), 10)]);
        let text = encode_offsets_with_checksum(&offsets);
        assert_eq!(decode_offsets(&text), Ok(offsets));
        assert!(decode_offsets(&text.replace("t 0 10", "t 0 90")).is_err());
    }

    #[test]
    fn offsets_round_trip() {
        let offsets = BTreeMap::from([
            (TopicPartition::new("flights", 0), 336_776),
            (TopicPartition::new("my-topic.x", 12), 0),
        ]);
        let text = encode_offsets(&offsets);
        assert_eq!(text, "0\n2\nflights 0 336776\nmy-topic.x 12 0\n");
        assert_eq!(decode_offsets(&text).unwrap(), offsets);
    }

    #[test]
    fn malformed_text_is_rejected() {
        for text in ["", "0", "0\n2\na 0 0\n", "0\n1\na 0\n", "0\n1\na 0 0 0\n", "2\n0\n", "0\n1\n 0 0\n"] {
            assert!(decode_offsets(text).is_err(), "{text:?}");
        }
    }
}
