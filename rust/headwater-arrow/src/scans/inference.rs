//! The pass that infers the schema of a scan. It also decodes the records, so that most are parsed only once.
//!
//! ```text
//!  pieces ─► pool: Prefilter ─┬─ candidates for a type change ─► Inferrer, on the calling thread, in order
//!                             └─ rows with the current types ──► ReadCache ─► the scan, unless a type widens later
//! ```

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::Fields;
use headwater_record::RecordId;

use super::error::ScanError;
use super::inference_cache::{InferenceCache, Key, SourceId, Summary};
use super::pieces::{Piece, Pieces, Step};
use super::pipeline::{Budget, Pipeline, Worker};
use super::plan::ScanPlan;
use super::read_cache::ReadCache;
use crate::sources::{Stored, TopicSource};
use crate::tables::decoder::{BatchLimits, Decoder};
use crate::tables::error::DecodeError;
use crate::tables::inferred::Inferred;
use crate::tables::inferrer::Inferrer;
use crate::tables::options::TableOptions;
use crate::tables::prefilter::{FilteredBatch, Prefilter};
use crate::tables::projection::Projection;
use crate::tables::selection::{CachedRows, Selection};
use crate::tables::survey::Survey;
use crate::types::shape::FieldShapes;

/// Keep up to this many raw bytes in addition to the decoded rows, so that a small topic is never fetched twice.
const EXTRA_RAW_BYTES_MAX: usize = 16 << 20;

/// What inference puts into the [`ReadCache`] for the scan that follows. The default caches nothing.
#[derive(Clone, Debug, Default)]
pub struct CachePolicy {
    /// Whether to decode and cache rows. Otherwise only batches that were fetched over the network are cached.
    pub rows: bool,
    /// The columns that the scan will probably read (default: those of the table). Names ignore case.
    pub columns: Option<Vec<String>>,
    /// The memory limit for cached rows and batches, in bytes. The scan reads the other records again.
    pub bytes_max: usize,
}

/// An inference from the records of a plan. Records that are deleted meanwhile are skipped.
pub struct InferenceScan<'a> {
    /// The formats, and the fields that the user has fixed.
    pub table: &'a TableOptions,
    /// The records and the threads.
    pub plan: &'a ScanPlan,
    /// The number of records to look at; `None` for all.
    pub sample: Option<usize>,
    /// What to cache for the scan.
    pub cache_policy: CachePolicy,
    /// The results of earlier inferences, and the id under which this source is stored there.
    pub cache: Option<(&'a InferenceCache, &'a SourceId)>,
}

impl<'a> InferenceScan<'a> {
    /// Creates an inference that uses the sample size of `table`, and no cache.
    pub fn new(table: &'a TableOptions, plan: &'a ScanPlan) -> InferenceScan<'a> {
        InferenceScan {
            table,
            plan,
            sample: table.sample(),
            cache_policy: CachePolicy::default(),
            cache: None,
        }
    }

    /// Adds the records to `inferred`. Reads from `read_cache` where possible, and adds to it what the policy allows.
    /// Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn run(
        &self,
        inferred: &mut Inferred,
        source: &mut dyn TopicSource,
        read_cache: &mut ReadCache,
    ) -> Result<(), ScanError> {
        let InferenceScan { table, plan, .. } = *self;
        let extent = plan.extent_in(source)?;
        let reads_all = self.sample.is_none() && plan.filter() == (i64::MIN..=i64::MAX, None, None);
        let can_use_cache = reads_all && *inferred == Inferred::default();
        let cache = self.cache.filter(|_| can_use_cache);
        let cache = cache.and_then(|(cache, id)| Some((cache, Key::new(id, table, &extent)?)));
        let summary = match &cache {
            Some((cache, key)) => cache.get(key, &extent, source, &*plan.interrupt)?,
            None => Summary::empty(&extent, false),
        };

        let mut unread = Vec::new();
        let mut end_offsets = BTreeMap::new();
        for (summarized, whole) in summary.partitions.iter().zip(&extent.partitions) {
            unread.push((whole.partition, summarized.offsets.end..whole.range.end));
            if cache.is_some() {
                end_offsets.insert(whole.partition, whole.range.end);
            }
        }

        read_cache.begin(extent.topic_id, plan.filter());
        let pieces = Pieces::new(&extent.topic, read_cache.parts(extent.topic_id, &unread, None), plan);
        let selection = if self.cache_policy.rows {
            Selection::new(table, self.cache_policy.columns.as_deref())
        } else {
            None
        };
        let mut pass = Pass {
            scan: self,
            inferrer: Inferrer::begin(inferred, table, &extent.topic, true)?,
            selection: selection.map(Arc::new),
            records_left: self.sample.unwrap_or(usize::MAX),
            summary,
            end_offsets: Arc::new(end_offsets),
            partitions_begun: 0,
            read_cache,
            are_workers_stale: false,
            decoded_fields: None,
        };
        pass.read(Pipeline::new(pieces, plan), source)?;
        let Pass { mut inferrer, mut summary, .. } = pass;
        read_cache.join_thin_rows(plan.limits).map_err(DecodeError::from)?;
        // Records outside a restricted scan may show which Protobuf message the topic holds.
        let is_whole_topic = plan.whole_topic().is_none();
        inferrer.add_subjects(is_whole_topic)?;
        inferrer.end();
        inferred.survey.merge(summary.survey);
        if let Some((cache, key)) = cache {
            for (summarized, whole) in summary.partitions.iter_mut().zip(&extent.partitions) {
                summarized.offsets.end = whole.range.end;
            }
            cache.put(key, &extent, summary);
        }
        Ok(())
    }
}

