//! The metadata log: a single sequence of frames that hold entries, votes and marks (the commit, truncation and purge
//! positions). Callers write the frames, and a task syncs them.
//!
//! Writing to the page cache is cheap and happens in the caller, so appended entries can be read at once, and frames
//! are in the order of the calls. The flusher does the syncs: all callers that wait during a sync share the next one.
//! Disk space is preallocated by filling files with zeros. A full disk is therefore noticed before openraft gets an
//! entry (`reserve`), when rejecting it has no consequences.
//!
//! After a failed write or sync, nothing more is written until the directory is opened again, because the state of the
//! disk is unknown.

use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_env::{DirLock, Disk, DiskFile, Env, crashsafe, is_held, is_temporary};
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::frame::{Frame, Framed, decode_frame, encode_frame};
use super::scan::{Content, create_segment, read_log};
use super::timeouts::ElectionPause;
use super::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig};
use crate::error::OpenError;
use crate::records::Encoder;

/// Files are preallocated in steps of this size.
const ALLOCATION_STEP: u64 = 256 << 10;
/// Preallocated space that entries may not use, reserved for votes and marks.
pub(super) const ALLOCATION_RESERVE: u64 = 16 << 10;
/// A purge starts a new segment when the current one has at least this many bytes.
const ROLL_SIZE_MIN: u64 = 64 << 10;
/// Size of the cache of recent entries: openraft nearly always applies entries that were just appended.
const CACHE_BYTES_MAX: usize = 1 << 20;

pub(super) type Flushed = IOFlushed<TypeConfig>;

/// The position of an entry in the files.
#[derive(Debug)]
pub(super) struct Slot {
    term: u64,
    pub(super) size: usize,
    position: u64,
    /// `None` once the log is closed.
    file: Option<Arc<DiskFile>>,
    cached: Option<RaftEntry>,
}

impl Slot {
    pub(super) fn on_disk(framed: &Framed, file: Arc<DiskFile>, position: u64) -> Slot {
        let term = match &framed.frame {
            Frame::Entry(entry) => entry.log_id.leader_id.term,
            _ => 0,
        };
        Slot { term, size: framed.size, position, file: Some(file), cached: None }
    }
}

struct State {
    content: Content,
    /// `synced_sequence < next_sequence`: frames up to here are on stable storage.
    synced_sequence: u64,
    /// Called, in order, when all frames written before them are synced.
    waiting: Vec<Flushed>,
    /// Index of the first entry that may be cached, and the size of all cached entries.
    cached_from: u64,
    cached_bytes: usize,
    failed: Option<String>,
    syncs: u64,
    lock: Option<DirLock>,
}

/// The log of one metadata directory. Clones share it.
#[derive(Clone)]
pub(super) struct Wal {
    shared: Arc<Shared>,
}

struct Shared {
    env: Env,
    directory: PathBuf,
    state: Mutex<State>,
    dirty: Notify,
    election_pause: ElectionPause,
}

/// Statistics of a log.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalStatus {
    pub(super) last: Option<RaftLogId>,
    pub(super) purged: Option<RaftLogId>,
    pub(super) term: u64,
    /// Number and total size of the entries that are not purged.
    pub(super) live_entries: u64,
    pub(super) live_bytes: u64,
    pub(super) file_bytes: u64,
    pub(super) syncs: u64,
}

/// Opens the log in `directory`, and creates it if there is none. Blocking.
pub(super) fn open(env: &Env, directory: PathBuf, lock: DirLock) -> Result<Wal, OpenError> {
    let disk = env.disk();
    let mut content = read_log(disk, &directory)?;
    if content.segments.is_empty() {
        let segment = create_segment(disk, &directory, 1, &[], 1)
            .map_err(|source| super::scan::io_error("create the log in", &directory, source))?;
        content.segments.push_back(segment);
        content.next_sequence = 1;
    }
    let state = State {
        synced_sequence: content.next_sequence - 1,
        cached_from: content.first_index + content.slots.len() as u64,
        content,
        waiting: Vec::new(),
        cached_bytes: 0,
        failed: None,
        syncs: 0,
        lock: Some(lock),
    };
    let shared = Shared {
        env: env.clone(),
        directory,
        state: Mutex::new(state),
        dirty: Notify::new(),
        election_pause: ElectionPause::new(env),
    };
    Ok(Wal { shared: Arc::new(shared) })
}

