//! The disk reserve: space that new records may not use, because freeing space needs some.
//!
//! ```text
//!   free space, including the spare file
//!   0 ─────────┬──────────────────────┬────────────────┬─────────────────────►
//!    deletion, │ + commits, markers,  │ + followers    │ + producers
//!    metadata  │   compaction         │                └ the reserve
//! ```
//!
//! Followers get more than producers, because the disks of a cluster often fill up together. Records that only the
//! leader has are not committed, and retention could not delete their segment.
//!
//! Other programs ignore these limits. So a part of the reserve is the *spare file*, which shrinks when the disk has no
//! other room. It shrinks in steps, because a program that keeps writing takes whatever is released.
//!
//! Shortly before it must reject producers, the reserve asks retention for room, so that they need not wait for its next
//! check.
//!
//! The reserve does not grow with the disk, so a large disk that is nearly full stays usable.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_env::sync::Mutex;
use headwater_env::{DiskSpace, Env, OpenMode};
use tokio::sync::Notify;
use tokio::time::Instant;

const SPARE_FILE: &str = "headwater-spare-space";
/// The reserve without the room for compaction.
const BASE_BYTES_MAX: u64 = 64 << 20;
/// The base and the room for compaction each take at most the size of the disk divided by this.
const DISK_DIVISOR: u64 = 8;
const SPARE_BYTES_MAX: u64 = 8 << 20;
/// The bytes that one shrinking of the spare file makes usable. The metadata log grows by half of this at a time.
const STEP_BYTES: u64 = 512 << 10;
/// How long writers rely on a measurement.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(1);
/// Writers measure again after using their room divided by this, because indexes and partial blocks are not counted.
const ROOM_DIVISOR: u64 = 8;

/// The longest time between two retention checks while the disk is full, or writers are about to fill it.
pub(crate) const FULL_RETENTION_INTERVAL: Duration = Duration::from_secs(5);

/// Who needs disk space. Later variants may use more of the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// New records of a client.
    Producer,
    /// Records that their leader has accepted.
    Follower,
    /// Coordinators, transaction markers and compaction.
    Internal,
}

/// How much a data directory can still take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// What producers can still write; `u64::MAX` if the file system reports no size.
    pub left_bytes: u64,
    /// The size of the file system; 0 if it reports none.
    pub total_bytes: u64,
}

/// This much free space is not low, even if other programs have filled a large disk.
const AMPLE_BYTES: u64 = 2 << 30;

impl Space {
    /// Returns whether the records of producers are rejected.
    pub fn is_full(self) -> bool {
        self.left_bytes == 0
    }

    /// Returns whether less than a tenth of the disk is left. On a large disk, 2 GiB are enough.
    pub fn is_low(self) -> bool {
        self.left_bytes < AMPLE_BYTES.min(self.total_bytes / 10)
    }
}

/// The last measurement, and what has changed since.
#[derive(Clone, Copy, Default)]
struct Usage {
    /// `None` if the file system reports no size. Writes then continue until they fail.
    disk: Option<DiskSpace>,
    measured_at: Option<Instant>,
    claimed_bytes: u64,
    spare_bytes: u64,
    compaction_bytes: u64,
    /// After retention was asked for room: until when, and for how many more bytes of records, it is not asked again.
    /// Some file systems take seconds to show freed space, and more would be deleted meanwhile.
    asked: Option<(Instant, u64)>,
}

impl Usage {
    fn total(&self) -> u64 {
        self.disk.map_or(0, |disk| disk.total)
    }

    fn usable(&self) -> u64 {
        self.disk.map_or(u64::MAX, |disk| disk.usable.saturating_sub(self.claimed_bytes))
    }

    fn base(&self) -> u64 {
        BASE_BYTES_MAX.min(self.total() / DISK_DIVISOR)
    }

    fn spare_target(&self) -> u64 {
        // An unlimited disk cannot fill up.
        if self.total() == u64::MAX { 0 } else { SPARE_BYTES_MAX.min(self.base() / 4) }
    }

    /// Returns how much space `writer` must leave to others.
    fn floor(&self, writer: Writer) -> u64 {
        let reserve = self.base() + self.compaction_bytes.min(self.total() / DISK_DIVISOR);
        match writer {
            Writer::Producer => reserve,
            Writer::Follower => reserve - self.base() / 4,
            Writer::Internal => self.spare_target() / 2,
        }
    }

