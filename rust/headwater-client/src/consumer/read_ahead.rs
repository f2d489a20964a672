//! Tracks which polled records the application has received, and seeks back to the others.
//!
//! ```text
//!  records of the last poll   | processed | returned by the last call | unread |
//!                                                                     ▲        ▲
//!                                           position of the application        position of the `Consumer`
//! ```
//!
//! Commits, positions and the lag only count returned records. If the application fails, the records of the last call
//! are delivered again too.
//!
//! Python's `Consumer` uses this to iterate over a poll one record at a time, and to return to a record whose
//! deserializer has failed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_record::TopicPartition;

use super::{Consumer, FetchedPartition};
use crate::error::ClientError;
use crate::offsets::OffsetAndMetadata;

/// The form in which an application receives records, such as the objects of another language.
pub trait RecordFormat {
    /// A decoded record.
    type Record;
    /// Why a record cannot be decoded.
    type Error;

    /// Returns the partition of a record.
    fn partition(record: &Self::Record) -> &TopicPartition;
    /// Returns the offset of a record.
    fn offset(record: &Self::Record) -> i64;
    /// Returns the leader epoch of a record's batch.
    fn leader_epoch(record: &Self::Record) -> Option<i32>;
}

/// Why decoding stopped before the end of a [`FetchedPartition`].
#[derive(Debug)]
pub enum DecodeStop<E> {
    /// The next record is bad. Earlier records and those of other partitions are still returned.
    BadRecord(E),
    /// The poll has used its memory. The remaining records are fetched again.
    Full,
    /// The call must end now, for example after Ctrl-C. No records are returned.
    Interrupted(E),
}

/// The decoded records of a poll, or the error that the application receives instead.
type DecodeResult<F> = Result<Vec<<F as RecordFormat>::Record>, <F as RecordFormat>::Error>;

/// The first offset of some records, per partition.
#[derive(Debug, Default)]
pub struct FirstOffsets(HashMap<TopicPartition, i64>);

impl FirstOffsets {
    /// Returns where the records of one poll begin. A partition may have several pieces, in order.
    pub fn of_poll(fetched: &[FetchedPartition]) -> Self {
        let mut first = HashMap::new();
        for piece in fetched {
            first.entry(piece.topic_partition()).or_insert(piece.start_offset);
        }
        Self(first)
    }

    /// Lowers each offset to that of `other`, and adds its partitions.
    fn include(&mut self, other: &Self) {
        for (partition, offset) in &other.0 {
            let first = self.0.entry(partition.clone()).or_insert(*offset);
            *first = (*first).min(*offset);
        }
    }

    fn of_records<F: RecordFormat>(records: &[F::Record]) -> Self {
        let mut first = HashMap::new();
        // The records of a batch usually share one `TopicPartition`, which saves a lookup per record.
        for batch in records.chunk_by(|one, next| std::ptr::eq(F::partition(one), F::partition(next))) {
            first.entry(F::partition(&batch[0]).clone()).or_insert(F::offset(&batch[0]));
        }
        Self(first)
    }
}

/// The decoded records of a [`Consumer`], for applications that receive a poll in parts.
pub struct ReadAhead<F: RecordFormat> {
    consumer: Consumer,
    /// Dropping a record or an error can run code of the application, so it must happen outside this lock.
    state: Mutex<State<F>>,
}

struct State<F: RecordFormat> {
    buffer: Buffer<F::Record>,
    /// The polls that are being decoded. Their records are unread too: a signal handler or another thread may commit,
    /// seek or close the consumer in the meantime.
    decoding: Vec<Arc<FirstOffsets>>,
    /// The first offsets of the records that the last call returned, unless they are in `buffer`.
    last_returned: FirstOffsets,
    /// The offsets that the application has committed.
    committed: HashMap<TopicPartition, i64>,
    /// Why the last poll ended before a bad record; the next one returns it.
    deferred_error: Option<F::Error>,
}

