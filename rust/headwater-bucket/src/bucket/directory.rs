//! A bucket in a directory, with one file per object. Reading needs no lock and no permission to write.
//!
//! A new object is written and synced in another folder, and then renamed. A rename replaces an existing file, so a
//! lock covers the check for one and the rename. Where no lock reaches all writers, the user gets a warning.
//!
//! Deleting old records takes new manifests, so a file reserves space for them. Data objects never get that space.

use std::io::{self, ErrorKind};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use headwater_env::sync::Mutex;
use headwater_env::{
    DirLock, Env, LockError, OpenMode, Volume, crashsafe, is_full, is_held, is_out_of_descriptors,
    is_unsupported,
};
use headwater_error::{Explain, Explanation};
use headwater_record::Recycler;

use super::{Answer, Bucket, Entry, READ_BYTES_MAX, within};
use crate::Error;
use crate::index::Folder;

/// The folder with the lock, the reserve and the incomplete objects.
const WORK_FOLDER: &str = ".headwater-backup";
/// Followed by 16 hexadecimal digits.
const INCOMPLETE_PREFIX: &str = "headwater-object-";
const LOCK_FILE: &str = "headwater-lock";
const RESERVE_FILE: &str = "headwater-reserve";
/// The reserve has this many times the size of the largest manifest or index object so far, within these limits.
const RESERVE_FACTOR: usize = 8;
const RESERVE_BYTES: RangeInclusive<usize> = 256 << 10..=64 << 20;
/// Unused buffers that are kept for later reads, because the page faults of a new buffer cost more than the read.
const RECYCLED_BYTES_MAX: usize = 8 << 20;

pub(super) struct Directory {
    location: String,
    files: Arc<Files>,
}

struct Files {
    env: Env,
    root: PathBuf,
    buffers: Recycler,
    /// Whether the incomplete files of earlier writers are gone. Threads also wait here for the lock file.
    is_prepared: Mutex<bool>,
    /// Whether the file system has locks, as the first attempt has shown.
    has_locks: OnceLock<bool>,
    /// The size of the largest object that is not a data object.
    largest_bytes: AtomicUsize,
}

impl Directory {
    pub(super) fn new(env: &Env, path: &str) -> Directory {
        let buffers = Recycler::new(RECYCLED_BYTES_MAX);
        let files = Files {
            env: env.clone(),
            root: path.into(),
            buffers,
            is_prepared: Mutex::new(false),
            has_locks: OnceLock::new(),
            largest_bytes: AtomicUsize::new(0),
        };
        Directory { location: path.to_owned(), files: Arc::new(files) }
    }

    async fn run<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Files, &str) -> io::Result<T> + Send + 'static,
    ) -> crate::Result<T> {
        let files = self.files.clone();
        let owned = key.to_owned();
        self.files.env.blocking(move || work(&files, &owned)).await.map_err(|error| {
            let text = format!("cannot access `{}`: {error}", self.files.root.join(key).display());
            if error.kind() == ErrorKind::WouldBlock || is_out_of_descriptors(&error) || is_held(&error) {
                Error::Unavailable(text.into())
            } else if is_full(&error) {
                Error::Full(text.with_hint("free some space there, or run again with a shorter retention"))
            } else if is_unsupported(&error) {
                Error::Failed(text.with_hint(
                    "a backup needs a file system that can rename files; for a mounted bucket, pass its URL",
                ))
            } else {
                Error::Failed(text.with_hint(
                    "check that the location is a directory that you may use, and that its disk works",
                ))
            }
        })
    }
}

impl Bucket for Directory {
    fn location(&self) -> &str {
        &self.location
    }

    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()> {
        let parts = parts.to_vec();
        let is_new = self.run(key, move |files, key| files.create_with_reserve(key, &parts));
        Box::pin(
            async move { if is_new.await? { Ok(()) } else { Err(Error::Exists { key: key.to_owned() }) } },
        )
    }

    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes> {
        let content = self.run(key, move |files, key| if_found(files.read(key, range)));
        Box::pin(async move { content.await?.ok_or_else(|| Error::Missing { key: key.to_owned() }) })
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> Answer<'a, Vec<Entry>> {
        let after = after.to_owned();
        Box::pin(self.run(folder, move |files, folder| files.list(folder, &after)))
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(self.run(key, |files, key| {
            if_found(crashsafe::remove_file_durably(files.env.disk(), &files.root.join(key))).map(drop)
        }))
    }