    fn room(&self, writer: Writer) -> u64 {
        self.usable().saturating_add(self.spare_bytes).saturating_sub(self.floor(writer))
    }

    /// Returns how much retention should free because producers are about to be rejected; otherwise 0.
    fn shortage(&self) -> u64 {
        let room = self.room(Writer::Producer);
        if room < self.base() / 2 { self.base() - room } else { 0 }
    }

    /// Returns whether `writer` may write `bytes`. It may if it has any room left, even if this write then exceeds that
    /// room. Otherwise a disk could stay full for large batches, but not for small ones.
    fn admits(&self, writer: Writer, bytes: u64) -> bool {
        self.room(writer) > 0 && self.room(Writer::Internal) >= bytes
    }
}

/// The reserve of one data directory.
pub(crate) struct Reserve {
    env: Env,
    directory: PathBuf,
    /// Never held during I/O.
    usage: Mutex<Usage>,
    /// Held while the length of the spare file changes.
    resizing: Mutex<()>,
    /// Notified when there is no room for producers.
    pub(crate) found_full: Notify,
    /// Notified when records arrive while the disk is almost full.
    pub(crate) needs_room: Notify,
}

impl Reserve {
    /// Opens the reserve of a locked directory, and makes room for the files that a start writes.
    pub(crate) fn open(env: Env, directory: &Path) -> Reserve {
        let spare = env.disk().open(&directory.join(SPARE_FILE), OpenMode::Read);
        let spare_bytes = spare.and_then(|file| file.len()).unwrap_or(0);
        let reserve = Reserve {
            env,
            directory: directory.to_owned(),
            usage: Mutex::new(Usage { spare_bytes, ..Usage::default() }),
            resizing: Mutex::default(),
            found_full: Notify::new(),
            needs_room: Notify::new(),
        };
        reserve.release(STEP_BYTES.max(spare_bytes / 4), 0);
        reserve
    }

    pub(crate) fn space(&self) -> Space {
        let usage = self.usage.lock();
        Space { left_bytes: usage.room(Writer::Producer), total_bytes: usage.total() }
    }

    pub(crate) fn measure_space(&self) -> Space {
        self.measure();
        self.space()
    }

    /// Sets the size of the largest segment that compaction may have to copy.
    pub(crate) fn set_compaction_bytes(&self, bytes: u64) {
        let mut usage = self.usage.lock();
        usage.compaction_bytes = bytes;
        self.notify_if_full(&usage);
    }

    fn measure(&self) -> Usage {
        let disk = self.env.disk().space(&self.directory).ok();
        let disk = disk.filter(|disk| disk.total > 0);
        let mut usage = self.usage.lock();
        *usage = Usage { disk, measured_at: Some(self.env.now()), claimed_bytes: 0, ..*usage };
        self.notify_if_full(&usage);
        *usage
    }

    fn notify_if_full(&self, usage: &Usage) {
        if usage.room(Writer::Producer) == 0 {
            self.found_full.notify_one();
        }
    }

    /// Asks retention for room if there is a shortage, unless it was just asked.
    fn ask_for_room(&self, now: Instant) {
        let mut usage = self.usage.lock();
        let was_just_asked = usage.asked.is_some_and(|(until, bytes)| now < until && bytes > 0);
        if usage.shortage() > 0 && !was_just_asked {
            usage.asked = Some((now + FULL_RETENTION_INTERVAL, u64::MAX));
            self.needs_room.notify_one();
        }
    }

    /// Returns how many bytes retention should free for new records. Blocking.
    pub(crate) fn measure_shortage(&self) -> u64 {
        self.measure().shortage()
    }

    /// Notes how many bytes retention has freed after it was asked for room.
    pub(crate) fn note_freed(&self, bytes: u64) {
        let mut usage = self.usage.lock();
        let lasts_for = if bytes == 0 { u64::MAX } else { bytes.min(usage.base() / 2) };
        usage.asked = Some((self.env.now() + FULL_RETENTION_INTERVAL, lasts_for));
    }

    fn count(&self, usage: &mut Usage, bytes: u64) {
        usage.claimed_bytes += bytes;
        if let Some((_, left)) = &mut usage.asked {
            *left = left.saturating_sub(bytes);
        }
        self.notify_if_full(usage);
    }

