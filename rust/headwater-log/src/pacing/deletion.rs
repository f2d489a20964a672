//! Frees the disk space of deleted segments in steps.
//!
//! A file system frees all blocks of a file at once, when its last name and handle are gone. That can occupy the disk
//! for most of a second per gigabyte. So a segment stays open while its name is removed, and is then truncated step by
//! step. This needs no recovery: the system frees a file without a name when the process ends.
//!
//! A file is truncated only if its deletion is durable and nothing else can read it. One that a reader keeps open, or
//! that has a hard link, is just closed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_env::{Disk, DiskFile, OpenMode, is_held};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::{HELD_RETRY, PAUSE_MAX, Pacer};
use crate::context::Context;
use crate::descriptors::FileKind;
use crate::folder::Contents;
use crate::replacement::ignore_missing;
use crate::segment::Segment;

/// The bytes that one step frees. Files are cut at multiples of it, which are also boundaries of huge pages. A cut inside
/// a page would zero the rest of it, even while `sendfile` still has that page in a socket's buffer.
const STEP_BYTES: u64 = 2 << 20;
/// How many deleted segments are kept open. Further ones are freed at once.
pub(super) const HELD_FILES_MAX: usize = 256;
/// How long after a deletion its files wait for readers to close them.
const READER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The open log files of segments that are being deleted. Dropping this only closes them.
pub(crate) struct HeldSegments(Vec<(Arc<Pacer>, DiskFile, OwnedSemaphorePermit)>);

impl HeldSegments {
    /// Opens the segments that should be freed in steps. Call this before their names are removed. Blocking.
    pub(crate) fn open(context: &Context, segments: &[Arc<Segment>]) -> HeldSegments {
        let hold = |segment: &Arc<Segment>| {
            let pacer = context.pacer()?;
            if segment.size() <= STEP_BYTES || !pacer.is_pacing() {
                return None;
            }
            let permit = Arc::clone(&pacer.held_files).try_acquire_owned().ok()?;
            let file = context.env.disk().open(&segment.path(FileKind::Log), OpenMode::ReadWrite).ok()?;
            (!file.is_scarce()).then_some((pacer, file, permit))
        };
        HeldSegments(segments.iter().filter_map(hold).collect())
    }

    /// Frees the files in the background. The removal of their names must be durable, or a power failure could bring
    /// back a truncated segment.
    pub(crate) fn free(self) {
        for (pacer, file, permit) in self.0 {
            pacer.start(Deletion { file: Some(file), _permit: Some(permit), ..Deletion::default() });
        }
    }
}

impl Pacer {
    /// Deletes the log in a folder that was durably renamed, and then the folder if it is empty. If a crash interrupts
    /// this, the next start continues.
    pub(crate) fn remove_folder(self: &Arc<Self>, folder: PathBuf) {
        self.start(Deletion { folder: Some(folder), ..Deletion::default() });
    }

    /// Waits for the deletions that are running or waiting for their turn.
    pub(crate) async fn finish_deletions(&self) {
        drop(self.deleting.lock().await);
    }

    fn start(self: &Arc<Self>, mut deletion: Deletion) {
        let pacer = Arc::clone(self);
        let wait_until = self.context.env.now() + READER_WAIT_MAX;
        self.context.env.spawn("log-delete", async move {
            let turn = pacer.deleting.lock().await;
            while deletion.file.is_some() || deletion.folder.is_some() {
                let own_pacer = Arc::clone(&pacer);
                let step = move || {
                    let pause = deletion.step(&own_pacer, wait_until);
                    (pause, deletion)
                };
                let pause;
                (pause, deletion) = pacer.context.env.blocking(step).await;
                if !pause.is_zero() {
                    sleep(pause).await;
                }
            }
            drop(turn);
            if let Some(folder) = deletion.held_folder {
                sleep(HELD_RETRY).await;
                if !pacer.is_stopped.load(Ordering::Relaxed) {
                    pacer.remove_folder(folder);
                }
            }
        });
    }
}

/// What is left of a deleted segment or folder.
#[derive(Default)]
struct Deletion {
    /// The file that is being freed, whose name is already removed.
    file: Option<DiskFile>,
    folder: Option<PathBuf>,
    /// The remaining files of the folder, once it has been listed.
    paths: Option<Vec<PathBuf>>,
    /// The folder, if another program holds one of its files.
    held_folder: Option<PathBuf>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Deletion {
    /// Does one step, or all that is left if work is not paced. Returns the pause after it. Blocking.
    fn step(&mut self, pacer: &Pacer, wait_until: Instant) -> Duration {
        // Other deletions wait for this one, so it does not wait for held files.
        let disk = &pacer.context.env.disk().with_patience(Duration::ZERO);
        let started = pacer.context.env.now();
        if !pacer.is_pacing() {
            self.finish(disk);
            return Duration::ZERO;
        }
        let freed = match self.file.take() {
            Some(file) if file.is_last_reference() => self.shorten(file),
            Some(file) if started < wait_until => {
                self.file = Some(file);
                return PAUSE_MAX;
            }
            Some(file) => file.len(),
            None => self.remove_files(disk),
        };
        let bytes = freed.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot free disk space in steps");
            self.finish(disk);
            0
        });
        pacer.pause_after(bytes, started)
    }

    /// Frees the end of a file, and returns the number of bytes.
    fn shorten(&mut self, file: DiskFile) -> io::Result<u64> {
        let length = file.len()?;
        let kept = length.saturating_sub(1) / STEP_BYTES * STEP_BYTES;
        if kept > 0 {
            file.set_len(kept)?;
            self.file = Some(file);
        }
        Ok(length - kept)
    }

    /// Removes small files of the folder, up to the next large one. Returns the number of freed bytes.
    fn remove_files(&mut self, disk: &Disk) -> io::Result<u64> {
        if let (Some(folder), None) = (&self.folder, &self.paths) {
            self.paths = Some(Contents::list(disk, folder)?.own);
        }
        let mut freed = 0;
        while freed < STEP_BYTES && self.file.is_none() {
            let Some(path) = self.paths.as_mut().and_then(Vec::pop) else {
                self.finish(disk);
                break;
            };
            let file = disk.open(&path, OpenMode::ReadWrite)?;
            disk.remove_file(&path)?;
            match file.len()? {
                length @ ..=STEP_BYTES => freed += length,
                _ => self.file = Some(file),
            }
        }
        Ok(freed)
    }

    /// Frees all that is left at once.
    fn finish(&mut self, disk: &Disk) {
        self.file = None;
        let Some(folder) = self.folder.take() else { return };
        match ignore_missing(remove_log(disk, &folder)) {
            Ok(()) => {}
            Err(error) if is_held(&error) => self.held_folder = Some(folder),
            Err(error) => {
                tracing::warn!(folder = %folder.display(), %error, "failed to remove folder of deleted partition, retrying at the next start");
            }
        }
    }
}

/// Removes the files of a log, and their folder unless it has others.
fn remove_log(disk: &Disk, folder: &Path) -> io::Result<()> {
    let contents = Contents::list(disk, folder)?;
    for path in &contents.own {
        ignore_missing(disk.remove_file(path))?;
    }
    if contents.has_others {
        return Ok(());
    }
    match disk.remove_dir(folder) {
        // The folder is a link to another disk.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => disk.remove_file(folder),
        // On Windows, a removed file stays in its folder until it is closed.
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
            Err(io::Error::new(io::ErrorKind::ResourceBusy, error))
        }
        outcome => outcome,
    }
}
