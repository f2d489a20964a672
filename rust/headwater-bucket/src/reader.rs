//! [`LogReader`]: fetches and verifies the pieces of one partition.
//!
//! The first read fetches one piece. Each read that continues the last one fetches further ahead, so that a look at a
//! few records is cheap, and a long scan does not wait for each request.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use headwater_env::TaskHandle;
use headwater_record::{
    AbortedTransaction, BatchError, BatchView, DECOMPRESSED_BYTES_MAX, TimestampType, batches,
};

use crate::object::Piece;
use crate::{Answer, Backup, Error, Result, Span, StoredLog};

/// The most pieces that a reader fetches at a time.
const FETCHES_MAX: usize = 6;

/// Whole batches whose bytes are those that were stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Batches {
    /// At least one batch, including markers and aborted records.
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
    /// The span whose pieces were looked up last, and these pieces.
    index: Option<(usize, Vec<Piece>)>,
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

impl LogReader {
    pub(crate) fn new(backup: Backup, log: StoredLog) -> LogReader {
        LogReader { backup, log, index: None, fetches: VecDeque::new(), last_end: None, depth: 0 }
    }

    /// Returns the partition.
    pub fn log(&self) -> &StoredLog {
        &self.log
    }

    /// Returns about 1 MiB of batches, from the one that contains or follows the start of `offsets`. The end of
    /// `offsets` only limits what is fetched ahead. Cancel-safe.
    ///
    /// # Errors
    /// After [`Error::Records`] and [`Error::Gap`], reading can continue at the end of their offsets.
    pub fn read(&mut self, offsets: Range<i64>) -> Answer<'_, Batches> {
        Box::pin(async move {
            let offset = offsets.start;
            self.depth = if self.last_end == Some(offset) { FETCHES_MAX.min(self.depth + 1) } else { 1 };
            let mut current = match self.fetches.pop_front() {
                Some(fetch) if fetch.offsets.contains(&offset) => fetch,
                _ => {
                    self.fetches.clear();
                    self.fetch(offset).await?
                }
            };
            while self.fetches.len() + 1 < self.depth {
                let next = self.fetches.back().unwrap_or(&current).offsets.end;
                if next >= offsets.end {
                    break;
                }
                match self.fetch(next).await {
                    Ok(fetch) => self.fetches.push_back(fetch),
                    // The read of these offsets reports it.
                    Err(Error::Records { .. } | Error::Gap { .. }) => break,
                    Err(error) => return Err(error),
                }
            }
            let piece = (&mut current.task).await.map_err(|error| Error::Failed(error.to_string().into()))?;
            let piece = piece.map_err(|error| self.about(&current.offsets, error))?;
            let earlier = batches(&piece).flatten().take_while(|batch| batch.header().last_offset() < offset);
            let bytes = piece.slice(earlier.map(|batch| batch.bytes().len()).sum::<usize>()..);
            let end_offset = current.offsets.end;
            self.last_end = Some(end_offset);
            Ok(Batches { bytes, end_offset, aborted: self.log.aborted_within(offset..end_offset) })
        })
    }

    /// Returns the first offset whose record has at least this timestamp, in ms; `None` if there is none.
    pub fn offset_for_timestamp(&mut self, timestamp: i64) -> Answer<'_, Option<i64>> {
        Box::pin(async move {
            for span in 0..self.log.spans.len() {
                let Span { ref offsets, records, timestamp_min, timestamp_max, .. } =
                    *self.log.spans[span].span();
                if timestamp_max < timestamp {
                    continue;
                }
                if timestamp_min >= timestamp && records == offsets.end.abs_diff(offsets.start) {
                    return Ok(Some(offsets.start.max(self.log.state.start)));
                }
                for piece in self.pieces(span).await? {
                    let first = piece.offsets.start.max(self.log.state.start);
                    if piece.timestamp_max < timestamp || first >= piece.offsets.end {
                        continue;
                    }
                    let bytes = self.read(first..first).await?.bytes;
                    let found = batches(&bytes)
                        .flatten()
                        .find_map(|batch| first_reaching(&batch, timestamp, first).transpose());
                    if let Some(found) = found {
                        let key = &self.log.spans[span].object.key;
                        return found
                            .map(Some)
                            .map_err(|error| self.about(&piece.offsets, Error::damaged(key, error)));
                    }
                }
            }
            Ok(None)
        })
    }

    /// Starts to fetch the piece with `offset`.
    async fn fetch(&mut self, offset: i64) -> Result<Fetch> {
        let span = self.log.spans.partition_point(|stored| stored.span().offsets.end <= offset);
        let next = self.log.spans.get(span).map(|stored| stored.span().offsets.start);
        if next.is_none_or(|start| start > offset) {
            let end = next.unwrap_or(self.log.state.end).max(offset.saturating_add(1));
            return Err(Error::Gap { partition: self.log.partition.clone(), offsets: offset..end });
        }
        let piece = self.pieces(span).await?.into_iter().find(|piece| piece.offsets.contains(&offset));
        let (backup, stored) = (self.backup.clone(), &self.log.spans[span]);
        let key = stored.object.key.clone();
        let Some(piece) = piece else {
            return Err(
                self.about(&stored.span().offsets, Error::damaged(&key, "its index lacks these offsets"))
            );
        };
        Ok(Fetch {
            offsets: piece.offsets.clone(),
            task: self.backup.env.spawn("backup-read", read_piece(backup, key, piece)),
        })
    }

    async fn pieces(&mut self, number: usize) -> Result<Vec<Piece>> {
        let stored = &self.log.spans[number];
        let span = stored.span();
        if let Some(piece) = span.only_piece() {
            return Ok(vec![piece]);
        }
        if let Some((_, pieces)) = self.index.as_ref().filter(|(known, _)| *known == number) {
            return Ok(pieces.clone());
        }
        let mut pieces =
            self.backup.index(&stored.object).await.map_err(|error| self.about(&span.offsets, error))?;
        pieces
            .retain(|piece| piece.partition == span.partition && span.offsets.contains(&piece.offsets.start));
        self.index = Some((number, pieces.clone()));
        Ok(pieces)
    }

    /// Adds the affected records to an error of the piece or span with these offsets.
    fn about(&self, offsets: &Range<i64>, error: Error) -> Error {
        let offsets = match &error {
            Error::Damaged { .. } => offsets,
            Error::Missing { .. } => {
                let mut spans = self.log.spans().map(|(_, span)| &span.offsets);
                spans.find(|span| span.start <= offsets.start && offsets.end <= span.end).unwrap_or(offsets)
            }
            _ => return error,
        };
        Error::Records {
            partition: self.log.partition.clone(),
            offsets: offsets.clone(),
            cause: Box::new(error),
        }
    }
}

async fn read_piece(backup: Backup, key: String, piece: Piece) -> Result<Bytes> {
    let bytes = backup
        .read_verified(&key, piece.position..piece.position.saturating_add(piece.size), piece.crc)
        .await?;
    let mut walk = batches(&bytes);
    let end = walk.by_ref().flatten().last().map(|batch| batch.header().next_offset());
    if end != Some(piece.offsets.end) || !walk.remaining().is_empty() {
        return Err(Error::damaged(&key, "its batches do not match its index"));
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
