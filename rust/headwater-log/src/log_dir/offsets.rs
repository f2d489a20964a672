//! A directory's offset checkpoints and its clean-shutdown marker.
//!
//! A file is only written if its content has changed, so an idle broker writes nothing. The values of partitions that
//! could not be opened are kept. Without its recovery point, the next start would truncate a damaged log instead of
//! reporting the damage.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use headwater_env::{Disk, Env, crashsafe};
use headwater_record::TopicPartition;

use super::OpenDirError;
use crate::checkpoint::{
    CLEANED, FORGOTTEN, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS, decode_offsets, encode_offsets,
    encode_offsets_with_checksum, read_text,
};
use crate::config::OpenHints;
use crate::context::{Context, read_failed};
use crate::error::StorageError;

/// Name of the marker file. Its content is the same as Kafka's.
pub(crate) const CLEAN_MARKER: &str = ".kafka_cleanshutdown";
const CLEAN_MARKER_TEXT: &str = "{\"version\":0,\"brokerEpoch\":-1}";

/// The values of all files, by partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, OpenHints>;

/// Reads the files, and whether the clean-shutdown marker exists.
pub(crate) fn read<D: Disk>(disk: &D, directory: &Path) -> Result<(Offsets, bool), OpenDirError> {
    let marker = directory.join(CLEAN_MARKER);
    let clean_shutdown = disk.exists(&marker).map_err(|error| read_failed(&marker, error))?;
    let mut offsets = Offsets::new();
    type Set = fn(&mut OpenHints, i64);
    let fields: [(&str, Set); 5] = [
        (RECOVERY_POINTS, |hints, offset| hints.recovery_point = offset),
        (LOG_STARTS, |hints, offset| hints.log_start = offset),
        (HIGH_WATERMARKS, |hints, offset| hints.high_watermark = offset),
        (CLEANED, |hints, offset| hints.cleaned = offset),
        (FORGOTTEN, |hints, offset| hints.forgotten = offset),
    ];
    for (name, set) in fields {
        let path = directory.join(name);
        let Some(text) = read_text(disk, &path).map_err(|error| read_failed(&path, error))? else { continue };
        let entries = decode_offsets(&text)
            .map_err(|error| OpenDirError::Malformed { path, reason: error.to_string() })?;
        for (partition, offset) in entries {
            set(offsets.entry(partition).or_default(), offset.max(0));
        }
    }
    offsets.values_mut().for_each(|hints| hints.clean_shutdown = clean_shutdown);
    Ok((offsets, clean_shutdown))
}

/// The content of the files that this process has written.
#[derive(Debug, Default)]
pub(crate) struct CheckpointFiles {
    texts: BTreeMap<&'static str, String>,
}

impl CheckpointFiles {
    /// Writes the files that changed. High watermarks change constantly and are only written by the periodic pass.
    pub(crate) fn update<E: Env>(
        &mut self,
        context: &Context<E>,
        directory: &Path,
        offsets: &Offsets,
        with_high_watermarks: bool,
    ) -> Result<(), StorageError> {
        let of = |get: fn(&OpenHints) -> i64| -> BTreeMap<TopicPartition, i64> {
            offsets.iter().map(|(partition, hints)| (partition.clone(), get(hints))).collect()
        };
        // Log starts are written first: recovery treats a recovery point above an outdated log start as data loss.
        let mut starts = of(|hints| hints.log_start);
        starts.retain(|_, start| *start > 0);
        // A damaged log start would delete records, also on the followers.
        self.write(context, directory, LOG_STARTS, encode_offsets_with_checksum(&starts))?;
        self.write(context, directory, RECOVERY_POINTS, encode_offsets(&of(|hints| hints.recovery_point)))?;
        let mut cleaned = of(|hints| hints.cleaned);
        cleaned.retain(|_, offset| *offset > 0);
        self.write(context, directory, CLEANED, encode_offsets(&cleaned))?;
        let mut forgotten = of(|hints| hints.forgotten);
        forgotten.retain(|_, offset| *offset > 0);
        self.write(context, directory, FORGOTTEN, encode_offsets(&forgotten))?;
        if with_high_watermarks {
            self.write(
                context,
                directory,
                HIGH_WATERMARKS,
                encode_offsets(&of(|hints| hints.high_watermark)),
            )?;
        }
        Ok(())
    }

    fn write<E: Env>(
        &mut self,
        context: &Context<E>,
        directory: &Path,
        name: &'static str,
        text: String,
    ) -> Result<(), StorageError> {
        if self.texts.get(name) == Some(&text) {
            return Ok(());
        }
        // If the write fails, it is unknown which text the file has.
        self.texts.remove(name);
        let path = directory.join(name);
        crashsafe::write_file(context.env.disk(), &path, text.as_bytes())
            .map_err(|error| context.write_failed(&path, "write", error))?;
        self.texts.insert(name, text);
        Ok(())
    }
}

/// Writes the marker. Everything else must be durable before.
pub(crate) fn mark_clean<E: Env>(context: &Context<E>, directory: &Path) -> Result<(), StorageError> {
    let path = directory.join(CLEAN_MARKER);
    crashsafe::write_file(context.env.disk(), &path, CLEAN_MARKER_TEXT.as_bytes())
        .map_err(|error| context.write_failed(&path, "write", error))
}

/// Removes the marker. Must be called before anything is appended.
pub(crate) fn unmark_clean<E: Env>(context: &Context<E>, directory: &Path) -> Result<(), StorageError> {
    let path = directory.join(CLEAN_MARKER);
    let removed: io::Result<()> = crashsafe::remove_file_durably(context.env.disk(), &path);
    removed.map_err(|error| context.write_failed(&path, "remove", error))
}
