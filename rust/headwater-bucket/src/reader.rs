//! [`LogReader`]: fetches and verifies the pieces of one partition.
//!
//! The first read fetches one piece. Each read that continues the last one fetches further ahead, so that a look at a
//! few records is cheap, and a long scan does not wait for each request.
//!
//! A node of the index is replaced with its children when they are needed. If an object is missing, a writer may have
//! merged it, so the reader starts again with the newest index.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use headwater_env::TaskHandle;
use headwater_record::{
    AbortedTransaction, BatchError, BatchView, DECOMPRESSED_BYTES_MAX, TimestampType, batches,
};

use crate::backup::RELOADS_MAX;
use crate::index::{Extent, Place};
use crate::{Answer, Backup, Error, Result, StoredLog};

/// The most pieces that a reader fetches at a time.
const FETCHES_MAX: usize = 6;

/// Whole batches whose bytes are those that were stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Batches {
    /// Including markers and aborted records. Only empty after [`LogReader::skip_after`].
    pub bytes: Bytes,
    /// The offset after the last batch.
    pub end_offset: i64,
    /// The aborted transactions that overlap them.
    pub aborted: Vec<AbortedTransaction>,
}

/// Reads a partition of a backup. Dropping it ends its requests.
pub struct LogReader {
    backup: Backup,
    log: StoredLog,
    /// The index as far as it is loaded, in the order of offsets.
    extents: Vec<Extent>,
    /// Extents whose timestamps are all above this one are not read.
    timestamp_max: i64,
    /// Consecutive pieces.
    fetches: VecDeque<Fetch>,
    last_end: Option<i64>,
    depth: usize,
}

struct Fetch {
    offsets: Range<i64>,
    task: TaskHandle<Result<Bytes>>,
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Backup {
    /// Returns a reader of a partition. It fetches nothing yet.
    pub fn reader(&self, log: StoredLog) -> LogReader {
        LogReader::new(self.clone(), log)
    }
}

impl LogReader {
    fn new(backup: Backup, log: StoredLog) -> LogReader {
        let extents = log.index.roots.get(&log.id).cloned().unwrap_or_default();
        LogReader {
            backup,
            log,
            extents,
            timestamp_max: i64::MAX,
            fetches: VecDeque::new(),
            last_end: None,
            depth: 0,
        }
    }

    /// Returns the partition.
    pub fn log(&self) -> &StoredLog {
        &self.log
    }

    /// Allows later reads to leave out the records with a timestamp above this one, in ms.
    pub fn skip_after(&mut self, timestamp: i64) {
        self.timestamp_max = timestamp;
    }

    /// Returns about 1 MiB of batches, from the one that contains or follows the start of `offsets`. The end of
    /// `offsets` only limits what is fetched ahead. Cancel-safe.
    ///
    /// # Errors
    /// After [`Error::Records`] and [`Error::Gap`], reading can continue at the end of their offsets.
    pub fn read(&mut self, offsets: Range<i64>) -> Answer<'_, Batches> {
        Box::pin(self.reloading(move |reader| Box::pin(reader.read_piece(offsets.clone()))))
    }