impl<F: RecordFormat> State<F> {
    /// Returns where the records begin that were polled but not returned.
    fn first_unread(&self) -> FirstOffsets {
        let mut first = FirstOffsets::of_records::<F>(self.buffer.unread());
        for poll in &self.decoding {
            first.include(poll);
        }
        first
    }
}

/// The records that were read ahead: `processed <= returned <= records.len()`.
struct Buffer<R> {
    records: Vec<R>,
    processed: usize,
    returned: usize,
}

impl<R> Default for Buffer<R> {
    fn default() -> Self {
        Self { records: Vec::new(), processed: 0, returned: 0 }
    }
}

impl<R> Buffer<R> {
    fn unread(&self) -> &[R] {
        &self.records[self.returned..]
    }

    fn advance(&mut self, count: usize) {
        self.processed = self.returned;
        self.returned += count;
    }
}

impl<F: RecordFormat> ReadAhead<F> {
    /// Starts without records.
    pub fn new(consumer: Consumer) -> Self {
        let state = State {
            buffer: Buffer::default(),
            decoding: Vec::new(),
            last_returned: FirstOffsets::default(),
            committed: HashMap::new(),
            deferred_error: None,
        };
        Self { consumer, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State<F>> {
        self.state.lock()
    }

    /// Returns the next unread record. `clone` runs under a lock and must not use `self`.
    #[inline]
    pub fn take_one(&self, clone: impl FnOnce(&F::Record) -> F::Record) -> Option<F::Record> {
        let buffer = &mut self.state().buffer;
        let record = clone(buffer.unread().first()?);
        buffer.advance(1);
        Some(record)
    }

    /// Returns at most `count` unread records. `clone` runs under a lock and must not use `self`.
    pub fn take(&self, count: usize, clone: impl FnMut(&F::Record) -> F::Record) -> Vec<F::Record> {
        let buffer = &mut self.state().buffer;
        let taken: Vec<_> = buffer.unread().iter().take(count).map(clone).collect();
        buffer.advance(taken.len());
        taken
    }

    /// Adds the records of a poll to the unread ones.
    pub fn extend(&self, records: Vec<F::Record>) {
        let mut state = self.state();
        if state.buffer.unread().is_empty() {
            let old = std::mem::replace(&mut state.buffer, Buffer { records, processed: 0, returned: 0 });
            drop(state);
            drop(old);
        } else {
            // Another thread has read ahead during the poll.
            state.buffer.records.extend(records);
        }
    }

    /// Frees the records of the last poll, which must all have been returned and now count as processed.
    ///
    /// # Errors
    /// Returns the error that [`decode`](Self::decode) has deferred.
    pub fn begin_poll(&self) -> Result<(), F::Error> {
        let (returned, error) = {
            let mut state = self.state();
            state.last_returned.0.clear();
            (std::mem::take(&mut state.buffer), state.deferred_error.take())
        };
        drop(returned);
        error.map_or(Ok(()), Err)
    }

    /// Records what the current call has polled. The records of earlier calls count as processed.
    pub fn set_polled(&self, fetched: &[FetchedPartition]) {
        self.state().last_returned = FirstOffsets::of_poll(fetched);
    }

    /// Runs `decode` for a poll that begins at `first`. Its records count as unread until `decode` succeeds; if it
    /// fails, they are fetched again. Returns `None` if [`rewind_unread`](Self::rewind_unread) was called meanwhile.
    ///
    /// # Errors
    /// The outer error means that the consumer cannot seek back. The inner one is that of `decode`.
    pub fn while_decoding<T, E>(
        &self,
        first: FirstOffsets,
        decode: impl FnOnce() -> Result<T, E>,
    ) -> Result<Result<Option<T>, E>, ClientError> {
        let first = self.begin_decoding(first);
        self.end_decoding(first, decode())
    }

    /// The first half of [`while_decoding`](Self::while_decoding), for decoding on another thread. The consumer must
    /// not be polled before [`end_decoding`](Self::end_decoding) or [`rewind_unread`](Self::rewind_unread).
    pub fn begin_decoding(&self, first: FirstOffsets) -> Arc<FirstOffsets> {
        let first = Arc::new(first);
        self.state().decoding.push(Arc::clone(&first));
        first
    }

    /// Returns whether the records of this poll are still to be returned.
    pub fn is_decoding(&self, first: &Arc<FirstOffsets>) -> bool {
        self.state().decoding.iter().any(|other| Arc::ptr_eq(other, first))
    }

    /// The second half of [`while_decoding`](Self::while_decoding), with the same result.
    pub fn end_decoding<T, E>(
        &self,
        first: Arc<FirstOffsets>,
        decoded: Result<T, E>,
    ) -> Result<Result<Option<T>, E>, ClientError> {
        let removed = self.state().decoding.extract_if(.., |other| Arc::ptr_eq(other, &first)).count();
        let is_current = removed > 0;
        if is_current && decoded.is_err() {
            self.rewind(&first)?;
        }
        Ok(decoded.map(|decoded| is_current.then_some(decoded)))
    }

    /// Decodes the records of one poll into a list with an initial `capacity`. If one is bad, seeks back to it and
    /// skips the rest of its partition. Its error is deferred to the next poll, unless there are no other records.
    /// Returns no records if [`rewind_unread`](Self::rewind_unread) is called in the meantime.
    ///
    /// # Errors
    /// The outer error means that the consumer cannot seek back. The inner one is that of `decode`.
    pub fn decode(
        &self,
        fetched: &[FetchedPartition],
        capacity: usize,
        mut decode: impl FnMut(&FetchedPartition, &mut Vec<F::Record>) -> Result<(), DecodeStop<F::Error>>,
    ) -> Result<DecodeResult<F>, ClientError> {
        let mut records = Vec::with_capacity(capacity);
        let mut unread = FirstOffsets::default();
        let mut first_error = None;
        let decode_all = || {
            for piece in fetched {
                let partition = piece.topic_partition();
                if unread.0.contains_key(&partition) {
                    continue;
                }
                let before = records.len();
                match decode(piece, &mut records) {
                    Ok(()) => continue,
                    Err(DecodeStop::BadRecord(error)) => _ = first_error.get_or_insert(error),
                    Err(DecodeStop::Full) => {}
                    Err(DecodeStop::Interrupted(error)) => return Err(error),
                }
                let last = records[before..].last();
                unread.0.insert(partition, last.map_or(piece.start_offset, |last| F::offset(last) + 1));
            }
            Ok(())
        };
        match self.while_decoding(FirstOffsets::of_poll(fetched), decode_all)? {
            Ok(Some(())) => {}
            Ok(None) => return Ok(Ok(Vec::new())),
            Err(error) => return Ok(Err(error)),
        }
        self.rewind(&unread)?;
        match first_error {
            Some(error) if records.is_empty() => Ok(Err(error)),
            error => {
                let _old = std::mem::replace(&mut self.state().deferred_error, error);
                Ok(Ok(records))
            }
        }
    }

    /// Calls `visit` with the error that the next poll will return, for a garbage collector. Does nothing while another
    /// call holds the lock, so it never blocks.
    pub fn visit_deferred_error<T>(&self, visit: impl FnOnce(&F::Error) -> T) -> Option<T> {
        self.state.try_lock()?.deferred_error.as_ref().map(visit)
    }

    /// Returns the position of a partition that has unread records. For others, use [`Consumer::position`].
    pub fn unread_position(&self, partition: &TopicPartition) -> Option<i64> {
        self.state().first_unread().0.remove(partition)
    }

    /// Returns [`Consumer::lag`], counted from the first unread record.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        let lag = self.consumer.lag(partition)?;
        let Some(unread) = self.unread_position(partition) else { return Some(lag) };
        Some(lag + (self.consumer.known_position(partition)? - unread).max(0))
    }

    /// Returns the positions after the records that the application has received.
    ///
    /// The leader epoch of a position belongs to the last record before it. That record is only known for the
    /// partition of the last returned record, so other partitions with unread records get no epoch.
    pub fn positions(&self) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        let mut positions = self.consumer.positions();
        let state = self.state();
        let last = state.buffer.records[..state.buffer.returned].last();
        for (partition, offset) in state.first_unread().0 {
            if let Some(position) = positions.get_mut(&partition)
                && offset < position.offset
            {
                let leader_epoch =
                    last.filter(|last| *F::partition(last) == partition).and_then(F::leader_epoch);
                *position = OffsetAndMetadata { leader_epoch, ..offset.into() };
            }
        }
        positions
    }