/// What a worker returns for one batch.
struct BatchResult {
    rows: usize,
    first_tombstone: Option<usize>,
    /// Also covers the earlier batches of the worker.
    survey: Survey,
    /// The batch and the indexes of its candidates for a type change, if there are any.
    candidates: Option<(RecordBatch, Vec<usize>)>,
    digits: Vec<FieldShapes>,
    decoded: Option<CachedRows>,
}

/// Decodes pieces, and runs their records through a [`Prefilter`].
struct InferenceWorker {
    decoder: Decoder,
    /// Created by the thread that runs the first piece.
    prefilter: LazyCell<Prefilter, Box<dyn FnOnce() -> Prefilter + Send>>,
    selection: Option<Arc<Selection>>,
    end_offsets: Arc<BTreeMap<i32, i64>>,
}

impl InferenceWorker {
    /// Returns the id of the last record of a piece, if this is the last piece of its partition.
    fn last_record(&self, piece: &Piece, batches: &[u8]) -> Option<RecordId> {
        let end = self.end_offsets.get(&piece.partition).filter(|end| **end == piece.offsets.end)?;
        RecordId::last_before(batches, *end)
    }

    /// Processes the next batch of the open piece.
    fn next(&mut self) -> Result<Option<BatchResult>, DecodeError> {
        let Some(batch) = self.decoder.next_rows()? else { return Ok(None) };
        let rows = batch.num_rows();
        let filtered = self.prefilter.read(&batch)?;
        let decoded = match (&self.selection, filtered.decoded) {
            (Some(selection), Some((fields, columns))) => {
                let first_record_column = batch.num_columns() - selection.records.len();
                Some(CachedRows {
                    selection: selection.clone(),
                    rows,
                    records: selection
                        .with_actions(&batch.columns()[first_record_column..], &filtered.actions),
                    fields,
                    columns,
                    malformed: filtered.malformed,
                    lineage: filtered.lineage,
                })
            }
            _ => None,
        };
        let candidates = (!filtered.candidates.is_empty()).then_some((batch, filtered.candidates));
        let survey = self.decoder.survey();
        let FilteredBatch { first_tombstone, digits, .. } = filtered;
        Ok(Some(BatchResult { rows, first_tombstone, survey, candidates, digits, decoded }))
    }
}

impl Worker for InferenceWorker {
    type Output = (Option<RecordId>, Vec<BatchResult>);

    fn run(&mut self, piece: &Piece, budget: &mut Budget) -> Option<Self::Output> {
        let raw = piece.open(&mut self.decoder).ok()?;
        let mut results = Vec::new();
        while let Some(result) = self.next().ok()? {
            let candidate_bytes =
                result.candidates.as_ref().map_or(0, |(batch, _)| batch.get_array_memory_size());
            let decoded_bytes = result.decoded.as_ref().map_or(0, CachedRows::bytes);
            budget.charge(candidate_bytes + decoded_bytes)?;
            results.push(result);
        }
        if self.prefilter.is_outdated() {
            return None;
        }
        Some((self.last_record(piece, &raw.bytes), results))
    }
}

