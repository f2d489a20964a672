//! A scan as a stream of Arrow batches.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use headwater_client::checkpoint::{Loss, OnDataLoss};
use headwater_env::sync::Mutex;

use super::error::ScanError;
use super::extent::{Extent, accept};
use super::pieces::{Piece, Pieces, Step};
use super::pipeline::{Budget, Pipeline, Worker};
use super::plan::ScanPlan;
use super::read_cache::ReadCache;
use crate::formats::options::Part;
use crate::interrupt::Uninterrupted;
use crate::sources::Source;
use crate::tables::decoder::{Decoder, DecoderVersion};
use crate::tables::error::DecodeError;
use crate::tables::selection::CachedRows;

/// A scan reports no more losses than these.
const LOSSES_MAX: usize = 32;

/// Returns one partition after the other; each batch contains records of one partition.
///
/// Ends after the first error. Can be passed to `FFI_ArrowArrayStream::new(Box::new(scan))`.
pub struct Scan {
    plan: ScanPlan,
    extent: Arc<Extent>,
    losses: Mutex<Vec<Loss>>,
    /// How many of them the caller has taken.
    taken_losses: usize,
    /// `None` after the end, which frees the source and the threads.
    running: Option<Box<Running>>,
}

struct Running {
    source: Source,
    pipeline: Pipeline<Decoder>,
    decoder: Decoder,
    /// The version of `decoder` from which the workers were forked.
    version: DecoderVersion,
    current: Current,
}

/// The rest of the current step.
enum Current {
    Batches(VecDeque<RecordBatch>),
    Cached(VecDeque<CachedRows>),
    /// The calling thread decodes this piece itself.
    InDecoder,
}

impl Worker for Decoder {
    type Output = VecDeque<RecordBatch>;

    fn run(&mut self, piece: &Piece, budget: &mut Budget) -> Option<Self::Output> {
        let version = self.version();
        let mut batches = VecDeque::new();
        piece.open(self).ok()?;
        while let Some(batch) = self.next_rows().ok()? {
            budget.charge(batch.get_array_memory_size())?;
            batches.push_back(batch);
        }
        (self.version() == version).then_some(batches)
    }
}

impl Scan {
    /// Begins a scan, and fixes its extent. Blocking.
    ///
    /// # Errors
    /// Those of [`Extent::of`].
    pub fn new(plan: ScanPlan, source: Source) -> Result<Scan, ScanError> {
        Scan::after(plan, source, &ReadCache::default())
    }

    /// Like [`Scan::new`], but reads and decodes only the records that are not in `read_cache`.
    ///
    /// # Errors
    /// Those of [`Extent::of`].
    pub fn after(plan: ScanPlan, mut source: Source, read_cache: &ReadCache) -> Result<Scan, ScanError> {
        let extent = plan.extent_in(&mut *source)?;
        let parts =
            read_cache.parts(extent.topic_id, &extent.ranges(), Some((&plan.projection, plan.filter())));
        let pipeline = Pipeline::new(Pieces::new(&extent.topic, parts, &plan), &plan);
        let decoder = plan.decoder(plan.projection.clone(), plan.limits);
        let version = decoder.version();
        let current = Current::Batches(VecDeque::new());
        let running = Some(Box::new(Running { source, pipeline, decoder, version, current }));
        Ok(Scan { plan, extent, losses: Mutex::default(), taken_losses: 0, running })
    }

    /// Returns the offsets that the scan reads.
    pub fn extent(&self) -> &Arc<Extent> {
        &self.extent
    }

    /// Returns the warnings that decoding has found since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        let typed = self.plan.projection.typed(Part::Value).or(self.plan.projection.typed(Part::Key));
        typed.map(|typed| typed.decoding.warnings.take()).unwrap_or_default()
    }

    /// Returns the accepted losses of the records that were skipped since the last call.
    pub fn take_losses(&mut self) -> Vec<Loss> {
        let new = self.losses.lock()[self.taken_losses..].to_vec();
        self.taken_losses += new.len();
        new
    }

    /// Returns the next batch, `None` at the end. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, ScanError> {
        let Some(mut running) = self.running.take() else { return Ok(None) };
        let batch = self.advance(&mut running);
        match batch {
            Ok(Some(_)) => self.running = Some(running),
            // Dropping the interrupt tells a host that the pass has ended.
            _ => self.plan.interrupt = Arc::new(Uninterrupted),
        }
        batch
    }

    fn advance(&self, running: &mut Running) -> Result<Option<RecordBatch>, ScanError> {
        let Running { source, pipeline, decoder, version, current } = running;
        loop {
            self.plan.interrupt.check()?;
            let batch = match current {
                Current::Batches(batches) => batches.pop_front(),
                Current::Cached(rows) => rows.pop_front().map(|rows| self.cached_batch(&rows)).transpose()?,
                Current::InDecoder => decoder.next_rows()?,
            };
            if batch.is_some() {
                return Ok(batch);
            }
            if matches!(current, Current::InDecoder) {
                // Not before the first piece, which stays small.
                pipeline.pieces.set_columns(self.plan.projection.schema().fields());
            }
            let latest_version = decoder.version();
            if *version != latest_version {
                *version = latest_version;
                pipeline.redo_waiting();
            }
            match pipeline.next(&mut **source, &|| decoder.fork())? {
                None => return Ok(None),
                Some((Step::Lost(loss), _)) => self.accept(loss)?,
                Some((Step::Rows(rows), _)) => *current = Current::Cached(rows.into()),
                Some((Step::Piece(_), Some(batches))) => *current = Current::Batches(batches),
                Some((Step::Piece(piece), None)) => {
                    piece.open(decoder)?;
                    *current = Current::InDecoder;
                }
            }
        }
    }

    fn cached_batch(&self, rows: &CachedRows) -> Result<RecordBatch, DecodeError> {
        let bug =
            || ArrowError::SchemaError("kept rows do not fit the columns of the scan".to_owned()).into();
        rows.to_batch(&self.plan.projection).ok_or_else(bug)
    }

    /// Notes a loss that the plan accepts, and fails for any other.
    fn accept(&self, loss: Loss) -> Result<(), ScanError> {
        let is_expected = loss.deleted.is_some() && self.extent.skips_deleted;
        let on_data_loss = if is_expected { OnDataLoss::WARN } else { self.plan.on_data_loss };
        accept(std::slice::from_ref(&loss), on_data_loss)?;
        let mut losses = self.losses.lock();
        if losses.len() < LOSSES_MAX && !losses.contains(&loss) {
            losses.push(loss);
        }
        Ok(())
    }
}

impl Iterator for Scan {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        self.next_batch().map_err(ArrowError::from).transpose()
    }
}

impl RecordBatchReader for Scan {
    fn schema(&self) -> SchemaRef {
        self.plan.projection.schema().clone()
    }
}
