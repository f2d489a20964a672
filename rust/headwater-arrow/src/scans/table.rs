//! Some records of a topic with their columns. This is where the types of a read come from:
//!
//! | The read | Infers from |
//! |---|---|
//! | selects some records | these, and a bounded sample of the others: [`Table::restrict`] |
//! | only looks | the rows that it shows, and the same sample: [`Table::look`] |
//! | continues a table that has its types | nothing more: [`Table::narrow`], [`Table::select`] |
//!
//! The sample of a small table is all of it, so every read of that table has the same types.
//!
//! Its [`Survey`] comes from the same records. But a user who has given all types expects no pass before the read, so
//! a bounded sample decides then.

use std::sync::{Arc, OnceLock};

use super::error::ScanError;
use super::extent::Ranges;
use super::inference::{CachePolicy, InferenceScan};
use super::peek::{self, sample_topic};
use super::progress::Activity;
use super::records::{Records, Subset};
use super::sample::Sample;
use crate::formats::decoding::Decoding;
use crate::formats::options::Part;
use crate::formats::recognize::Recognizer;
use crate::tables::inferred::{Coverage, Inferred};
use crate::tables::options::{FieldSource, TableOptions};
use crate::tables::projection::Projection;
use crate::tables::survey::Survey;

/// If the selected records have no values, this many records of the whole topic decide the format and the columns.
const SAMPLE_IF_EMPTY: usize = 10_000;
/// What inference caches if no read is known to follow: enough for a small topic on a distant cluster.
const FETCHED_ONLY: CachePolicy = CachePolicy { rows: false, columns: None, bytes_max: 16 << 20 };

/// An immutable table. It infers its columns once, when they are first needed, and tables derived from it keep them.
///
/// All methods may block, and fail with the errors of a pass or with [`ScanError::Columns`].
#[derive(Clone)]
pub struct Table {
    records: Records,
    /// The records that [`Table::restrict`] has selected from, if the types were still open then.
    unrestricted: Option<Records>,
    options: TableOptions,
    /// What earlier tables have inferred, if this one continues them.
    earlier: Option<Arc<Inferred>>,
    /// Whether the target of the rows has timestamps with nanoseconds.
    nanoseconds: bool,
    inferred: OnceLock<Arc<Inferred>>,
    /// The result of a pass that has inferred no types.
    survey: OnceLock<Survey>,
    projection: OnceLock<Projection>,
}

impl Table {
    /// Creates a table. Reads nothing.
    pub fn new(records: Records, options: TableOptions) -> Result<Table, ScanError> {
        Ok(Table {
            records,
            unrestricted: None,
            earlier: None,
            nanoseconds: true,
            inferred: OnceLock::new(),
            survey: OnceLock::new(),
            projection: known_projection(&options)?,
            options,
        })
    }

    /// Returns its records.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Returns its options.
    pub fn options(&self) -> &TableOptions {
        &self.options
    }

    /// Returns the columns if they are known without reading records.
    pub fn known_projection(&self) -> Option<&Projection> {
        self.projection.get()
    }

    /// Returns the columns. The first call reports the inferred schema and its warnings.
    pub fn projection(&self) -> Result<&Projection, ScanError> {
        if let Some(known) = self.projection.get() {
            return Ok(known);
        }
        if !self.options.needs_types() {
            let mut inferred = Inferred::default();
            inferred.survey = self.survey()?;
            let projection = self.options.inferred(&inferred, Coverage::Sample)?;
            return Ok(self.projection.get_or_init(|| projection));
        }
        let inferred = self.inferred()?;
        let host = &self.records.host;
        let projection = self.options.inferred(inferred, self.options.coverage())?;
        if self.earlier.is_none() && self.options.infers(Part::Value) {
            let format = self.options.recognized.as_deref();
            host.note_fields(self.records.topic(), format, &inferred.schema(self.options.coverage()))?;
        }
        host.warn(&self.new_warnings(inferred))?;
        Ok(self.projection.get_or_init(|| projection))
    }

    /// Returns the result of inference, and runs it if necessary.
    pub fn inferred(&self) -> Result<&Arc<Inferred>, ScanError> {
        self.infer_with(FETCHED_ONLY)
    }

    /// Returns the survey of the records, and takes it if necessary.
    pub fn survey(&self) -> Result<Survey, ScanError> {
        self.survey_with(FETCHED_ONLY)
    }

    /// Returns the survey if it has been taken.
    pub fn known_survey(&self) -> Option<Survey> {
        self.survey.get().copied().or_else(|| Some(self.inferred.get()?.survey))
    }