/// The state of the calling thread.
struct Pass<'a, 'b> {
    scan: &'a InferenceScan<'a>,
    inferrer: Inferrer<'b>,
    /// The columns to decode, until the memory for them is used up.
    selection: Option<Arc<Selection>>,
    records_left: usize,
    summary: Summary,
    /// The end offset of each partition. Empty without an [`InferenceCache`], because only that needs the last records.
    end_offsets: Arc<BTreeMap<i32, i64>>,
    /// The number of partitions that the pass has reached.
    partitions_begun: usize,
    read_cache: &'a mut ReadCache,
    /// Whether the types or the columns to decode have changed since the workers were created.
    are_workers_stale: bool,
    /// The selected fields, if they may have changed in the last piece.
    decoded_fields: Option<Fields>,
}

impl Pass<'_, '_> {
    fn read(
        &mut self,
        mut pipeline: Pipeline<InferenceWorker>,
        source: &mut dyn TopicSource,
    ) -> Result<(), ScanError> {
        // Processes the pieces that have no usable result from the pool.
        let mut local_worker = None;
        while self.records_left > 0
            && let Some((step, results)) = pipeline.next(source, &|| self.new_worker())?
        {
            let Step::Piece(piece) = step else {
                self.summary.is_complete = false;
                continue;
            };
            let version = self.inferrer.version();
            self.begin_partitions(Some(piece.partition))?;
            match results.filter(|_| self.inferrer.version() == version) {
                Some((last_record, results)) => {
                    self.add_piece(&piece, last_record, &mut results.into_iter().map(Ok))?
                }
                None => {
                    let is_usable =
                        |worker: &InferenceWorker| !self.are_workers_stale && !worker.prefilter.is_outdated();
                    let worker = local_worker.take().filter(is_usable).unwrap_or_else(|| self.new_worker());
                    let worker = local_worker.insert(worker);
                    let raw = piece.open(&mut worker.decoder)?;
                    let last_record = worker.last_record(&piece, &raw.bytes);
                    let mut results = std::iter::from_fn(|| worker.next().transpose());
                    self.add_piece(&piece, last_record, &mut results)?;
                }
            }
            if let Some(fields) = self.decoded_fields.take() {
                pipeline.pieces.set_columns(&fields);
            }
            if self.are_workers_stale {
                self.are_workers_stale = false;
                local_worker = None;
                // Results that were computed with narrower types stay valid, but not those of an outdated reader.
                if self.inferrer.version() == version {
                    pipeline.replace_workers();
                } else {
                    pipeline.redo_waiting();
                }
            }
        }
        Ok(self.begin_partitions(None)?)
    }

    fn new_worker(&self) -> InferenceWorker {
        let plan = self.scan.plan;
        let selection = self.selection.clone();
        let records = selection.iter().flat_map(|selection| selection.records.iter().cloned());
        let rows = if selection.is_some() { plan.limits.rows } else { BatchLimits::default().rows };
        let limits = BatchLimits { rows: rows.min(self.scan.sample.unwrap_or(rows)), ..plan.limits };
        let decoder = plan.decoder(Projection::viewing(&self.inferrer.columns(), records), limits);
        let create = self.inferrer.prefilter(selection.clone());
        // A sample can end within a batch.
        let is_sample = self.scan.sample.is_some();
        let create = move || if is_sample { create().naming_longer_numbers() } else { create() };
        InferenceWorker {
            decoder: decoder.surveying(Survey::new(self.scan.table.record)),
            prefilter: LazyCell::new(Box::new(create)),
            selection,
            end_offsets: self.end_offsets.clone(),
        }
    }

    /// Replays the cached summaries of the partitions up to and including `partition`; of all remaining ones for
    /// `None`.
    fn begin_partitions(&mut self, partition: Option<i32>) -> Result<(), DecodeError> {
        let partitions = &self.summary.partitions;
        while partitions[..self.partitions_begun]
            .last()
            .is_none_or(|current| Some(current.partition) != partition)
            && let Some(summary) = partitions.get(self.partitions_begun)
        {
            self.partitions_begun += 1;
            self.inferrer.count(summary.records, summary.has_tombstones);
            for examples in &summary.examples {
                self.inferrer.add_rows(examples, 0..examples.num_rows())?;
                self.are_workers_stale = true;
            }
            self.inferrer.add_digits(summary.digits.to_vec());
        }
        Ok(())
    }

