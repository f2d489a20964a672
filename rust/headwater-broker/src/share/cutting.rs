//! Sends only the acquired records of a large batch. Otherwise a worker that takes one record at a time would receive
//! the whole batch for each of them.
//!
//! A queue keeps the batch that it is working through, so it reads and decompresses that batch once. A batch that
//! cannot be cut is sent whole: the client then reports any damage.

use std::ops::Range;
use std::sync::Arc;

use headwater_coordinator::share::Acquired;
use headwater_record::{BatchHeader, BatchView, IndexedBatch};

use super::{Delivery, Queue, Shares};
use crate::budgets::User;
use crate::request::reply::{Chunk, FileRange};

/// Smaller batches are sent whole.
const BATCH_BYTES_MIN: usize = 1 << 10;
/// Batches that are larger than this, before or after decompression, are also sent whole.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// The most bytes of cut batches in a response.
pub(crate) const CUT_BYTES_MAX: usize = 4 << 20;
/// The memory for the kept batches of all queues.
pub(super) const KEPT_BYTES_MAX: usize = 32 << 20;

/// Consecutive whole batches of a response, or one batch of which it needs only some records.
pub(super) struct Part {
    pub(super) chunk: Chunk,
    pub(super) cut: Option<Cut>,
}

/// The records that a response needs from a batch.
pub(super) struct Cut {
    header: BatchHeader,
    ranges: Vec<Range<i64>>,
}

impl Cut {
    /// Returns `None` if the batch is not worth cutting. It must be the last one from which records were `acquired`.
    pub(super) fn plan(header: BatchHeader, acquired: &[Acquired]) -> Option<Cut> {
        let base = header.base_offset;
        let within = &acquired[acquired.partition_point(|range| range.offsets.end <= base)..];
        let ranges = within.iter().map(|range| range.offsets.start.max(base)..range.offsets.end);
        let count: i64 = ranges.clone().map(|range| range.end - range.start).sum();
        let has_suitable_size = (BATCH_BYTES_MIN..=BATCH_BYTES_MAX).contains(&header.size());
        let is_mostly_needed = 2 * count > header.record_count.into();
        if !has_suitable_size || is_mostly_needed {
            return None;
        }
        Some(Cut { header, ranges: ranges.collect() })
    }
}

impl Shares {
    /// Cuts the batches of a delivery at the expense of `user`, for as long as the results fit into `bytes_left`.
    pub(crate) async fn cut(&self, delivery: &mut Delivery, user: &User, bytes_left: &mut usize) {
        for Part { chunk, cut } in &mut delivery.parts {
            if let (Chunk::File(range), Some(cut)) = (&*chunk, cut)
                && let Some(batch) = self.indexed(&delivery.queue, range, cut, user).await
                && let Some(bytes) = batch.cut(&cut.ranges, range.length.min(*bytes_left))
            {
                *bytes_left -= bytes.len();
                *chunk = Chunk::Bytes(bytes.into());
            }
        }
    }

    async fn indexed(
        &self,
        queue: &Queue,
        range: &FileRange,
        cut: &Cut,
        user: &User,
    ) -> Option<Arc<IndexedBatch>> {
        let kept = queue.kept_batch.lock().as_ref().map(|(batch, _)| batch.clone());
        if let Some(batch) = kept.filter(|batch| *batch.header() == cut.header) {
            return Some(batch);
        }
        let range = FileRange { file: range.file.clone(), ..*range };
        let read = move || {
            let bytes = range.read_now().ok()?;
            let view = BatchView::new(&bytes).ok()?;
            IndexedBatch::new(&view, BATCH_BYTES_MAX).ok()
        };
        let batch = Arc::new(Box::pin(user.expansions.run(&self.context.env, read)).await?);
        let mut kept = queue.kept_batch.lock();
        // Frees the memory of the previous batch first.
        *kept = None;
        let memory = self.kept_batches.share(user.state.user()).try_take(batch.memory());
        *kept = memory.map(|memory| (batch.clone(), memory));
        Some(batch)
    }
}