    /// Records that the application has committed these offsets.
    pub fn mark_committed(&self, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) {
        let offsets = offsets.iter().map(|(partition, committed)| (partition.clone(), committed.offset));
        self.state().committed.extend(offsets);
    }

    /// Drops the unread records, and calls `seek` unless `partitions` is empty.
    /// [`rewind_last_returned`](Self::rewind_last_returned) does not undo such a seek.
    pub fn seek_with(
        &self,
        partitions: &[TopicPartition],
        seek: impl FnOnce(&Consumer, &[TopicPartition]) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        self.rewind_unread()?;
        if !partitions.is_empty() {
            seek(&self.consumer, partitions)?;
            self.state().last_returned.0.retain(|partition, _| !partitions.contains(partition));
        }
        Ok(())
    }

    /// Continues reading at `offset`; see [`seek_with`](Self::seek_with).
    pub fn seek(&self, partition: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        self.seek_with(std::slice::from_ref(partition), |consumer, _| consumer.seek(partition, offset))
    }

    /// Seeks back to records that were not returned, so that a later commit does not skip them. Ignores partitions that
    /// have been revoked in the meantime, or that have moved to an earlier position because their topic was recreated.
    pub fn rewind(&self, to: &FirstOffsets) -> Result<(), ClientError> {
        if to.0.is_empty() {
            return Ok(());
        }
        for (partition, position) in self.consumer.positions() {
            if let Some(&offset) = to.0.get(&partition)
                && offset < position.offset
            {
                self.consumer.seek(&partition, offset)?;
            }
        }
        Ok(())
    }

