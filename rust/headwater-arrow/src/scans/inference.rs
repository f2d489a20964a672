//! The pass that infers the schema of a scan. It also decodes the records, so that most are parsed only once.
//!
//! ```text
//!  pieces ─► pool: Screen ─┬─ unusual records ──► Inferrer, on the calling thread, in order
//!                          └─ rows with the types so far ──► Kept ──► the scan, unless a type has widened since
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use headwater_record::RecordId;

use super::error::ScanError;
use super::inference_cache::{InferenceCache, Key, SourceId, Summary};
use super::kept::Kept;
use super::pieces::{Piece, Pieces, Step};
use super::pipeline::{Budget, Pipeline, Worker};
use super::plan::ScanPlan;
use crate::sources::{Stored, TopicSource};
use crate::tables::decoder::{BatchLimits, Decoder};
use crate::tables::error::DecodeError;
use crate::tables::inferred::Inferred;
use crate::tables::inferrer::Inferrer;
use crate::tables::options::TableOptions;
use crate::tables::projection::Projection;
use crate::tables::screen::Screen;
use crate::tables::selection::{EarlyRows, Selection};

/// The first fetched bytes are kept even if their rows are too, so that a small topic is never fetched twice.
const SPARE_FETCHED_BYTES: usize = 16 << 20;

/// What inference keeps for the scan that follows it. The default keeps nothing.
#[derive(Clone, Debug, Default)]
pub struct Keep {
    /// Whether it decodes rows. Otherwise it only keeps batches that have come over the network.
    pub rows: bool,
    /// The columns that the scan will probably read (default: those of the table). Names ignore case.
    pub columns: Option<Vec<String>>,
    /// The most memory for rows and batches, in bytes. The scan reads the other records again.
    pub bytes_max: usize,
}

/// An inference from the records of a plan. Records that are deleted meanwhile are passed over.
pub struct InferenceScan<'a> {
    /// The formats, and the fields that the user has fixed.
    pub table: &'a TableOptions,
    /// The records and the threads.
    pub plan: &'a ScanPlan,
    /// The number of records to look at; `None` for all.
    pub sample: Option<usize>,
    /// What to keep for the scan.
    pub keep: Keep,
    /// A cache, and where the records come from.
    pub cache: Option<(&'a InferenceCache, &'a SourceId)>,
}

impl<'a> InferenceScan<'a> {
    /// Creates an inference from the sample of `table`, which keeps and remembers nothing.
    pub fn new(table: &'a TableOptions, plan: &'a ScanPlan) -> InferenceScan<'a> {
        InferenceScan { table, plan, sample: table.sample(), keep: Keep::default(), cache: None }
    }

    /// Adds the records to `inferred`. Takes those that are `kept` from there, and adds others to it. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn run(
        &self,
        inferred: &mut Inferred,
        source: &mut dyn TopicSource,
        kept: &mut Kept,
    ) -> Result<(), ScanError> {
        let InferenceScan { table, plan, .. } = *self;
        let extent = plan.extent_in(source)?;
        let reads_all = self.sample.is_none() && plan.filter() == (i64::MIN..=i64::MAX, None);
        let cache = self.cache.filter(|_| reads_all && *inferred == Inferred::default());
        let cache = cache.and_then(|(cache, id)| Some((cache, Key::new(id, table, &extent)?)));
        let summary = match &cache {
            Some((cache, key)) => cache.get(key, &extent, source, &*plan.interrupt)?,
            None => Summary::empty(&extent, false),
        };
        let unread = summary.partitions.iter().zip(&extent.partitions);
        let unread =
            Vec::from_iter(unread.map(|(known, all)| (all.partition, known.offsets.end..all.range.end)));
        kept.begin(extent.topic_id, plan.filter());
        let pieces = Pieces::new(&extent.topic, kept.parts(extent.topic_id, &unread, None), plan);
        let selection = self.keep.rows.then(|| Selection::new(table, self.keep.columns.as_deref())).flatten();
        let ends = extent.partitions.iter().map(|all| (all.partition, all.range.end));
        let mut pass = Pass {
            scan: self,
            inferrer: Inferrer::begin(inferred, table, &extent.topic, true)?,
            selection: selection.map(Arc::new),
            records_left: self.sample.unwrap_or(usize::MAX),
            summary,
            ends: Arc::new(cache.iter().flat_map(|_| ends.clone()).collect()),
            begun: 0,
            kept,
            are_workers_stale: false,
        };
        pass.read(Pipeline::new(pieces, plan), source)?;
        let Pass { mut inferrer, mut summary, .. } = pass;
        // Records outside a restricted scan may show which Protobuf message the topic holds.
        let is_whole_topic = plan.whole_topic().is_none();
        inferrer.add_subjects(is_whole_topic)?;
        inferrer.end();
        if let Some((cache, key)) = cache {
            summary
                .partitions
                .iter_mut()
                .zip(&extent.partitions)
                .for_each(|(known, all)| known.offsets.end = all.range.end);
            cache.put(key, &extent, summary);
        }
        Ok(())
    }
}

