//! Appending as leader and as follower, and rolling to a new segment.
//!
//! Headers are parsed and LogAppendTime is set before the lock is taken, since this computes CRCs. The sequence check,
//! the offset assignment, the write and the index update happen under the lock. After a failed write the file is
//! truncated to its old size; if that fails too, the directory goes offline.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_record::control::EndTransactionMarker;
use headwater_record::{
    BatchError, BatchHeader, BatchView, DecompressBuffer, NO_TIMESTAMP, TimestampType, batches, patch,
};

use super::{Log, Moved, State};
use crate::config::LogConfig;
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::error::{AppendError, Damage, StorageError};
use crate::producer_state::Checked;
use crate::reserve::Writer;
use crate::segment::{PendingAppend, Segment};
use crate::segment_range::FOLLOWER_SPAN_MAX;
use crate::types::{Appended, Origin};

/// Largest decompressed size of a control batch, which has one small record.
const CONTROL_BATCH_SIZE_MAX: usize = 64 << 10;

/// Totals over the batches of an append, computed before the lock is taken.
struct Summary {
    records: i64,
    max_timestamp: i64,
    batch_count: u64,
}

impl Log {
    /// Checks that `writer` may add this many bytes to the disk, and counts them. Call this before an append.
    ///
    /// # Errors
    /// [`StorageError::Temporary`] if the remaining space is reserved for others.
    pub fn claim_space(&self, writer: Writer, bytes: usize) -> Result<(), StorageError> {
        let Some(reserve) = &self.0.context.reserve else { return Ok(()) };
        reserve.claim(writer, bytes as u64).map_err(|error| StorageError::Temporary {
            path: self.folder().to_owned(),
            error: Arc::new(error),
        })
    }

    /// Appends a producer's or a coordinator's batches, which the caller has validated.
    ///
    /// Writes the base offset and the leader epoch into `batches`, and the timestamp if the topic uses LogAppendTime. A
    /// batch that an idempotent producer sent before is not written again: see [`Appended::duplicate`].
    ///
    /// # Errors
    /// [`AppendError`] if nothing was appended.
    pub fn append_as_leader(
        &self,
        mut batches: impl AsMut<[u8]>,
        leader_epoch: i32,
        origin: Origin,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        let bytes = batches.as_mut();
        self.0.check_open()?;
        let config = self.0.config.load();
        let summary = prepare(bytes, &config, origin, now_ms)?;
        let appended = self.append_checked(bytes, &config, &summary, leader_epoch, origin, now_ms)?;
        if !appended.duplicate {
            self.after_append(summary.batch_count);
        }
        Ok(appended)
    }

    fn append_checked(
        &self,
        bytes: &mut [u8],
        config: &LogConfig,
        summary: &Summary,
        leader_epoch: i32,
        origin: Origin,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        let mut guard = self.0.state();
        let state = &mut *guard;
        self.0.check_open()?;
        if let Some(current_epoch) = state.epochs.latest()
            && leader_epoch < current_epoch
        {
            return Err(AppendError::FencedLeaderEpoch { leader_epoch, current_epoch });
        }
        let published = self.0.published();
        let log_start = published.log_start;
        let first_offset = published.log_end;
        // If a failed write advanced the producer state, the retry would look like a duplicate. So the checks record
        // their changes in a draft, which is committed only after the write succeeds.
        state.draft.clear();
        state.producers.set_now(now_ms);
        if let Some(Checked::Duplicate { first_offset, last_offset, timestamp }) =
            check_producers(state, bytes, first_offset, origin)?
        {
            let log_append_time =
                (config.timestamp_type == TimestampType::LogAppendTime).then_some(timestamp);
            let max_timestamp = timestamp;
            let duplicate = true;
            return Ok(Appended {
                first_offset,
                last_offset,
                max_timestamp,
                log_append_time,
                log_start,
                duplicate,
                is_new_producer: false,
            });
        }
        let last_offset = first_offset + summary.records - 1;
        let pending = PendingAppend {
            size: bytes.len() as u64,
            max_timestamp: summary.max_timestamp,
            last_offset,
            now_ms,
        };
        if state.active.must_roll(config, &pending) || self.is_shortened(&state.active)? {
            self.roll(state, first_offset)?;
        }
        assign(bytes, first_offset, leader_epoch)?;
        self.write(state, bytes)?;
        if state.epochs.assign(leader_epoch, first_offset) {
            state.epochs_dirty = true;
        }
        let active = Arc::clone(&state.active);
        self.index(&active, bytes, config);
        let mut indexes = active.indexes_mut();
        let known = state.producers.count();
        state.producers.commit(&mut state.draft, |entry| indexes.aborted.push(entry));
        let is_new_producer = state.producers.count() > known;
        drop(indexes);
        // Publish last: once readers see the new log end, the bytes and their index entries must be in place.
        self.publish_append(state, bytes.len() as u64, last_offset + 1);
        let log_append_time = (config.timestamp_type == TimestampType::LogAppendTime).then_some(now_ms);
        let max_timestamp = summary.max_timestamp;
        Ok(Appended {
            first_offset,
            last_offset,
            max_timestamp,
            log_append_time,
            log_start,
            duplicate: false,
            is_new_producer,
        })
    }