    /// Drops the unread records and seeks back, so that they are fetched again. Call this before the consumer is
    /// paused or closed, and before its subscription or assignment changes.
    pub fn rewind_unread(&self) -> Result<(), ClientError> {
        let (unread, buffer, error) = {
            let mut state = self.state();
            let unread = state.first_unread();
            state.decoding.clear();
            let buffer = std::mem::take(&mut state.buffer);
            if !buffer.records.is_empty() {
                state.last_returned =
                    FirstOffsets::of_records::<F>(&buffer.records[buffer.processed..buffer.returned]);
            }
            (unread, buffer, state.deferred_error.take())
        };
        drop((buffer, error));
        self.rewind(&unread)
    }

    /// Seeks back to the records of the last call, which may be unprocessed. Those that the application has committed
    /// itself count as processed.
    pub fn rewind_last_returned(&self) -> Result<(), ClientError> {
        self.rewind_unread()?;
        let positions = self.consumer.positions();
        let unprocessed = {
            let mut state = self.state();
            let mut unprocessed = std::mem::take(&mut state.last_returned);
            for (partition, offset) in &mut unprocessed.0 {
                // Ignore a commit beyond the current position: it was made before a seek back.
                if let Some(&committed) = state.committed.get(partition)
                    && positions.get(partition).is_some_and(|at| committed <= at.offset)
                {
                    *offset = committed.max(*offset);
                }
            }
            unprocessed
        };
        self.rewind(&unprocessed)
    }
}

#[cfg(test)]
#[path = "read_ahead_tests.rs"]
mod tests;