    /// Returns the first offset whose record has at least this timestamp, in ms; `None` if there is none.
    pub fn offset_for_timestamp(&mut self, timestamp: i64) -> Answer<'_, Option<i64>> {
        Box::pin(async move {
            let found = self.reloading(move |reader| Box::pin(reader.find_timestamp(timestamp))).await?;
            let start = self.log.state.start;
            let end = self.log.state.end;
            let found = found.filter(|offset| *offset < end);
            // Records that have expired since the manifest may have reached the time too. Reading them reports that.
            let kept = self.extents.first().map_or(end, |first| first.offsets.start);
            Ok(if start < kept.min(end) && found.unwrap_or(end) <= kept { Some(start) } else { found })
        })
    }

    /// Returns the end of the batches from `offset` on that have no timestamp after `time_ms`.
    pub fn end_at(&mut self, offset: i64, time_ms: i64) -> Answer<'_, i64> {
        Box::pin(self.reloading(move |reader| Box::pin(reader.find_end(offset, time_ms))))
    }

    /// Returns the number of records in the batches from `offset` on, with aborted ones and without markers.
    pub fn records_from(&mut self, offset: i64) -> Answer<'_, u64> {
        Box::pin(self.reloading(move |reader| Box::pin(reader.count(offset))))
    }

    /// Runs `work`. If an object is missing, a merge may have replaced it, so this loads a newer index and tries again.
    /// Fails if there is no newer index, or if the same object is still missing.
    async fn reloading<T>(&mut self, work: impl Fn(&mut LogReader) -> Answer<'_, T>) -> Result<T> {
        let mut suspected = None;
        for _ in 0..RELOADS_MAX {
            let error = match work(self).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_missing =
                matches!(&error, Error::Records { cause, .. } if matches!(**cause, Error::Missing { .. }));
            if !is_missing || suspected.as_ref() == Some(&error) {
                return Err(error);
            }
            let mut index = self.backup.reloaded.lock().clone();
            if index.number <= self.log.index.number {
                match self.backup.newest().await? {
                    Some((newest, _)) if newest.number > self.log.index.number => index = newest.index,
                    _ => return Err(error),
                }
                *self.backup.reloaded.lock() = index.clone();
                suspected = Some(error);
            }
            self.extents = index.roots.get(&self.log.id).cloned().unwrap_or_default();
            self.log.index = index;
            self.fetches.clear();
        }
        work(self).await
    }

    async fn read_piece(&mut self, offsets: Range<i64>) -> Result<Batches> {
        let offset = offsets.start;
        let end = self.log.stored_end;
        self.depth = if self.last_end == Some(offset) { FETCHES_MAX.min(self.depth + 1) } else { 1 };
        let mut current = match self.fetches.pop_front() {
            Some(fetch) if fetch.offsets.contains(&offset) => fetch,
            _ => {
                self.fetches.clear();
                let extent = self.locate(offset).await?;
                if self.skips(&extent) {
                    let end_offset = extent.offsets.end.min(end);
                    return Ok(Batches { bytes: Bytes::new(), end_offset, aborted: Vec::new() });
                }
                self.fetch(extent)
            }
        };
        while self.fetches.len() + 1 < self.depth {
            let next = self.fetches.back().unwrap_or(&current).offsets.end;
            if next >= offsets.end {
                break;
            }
            match self.locate(next).await {
                Ok(piece) if !self.skips(&piece) => self.fetches.push_back(self.fetch(piece)),
                Err(error) if !error.is_damage() => return Err(error),
                // The read of these offsets reports any damage.
                _ => break,
            }
        }
        let end_offset = current.offsets.end.min(end);
        let aborted = self.aborted_within(offset..end_offset).await?;
        let piece = (&mut current.task).await.map_err(|error| Error::Failed(error.to_string().into()))?;
        let piece = piece.map_err(|error| self.about(&current.offsets, error))?;
        let size = if end < current.offsets.end { position_of(&piece, end) } else { piece.len() };
        let bytes = piece.slice(position_of(&piece[..size], offset)..size);
        self.last_end = Some(end_offset);
        Ok(Batches { bytes, end_offset, aborted })
    }

    async fn find_timestamp(&mut self, timestamp: i64) -> Result<Option<i64>> {
        let mut offset = self.log.state.start;
        while let Some(extent) = self.extent_from(offset) {
            let offsets = &extent.offsets;
            let first = extent.offsets.start.max(offset);
            if extent.timestamp_max >= timestamp {
                if extent.timestamp_min >= timestamp && extent.records == offsets.end.abs_diff(offsets.start)
                {
                    return Ok(Some(first));
                }
                let Some(bytes) = self.open(&extent, first).await? else { continue };
                for batch in batches(&bytes).flatten() {
                    let damaged =
                        |error| self.about(offsets, Error::damaged(&extent.place.object.key(), error));
                    if let Some(found) = first_reaching(&batch, timestamp, first).map_err(damaged)? {
                        return Ok(Some(found));
                    }
                }
            }
            offset = offsets.end;
        }
        Ok(None)
    }

    async fn find_end(&mut self, mut offset: i64, time_ms: i64) -> Result<i64> {
        'extents: while let Some(extent) = self.extent_from(offset) {
            if extent.timestamp_min > time_ms || (extent.timestamp_max < 0 && extent.records > 0) {
                break;
            }
            if extent.timestamp_max > time_ms {
                let Some(bytes) = self.open(&extent, offset).await? else { continue };
                for batch in batches(&bytes).flatten() {
                    if batch.header().max_timestamp > time_ms {
                        break 'extents;
                    }
                    offset = batch.header().next_offset();
                }
            }
            offset = extent.offsets.end;
        }
        Ok(offset.min(self.log.state.end))
    }

    async fn count(&mut self, mut offset: i64) -> Result<u64> {
        let end = self.log.state.end;
        let mut count = 0_u64;
        while let Some(extent) = self.extent_from(offset) {
            let all = &extent.offsets;
            let wanted = extent.offsets.start.max(offset)..extent.offsets.end.min(end);
            let records = if wanted == *all {
                extent.records
            } else if extent.records == all.end.abs_diff(all.start) {
                wanted.end.abs_diff(wanted.start)
            } else {
                let Some(bytes) = self.open(&extent, offset).await? else { continue };
                let headers = batches(&bytes).flatten().map(|batch| *batch.header());
                let data = headers.filter(|header| !header.is_control() && header.base_offset < end);
                data.map(|header| header.record_count.max(0) as u64).sum()
            };
            count = count.saturating_add(records);
            offset = all.end;
        }
        Ok(count)
    }

    /// Returns the batches of a piece from `offset` on. For a node, it loads the children and returns `None`.
    async fn open(&mut self, extent: &Extent, offset: i64) -> Result<Option<Bytes>> {
        let first = extent.offsets.start.max(offset);
        if extent.is_node() {
            self.expand(self.position(first)).await.map_err(|error| self.about(&extent.offsets, error))?;
            return Ok(None);
        }
        let bytes = fetch_piece(self.backup.clone(), extent.place, extent.offsets.end).await;
        let bytes = bytes.map_err(|error| self.about(&extent.offsets, error))?;
        Ok(Some(bytes.slice(position_of(&bytes, first)..)))
    }

    /// Returns the piece with `offset`, or a node that is skipped.
    async fn locate(&mut self, offset: i64) -> Result<Extent> {
        loop {
            match self.extent_from(offset) {
                Some(extent) if extent.offsets.contains(&offset) => {
                    if !extent.is_node() || self.skips(&extent) {
                        return Ok(extent);
                    }
                    self.open(&extent, offset).await?;
                }
                next => {
                    let end = next
                        .map_or(self.log.state.end, |next| next.offsets.start)
                        .max(offset.saturating_add(1));
                    return Err(Error::Gap { partition: self.log.partition.clone(), offsets: offset..end });
                }
            }
        }
    }

    fn skips(&self, extent: &Extent) -> bool {
        if extent.timestamp_min <= self.timestamp_max {
            return false;
        }
        // A node that spans a gap is never skipped. The timestamps in the gap are unknown, so the caller must get its
        // error.
        let has_gap = || self.log.state.gaps.iter().any(|gap| extent.offsets.contains(&gap.offsets.start));
        !(extent.is_node() && has_gap())
    }

    fn position(&self, offset: i64) -> usize {
        self.extents.partition_point(|extent| extent.offsets.end <= offset)
    }

    /// Returns the extent that contains or follows `offset`, before the end of the log.
    fn extent_from(&self, offset: i64) -> Option<Extent> {
        let end = self.log.state.end.min(self.log.stored_end);
        self.extents
            .get(self.position(offset))
            .filter(|extent| extent.offsets.start.max(offset) < end)
            .cloned()
    }

    async fn expand(&mut self, position: usize) -> Result<()> {
        let node = &self.extents[position];
        let children = node.children(&self.backup.read_place(&node.place).await?)?;
        self.extents.splice(position..=position, children);
        Ok(())
    }

    /// Returns the aborted transactions that overlap `offsets`. Their markers can be in any later extent.
    async fn aborted_within(&mut self, offsets: Range<i64>) -> Result<Vec<AbortedTransaction>> {
        let first = self.position(offsets.start);
        let hides_one =
            |one: &Extent| one.is_node() && one.aborted_from().is_some_and(|from| from < offsets.end);
        while let Some(later) = self.extents[first..].iter().position(hides_one) {
            self.expand(first + later).await.map_err(|error| self.about(&offsets, error))?;
        }
        let at_gaps = self.log.state.gaps.iter().flat_map(|gap| &gap.aborted);
        let all = self.extents[first..].iter().flat_map(Extent::aborted).chain(at_gaps);
        let mut found = Vec::from_iter(
            all.filter(|one| one.offsets.start < offsets.end && offsets.start < one.offsets.end),
        );
        found.sort_unstable_by_key(|one| one.offsets.end);
        Ok(found
            .iter()
            .map(|one| AbortedTransaction { producer_id: one.producer_id, first_offset: one.offsets.start })
            .collect())
    }

    fn fetch(&self, piece: Extent) -> Fetch {
        let read = fetch_piece(self.backup.clone(), piece.place, piece.offsets.end);
        Fetch { offsets: piece.offsets, task: self.backup.env.spawn("backup-read", read) }
    }

    /// Adds the affected records to an error of the extent with these offsets.
    fn about(&self, offsets: &Range<i64>, error: Error) -> Error {
        if !error.is_damage() {
            return error;
        }
        Error::Records {
            partition: self.log.partition.clone(),
            offsets: offsets.clone(),
            cause: Box::new(error),
        }
    }
}

