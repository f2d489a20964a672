//! Opening a log, part two: writes `partition.metadata` and the repairs that [`super::load`] found necessary.
//!
//! Afterwards, truncated records cannot reappear after a crash.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_env::{OpenMode, crashsafe, is_temporary};

use super::load::LoadedLog;
use super::mark_incomplete;
use crate::config::LogIdentity;
use crate::context::{Context, read_failed};
use crate::descriptors::FileKind;
use crate::error::{OpenError, StorageError};
use crate::file_names::file_path;
use crate::folder::{FolderMetadata, METADATA_FILE, TRUNCATION_FILE};
use crate::replacement::ignore_missing;
use crate::segment::Segment;

/// Durably creates the folder if it is missing, and returns whether it was.
pub(super) fn create_folder(context: &Context, folder: &Path) -> Result<bool, StorageError> {
    let disk = context.env.disk();
    let is_missing = !disk.exists(folder).map_err(|error| read_failed(folder, error))?;
    if is_missing {
        crashsafe::create_dir_all(disk, folder)
            .map_err(|error| context.write_failed(folder, "create", error))?;
    }
    Ok(is_missing)
}

/// Writes the topic id into an empty folder. It is durable once the folder is synced, together with the first segment.
pub(super) fn mark_new_folder(
    context: &Context,
    folder: &Path,
    identity: &LogIdentity,
) -> Result<(), StorageError> {
    if identity.topic_id.is_zero() {
        return Ok(());
    }
    let directory_id = context.directory.upgrade().map(|directory| directory.id());
    let written =
        FolderMetadata::new(identity.topic_id, folder, directory_id).write_new(context.env.disk(), folder);
    written.map_err(|error| context.write_failed(&folder.join(METADATA_FILE), "write", error))
}

/// Compares or writes the topic id.
pub(super) fn mark_folder(context: &Context, folder: &Path, identity: &LogIdentity) -> Result<(), OpenError> {
    let disk = context.env.disk();
    let expected = identity.topic_id;
    if expected.is_zero() {
        return Ok(());
    }
    let path = folder.join(METADATA_FILE);
    let stored = FolderMetadata::read(disk, folder).map_err(|error| read_failed(&path, error))?;
    let stored = stored.filter(|stored| !stored.topic_id.is_zero());
    let directory_id = context.directory.upgrade().map(|directory| directory.id());
    let wanted = FolderMetadata::new(expected, folder, directory_id);
    match &stored {
        Some(stored) if stored.topic_id != expected => {
            Err(OpenError::WrongTopicId { folder: folder.to_owned(), found: stored.topic_id, expected })
        }
        Some(stored) if *stored == wanted || directory_id.is_none() => Ok(()),
        _ => match wanted.write(disk, folder) {
            // The folder comes from another directory. The log can be used, and the next open tries again.
            Err(error) if stored.is_some() && is_temporary(&error) => Ok(()),
            written => written.map_err(|error| context.write_failed(&path, "write", error).into()),
        },
    }
}

/// Writes the repairs to disk.
pub(super) fn apply(
    context: &Context,
    loaded: &mut LoadedLog,
    is_new_folder: bool,
) -> Result<(), StorageError> {
    if has_cut_damage(context, loaded) {
        loaded.report.is_incomplete = true;
        if let Err(error) = mark_incomplete(context.env.disk(), &loaded.folder) {
            tracing::warn!(folder = %loaded.folder.display(), %error, "cannot mark the log as incomplete");
        }
    }
    if loaded.repairs.create
        && let Some(range) = loaded.range.take()
    {
        // All segments are about to be replaced.
        remove_if_there(context, &range.path(&loaded.folder))?;
        context.try_sync_dir(&loaded.folder)?;
    }
    let repairs = &loaded.repairs;
    let folder = Arc::clone(&loaded.folder);
    for base in repairs.drop_segments.iter().rev() {
        remove_segment_files(context, &folder, *base)?;
    }
    if !repairs.create && repairs.leftovers.contains(&folder.join(TRUNCATION_FILE)) {
        loaded.active.writable_file(context)?;
        loaded.active.sync_log(context)?;
        context.try_sync_dir(&folder)?;
    }
    for path in &repairs.leftovers {
        remove_if_there(context, path)?;
    }
    if let Some(segment) = &repairs.torn {
        let file = segment.writable_file(context)?;
        let path = segment.path(FileKind::Log);
        let erased = loaded.preallocation.erase_tail(context, &file, segment.size());
        erased.map_err(|error| context.write_failed(&path, "truncate", error))?;
        segment.sync_log(context)?;
    }
    if !repairs.drop_segments.is_empty() {
        // Make the removal durable. If a crash undid it, the removed records could reappear after newer ones.
        context.try_sync_dir(&folder)?;
    }
    for segment in &repairs.reindexed {
        segment.write_indexes(context, true)?;
        segment.sync_indexes(context)?;
    }
    if repairs.create {
        if !is_new_folder {
            // If a crash undid the removal of old snapshots, the new log would have producers without batches.
            context.try_sync_dir(&folder)?;
        }
        loaded.active = Arc::new(Segment::create(context, &folder, loaded.log_start)?);
        loaded.segments = vec![Arc::clone(&loaded.active)];
    }
    loaded.unflushed.dir_needs_sync |=
        repairs.create || !repairs.leftovers.is_empty() || !repairs.reindexed.is_empty();
    for segment in &loaded.unflushed.segments {
        segment.indexes_mut().add_time_entry(segment.base_offset());
    }
    for segment in loaded.segments.iter().take(loaded.segments.len() - 1) {
        segment.unpin();
    }
    loaded.active.writable_file(context)?;
    Ok(())
}

/// Returns whether the invalid tail may contain records that were flushed. Unless the machine has restarted, a crash
/// rarely leaves anything but preallocated zeros.
fn has_cut_damage(context: &Context, loaded: &LoadedLog) -> bool {
    const ZEROS_MAX: u64 = 1 << 20;
    let Some(cut) = &loaded.report.cut else { return false };
    let is_zeros = || {
        let mut tail = vec![0; cut.bytes as usize];
        let Ok(file) = context.env.disk().open(&cut.at.file, OpenMode::Read) else { return false };
        file.read_exact_at(&mut tail, cut.at.position).is_ok() && tail.iter().all(|byte| *byte == 0)
    };
    let Some(directory) = context.directory.upgrade() else { return false };
    directory.page_cache_survived.load(Ordering::Relaxed)
        && (cut.segments > 0 || cut.bytes > ZEROS_MAX || !is_zeros())
}

/// Removes the indexes and the log of a segment. The log is removed last, because index files without a log are
/// recognized as left-overs. The snapshot is kept for now, since a crash may undo the removal of the log.
pub(super) fn remove_segment_files(context: &Context, folder: &Path, base: i64) -> Result<(), StorageError> {
    for kind in FileKind::ALL {
        remove_if_there(context, &file_path(folder, base, kind))?;
    }
    Ok(())
}

pub(super) fn remove_if_there(context: &Context, path: &Path) -> Result<(), StorageError> {
    ignore_missing(context.env.disk().remove_file(path))
        .map_err(|error| context.write_failed(path, "remove", error))
}