/// What a screen has found in one batch.
struct Finding {
    rows: usize,
    first_tombstone: Option<usize>,
    /// The batch and its unusual rows, if it has any.
    unusual: Option<(RecordBatch, Vec<usize>)>,
    early: Option<EarlyRows>,
}

/// Checks the records of a piece against the types so far. Those that may change a type are *unusual*.
struct Screener {
    decoder: Decoder,
    screen: Screen,
    selection: Option<Arc<Selection>>,
    ends: Arc<BTreeMap<i32, i64>>,
}

impl Screener {
    /// Identifies the last record of a piece, if it ends its partition.
    fn last_record(&self, piece: &Piece, batches: &[u8]) -> Option<RecordId> {
        let end = self.ends.get(&piece.partition).filter(|end| **end == piece.offsets.end)?;
        RecordId::last_before(batches, *end)
    }

    /// Screens the next batch of the open piece.
    fn next(&mut self) -> Result<Option<Finding>, DecodeError> {
        let Some(batch) = self.decoder.next_rows()? else { return Ok(None) };
        let (rows, screened) = (batch.num_rows(), self.screen.read(&batch)?);
        let early = self.selection.clone().zip(screened.decoded).map(|(selection, (fields, columns))| {
            let records = batch.columns()[batch.num_columns() - selection.records.len()..].to_vec();
            EarlyRows {
                selection,
                rows,
                records,
                fields,
                columns,
                malformed: screened.malformed,
                lineage: screened.lineage,
            }
        });
        let unusual = (!screened.unusual.is_empty()).then_some((batch, screened.unusual));
        Ok(Some(Finding { rows, first_tombstone: screened.first_tombstone, unusual, early }))
    }
}

impl Worker for Screener {
    type Output = (Option<RecordId>, Vec<Finding>);

    fn run(&mut self, piece: &Piece, budget: &mut Budget) -> Option<Self::Output> {
        let (raw, mut findings) = (piece.open(&mut self.decoder).ok()?, Vec::new());
        while let Some(finding) = self.next().ok()? {
            let unusual = finding.unusual.as_ref().map_or(0, |(batch, _)| batch.get_array_memory_size());
            budget.charge(unusual + finding.early.as_ref().map_or(0, EarlyRows::bytes))?;
            findings.push(finding);
        }
        (!self.screen.is_outdated()).then(|| (self.last_record(piece, &raw.bytes), findings))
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
    /// Where each partition ends. Empty without a cache, which alone needs the last records.
    ends: Arc<BTreeMap<i32, i64>>,
    /// The number of partitions that the pass has reached.
    begun: usize,
    kept: &'a mut Kept,
    /// Whether the types or the columns to decode have changed since the workers were created.
    are_workers_stale: bool,
}

impl Pass<'_, '_> {
    fn read(
        &mut self,
        mut pipeline: Pipeline<Screener>,
        source: &mut dyn TopicSource,
    ) -> Result<(), ScanError> {
        let mut own = None;
        while self.records_left > 0
            && let Some((step, findings)) = pipeline.next(source, &|| self.screener())?
        {
            let Step::Piece(piece) = step else {
                self.summary.is_complete = false;
                continue;
            };
            let version = self.inferrer.version();
            self.begin_partitions(Some(piece.partition))?;
            match findings.filter(|_| self.inferrer.version() == version) {
                Some((last_record, findings)) => {
                    self.add_piece(&piece, last_record, &mut findings.into_iter().map(Ok))?
                }
                None => {
                    let is_current = |own: &Screener| !self.are_workers_stale && !own.screen.is_outdated();
                    let current = own.take().filter(is_current).unwrap_or_else(|| self.screener());
                    let screener = own.insert(current);
                    let raw = piece.open(&mut screener.decoder)?;
                    let last_record = screener.last_record(&piece, &raw.bytes);
                    self.add_piece(
                        &piece,
                        last_record,
                        &mut std::iter::from_fn(|| screener.next().transpose()),
                    )?;
                }
            }
            if std::mem::take(&mut self.are_workers_stale) {
                own = None;
                if self.inferrer.version() == version {
                    pipeline.replace_workers()
                } else {
                    pipeline.redo_waiting()
                }
            }
        }
        Ok(self.begin_partitions(None)?)
    }