    /// Appends batches that were fetched from the leader, with their offsets and epochs unchanged. An incomplete batch
    /// at the end of the fetch is ignored.
    ///
    /// # Errors
    /// [`AppendError::Malformed`] for a wrong CRC or if there is no complete batch, and [`AppendError::BelowLogEnd`].
    /// If the fetch fills more than one segment, earlier batches may have been appended.
    pub fn append_as_follower(&self, fetched: &[u8]) -> Result<Appended, AppendError> {
        self.0.check_open()?;
        let mut batch_count = 0;
        let outcome = self.append_groups(fetched, &mut batch_count);
        if batch_count > 0 {
            self.after_append(batch_count);
        }
        let incomplete =
            || BatchError::Incomplete { needed: headwater_record::BATCH_OVERHEAD, available: fetched.len() };
        outcome?.ok_or_else(|| incomplete().into())
    }

    /// Returns whether [`Log::append_as_follower`] may have to flush, because the offsets jump very far.
    pub fn jumps_for(&self, fetched: &[u8]) -> bool {
        let far = self.log_end().saturating_add(FOLLOWER_SPAN_MAX);
        batches(fetched).flatten().any(|view| view.header().base_offset > far)
    }

    /// Appends the batches and adds their number to `batch_count`, even if a later one fails.
    fn append_groups(&self, fetched: &[u8], batch_count: &mut u64) -> Result<Option<Appended>, AppendError> {
        let config = self.0.config.load();
        let mut rest = fetched;
        let mut appended: Option<Appended> = None;
        while !rest.is_empty() {
            let group = group_of(rest, config.segment_bytes as usize)?;
            if group.bytes.is_empty() {
                break;
            }
            let one = self.append_group(&config, &group)?;
            *batch_count += group.batch_count;
            rest = &rest[group.bytes.len()..];
            appended = Some(match appended {
                None => one,
                Some(before) => Appended { first_offset: before.first_offset, ..one },
            });
        }
        Ok(appended)
    }

    fn append_group(&self, config: &LogConfig, group: &Group<'_>) -> Result<Appended, AppendError> {
        let first_offset = group.first_offset;
        let last_offset = group.last_offset;
        if !self.0.state().active.can_hold(last_offset) && first_offset - self.log_end() > FOLLOWER_SPAN_MAX {
            self.jump_to(first_offset)?;
        }
        let mut guard = self.0.state();
        let state = &mut *guard;
        self.0.check_open()?;
        let published = self.0.published();
        if first_offset < published.log_end {
            return Err(AppendError::BelowLogEnd { base_offset: first_offset, log_end: published.log_end });
        }
        let size = group.bytes.len() as u64;
        let now_ms = self.0.context.env.wall_ms();
        let pending = PendingAppend { size, max_timestamp: group.max_timestamp, last_offset, now_ms };
        if state.active.must_roll(config, &pending) || self.is_shortened(&state.active)? {
            self.roll(state, published.log_end)?;
        }
        state.producers.set_now(now_ms);
        self.write(state, group.bytes)?;
        let active = Arc::clone(&state.active);
        self.index(&active, group.bytes, config);
        let mut indexes = active.indexes_mut();
        for view in batches(group.bytes).flatten() {
            let header = view.header();
            if state.epochs.assign(header.partition_leader_epoch, header.base_offset) {
                state.epochs_dirty = true;
            }
            // A control batch that cannot be decoded did not end a transaction on the leader either.
            let marker = marker_of(&view).ok().flatten();
            state.producers.replay(header, marker, |entry| indexes.aborted.push(entry));
        }
        drop(indexes);
        self.publish_append(state, size, last_offset + 1);
        Ok(Appended {
            first_offset,
            last_offset,
            max_timestamp: group.max_timestamp,
            log_append_time: None,
            log_start: published.log_start,
            duplicate: false,
            is_new_producer: false,
        })
    }

    /// Returns whether another program has shortened the file of the active segment, for example by overwriting it with
    /// an older copy, and records that as damage.
    ///
    /// New records must then go to a new segment. In this one they would follow a hole, where recovery ends the log.
    fn is_shortened(&self, active: &Segment) -> Result<bool, StorageError> {
        let length = active.writable_file(&self.0.context)?.len();
        let length = length.map_err(|error| read_failed(&active.path(FileKind::Log), error))?;
        if length >= active.size() {
            return Ok(false);
        }
        let reason = format!("another program has shortened the file, which had {} bytes", active.size());
        let damage = Damage { file: active.path(FileKind::Log), position: length, reason };
        self.0.note_damage(&damage.into(), self.0.generation());
        Ok(true)
    }