    /// Returns the table with a survey that another process has taken.
    #[must_use]
    pub fn with_survey(self, survey: Survey) -> Table {
        Table { survey: survey.into(), ..self }
    }

    /// Returns the inference behind the columns; `None` if they need none.
    pub fn inference(&self) -> Result<Option<&Arc<Inferred>>, ScanError> {
        self.projection()?;
        Ok(self.inferred.get())
    }

    /// Infers the types, and meanwhile decodes and caches `columns` for the next read. The cache stays within the
    /// decoding limit, unless `keeps_all` says that the reader will hold all rows in memory anyway.
    pub fn prepare(&self, columns: Option<Vec<String>>, keeps_all: bool) -> Result<(), ScanError> {
        let bytes_max = if keeps_all { usize::MAX } else { self.options.decoding.limit.0 };
        let cache_policy = CachePolicy { rows: true, columns, bytes_max };
        match self.projection.get() {
            Some(_) => Ok(()),
            None if self.options.needs_types() => self.infer_with(cache_policy).map(drop),
            None => self.survey_with(cache_policy).map(drop),
        }
    }

    /// Returns a recognizer that has examined a sample of the values; `None` if the options fix both format and
    /// envelope.
    pub fn recognize(&self) -> Result<Option<Recognizer>, ScanError> {
        let Some(choices) = self.options.open_choices() else { return Ok(None) };
        let mut recognizer = Recognizer::new(&self.options.decoding, choices);
        let is_empty = self.records.extent()?.partitions.iter().all(|part| part.range.is_empty());
        let whole = self.records.whole_topic().unwrap_or_else(|| self.records.clone());
        let records = if is_empty { &whole } else { &self.records };
        records.pass(Activity::Searching, |plan, source, read_cache| {
            sample_topic(&mut recognizer, plan, source, read_cache)
        })?;
        if recognizer.is_empty() {
            // The subject of an empty topic can have a schema, and values can lie between tombstones.
            let options = TableOptions {
                fields: Some(FieldSource::Records { sample: Some(SAMPLE_IF_EMPTY) }),
                decoding: Decoding { key: None, envelope: None, ..self.options.decoding.clone() },
                ..TableOptions::default()
            };
            Table::new(whole, options)?.inferred()?.show_to(&mut recognizer);
        }
        Ok(Some(recognizer))
    }

    /// Returns the record type of the first values if the fields are given. Otherwise inference finds all record types.
    pub fn first_record_type(&self) -> Result<Option<String>, ScanError> {
        let decoding = &self.options.decoding;
        if self.options.infers(Part::Value) || !decoding.values_name_types() {
            return Ok(None);
        }
        self.records.pass(Activity::Searching, |plan, source, read_cache| {
            peek::first_record_type(decoding, plan, source, read_cache)
        })
    }

    /// Returns a subset of the records. Its types come from that subset and a bounded sample of this table, unless this
    /// table already has its own.
    pub fn restrict(&self, subset: &Subset) -> Result<Table, ScanError> {
        let records = self.records.subset(subset)?;
        let unrestricted = self.unrestricted.as_ref().unwrap_or(&self.records);
        let unrestricted = (!self.has_types()).then(|| unrestricted.clone());
        Ok(Table { records, unrestricted, ..self.clone() })
    }

    /// Returns a subset of the records, with the types of this table.
    pub fn narrow(&self, subset: &Subset) -> Result<Table, ScanError> {
        self.projection()?;
        self.restrict(subset)
    }

    /// Returns the table with these columns, and the same types.
    pub fn select(&self, columns: Option<Vec<String>>) -> Result<Table, ScanError> {
        self.records.extent()?;
        if columns.as_ref().is_none_or(|columns| !columns.is_empty()) {
            self.projection()?;
        }
        let table = Table { options: TableOptions { columns, ..self.options.clone() }, ..self.clone() };
        match self.inferred.get() {
            Some(inferred) => table.with_inference(inferred.clone()),
            None => Ok(Table { projection: known_projection(&table.options)?, ..table }),
        }
    }