impl Wal {
    /// Starts the flusher. It ends, and closes the log, when `stop` is signalled.
    pub(super) fn start(&self, stop: CancellationToken) {
        let wal = self.clone();
        self.shared.env.spawn("metadata-flusher", async move {
            wal.flush_until(stop).await;
            wal.close().await;
        });
    }

    /// Returns the pause that follows each vote in this log.
    pub(super) fn election_pause(&self) -> &ElectionPause {
        &self.shared.election_pause
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Appends frames. `flushed` is called when they are on stable storage, or when that has failed.
    pub(super) fn write(&self, frames: Vec<Frame>, flushed: Flushed) -> io::Result<()> {
        {
            let mut state = self.state();
            state.write(frames)?;
            state.waiting.push(flushed);
        }
        self.shared.dirty.notify_one();
        Ok(())
    }

    /// Appends a frame and waits until it is on stable storage.
    pub(super) async fn write_durably(&self, frame: Frame) -> io::Result<()> {
        let (sender, receiver) = TypeConfig::oneshot();
        self.write(vec![frame], IOFlushed::signal(sender))?;
        receiver.await.map_err(|_| io::Error::other("the metadata log is closed"))?
    }

    /// Appends a frame that is synced together with the next one that must be durable.
    pub(super) fn write_lazily(&self, frame: Frame) -> io::Result<()> {
        self.state().write(vec![frame])
    }

    /// Preallocates disk space for entries of `size` bytes.
    pub(super) fn reserve(&self, size: usize) -> io::Result<()> {
        let mut state = self.state();
        state.check()?;
        state.allocate(size as u64 + ALLOCATION_RESERVE)
    }

    /// Returns the existing entries in `range`.
    pub(super) fn read(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<RaftEntry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let locations: Vec<EntryLocation> = self.state().locations(start, end);
        locations.into_iter().map(EntryLocation::read).collect()
    }

    pub(super) fn vote(&self) -> Option<RaftVote> {
        self.state().content.vote
    }

    pub(super) fn committed(&self) -> Option<RaftLogId> {
        self.state().content.committed
    }

    pub(super) fn status(&self) -> WalStatus {
        let state = self.state();
        let content = &state.content;
        let last = content.slots.back().map(|slot| {
            super::types::log_id(slot.term, content.first_index + content.slots.len() as u64 - 1)
        });
        WalStatus {
            last: last.or(content.purged),
            purged: content.purged,
            term: content.vote.map_or(0, |vote| vote.leader_id.term),
            live_entries: content.slots.len() as u64,
            live_bytes: content.live_bytes,
            file_bytes: content.segments.iter().map(|segment| segment.allocated).sum(),
            syncs: state.syncs,
        }
    }

    /// Returns the first index of the log's tail: its newest entries, at most `entries_max` with `bytes_max` in total.
    pub(super) fn tail_start(&self, entries_max: u64, bytes_max: u64) -> u64 {
        let state = self.state();
        let mut bytes = 0;
        let newest =
            state.content.slots.iter().rev().take(usize::try_from(entries_max).unwrap_or(usize::MAX));
        let mut tail_length = 0;
        for slot in newest {
            bytes += slot.size as u64;
            if bytes > bytes_max {
                break;
            }
            tail_length += 1;
        }
        state.content.first_index + (state.content.slots.len() - tail_length) as u64
    }

    /// Deletes the entries up to `upto`, and segments without live entries.
    pub(super) async fn purge(&self, upto: RaftLogId) -> io::Result<()> {
        self.write_durably(Frame::Purged(upto)).await?;
        let wal = self.clone();
        // Appends wait for this; it is rare and takes a few milliseconds.
        let recycle = move || {
            let mut state = wal.state();
            let recycled = state.recycle(wal.shared.env.disk(), &wal.shared.directory);
            if let Err(error) = &recycled {
                state.failed.get_or_insert_with(|| format!("a purge failed: {error}"));
            }
            recycled
        };
        self.shared.env.blocking(recycle).await
    }

    /// Syncs the remaining frames and releases the directory. Later writes fail.
    pub(super) async fn close(&self) {
        let wal = self.clone();
        self.shared
            .env
            .blocking(move || {
                let mut state = wal.state();
                if state.failed.is_none() {
                    // Only marks can still be unsynced, and they can be restored from the entries.
                    if let Some(segment) = state.content.segments.back() {
                        let _ = segment.file.sync();
                    }
                    state.failed = Some("it is closed".into());
                }
                state.waiting.clear();
                // Windows could not move or delete the directory while a handle of the log keeps its files open.
                state.content.segments.clear();
                for slot in &mut state.content.slots {
                    slot.file = None;
                }
                state.lock = None;
            })
            .await;
    }

    async fn flush_until(&self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.shared.dirty.notified() => {}
            }
            self.flush().await;
        }
    }

    /// Syncs once and notifies all callers that were waiting when it started.
    async fn flush(&self) {
        let (file, upto, waiting) = {
            let mut state = self.state();
            let waiting = std::mem::take(&mut state.waiting);
            if waiting.is_empty() {
                return;
            }
            let Some(segment) = state.content.segments.back() else { return };
            (segment.file.clone(), state.content.next_sequence - 1, waiting)
        };
        let synced = self.shared.env.blocking(move || file.sync()).await;
        // After a failed sync, a later one can succeed although frames were lost.
        let result = synced.and_then(|()| self.state().check());
        {
            let mut state = self.state();
            match &result {
                Ok(()) => {
                    state.synced_sequence = state.synced_sequence.max(upto);
                    state.syncs += 1;
                }
                Err(error) => {
                    state.failed.get_or_insert_with(|| format!("a sync failed: {error}"));
                }
            }
        }
        for flushed in waiting {
            flushed.io_completed(match &result {
                Ok(()) => Ok(()),
                Err(error) => {
                    Err(io::Error::new(error.kind(), format!("cannot sync the metadata log: {error}")))
                }
            });
        }
    }
}