    /// Appends bytes to the file of the active segment, or leaves it unchanged.
    fn write(&self, state: &mut State, bytes: &[u8]) -> Result<(), StorageError> {
        let position = state.active.size();
        self.preallocate(state, position..position + bytes.len() as u64)?;
        let context = &self.0.context;
        let active = &state.active;
        let file = active.writable_file(context)?;
        let Err(error) = file.write_all_at(bytes, position) else { return Ok(()) };
        let path = active.path(FileKind::Log);
        match state.preallocation.erase_tail(context, &file, position) {
            Ok(()) => Err(context.write_failed(&path, "write", error)),
            // A partial batch remains at the end and cannot be removed, so nothing may be appended after it.
            Err(cut) => Err(context.health.fail(&path, "truncate", cut)),
        }
    }

    fn index(&self, active: &Segment, bytes: &[u8], config: &LogConfig) {
        let mut indexes = active.indexes_mut();
        let mut position = active.size();
        for view in batches(bytes).flatten() {
            indexes.add_batch(active.base_offset(), position, view.header(), config.index_interval_bytes);
            position += view.header().size() as u64;
        }
    }

    fn publish_append(&self, state: &State, size: u64, log_end: i64) {
        let active_size = state.active.size() + size;
        state.active.note_append(&self.0.context);
        state.active.set_size(active_size);
        self.0.context.counters.appended_bytes.fetch_add(size, Ordering::Relaxed);
        let mut published = self.0.published_mut();
        debug_assert!(log_end > published.log_end, "an append ends at {log_end} in {published:?}");
        published.log_end = log_end;
        published.active_size = active_size;
        published.first_unstable = state.producers.first_unstable();
        drop(published);
        self.0.validate(state);
    }

    fn after_append(&self, batch_count: u64) {
        self.0.flush.unflushed_batches.fetch_add(batch_count, Ordering::Relaxed);
        // Read the configuration again: if flushing was enabled during the append, nothing else would flush the record.
        self.request_flush(&self.config(), batch_count);
        self.0.notify(Moved::LogEnd);
    }

    /// Seals the active segment and creates a new one at `base_offset`.
    pub(super) fn roll(&self, state: &mut State, base_offset: i64) -> Result<(), StorageError> {
        let context = &self.0.context;
        // The directory entry of an earlier segment must be durable first. Otherwise a crash could lose a segment in
        // the middle.
        if state.dir_changes != state.dir_changes_synced {
            context.try_sync_dir(&self.0.folder)?;
            state.dir_changes_synced = state.dir_changes;
        }
        self.trim(state)?;
        state.active.write_indexes(context, true)?;
        let segment = Arc::new(Segment::create(context, &self.0.folder, base_offset)?);
        state.dir_changes += 1;
        state.unsynced.push(Arc::clone(&state.active));
        // The flush writes the snapshot after the sealed segment's indexes: recovery trusts index entries below a
        // snapshot.
        state.unsynced_snapshots.push((base_offset, state.producers.to_snapshot().into()));
        state.snapshot_offset = base_offset;
        state.snapshot_position = 0;
        state.active = Arc::clone(&segment);
        let mut segments = Vec::clone(&self.0.view.segments.load());
        segments.push(segment);
        self.0.view.segments.store(Arc::new(segments));
        let mut published = self.0.published_mut();
        published.active_base = base_offset;
        published.active_size = 0;
        drop(published);
        if !self.0.config.load().flush {
            // Without `headwater.flush`, only sealed segments are flushed, so that the recovery point advances.
            self.0.wake_flusher(self);
        }
        Ok(())
    }

    /// Starts a new segment at `offset` if the fetched offsets jump by more than 2^30, which compaction on the leader
    /// can cause. The new segment is flushed immediately: above the recovery point, recovery would mistake the gap for
    /// a lost tail.
    fn jump_to(&self, offset: i64) -> Result<(), StorageError> {
        self.flush()?;
        {
            let mut state = self.0.state();
            self.roll(&mut state, offset)?;
            let mut published = self.0.published_mut();
            published.log_end = offset;
        }
        self.flush()?;
        self.0.context.persist_offsets()
    }
}