    fn screener(&self) -> Screener {
        let (plan, selection) = (self.scan.plan, self.selection.clone());
        let records = selection.iter().flat_map(|selection| selection.records.iter().cloned());
        let rows = if selection.is_some() { plan.limits.rows } else { BatchLimits::default().rows };
        let limits = BatchLimits { rows: rows.min(self.scan.sample.unwrap_or(rows)), ..plan.limits };
        let decoder = plan.decoder(Projection::viewing(&self.inferrer.columns(), records), limits);
        Screener {
            decoder,
            screen: self.inferrer.screen(selection.as_ref()),
            selection,
            ends: self.ends.clone(),
        }
    }

    /// Adds what the cache knows about the partitions up to this one, or about all.
    fn begin_partitions(&mut self, partition: Option<i32>) -> Result<(), DecodeError> {
        let partitions = &self.summary.partitions;
        while partitions[..self.begun].last().is_none_or(|current| Some(current.partition) != partition)
            && let Some(known) = partitions.get(self.begun)
        {
            self.begun += 1;
            self.inferrer.count(known.records, known.has_tombstones);
            for examples in &known.examples {
                self.inferrer.add_rows(examples, 0..examples.num_rows())?;
                self.are_workers_stale = true;
            }
        }
        Ok(())
    }

    fn add_piece(
        &mut self,
        piece: &Piece,
        last_record: Option<RecordId>,
        findings: &mut dyn Iterator<Item = Result<Finding, DecodeError>>,
    ) -> Result<(), ScanError> {
        let (bytes_max, mut rows) = (self.scan.keep.bytes_max, self.selection.as_ref().map(|_| Vec::new()));
        let mut bytes = self.kept.fetched_bytes + self.kept.row_bytes;
        let records_left = self.records_left;
        for finding in findings {
            self.scan.plan.interrupt.check()?;
            let early = self.add(finding?)?;
            bytes += early.as_ref().map_or(0, EarlyRows::bytes);
            match (&mut rows, early.filter(|_| bytes <= bytes_max)) {
                (Some(rows), Some(early)) => rows.push(early),
                _ => rows = None,
            }
            if self.records_left == 0 {
                return Ok(());
            }
        }
        let known = &mut self.summary.partitions[self.begun - 1];
        known.last_record = last_record.or(known.last_record);
        self.summary.stored_bytes += piece.stored.bytes();
        if self.records_left == records_left && self.scan.plan.keys.is_some() {
            // The scan skips this piece, so the memory is left to those that have one of the keys.
            self.kept.add_rows(piece.partition, piece.offsets.clone(), Vec::new());
            return Ok(());
        }
        if let Stored::Loaded(raw) = &piece.stored
            && bytes + raw.bytes.len() <= bytes_max
            && (rows.is_none() || self.kept.fetched_bytes < SPARE_FETCHED_BYTES)
        {
            self.kept.add_fetched(piece.partition, piece.offsets.start, raw);
        }
        rows.into_iter().for_each(|rows| self.kept.add_rows(piece.partition, piece.offsets.clone(), rows));
        self.are_workers_stale |= bytes > bytes_max && self.selection.take().is_some();
        Ok(())
    }

    /// Adds the records of a batch. Returns its decoded rows, if they are right for the types that are known now.
    fn add(
        &mut self,
        Finding { rows, first_tombstone, unusual, early }: Finding,
    ) -> Result<Option<EarlyRows>, DecodeError> {
        let count = rows.min(self.records_left);
        self.records_left -= count;
        let (known, has_tombstones) =
            (&mut self.summary.partitions[self.begun - 1], first_tombstone.is_some_and(|row| row < count));
        (known.records, known.has_tombstones) =
            (known.records + count as u64, known.has_tombstones || has_tombstones);
        self.inferrer.count(count as u64, has_tombstones);
        let Some((batch, unusual)) = unusual else { return Ok(early) };
        let bad_before = self.inferrer.inferred.bad;
        let changed_or_bad =
            self.inferrer.add_rows(&batch, unusual.into_iter().take_while(|row| *row < count))?;
        let bad_count = self.inferrer.inferred.bad - bad_before;
        // Only a decoder reports the values that do not fit a table.
        let may_have_misfits = self.inferrer.is_published() && !changed_or_bad.is_empty();
        self.are_workers_stale |= !changed_or_bad.is_empty();
        self.summary.add_examples(self.begun - 1, &batch, self.inferrer.columns().len(), changed_or_bad)?;
        let is_current = |early: &EarlyRows| early.selection.fields(self.inferrer.inferred) == early.fields;
        let has_all_bad_rows = |early: &EarlyRows| early.malformed.len() as u64 == bad_count;
        Ok(early.filter(|early| has_all_bad_rows(early) && !may_have_misfits && is_current(early)))
    }
}