    /// Returns at least the first `rows` rows, with types that fit them and a bounded sample of the others. Returns
    /// `None` if that would save no work over reading this table: it is small, has no more rows, or has its types
    /// already.
    pub fn look(&self, rows: usize) -> Result<Option<Table>, ScanError> {
        if self.has_types() || self.options.sample().is_some() || self.surveys_sample() {
            return Ok(None);
        }
        let unrestricted = self.unrestricted_sample()?;
        if unrestricted.as_ref().is_some_and(Sample::has_all) {
            return Ok(None);
        }
        let sample = Sample::of(&self.records)?;
        if sample.has_all() || sample.offsets() <= rows as u64 {
            return Ok(None);
        }

        let mut unread = self.records.extent()?.ranges();
        let mut inferred = self.earlier();
        let wanted = inferred.records.saturating_add(rows as u64);
        let mut length = rows as u64;
        // Transactions, compaction and conditions leave offsets without a row.
        while inferred.records < wanted && unread.iter().any(|(_, range)| !range.is_empty()) {
            let cache_policy =
                CachePolicy { rows: true, columns: None, bytes_max: self.options.decoding.limit.0 };
            let part = self.records.within(take_first(&mut unread, length))?;
            self.add_part(&part, &mut inferred, cache_policy)?;
            length = length.saturating_mul(4);
        }
        if unread.iter().all(|(_, range)| range.is_empty()) {
            self.add_unrestricted(unrestricted.as_ref(), &mut inferred)?;
            return self.finish_inference(inferred).map(|_| None);
        }
        let first_rows =
            self.records.within(unread.iter().map(|(partition, range)| (*partition, 0..range.start)))?;
        self.add_sample(&sample, unread, &mut inferred)?;
        self.add_unrestricted(unrestricted.as_ref(), &mut inferred)?;
        let table = Table { records: first_rows, ..self.clone() };
        table.finish_inference(inferred)?;
        table.projection()?;
        Ok(Some(table))
    }

    /// Returns the table with columns that also fit the records of an `earlier` inference. It does not report them.
    pub fn after(&self, earlier: Inferred, nanoseconds: bool) -> Result<Table, ScanError> {
        Ok(Table {
            records: self.records.with_empty_cache(),
            earlier: Some(Arc::new(earlier)),
            nanoseconds,
            inferred: OnceLock::new(),
            survey: OnceLock::new(),
            projection: known_projection(&self.options)?,
            ..self.clone()
        })
    }

