//! Loads a shard by replaying its log, piece by piece on the blocking pool.

use headwater_coordinator::{EndTransaction, RecordPosition, ReplayError, Shard};
use headwater_env::Env;
use headwater_record::control::{ControlError, EndTransactionMarker};
use headwater_record::{BatchError, BatchView, DecompressBuffer, batches};

use super::log::{CoordinatorLog, LogFailure};

/// The largest decompressed size of a batch. Coordinators do not compress; batches of other writers are limited by
/// `max.message.bytes` only in their compressed form.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

/// Why a log could not be replayed. The partition is not available until it can be: answers from partial state would
/// lose committed offsets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// The log could not be read.
    #[error("cannot read the log at offset {offset}: {source}")]
    Read {
        /// The offset of the read.
        offset: i64,
        /// The cause.
        source: LogFailure,
    },
    /// A batch, or a record in it, is damaged.
    #[error("damaged batch at offset {offset}: {source}")]
    Batch {
        /// The offset of the batch.
        offset: i64,
        /// The cause.
        source: BatchError,
    },
    /// A transaction marker is damaged.
    #[error("damaged transaction marker at offset {offset}: {source}")]
    Marker {
        /// The offset of the marker.
        offset: i64,
        /// The cause.
        source: ControlError,
    },
    /// Nothing could be read although the log end offset is higher.
    #[error("no records at offset {offset}, although the log end is higher")]
    Hole {
        /// The offset of the read.
        offset: i64,
    },
    /// The shard cannot decode a record.
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

/// Replays the whole log into `shard`.
pub(super) async fn load<S: Shard, L: CoordinatorLog>(
    env: &Env,
    log: &L,
    shard: S,
    buffer_bytes: usize,
) -> Result<S, LoadError> {
    let mut reader =
        Reader { shard, next: log.start(), buffer: Vec::new(), decompressed: DecompressBuffer::new() };
    while reader.next < log.end() {
        let log = log.clone();
        reader = env.blocking(move || reader.replay_piece(&log, buffer_bytes)).await?;
    }
    Ok(reader.shard)
}

struct Reader<S> {
    shard: S,
    /// The offset of the next record to replay.
    next: i64,
    buffer: Vec<u8>,
    decompressed: DecompressBuffer,
}

impl<S: Shard> Reader<S> {
    fn replay_piece<L: CoordinatorLog>(mut self, log: &L, buffer_bytes: usize) -> Result<Self, LoadError> {
        let offset = self.next;
        log.read(offset, buffer_bytes, &mut self.buffer)
            .map_err(|source| LoadError::Read { offset, source })?;
        let buffer = std::mem::take(&mut self.buffer);
        for batch in batches(&buffer) {
            let batch = batch.map_err(|source| LoadError::Batch { offset: self.next, source })?;
            self.replay_batch(&batch)?;
        }
        if self.next == offset {
            return Err(LoadError::Hole { offset });
        }
        self.buffer = buffer;
        // Committed records never have to be reverted, so the shard can drop the undo state.
        self.shard.committed(log.high_watermark().min(self.next));
        Ok(self)
    }

    fn replay_batch(&mut self, batch: &BatchView<'_>) -> Result<(), LoadError> {
        let header = batch.header();
        let base = header.base_offset;
        let damaged = |source| LoadError::Batch { offset: base, source };
        batch.verify_crc().map_err(damaged)?;
        let producer = header.is_transactional().then_some(header.producer_id);
        let records = batch.records(&mut self.decompressed, DECOMPRESSED_BYTES_MAX).map_err(damaged)?;
        for record in records {
            let record = record.map_err(damaged)?;
            // The first batch may start below the log start offset.
            if record.offset < self.next {
                continue;
            }
            if header.is_control() {
                let marker = EndTransactionMarker::decode(&record)
                    .map_err(|source| LoadError::Marker { offset: record.offset, source })?;
                if let Some(marker) = marker {
                    let end = if marker.commit { EndTransaction::Commit } else { EndTransaction::Abort };
                    self.shard.replay_end_transaction(record.offset, header.producer_id, end);
                }
            } else if let Some(key) = record.key {
                let position = RecordPosition { offset: record.offset, transactional_producer_id: producer };
                self.shard.replay(position, key, record.value)?;
            }
        }
        self.next = header.next_offset();
        Ok(())
    }
}