/// Parses and checks the headers, and sets the timestamps if the topic uses LogAppendTime.
fn prepare(
    bytes: &mut [u8],
    config: &LogConfig,
    origin: Origin,
    now_ms: i64,
) -> Result<Summary, AppendError> {
    if bytes.len() as u64 > u64::from(config.segment_bytes) {
        return Err(AppendError::TooLarge { size: bytes.len(), segment_bytes: config.segment_bytes });
    }
    let mut summary = Summary { records: 0, max_timestamp: NO_TIMESTAMP, batch_count: 0 };
    let mut rest = bytes;
    while !rest.is_empty() {
        let header = *BatchView::new(rest)?.header();
        if header.record_count < 1 || header.last_offset_delta < 0 {
            return Err(AppendError::Invalid { reason: "a batch without records" });
        }
        if header.is_control() && origin.is_client() {
            return Err(AppendError::Invalid { reason: "a control batch from a client" });
        }
        let (batch, tail) = rest.split_at_mut(header.size());
        let mut timestamp = header.max_timestamp;
        if config.timestamp_type == TimestampType::LogAppendTime {
            patch::set_log_append_time(batch, now_ms);
            timestamp = now_ms;
        }
        summary.records += i64::from(header.last_offset_delta) + 1;
        summary.max_timestamp = summary.max_timestamp.max(timestamp);
        summary.batch_count += 1;
        rest = tail;
    }
    if summary.batch_count == 0 {
        return Err(AppendError::Invalid { reason: "no batch" });
    }
    Ok(summary)
}

/// Checks every batch against its producer's state. One duplicate makes the whole append a duplicate.
fn check_producers(
    state: &mut State,
    bytes: &[u8],
    first_offset: i64,
    origin: Origin,
) -> Result<Option<Checked>, AppendError> {
    let mut base_offset = first_offset;
    for view in batches(bytes) {
        let view = view?;
        let marker = marker_of(&view)?;
        match state.producers.check(&mut state.draft, view.header(), marker, base_offset, origin)? {
            Checked::Fresh => base_offset += i64::from(view.header().last_offset_delta) + 1,
            duplicate @ Checked::Duplicate { .. } => return Ok(Some(duplicate)),
        }
    }
    Ok(None)
}

/// Writes base offsets and the leader epoch into the batches.
fn assign(bytes: &mut [u8], first_offset: i64, leader_epoch: i32) -> Result<(), AppendError> {
    let mut rest = bytes;
    let mut base_offset = first_offset;
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest)?;
        let size = header.size().min(rest.len());
        let (batch, tail) = rest.split_at_mut(size);
        patch::set_base_offset(batch, base_offset);
        patch::set_leader_epoch(batch, leader_epoch);
        base_offset += i64::from(header.last_offset_delta) + 1;
        rest = tail;
    }
    Ok(())
}

/// Returns the transaction marker of a control batch; `None` for other batches and other control records.
pub(crate) fn marker_of(view: &BatchView<'_>) -> Result<Option<EndTransactionMarker>, BatchError> {
    if !view.header().is_control() {
        return Ok(None);
    }
    let mut buffer = DecompressBuffer::new();
    let mut records = view.records(&mut buffer, CONTROL_BATCH_SIZE_MAX)?;
    let Some(record) = records.next() else { return Ok(None) };
    // Control records of unknown type or version do not end a transaction.
    Ok(EndTransactionMarker::decode(&record?).ok().flatten())
}

/// Complete batches of a fetch that fit into one segment by size and by offset range.
struct Group<'a> {
    bytes: &'a [u8],
    first_offset: i64,
    last_offset: i64,
    max_timestamp: i64,
    batch_count: u64,
}

fn group_of(fetched: &[u8], size_max: usize) -> Result<Group<'_>, AppendError> {
    let mut group =
        Group { bytes: &[], first_offset: -1, last_offset: -1, max_timestamp: NO_TIMESTAMP, batch_count: 0 };
    let mut iter = batches(fetched);
    while let Some(view) = iter.next() {
        let view = view?;
        view.verify_crc()?;
        let header = view.header();
        if header.base_offset < 0
            || header.last_offset_delta < 0
            || header.next_offset() <= header.base_offset
        {
            return Err(AppendError::Invalid { reason: "invalid offsets" });
        }
        if group.batch_count == 0 {
            group.first_offset = header.base_offset;
        } else if header.base_offset <= group.last_offset {
            return Err(AppendError::BelowLogEnd {
                base_offset: header.base_offset,
                log_end: group.last_offset + 1,
            });
        }
        let spans_too_much = header.last_offset() - group.first_offset > FOLLOWER_SPAN_MAX;
        if group.batch_count > 0 && (spans_too_much || iter.position() > size_max) {
            break;
        }
        group.last_offset = header.last_offset();
        group.max_timestamp = group.max_timestamp.max(header.max_timestamp);
        group.batch_count += 1;
        group.bytes = &fetched[..iter.position()];
    }
    Ok(group)
}