    fn add_piece(
        &mut self,
        piece: &Piece,
        last_record: Option<RecordId>,
        results: &mut dyn Iterator<Item = Result<BatchResult, DecodeError>>,
    ) -> Result<(), ScanError> {
        let bytes_max = self.scan.cache_policy.bytes_max;
        // Becomes `None` if a batch cannot be cached, because a piece is only cached as a whole.
        let mut rows = self.selection.is_some().then(Vec::new);
        let mut bytes = self.read_cache.fetched_bytes + self.read_cache.row_bytes;
        let records_left_before = self.records_left;
        for result in results {
            self.scan.plan.interrupt.check()?;
            let decoded = self.add(result?)?;
            bytes += decoded.as_ref().map_or(0, CachedRows::bytes);
            match (&mut rows, decoded.filter(|_| bytes <= bytes_max)) {
                (Some(rows), Some(decoded)) => rows.push(decoded),
                _ => rows = None,
            }
            if self.records_left == 0 {
                return Ok(());
            }
        }
        let summary = &mut self.summary.partitions[self.partitions_begun - 1];
        summary.last_record = last_record.or(summary.last_record);
        self.summary.stored_bytes += piece.stored.bytes();
        let is_empty = self.records_left == records_left_before;
        if is_empty && self.scan.plan.is_selective() {
            // No record is selected. Caching zero rows lets the scan skip the piece, and takes no memory.
            self.read_cache.add_rows(piece.partition, piece.offsets.clone(), Vec::new());
            return Ok(());
        }
        if let Stored::Loaded(raw) = &piece.stored
            && bytes + raw.bytes.len() <= bytes_max
            && (rows.is_none() || self.read_cache.fetched_bytes < EXTRA_RAW_BYTES_MAX)
        {
            self.read_cache.add_fetched(piece.partition, piece.offsets.start, raw);
        }
        if let Some(rows) = rows {
            self.read_cache.add_rows(piece.partition, piece.offsets.clone(), rows);
        }
        if bytes > bytes_max && self.selection.is_some() {
            // The cache is full, so the workers can stop decoding rows.
            self.selection = None;
            self.are_workers_stale = true;
        }
        Ok(())
    }

    /// Adds the records of a batch. Returns its decoded rows, if they match the current types.
    fn add(&mut self, mut result: BatchResult) -> Result<Option<CachedRows>, DecodeError> {
        let digits = std::mem::take(&mut result.digits);
        let decoded = self.add_records(result)?;
        self.summary.add_digits(self.partitions_begun - 1, &digits);
        self.inferrer.add_digits(digits);
        Ok(decoded)
    }

    fn add_records(
        &mut self,
        BatchResult { rows, first_tombstone, survey, candidates, decoded, .. }: BatchResult,
    ) -> Result<Option<CachedRows>, DecodeError> {
        let count = rows.min(self.records_left);
        self.records_left -= count;
        self.summary.survey.merge(survey);
        let has_tombstones = first_tombstone.is_some_and(|row| row < count);
        let summary = &mut self.summary.partitions[self.partitions_begun - 1];
        summary.records += count as u64;
        summary.has_tombstones |= has_tombstones;
        self.inferrer.count(count as u64, has_tombstones);
        let Some((batch, candidates)) = candidates else { return Ok(decoded) };
        let bad_before = self.inferrer.inferred.bad;
        let changed_or_bad =
            self.inferrer.add_rows(&batch, candidates.into_iter().take_while(|row| *row < count))?;
        let bad_count = self.inferrer.inferred.bad - bad_before;
        // Values that do not fit an exported table must go through the scan's decoder, which reports them.
        let may_have_misfits = self.inferrer.is_published() && !changed_or_bad.is_empty();
        self.are_workers_stale |= !changed_or_bad.is_empty();
        self.summary.add_examples(
            self.partitions_begun - 1,
            &batch,
            self.inferrer.columns().len(),
            changed_or_bad,
        )?;
        self.decoded_fields =
            self.selection.as_ref().map(|selection| selection.fields(self.inferrer.inferred));
        let is_current = |decoded: &CachedRows| self.decoded_fields.as_ref() == Some(&decoded.fields);
        let has_all_bad_rows = |decoded: &CachedRows| decoded.malformed.len() as u64 == bad_count;
        Ok(decoded.filter(|decoded| has_all_bad_rows(decoded) && !may_have_misfits && is_current(decoded)))
    }
}