    /// Returns the inference that was passed to [`Table::after`], or an empty one.
    pub fn earlier(&self) -> Inferred {
        self.earlier.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the table with the columns of this inference.
    pub fn with_inference(self, inferred: Arc<Inferred>) -> Result<Table, ScanError> {
        let projection = self.options.inferred(&inferred, self.options.coverage())?;
        Ok(Table { inferred: inferred.into(), projection: projection.into(), ..self })
    }

    fn has_types(&self) -> bool {
        let has_survey = self.survey.get().is_some() && !self.options.needs_types();
        self.projection.get().is_some() || self.inferred.get().is_some() || has_survey
    }

    /// Returns whether a bounded sample suffices for the survey. A table that continues another one must be exact.
    fn surveys_sample(&self) -> bool {
        let has_given_fields = self.options.fields.is_some() && !self.options.infers(Part::Value);
        has_given_fields && !self.options.needs_types() && self.earlier.is_none()
    }

    fn survey_with(&self, cache_policy: CachePolicy) -> Result<Survey, ScanError> {
        if let Some(known) = self.known_survey() {
            return Ok(known);
        }
        let surveyor = Table { options: self.options.for_survey(), ..self.clone() };
        let sample = self.surveys_sample().then(|| Sample::of(&self.records)).transpose()?;
        let inferred = match sample.filter(|sample| !sample.has_all()) {
            Some(sample) => {
                let mut inferred = Inferred::default();
                for ranges in sample.ends(self.records.extent()?.ranges()) {
                    surveyor.add_part(&self.records.within(ranges)?, &mut inferred, FETCHED_ONLY)?;
                }
                surveyor.add_unrestricted(self.unrestricted_sample()?.as_ref(), &mut inferred)?;
                surveyor.finish_inference(inferred)?
            }
            None => surveyor.infer_with(cache_policy)?,
        };
        Ok(*self.survey.get_or_init(|| inferred.survey))
    }

    fn infer_with(&self, cache_policy: CachePolicy) -> Result<&Arc<Inferred>, ScanError> {
        if let Some(known) = self.inferred.get() {
            return Ok(known);
        }
        let unrestricted = self.unrestricted_sample()?;
        if let Some(small) = unrestricted.as_ref().filter(|sample| sample.has_all())
            && let Some(inferred) = unless_unreadable(self.infer_from(small.records(), cache_policy.clone()))?
        {
            return self.finish_inference(inferred);
        }
        // The sample comes last, because the cache only helps an inference that begins with nothing.
        let mut inferred = self.infer_from(&self.records, cache_policy)?;
        self.add_unrestricted(unrestricted.as_ref(), &mut inferred)?;
        self.finish_inference(inferred)
    }

    fn infer_from(&self, records: &Records, cache_policy: CachePolicy) -> Result<Inferred, ScanError> {
        let mut inferred = self.earlier();
        let sample = self.options.sample();
        let (cache, id) = self.records.host.inference_cache()?;
        let activity = if sample.is_some() { Activity::Searching } else { Activity::Inferring };
        records.pass(activity, |plan, source, read_cache| {
            let scan = InferenceScan {
                table: &self.options,
                plan,
                sample,
                cache_policy,
                cache: Some((&cache, &id)),
            };
            scan.run(&mut inferred, source, read_cache)
        })?;
        Ok(inferred)
    }

    fn unrestricted_sample(&self) -> Result<Option<Sample>, ScanError> {
        self.unrestricted.as_ref().map_or(Ok(None), |records| unless_unreadable(Sample::of(records)))
    }

    /// Adds the sample of the records that this table was selected from.
    fn add_unrestricted(&self, sample: Option<&Sample>, inferred: &mut Inferred) -> Result<(), ScanError> {
        let Some(sample) = sample else { return Ok(()) };
        let ranges = sample.records().extent()?.ranges();
        let mut widened = inferred.clone();
        if unless_unreadable(self.add_sample(sample, ranges, &mut widened))?.is_some() {
            // The sample can have selected records, which must not count twice.
            widened.records = inferred.records.max(widened.records - inferred.records);
            widened.bad = inferred.bad.max(widened.bad - inferred.bad);
            *inferred = widened;
        }
        Ok(())
    }

    /// Adds the sample of these `ranges` to `inferred`.
    fn add_sample(&self, sample: &Sample, ranges: Ranges, inferred: &mut Inferred) -> Result<(), ScanError> {
        for part in sample.parts(ranges)? {
            self.add_part(&part, inferred, CachePolicy::default())?;
        }
        Ok(())
    }

    /// Adds the records of `part` to `inferred`.
    fn add_part(
        &self,
        part: &Records,
        inferred: &mut Inferred,
        cache_policy: CachePolicy,
    ) -> Result<(), ScanError> {
        part.pass(Activity::Searching, |plan, source, read_cache| {
            InferenceScan { cache_policy, ..InferenceScan::new(&self.options, plan) }
                .run(inferred, source, read_cache)
        })
    }

    /// Stores the result of inference. If it has no fields, those of the topic's first records are added.
    fn finish_inference(&self, mut inferred: Inferred) -> Result<&Arc<Inferred>, ScanError> {
        let lacks_fields =
            inferred.records == 0 || self.options.infers(Part::Value) && !inferred.has_values();
        if let Some(whole) = self.records.whole_topic().filter(|_| lacks_fields) {
            whole.pass(Activity::Searching, |plan, source, read_cache| {
                let scan = InferenceScan {
                    sample: Some(SAMPLE_IF_EMPTY),
                    ..InferenceScan::new(&self.options, plan)
                };
                scan.run(&mut inferred, source, read_cache)
            })?;
        }
        if let Some(survey) = self.survey.get() {
            inferred.survey.merge(*survey);
        }
        if !self.nanoseconds {
            inferred.avoid_nanoseconds();
        }
        self.records.host.warn(&self.options.decoding.warnings.take())?;
        Ok(self.inferred.get_or_init(|| Arc::new(inferred)))
    }

    /// Returns the warnings of inference, without what the earlier scans have reported.
    fn new_warnings(&self, inferred: &Inferred) -> Vec<String> {
        let mut earlier = self.earlier();
        let mut own = inferred.clone();
        own.bad -= std::mem::take(&mut earlier.bad);
        let topic = self.records.topic();
        let reported = self.options.warnings(topic, &earlier);
        self.options.warnings(topic, &own).into_iter().filter(|warning| !reported.contains(warning)).collect()
    }
}

/// Returns the columns, unless they must be inferred.
fn known_projection(options: &TableOptions) -> Result<OnceLock<Projection>, ScanError> {
    Ok(options.known()?.map(OnceLock::from).unwrap_or_default())
}

/// Turns the error of damaged or undecodable records into `None`. A read must not fail at records that it leaves out,
/// and its own pass reports the others.
fn unless_unreadable<T>(result: Result<T, ScanError>) -> Result<Option<T>, ScanError> {
    match result {
        Err(ScanError::Decode(_) | ScanError::Backup(_)) => Ok(None),
        other => other.map(Some),
    }
}

/// Removes the first `count` offsets from `ranges`, and returns them.
fn take_first(ranges: &mut Ranges, mut count: u64) -> Ranges {
    let mut taken = Vec::new();
    for (partition, range) in ranges {
        let end = range.end.min(range.start.saturating_add_unsigned(count));
        count -= end.abs_diff(range.start);
        taken.push((*partition, range.start..end));
        range.start = end;
    }
    taken
}
