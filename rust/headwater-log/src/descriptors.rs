//! A bounded cache of open files for sealed segments.
//!
//! Active segments hold their own descriptor. Files are reference-counted, so a reader keeps its file open even after
//! the cache evicts it or the file is deleted.
//!
//! While the process is short of descriptors ([`DiskFile::is_scarce`]), neither active segments nor the cache keep
//! files open: a file is opened for each use. So the number of partitions does not depend on `ulimit -n`. A later fsync
//! through a new descriptor still covers the earlier writes, and Linux reports their failure to that fsync.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;
use std::sync::Arc;

use headwater_env::sync::Mutex;
use headwater_env::{DiskFile, Env, OpenMode, is_out_of_descriptors};

/// Files of sealed segments, logs and indexes together, that a data directory keeps open.
pub(crate) const OPEN_FILES_MAX: usize = 512;

/// The files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    TransactionChecksums,
}

impl FileKind {
    /// All kinds, with the log last.
    pub(crate) const ALL: [FileKind; 5] = [
        FileKind::OffsetIndex,
        FileKind::TimeIndex,
        FileKind::TransactionIndex,
        FileKind::TransactionChecksums,
        FileKind::Log,
    ];

    /// The file's extension, with the dot.
    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            FileKind::Log => ".log",
            FileKind::OffsetIndex => ".index",
            FileKind::TimeIndex => ".timeindex",
            FileKind::TransactionIndex => ".txnindex",
            FileKind::TransactionChecksums => ".aborts-crc",
        }
    }
}

type Key = (u64, FileKind);

/// Evicts the least recently used file first.
pub(crate) struct DescriptorCache {
    files_max: usize,
    // Hashes without random keys, because simulated runs must be repeatable.
    open: Mutex<Open>,
}

struct Open {
    files: HashMap<Key, (Arc<DiskFile>, u64), BuildHasherDefault<DefaultHasher>>,
    uses: u64,
}

impl DescriptorCache {
    pub(crate) fn new(files_max: usize) -> DescriptorCache {
        DescriptorCache { files_max, open: Mutex::new(Open { files: HashMap::default(), uses: 0 }) }
    }

    /// Returns the open file, and opens it first if necessary.
    pub(crate) fn get(
        &self,
        env: &Env,
        segment: u64,
        kind: FileKind,
        path: impl FnOnce() -> std::path::PathBuf,
    ) -> io::Result<Arc<DiskFile>> {
        if let Some(file) = self.lookup((segment, kind)) {
            return Ok(file);
        }
        // Opened outside the lock. If two readers open the same file, the later one replaces the earlier in the cache.
        let file = Arc::new(self.open(env, &path(), OpenMode::Read)?);
        if !file.is_scarce() {
            self.insert((segment, kind), Arc::clone(&file));
        }
        Ok(file)
    }

    /// Opens a file without caching it. If the process has too many open files, first closes the cached ones.
    pub(crate) fn open(&self, env: &Env, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        match env.disk().open(path, mode) {
            Err(error) if is_out_of_descriptors(&error) => {
                self.lock().files.clear();
                env.disk().open(path, mode)
            }
            opened => opened,
        }
    }

    /// Removes the files of a segment that was deleted or replaced, or that holds its own descriptor from now on.
    pub(crate) fn forget(&self, segment: u64) {
        self.lock().files.retain(|(of, _), _| *of != segment);
    }

    /// How many files are open.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.lock().files.len()
    }

    fn lookup(&self, key: Key) -> Option<Arc<DiskFile>> {
        let mut open = self.lock();
        open.uses += 1;
        let now = open.uses;
        let (file, used) = open.files.get_mut(&key)?;
        *used = now;
        Some(Arc::clone(file))
    }

    fn insert(&self, key: Key, file: Arc<DiskFile>) {
        let mut open = self.lock();
        while open.files.len() >= self.files_max {
            // A linear scan over a few hundred entries is cheaper than the open(2) that led here.
            let Some(oldest) = open.files.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| *key)
            else {
                break;
            };
            open.files.remove(&oldest);
        }
        open.uses += 1;
        let now = open.uses;
        open.files.insert(key, (file, now));
    }

    fn lock(&self) -> headwater_env::sync::MutexGuard<'_, Open> {
        self.open.lock()
    }
}

#[cfg(test)]
mod tests {
    use headwater_env::Env;

    use super::*;

    #[test]
    fn the_least_recently_used_file_is_evicted() {
        let folder = tempfile::tempdir().unwrap();
        let env = Env::real();
        let path = |segment: u64| folder.path().join(segment.to_string());
        for segment in 0..4 {
            env.disk().open(&path(segment), OpenMode::Create).unwrap();
        }
        let cache = DescriptorCache::new(3);
        let get = |segment| cache.get(&env, segment, FileKind::Log, || path(segment)).unwrap();
        let held = get(0);
        (1..3).for_each(|segment| _ = get(segment));
        assert!(Arc::ptr_eq(&held, &get(0)), "it is still open");
        get(3);
        assert_eq!(cache.len(), 3);
        // 1 was used least recently, so 0 is still cached.
        assert!(Arc::ptr_eq(&held, &get(0)));
        cache.forget(0);
        assert_eq!(cache.len(), 2);
    }
}