    fn exclusion_warning(&self) -> BoxFuture<'_, Option<Explanation>> {
        Box::pin(async {
            let files = self.files.clone();
            let writer = self.files.env.blocking(move || files.unexcluded_writer()).await?;
            let message = format!(
                "the file system of `{}` cannot exclude {writer}, which could damage the backup",
                self.location
            );
            Some(message.with_hint(
                "run only one backup to this location at a time; if it is in a bucket, its URL excludes others",
            ))
        })
    }
}

impl Files {
    /// Names the writers that the lock does not stop.
    fn unexcluded_writer(&self) -> Option<&'static str> {
        if self.has_locks.get() == Some(&false) {
            return Some("a second writer");
        }
        let is_shared = match self.env.disk().volume(&self.root) {
            Volume::Local => false,
            Volume::Shared => true,
            Volume::Unknown => self.lacks_links(),
        };
        is_shared.then_some("a second writer that uses another mount or machine")
    }

    /// Returns whether the file system has no hard links, which is the sign of a mounted bucket.
    fn lacks_links(&self) -> bool {
        let disk = self.env.disk();
        let link = self.incomplete_path();
        let outcome = disk.hard_link(&self.work_path(LOCK_FILE), &link);
        // If this fails, the next writer removes the link.
        disk.remove_file(&link).ok();
        outcome.is_err_and(|error| error.kind() != ErrorKind::NotFound && !is_full(&error))
    }

    fn create_with_reserve(&self, key: &str, parts: &[Bytes]) -> io::Result<bool> {
        if key.split('/').next() == Some(Folder::Data.name()) {
            self.fill_reserve()?;
            return self.create(key, parts);
        }
        self.largest_bytes.fetch_max(parts.iter().map(Bytes::len).sum(), Relaxed);
        match self.create(key, parts) {
            Err(error) if is_full(&error) => {
                let removed = if_found(self.env.disk().remove_file(&self.work_path(RESERVE_FILE)))?;
                if removed.is_none() {
                    return Err(error);
                }
                self.create(key, parts)
            }
            outcome => outcome,
        }
    }

    fn fill_reserve(&self) -> io::Result<()> {
        self.prepare_work_folder()?;
        let _turn = self.is_prepared.lock();
        let wanted = self.largest_bytes.load(Relaxed).saturating_mul(RESERVE_FACTOR);
        let wanted = wanted.clamp(*RESERVE_BYTES.start(), *RESERVE_BYTES.end());
        let file = self.env.disk().open(&self.work_path(RESERVE_FILE), OpenMode::Create)?;
        let size = file.len()?;
        let mut missing = vec![0; wanted.saturating_sub(size as usize)];
        // A file system that compresses would not store zeros.
        self.env.fill_random(&mut missing);
        if missing.is_empty() { Ok(()) } else { file.write_all_at(&missing, size) }
    }

    /// Returns whether the key was free.
    fn create(&self, key: &str, parts: &[Bytes]) -> io::Result<bool> {
        let disk = self.env.disk();
        let path = self.root.join(key);
        self.prepare_work_folder()?;
        let temporary = self.incomplete_path();
        disk.create_dir_all(crashsafe::parent(&path))?;
        let outcome = self.write(&temporary, parts).and_then(|()| self.publish(&temporary, &path));
        if !matches!(outcome, Ok(true)) {
            // If this fails too, the next writer removes the file.
            disk.remove_file(&temporary).ok();
        }
        let is_new = outcome?;
        // A name that exists may not be durable yet, because its writer was killed before this step.
        for folder in path.ancestors().skip(1).take(key.split('/').count()) {
            disk.sync_dir(folder)?;
        }
        Ok(is_new)
    }

    fn work_path(&self, name: &str) -> PathBuf {
        self.root.join(WORK_FOLDER).join(name)
    }

    fn incomplete_path(&self) -> PathBuf {
        self.work_path(&format!("{INCOMPLETE_PREFIX}{:016x}", self.env.random_u64()))
    }

    /// Creates the folder, and removes the incomplete objects of earlier writers.
    fn prepare_work_folder(&self) -> io::Result<()> {
        let disk = self.env.disk();
        let folder = self.root.join(WORK_FOLDER);
        let mut is_prepared = self.is_prepared.lock();
        if !*is_prepared {
            crashsafe::create_private_dir(disk, &self.root)?;
            crashsafe::create_dir_all(disk, &folder)?;
            for entry in disk.read_dir(&folder)? {
                let number = entry.name.strip_prefix(INCOMPLETE_PREFIX).unwrap_or_default();
                if !entry.is_dir && number.len() == 16 && u64::from_str_radix(number, 16).is_ok() {
                    if_found(disk.remove_file(&folder.join(entry.name)))?;
                }
            }
            *is_prepared = true;
        }
        Ok(())
    }

    fn write(&self, path: &Path, parts: &[Bytes]) -> io::Result<()> {
        let file = self.env.disk().open(path, OpenMode::CreateNew)?;
        let mut position = 0;
        for part in parts {
            file.write_all_at(part, position)?;
            position += part.len() as u64;
        }
        file.sync()
    }

    /// Returns `None` if the file system has no locks.
    fn lock(&self) -> io::Result<Option<DirLock>> {
        match self.env.disk().lock(&self.work_path(LOCK_FILE)) {
            Ok(lock) => {
                self.has_locks.get_or_init(|| true);
                Ok(Some(lock))
            }
            Err(LockError::Io { source, .. }) if !is_unsupported(&source) => Err(source),
            Err(LockError::Io { .. }) if !self.has_locks.get_or_init(|| false) => Ok(None),
            // Another writer has the lock, or the lock service of a network drive is down.
            Err(error) => Err(io::Error::new(ErrorKind::WouldBlock, error)),
        }
    }

    fn publish(&self, temporary: &Path, path: &Path) -> io::Result<bool> {
        let disk = self.env.disk();
        let _turn = self.is_prepared.lock();
        let _lock = self.lock()?;
        if disk.exists(path)? {
            return Ok(false);
        }
        match if_found(disk.rename(temporary, path))? {
            Some(()) => Ok(true),
            None => {
                Err(io::Error::new(ErrorKind::WouldBlock, "another writer has removed the incomplete file"))
            }
        }
    }

    fn read(&self, key: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let file = self.env.disk().open(&self.root.join(key), OpenMode::Read)?;
        let range = within(range, file.len()?);
        let size = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        if size > READ_BYTES_MAX {
            return Err(io::Error::other(format!("it has more than {READ_BYTES_MAX} bytes")));
        }
        // The buffer is filled from this block, because `resize` is slow in unoptimized builds.
        static ZEROS: [u8; 4096] = [0; 4096];
        let mut buffer = self.buffers.take(size);
        while buffer.len() < size {
            buffer.extend_from_slice(&ZEROS[..ZEROS.len().min(size - buffer.len())]);
        }
        file.read_exact_at(&mut buffer, range.start)?;
        Ok(self.buffers.share(buffer))
    }

    fn list(&self, folder: &str, after: &str) -> io::Result<Vec<Entry>> {
        let disk = self.env.disk();
        let mut entries = Vec::new();
        for entry in if_found(disk.read_dir(&self.root.join(folder)))?.unwrap_or_default() {
            let key = format!("{folder}/{}", entry.name);
            // Files of the user are not opened, because they may be unreadable, or pipes.
            let is_numbered = entry.name.bytes().take_while(u8::is_ascii_digit).count() >= 10;
            if is_numbered
                && !entry.is_dir
                && key.as_str() > after
                && let Some(file) = if_found(disk.open(&self.root.join(&key), OpenMode::Read))?
            {
                entries.push(Entry { key, size: file.len()? });
            }
        }
        Ok(entries)
    }
}

fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