/// An entry, or its position.
enum EntryLocation {
    Cached(RaftEntry),
    OnDisk { file: Option<Arc<DiskFile>>, position: u64, size: usize },
}

impl EntryLocation {
    fn read(self) -> io::Result<RaftEntry> {
        let (file, position, size) = match self {
            EntryLocation::Cached(entry) => return Ok(entry),
            EntryLocation::OnDisk { file, position, size } => (file, position, size),
        };
        let mut bytes = vec![0; size];
        file.ok_or_else(|| io::Error::other("the metadata log is closed"))?
            .read_exact_at(&mut bytes, position)?;
        match decode_frame(&bytes).map(|framed| framed.frame) {
            Ok(Frame::Entry(entry)) => Ok(entry),
            other => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the metadata log has changed at byte {position}: {other:?}"),
            )),
        }
    }
}

impl State {
    fn check(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(format!("the metadata log takes no more: {reason}"))),
        }
    }

    fn write(&mut self, frames: Vec<Frame>) -> io::Result<()> {
        self.check()?;
        debug_assert!(self.synced_sequence < self.content.next_sequence, "only written frames can be synced");
        let mut encoder = Encoder::new();
        let mut ends = Vec::with_capacity(frames.len());
        for (frame, sequence) in frames.iter().zip(self.content.next_sequence..) {
            encode_frame(&mut encoder, frame, sequence, self.synced_sequence);
            ends.push(encoder.len());
        }
        let bytes = encoder.into_bytes();
        let (file, start) = match self.write_at_end(&bytes) {
            Ok(written) => written,
            Err(error) => {
                self.failed = Some(format!("a write failed: {error}"));
                return Err(error);
            }
        };
        let mut from = 0;
        for (frame, to) in frames.into_iter().zip(ends) {
            self.take(frame, &file, start + from as u64, to - from)?;
            from = to;
        }
        if let Some(segment) = self.content.segments.back_mut() {
            segment.end += bytes.len() as u64;
            debug_assert!(segment.end <= segment.allocated, "frames are written into preallocated space");
        }
        Ok(())
    }

    /// Writes `bytes` after the last frame. Returns the file and their position in it.
    fn write_at_end(&mut self, bytes: &[u8]) -> io::Result<(Arc<DiskFile>, u64)> {
        self.allocate(bytes.len() as u64)?;
        let Some(segment) = self.content.segments.back() else {
            return Err(io::Error::other("the metadata log has no file"));
        };
        segment.file.write_all_at(bytes, segment.end)?;
        Ok((segment.file.clone(), segment.end))
    }

    fn take(&mut self, frame: Frame, file: &Arc<DiskFile>, position: u64, size: usize) -> io::Result<()> {
        let file = Some(file.clone());
        let slot = || match &frame {
            Frame::Entry(entry) => {
                Slot { term: entry.log_id.leader_id.term, size, position, file, cached: Some(entry.clone()) }
            }
            _ => Slot { term: 0, size, position, file, cached: None },
        };
        if let Err(reason) = self.content.replay(&frame, slot) {
            self.failed = Some(reason.clone());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        self.content.next_sequence += 1;
        if let Frame::Entry(entry) = &frame {
            if let Some(segment) = self.content.segments.back_mut() {
                segment.last_index = segment.last_index.max(Some(entry.log_id.index));
            }
            self.cached_bytes += size;
        }
        self.trim_cache();
        Ok(())
    }

    /// Removes the oldest entries from the cache. Entries that were truncated or purged meanwhile are counted until the
    /// next call, so the cache can only be smaller than allowed.
    fn trim_cache(&mut self) {
        let end = self.content.first_index + self.content.slots.len() as u64;
        self.cached_from = self.cached_from.max(self.content.first_index).min(end);
        while self.cached_bytes > CACHE_BYTES_MAX && self.cached_from < end {
            let slot = &mut self.content.slots[(self.cached_from - self.content.first_index) as usize];
            if slot.cached.take().is_some() {
                self.cached_bytes = self.cached_bytes.saturating_sub(slot.size);
            }
            self.cached_from += 1;
        }
        if self.cached_from == end {
            self.cached_bytes = 0;
        }
    }

    /// Fills the file with zeros so that there is space for `size` more bytes.
    fn allocate(&mut self, size: u64) -> io::Result<()> {
        let Some(segment) = self.content.segments.back_mut() else { return Ok(()) };
        let needed = segment.end + size;
        if needed <= segment.allocated {
            return Ok(());
        }
        let target = needed.next_multiple_of(ALLOCATION_STEP);
        let zeros = vec![0; (target - segment.allocated) as usize];
        segment.file.write_all_at(&zeros, segment.allocated)?;
        segment.allocated = target;
        Ok(())
    }

    fn locations(&self, start: u64, end: u64) -> Vec<EntryLocation> {
        let first = self.content.first_index;
        let count = self.content.slots.len() as u64;
        let from = start.clamp(first, first + count) - first;
        let to = end.clamp(first + from, first + count) - first;
        self.content
            .slots
            .range(from as usize..to as usize)
            .map(|slot| match &slot.cached {
                Some(entry) => EntryLocation::Cached(entry.clone()),
                None => EntryLocation::OnDisk {
                    file: slot.file.clone(),
                    position: slot.position,
                    size: slot.size,
                },
            })
            .collect()
    }

    /// Starts a new segment if the current one is long enough, and removes segments without live entries.
    fn recycle(&mut self, disk: &Disk, directory: &std::path::Path) -> io::Result<()> {
        self.check()?;
        let Some(current) = self.content.segments.back_mut() else { return Ok(()) };
        if current.end < ROLL_SIZE_MIN {
            return Ok(());
        }
        // Sync the old segment completely before the new one is created: recovery relies on that order.
        current.file.sync()?;
        self.synced_sequence = self.content.next_sequence - 1;
        let number = current.number + 1;
        let mut marks = Vec::new();
        marks.extend(self.content.vote.map(Frame::Vote));
        marks.extend(self.content.purged.map(Frame::Purged));
        marks.push(Frame::Committed(self.content.committed));
        let created = create_segment(disk, directory, number, &marks, self.content.next_sequence);
        let segment = match created {
            Ok(segment) => segment,
            // The current segment stays in use, and the next purge tries again.
            Err(error) if is_temporary(&error) => {
                tracing::warn!(%error, "cannot create a new segment of the metadata log");
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.content.segments.push_back(segment);
        self.content.next_sequence += marks.len() as u64;
        self.synced_sequence = self.content.next_sequence - 1;
        let purged = self.content.purged.map(|purged| purged.index);
        while let Some(oldest) = self.content.segments.front()
            && oldest.number != number
            && oldest.last_index <= purged
        {
            match crashsafe::remove_file_durably(disk, &oldest.path) {
                // It is removed after the next segment.
                Err(error) if is_held(&error) => break,
                removed => removed?,
            }
            self.content.segments.pop_front();
        }
        Ok(())
    }
}