    /// Counts bytes that are about to be written, or rejects them. The free space is always measured again before a
    /// write is rejected.
    pub(crate) fn claim(&self, writer: Writer, bytes: u64) -> io::Result<()> {
        let now = self.env.now();
        {
            let mut usage = self.usage.lock();
            let is_recent = usage.measured_at.is_some_and(|at| now < at + MEASUREMENT_AGE_MAX);
            let unmeasured_max = usage.room(writer).min(usage.usable()) / ROOM_DIVISOR;
            if is_recent && usage.claimed_bytes + bytes < unmeasured_max {
                self.count(&mut usage, bytes);
                return Ok(());
            }
        }
        let usage = self.measure();
        if writer != Writer::Internal {
            self.ask_for_room(now);
        }
        if !usage.admits(writer, bytes) {
            let message = format!(
                "the last {} MB of the disk are reserved for deletion, compaction, commits and metadata; free some \
                 space, delete a topic, or lower `retention.ms`",
                usage.floor(Writer::Producer).div_ceil(1_000_000)
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        if usage.usable() < bytes + STEP_BYTES / 2 {
            self.release(bytes + STEP_BYTES, usage.floor(Writer::Internal));
        }
        self.count(&mut self.usage.lock(), bytes);
        Ok(())
    }

    /// Makes room for a deletion or for metadata, which may use the whole spare file.
    pub(crate) fn make_room(&self) {
        self.release(STEP_BYTES, 0);
    }

    /// Makes room for the next attempt of any other write that has failed.
    pub(crate) fn make_room_for_retry(&self) {
        let kept = self.usage.lock().floor(Writer::Internal);
        self.release(STEP_BYTES, kept);
    }

    /// Shrinks the spare file until `wanted` bytes are usable, but not below `kept`.
    fn release(&self, wanted: u64, kept: u64) {
        let _resizing = self.resizing.lock();
        let usage = self.measure();
        let missing = wanted.saturating_sub(usage.usable());
        let length = usage.spare_bytes.saturating_sub(missing).max(kept);
        if length >= usage.spare_bytes {
            return;
        }
        let file = self.env.disk().open(&self.directory.join(SPARE_FILE), OpenMode::ReadWrite);
        match file.and_then(|file| file.set_len(length)) {
            Ok(()) => self.usage.lock().spare_bytes = length,
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.usage.lock().spare_bytes = 0,
            Err(error) => tracing::warn!(%error, "cannot shrink the spare file"),
        }
        self.measure();
    }

    /// Creates or extends the spare file, as far as there is room. Blocking.
    pub(crate) fn refill(&self) -> io::Result<()> {
        let disk = self.env.disk();
        let path = self.directory.join(SPARE_FILE);
        if !disk.exists(&path)? {
            self.usage.lock().spare_bytes = 0;
        }
        let mut written = None;
        for _ in 0..SPARE_BYTES_MAX / STEP_BYTES {
            let _resizing = self.resizing.lock();
            let usage = self.measure();
            let step = usage.spare_target().saturating_sub(usage.spare_bytes).min(STEP_BYTES);
            if step == 0 || usage.usable() < usage.base() / 2 {
                break;
            }
            // Write random bytes, because zeros would take no space on a file system that compresses.
            let mut bytes = vec![0; step as usize];
            self.env.fill_random(&mut bytes);
            let file = written.insert(disk.open(&path, OpenMode::Create)?);
            file.write_all_at(&bytes, usage.spare_bytes)?;
            let mut usage = self.usage.lock();
            usage.spare_bytes += step;
            usage.claimed_bytes += step;
        }
        written.map_or(Ok(()), |file| file.sync())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_fits_small_and_large_disks() {
        // Total, usable, the largest compacted segment, and what producers get; in MiB.
        for sizes in [
            [16, 16, 0, 14],
            [64, 40, 30, 24],
            [2_000_000, 300, 0, 236],
            [2_000_000, 2000, 1024, 912],
            [2_000_000, 64, 0, 0],
        ] {
            let [total, usable, compaction_bytes, left] = sizes.map(|size: u64| size << 20);
            let usage =
                Usage { disk: Some(DiskSpace { total, usable }), compaction_bytes, ..Usage::default() };
            assert_eq!(usage.room(Writer::Producer), left, "{sizes:?}");
            assert!(usage.admits(Writer::Follower, 1 << 20) && !usage.admits(Writer::Internal, usable));
        }
    }
}
