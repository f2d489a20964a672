//! A directory's offset checkpoints and its clean-shutdown marker.
//!
//! A file is only written if its content has changed, so an idle broker writes nothing. The values of partitions that
//! could not be opened are kept. Without its recovery point, the next start would truncate a damaged log instead of
//! reporting the damage.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::{Disk, crashsafe};
use headwater_record::TopicPartition;

use crate::checkpoint::{
    CLEANED, FORGOTTEN, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS, decode_offsets, encode_offsets,
    encode_offsets_with_checksum, read_text,
};
use crate::config::OpenHints;
use crate::context::{Context, read_failed};
use crate::error::StorageError;

/// Name of the marker file. Its content is the same as Kafka's.
const CLEAN_MARKER: &str = ".kafka_cleanshutdown";
const CLEAN_MARKER_TEXT: &str = "{\"version\":0,\"brokerEpoch\":-1}";

type Field = fn(&mut OpenHints) -> &mut i64;

/// The files and their values, in the order in which they are written. Log starts come first: recovery treats a
/// recovery point above an outdated log start as data loss.
const FILES: [(&str, Field); 5] = [
    (LOG_STARTS, |hints| &mut hints.log_start),
    (RECOVERY_POINTS, |hints| &mut hints.recovery_point),
    (CLEANED, |hints| &mut hints.cleaned),
    (FORGOTTEN, |hints| &mut hints.forgotten),
    (HIGH_WATERMARKS, |hints| &mut hints.high_watermark),
];

/// The values of all files, by partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, OpenHints>;

/// What a directory's files say about its logs.
#[derive(Default)]
pub(crate) struct StoredOffsets {
    pub(crate) offsets: Offsets,
    /// Whether the clean-shutdown marker exists.
    pub(crate) clean_shutdown: bool,
    /// The files that were ignored, and what is wrong with them. The logs can be opened without any of them.
    pub(crate) damaged: Vec<(PathBuf, String)>,
}

impl StoredOffsets {
    pub(crate) fn read(disk: &Disk, directory: &Path) -> Result<StoredOffsets, StorageError> {
        let marker = directory.join(CLEAN_MARKER);
        let clean_shutdown = disk.exists(&marker).map_err(|error| read_failed(&marker, error))?;
        let mut offsets = Offsets::new();
        let mut damaged = Vec::new();
        let mut intact = Vec::new();
        for (name, field) in FILES {
            let path = directory.join(name);
            let Some(text) = read_text(disk, &path).map_err(|error| read_failed(&path, error))? else {
                continue;
            };
            match decode_offsets(&text) {
                Ok(entries) => {
                    for (partition, offset) in entries {
                        *field(offsets.entry(partition).or_default()) = offset.max(0);
                    }
                    intact.push(name);
                }
                Err(error) => damaged.push((path, error.to_string())),
            }
        }
        // An intact file of forgotten offsets shows that Headwater has also written the log starts: Apache Kafka has no
        // such file, and Headwater writes the log starts first.
        let knows_forgotten = intact.contains(&FORGOTTEN);
        for hints in offsets.values_mut() {
            hints.clean_shutdown = clean_shutdown;
            hints.is_start_exact = knows_forgotten && intact.contains(&LOG_STARTS);
            if !knows_forgotten {
                hints.forgotten = hints.cleaned;
            }
        }
        Ok(StoredOffsets { offsets, clean_shutdown, damaged })
    }

    /// Like [`StoredOffsets::read`], and logs a warning for each damaged file.
    pub(crate) fn read_and_warn(disk: &Disk, directory: &Path) -> Result<StoredOffsets, StorageError> {
        let stored = StoredOffsets::read(disk, directory)?;
        for (path, reason) in &stored.damaged {
            tracing::warn!(path = %path.display(), reason, "ignoring a damaged checkpoint");
        }
        Ok(stored)
    }
}

/// The content of the files that this process has written.
#[derive(Debug, Default)]
pub(crate) struct CheckpointFiles {
    texts: BTreeMap<&'static str, String>,
}

impl CheckpointFiles {
    /// Writes the files that changed. High watermarks change constantly and are only written by the periodic pass.
    pub(crate) fn update(
        &mut self,
        context: &Context,
        directory: &Path,
        offsets: &Offsets,
        with_high_watermarks: bool,
    ) -> Result<(), StorageError> {
        for (name, field) in FILES {
            if name == HIGH_WATERMARKS && !with_high_watermarks {
                continue;
            }
            let lists_zeros = [RECOVERY_POINTS, HIGH_WATERMARKS].contains(&name);
            let mut values = BTreeMap::new();
            for (partition, hints) in offsets {
                let mut hints = *hints;
                let offset = *field(&mut hints);
                if lists_zeros || offset > 0 {
                    values.insert(partition.clone(), offset);
                }
            }
            // Protect the log starts with a checksum: a damaged one would delete records, also on the followers.
            let encode = if name == LOG_STARTS { encode_offsets_with_checksum } else { encode_offsets };
            self.write(context, directory, name, encode(&values))?;
        }
        Ok(())
    }

    fn write(
        &mut self,
        context: &Context,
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
pub(crate) fn mark_clean(context: &Context, directory: &Path) -> Result<(), StorageError> {
    let path = directory.join(CLEAN_MARKER);
    crashsafe::write_file(context.env.disk(), &path, CLEAN_MARKER_TEXT.as_bytes())
        .map_err(|error| context.write_failed(&path, "write", error))
}

/// Removes the marker. Must be called before anything is appended.
pub(crate) fn unmark_clean(context: &Context, directory: &Path) -> Result<(), StorageError> {
    let path = directory.join(CLEAN_MARKER);
    let removed: io::Result<()> = crashsafe::remove_file_durably(context.env.disk(), &path);
    removed.map_err(|error| context.write_failed(&path, "remove", error))
}
