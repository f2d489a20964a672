//! The names of an export's files and folders, and of the directories around it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use headwater_env::{Disk, crashsafe};

/// The name of the file in each partition's folder.
pub(super) const FILE_NAME: &str = "part-00000.parquet";
/// Its name until the export is complete. Readers of `**/*.parquet` also look into hidden directories.
pub(super) const STAGED_FILE_NAME: &str = "part-00000.staged";

/// Returns the name of a partition's folder.
pub(super) fn partition_folder(partition: i32) -> PathBuf {
    format!("partition={partition}").into()
}

/// Returns whether this is the folder of a partition.
pub(super) fn is_partition_folder(path: &Path) -> bool {
    part_of(path).is_some_and(|(key, value)| key == "partition" && value.parse::<i32>().is_ok())
}

/// Returns the folders of an export's partitions.
pub(super) fn partition_folders(disk: &Disk, export: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    folders(disk, export).into_iter().filter(|folder| is_partition_folder(folder))
}

/// Returns `("day", "1")` for a directory `day=1`, which is a part of a table with hive partitioning.
fn part_of(path: &Path) -> Option<(&str, &str)> {
    path.file_name().and_then(OsStr::to_str)?.split_once('=')
}

/// Returns `day` for a directory `day=1`. Readers add a column with that name.
pub(super) fn key_of(path: &Path) -> Option<&str> {
    part_of(path).map(|(key, _)| key)
}

/// Returns whether two neighbours are parts of one table, such as `day=1` and `day=2`.
pub(super) fn is_one_table(one: &Path, other: &Path) -> bool {
    key_of(one).is_some() && key_of(one) == key_of(other)
}

/// Returns the other directories next to `path`. For `year=2026/month=1`, these include the months of other years.
pub(super) fn neighbours(disk: &Disk, path: &Path) -> Vec<PathBuf> {
    let parent = crashsafe::parent(path);
    let mut parents = vec![parent.to_owned()];
    if key_of(path).is_some() && key_of(parent).is_some() {
        parents.extend(neighbours(disk, parent).into_iter().filter(|other| is_one_table(parent, other)));
    }
    parents.sort();
    parents.iter().flat_map(|parent| folders(disk, parent)).filter(|other| other != path).collect()
}

/// Returns the directories in `path`, sorted; none if it cannot be read.
fn folders(disk: &Disk, path: &Path) -> Vec<PathBuf> {
    let entries = disk.read_dir(path).unwrap_or_default().into_iter();
    let mut folders: Vec<_> =
        entries.filter(|entry| entry.is_dir).map(|entry| path.join(entry.name)).collect();
    folders.sort();
    folders
}