/// Returns where the batch begins that contains or follows `offset`.
fn position_of(bytes: &[u8], offset: i64) -> usize {
    let earlier = batches(bytes).flatten().take_while(|batch| batch.header().last_offset() < offset);
    earlier.map(|batch| batch.bytes().len()).sum()
}

async fn fetch_piece(backup: Backup, place: Place, end_offset: i64) -> Result<Bytes> {
    let bytes = backup.read_place(&place).await?;
    let mut walk = batches(&bytes);
    let end = walk.by_ref().flatten().last().map(|batch| batch.header().next_offset());
    if end != Some(end_offset) || !walk.remaining().is_empty() {
        return Err(Error::damaged(&place.object.key(), "its batches do not match its index"));
    }
    Ok(bytes)
}

fn first_reaching(
    batch: &BatchView<'_>,
    timestamp: i64,
    offset: i64,
) -> std::result::Result<Option<i64>, BatchError> {
    let header = batch.header();
    if header.max_timestamp < timestamp {
        return Ok(None);
    }
    // With the broker's time, all records have the timestamp of their batch.
    let timestamp = if header.timestamp_type() == TimestampType::CreateTime { timestamp } else { i64::MIN };
    Ok(batch.first_reaching(timestamp, offset, DECOMPRESSED_BYTES_MAX)?.map(|(_, offset)| offset))
}
