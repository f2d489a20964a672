//! Builds and parses the names of the files in a log's folder that begin with an offset: segments and snapshots.

use std::path::{Path, PathBuf};

use crate::descriptors::FileKind;

/// Ends the name of a producer snapshot.
pub(crate) const SNAPSHOT_SUFFIX: &str = ".snapshot";
/// Follows the name of a file while compaction writes its next version.
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";
/// Ends the name of the new log file while a damaged segment is rebuilt.
pub(crate) const REBUILT_SUFFIX: &str = ".rebuilt.tmp";

/// Returns `<folder>/<base offset, 20 digits><suffix>`.
pub(crate) fn file_path(folder: &Path, base_offset: i64, kind: FileKind) -> PathBuf {
    folder.join(format!("{base_offset:020}{}", kind.suffix()))
}

/// Returns the temporary path of the compacted version of a file. The next open removes left-over ones.
pub(crate) fn cleaned_path(folder: &Path, base_offset: i64, kind: FileKind) -> PathBuf {
    with_suffix(file_path(folder, base_offset, kind), CLEANED_SUFFIX)
}

pub(crate) fn with_suffix(path: PathBuf, suffix: &str) -> PathBuf {
    let mut path = path.into_os_string();
    path.push(suffix);
    PathBuf::from(path)
}

/// Returns `<folder>/<offset, 20 digits>.snapshot`.
pub(crate) fn snapshot_path(folder: &Path, offset: i64) -> PathBuf {
    folder.join(format!("{offset:020}{SNAPSHOT_SUFFIX}"))
}

/// Splits `00000000000000000042.log` into its offset and suffix.
pub(crate) fn parse_name(name: &str) -> Option<(i64, &str)> {
    let (number, suffix) = name.split_at_checked(20)?;
    let plain = number.bytes().all(|byte| byte.is_ascii_digit());
    if plain { Some((number.parse().ok()?, suffix)) } else { None }
}

/// Returns the base offset of the segment that a file belongs to.
pub(crate) fn base_of(file: &Path) -> Option<i64> {
    parse_name(file.file_name()?.to_str()?).map(|(base, _)| base)
}

/// Returns the paths of all files that can belong to the segment at this offset, including its snapshot.
pub(crate) fn segment_paths(folder: &Path, base: i64) -> impl Iterator<Item = PathBuf> {
    FileKind::ALL
        .into_iter()
        .map(move |kind| file_path(folder, base, kind))
        .chain([snapshot_path(folder, base)])
}
