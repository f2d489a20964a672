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
//!
//! Its formats always come from all of its records: a table resolves them before another one is derived from it.

use std::sync::{Arc, OnceLock};

use super::error::ScanError;
use super::extent::Ranges;
use super::inference::{CachePolicy, InferenceScan};
use super::peek::{self, sample_topic};
use super::progress::Activity;
use super::records::{Records, Subset};
use super::sample::Sample;
use crate::formats::decoding::Decoding;
use crate::formats::options::{Format, Part};
use crate::formats::recognize::Recognizer;
use crate::tables::inferred::{Coverage, Inferred};
use crate::tables::options::{FieldSource, TableOptions};
use crate::tables::projection::Projection;
use crate::tables::survey::Survey;

/// If the selected records have no values, this many records of the whole topic decide the format and the columns.
const SAMPLE_IF_EMPTY: usize = 10_000;
/// What inference caches if no read is known to follow: enough for a small topic on a distant cluster.
const FETCHED_ONLY: CachePolicy = CachePolicy { rows: false, columns: None, bytes_max: 16 << 20 };

/// An immutable table. It resolves its formats and infers its columns once, when they are first needed, and tables
/// derived from it keep both.
///
/// All methods may block, and fail with the errors of a pass or with [`ScanError::Columns`].
#[derive(Clone)]
pub struct Table {
    records: Records,
    /// The records that [`Table::restrict`] has selected from, if the types were still open then.
    unrestricted: Option<Records>,
    options: Options,
    /// What earlier tables have inferred, if this one continues them.
    earlier: Option<Arc<Inferred>>,
    inferred: OnceLock<Arc<Inferred>>,
    /// The result of a pass that has inferred no types.
    survey: OnceLock<Survey>,
    projection: OnceLock<Projection>,
}

#[derive(Clone)]
enum Options {
    /// What they leave open has its default.
    Final(TableOptions),
    /// The records decide what the given options leave open.
    Open { given: TableOptions, resolved: OnceLock<Box<TableOptions>> },
}

impl Table {
    /// Creates a table that recognizes nothing. Reads nothing.
    pub fn new(records: Records, options: TableOptions) -> Result<Table, ScanError> {
        let projection = known_projection(&options)?;
        Ok(Table { projection, ..Table::unread(records, Options::Final(options)) })
    }

    /// Creates a table that recognizes the format and the envelope, unless the options name them. Reads nothing.
    pub fn recognizing(records: Records, given: TableOptions) -> Result<Table, ScanError> {
        if given.open_choices().is_none() {
            return Table::new(records, given);
        }
        Ok(Table::unread(records, Options::Open { given, resolved: OnceLock::new() }))
    }

    fn unread(records: Records, options: Options) -> Table {
        Table {
            records,
            unrestricted: None,
            options,
            earlier: None,
            inferred: OnceLock::new(),
            survey: OnceLock::new(),
            projection: OnceLock::new(),
        }
    }

    /// Returns its records.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Returns the options that it was created with, whose formats may be open.
    pub fn given_options(&self) -> &TableOptions {
        match &self.options {
            Options::Final(given) | Options::Open { given, .. } => given,
        }
    }

    /// Returns its options if their formats are known without reading records.
    pub fn known_options(&self) -> Option<&TableOptions> {
        match &self.options {
            Options::Final(options) => Some(options),
            Options::Open { resolved, .. } => resolved.get().map(Box::as_ref),
        }
    }

    /// Returns its options with the formats that it reads. The first call recognizes them, and reports the result.
    pub fn options(&self) -> Result<&TableOptions, ScanError> {
        let (given, resolved) = match &self.options {
            Options::Final(options) => return Ok(options),
            Options::Open { given, resolved } => (given, resolved),
        };
        if let Some(known) = resolved.get() {
            return Ok(known);
        }
        let mut options = given.clone();
        if let Some(recognizer) = self.recognize()? {
            let ambiguous =
                |ambiguity| ScanError::Ambiguous { topic: self.records.topic().clone(), ambiguity };
            options = options.recognized(&recognizer.finish().map_err(ambiguous)?);
        }
        if let Some(projection) = options.known()? {
            self.projection.get_or_init(|| projection);
        }
        // Otherwise the note about the inferred fields also names the format.
        if !options.infers(Part::Value) {
            self.records.host.note_topic(self.records.topic(), options.recognized.as_deref(), None)?;
        }
        Ok(resolved.get_or_init(|| Box::new(options)))
    }

    /// Returns the columns if they are known without reading records.
    pub fn known_projection(&self) -> Option<&Projection> {
        self.projection.get()
    }

    /// Returns the columns. The first call reports the inferred schema and its warnings.
    pub fn projection(&self) -> Result<&Projection, ScanError> {
        let options = self.options()?;
        if let Some(known) = self.projection.get() {
            return Ok(known);
        }
        if !options.needs_types() {
            let mut inferred = Inferred::default();
            inferred.survey = self.survey()?;
            let projection = options.inferred(&inferred, Coverage::Sample)?;
            return Ok(self.projection.get_or_init(|| projection));
        }
        let inferred = self.inferred()?;
        let host = &self.records.host;
        let projection = options.inferred(inferred, options.coverage())?;
        if self.earlier.is_none() && options.infers(Part::Value) {
            let fields = inferred.schema(options.coverage());
            host.note_topic(self.records.topic(), options.recognized.as_deref(), Some(&fields))?;
        }
        host.warn(&self.new_warnings(options, inferred))?;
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
    pub(super) fn known_survey(&self) -> Option<Survey> {
        self.survey.get().copied().or_else(|| Some(self.inferred.get()?.survey))
    }

    /// Returns the table with a survey that another process has taken.
    #[must_use]
    pub(super) fn with_survey(self, survey: Survey) -> Table {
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
        let options = self.options()?;
        let bytes_max = if keeps_all { usize::MAX } else { options.decoding.limit.0 };
        let cache_policy = CachePolicy { rows: true, columns, bytes_max };
        match self.projection.get() {
            Some(_) => Ok(()),
            None if options.needs_types() => self.infer_with(cache_policy).map(drop),
            None => self.survey_with(cache_policy).map(drop),
        }
    }

    /// Returns a recognizer that has examined a sample of the values; `None` if the given options leave nothing open.
    pub fn recognize(&self) -> Result<Option<Recognizer>, ScanError> {
        let given = self.given_options().with_own_warnings();
        let Some(choices) = given.open_choices() else { return Ok(None) };
        let mut recognizer = Recognizer::new(&given.decoding, choices).of_topic(self.records.topic());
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
                decoding: Decoding { key: None, envelope: None, ..given.decoding },
                ..TableOptions::default()
            };
            Table::new(whole, options)?.inferred()?.show_to(&mut recognizer);
        }
        Ok(Some(recognizer))
    }

    /// Returns the record type of the first values if the fields are given. Otherwise inference finds all record types.
    pub fn first_record_type(&self) -> Result<Option<String>, ScanError> {
        let options = self.options()?;
        let decoding = &options.decoding;
        if options.infers(Part::Value) || !decoding.values_name_types() {
            return Ok(None);
        }
        self.records.pass(Activity::Searching, |plan, source, read_cache| {
            peek::first_record_type(decoding, plan, source, read_cache)
        })
    }

    /// Returns a subset of the records. Its types come from that subset and a bounded sample of this table, unless this
    /// table already has its own.
    pub fn restrict(&self, subset: &Subset) -> Result<Table, ScanError> {
        let table = self.resolved()?;
        let records = self.records.subset(subset)?;
        let unrestricted = self.unrestricted.as_ref().unwrap_or(&self.records);
        let unrestricted = (!self.has_types()?).then(|| unrestricted.clone());
        Ok(Table { records, unrestricted, ..table })
    }

    /// Returns a subset of the records, with the types of this table.
    pub fn narrow(&self, subset: &Subset) -> Result<Table, ScanError> {
        self.projection()?;
        self.restrict(subset)
    }

    /// Returns the table with these columns, and the same types. A table without columns needs no formats or types.
    pub fn select(&self, columns: Option<Vec<String>>) -> Result<Table, ScanError> {
        self.records.extent()?;
        if columns.as_ref().is_none_or(|columns| !columns.is_empty()) {
            self.projection()?;
        }
        let options = self.known_options().unwrap_or(self.given_options());
        self.with_options(TableOptions { columns, ..options.clone() })
    }

    /// Returns these columns of the record, which need no inference of the values. Returns `None` if that saves no
    /// work, or could change the rows.
    pub fn without_values(&self, columns: Vec<String>) -> Result<Option<Table>, ScanError> {
        let options = self.options()?;
        // The header of CSV is a record, but no row.
        let is_csv = options.decoding.value.format == Format::Csv;
        if is_csv
            || self.projection.get().is_some()
            || options.columns.is_some()
            || options.sample().is_some()
        {
            return Ok(None);
        }
        let options = TableOptions { columns: Some(columns), ..options.clone() };
        if !options.infers(Part::Key) {
            return self.with_options(options).map(Some);
        }
        // A pass that infers the keys would also infer the values, unless they stay bytes.
        let keys = TableOptions { fields: None, ..options.with_own_warnings() };
        Table::new(self.records.with_empty_cache(), keys).map(Some)
    }

    /// Returns the same records with all their columns, decoded so that they can be applied to a table.
    pub fn changes(&self) -> Result<Table, ScanError> {
        self.records.extent()?;
        let options = self.given_options().with_own_warnings().for_changes();
        match self.options {
            Options::Final(_) => Table::new(self.records.clone(), options),
            Options::Open { .. } => Table::recognizing(self.records.clone(), options),
        }
    }

    /// Returns a table that reads JSON values as the field `value`, if most are not objects. Recognizes nothing else.
    pub fn wrapping_if_needed(&self) -> Result<Table, ScanError> {
        let recognizer = if self.projection.get().is_none() { self.recognize()? } else { None };
        if !recognizer.is_some_and(|recognizer| recognizer.wraps_values()) {
            return Ok(self.clone());
        }
        let mut options = self.given_options().clone();
        options.decoding.wraps_values = true;
        Table::new(self.records.clone(), options)
    }

    /// Returns no rows, with the types of a bounded sample; `None` if the types of all rows cost no more.
    pub fn sample(&self) -> Result<Option<Table>, ScanError> {
        let options = self.options()?;
        if self.projection.get().is_some() {
            return Ok(None);
        }
        // This table must still give the warnings that the sample has caused.
        Table::new(self.records.clone(), options.with_own_warnings())?.look(0)
    }

    /// Returns at least the first `rows` rows, with types that fit them and a bounded sample of the others. Returns
    /// `None` if that would save no work over reading this table: it is small, has no more rows, or has its types
    /// already.
    pub fn look(&self, rows: usize) -> Result<Option<Table>, ScanError> {
        let options = self.options()?;
        if self.has_types()? || options.sample().is_some() || self.surveys_sample()? {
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
            let cache_policy = CachePolicy { rows: true, columns: None, bytes_max: options.decoding.limit.0 };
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
        let table = Table { records: first_rows, ..self.resolved()? };
        table.finish_inference(inferred)?;
        table.projection()?;
        Ok(Some(table))
    }

    /// Returns the table with columns that also fit the records of an `earlier` inference. It does not report them.
    ///
    /// Its inferred timestamps have microseconds, because exported tables and Spark lack nanoseconds.
    pub fn after(&self, earlier: Inferred) -> Result<Table, ScanError> {
        let table = self.resolved()?;
        Ok(Table {
            records: self.records.with_empty_cache(),
            earlier: Some(Arc::new(earlier)),
            inferred: OnceLock::new(),
            survey: OnceLock::new(),
            projection: known_projection(self.options()?)?,
            ..table
        })
    }

    /// Returns the inference that was passed to [`Table::after`], or an empty one.
    pub fn earlier(&self) -> Inferred {
        self.earlier.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the table with the columns of this inference.
    pub(super) fn with_inference(self, inferred: Arc<Inferred>) -> Result<Table, ScanError> {
        let options = self.options()?;
        let projection = options.inferred(&inferred, options.coverage())?;
        Ok(Table { inferred: inferred.into(), projection: projection.into(), ..self })
    }

    /// Returns a copy whose formats no longer depend on its records.
    fn resolved(&self) -> Result<Table, ScanError> {
        let options = Options::Final(self.options()?.clone());
        Ok(Table { options, ..self.clone() })
    }

    /// Returns a copy with other options, which keeps the result of inference.
    fn with_options(&self, options: TableOptions) -> Result<Table, ScanError> {
        let projection = match self.inferred.get() {
            Some(inferred) => options.inferred(inferred, options.coverage())?.into(),
            None => known_projection(&options)?,
        };
        Ok(Table { options: Options::Final(options), projection, ..self.clone() })
    }

    fn has_types(&self) -> Result<bool, ScanError> {
        let needs_types = self.options()?.needs_types();
        let has_survey = self.survey.get().is_some() && !needs_types;
        Ok(self.projection.get().is_some() || self.inferred.get().is_some() || has_survey)
    }

    /// Returns whether a bounded sample suffices for the survey. A table that continues another one must be exact.
    fn surveys_sample(&self) -> Result<bool, ScanError> {
        let options = self.options()?;
        let has_given_fields = options.fields.is_some() && !options.infers(Part::Value);
        Ok(has_given_fields && !options.needs_types() && self.earlier.is_none())
    }

    fn survey_with(&self, cache_policy: CachePolicy) -> Result<Survey, ScanError> {
        if let Some(known) = self.known_survey() {
            return Ok(known);
        }
        let surveyor = Table { options: Options::Final(self.options()?.for_survey()), ..self.clone() };
        let sample = self.surveys_sample()?.then(|| Sample::of(&self.records)).transpose()?;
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
        let options = self.options()?;
        let sample = options.sample();
        let (cache, id) = self.records.host.inference_cache()?;
        let activity = if sample.is_some() { Activity::Searching } else { Activity::Inferring };
        records.pass(activity, |plan, source, read_cache| {
            let scan =
                InferenceScan { table: options, plan, sample, cache_policy, cache: Some((&cache, &id)) };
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
            InferenceScan { cache_policy, ..InferenceScan::new(self.options()?, plan) }
                .run(inferred, source, read_cache)
        })
    }

    /// Stores the result of inference. If it has no fields, those of the topic's first records are added.
    fn finish_inference(&self, mut inferred: Inferred) -> Result<&Arc<Inferred>, ScanError> {
        let options = self.options()?;
        let lacks_fields = inferred.records == 0 || options.infers(Part::Value) && !inferred.has_values();
        // An exported table keeps its columns, so it must not get those of records that it leaves out.
        let may_borrow = self.earlier.is_none() || self.records.plan().selector.is_none();
        if let Some(whole) = self.records.whole_topic().filter(|_| lacks_fields && may_borrow) {
            whole.pass(Activity::Searching, |plan, source, read_cache| {
                let scan =
                    InferenceScan { sample: Some(SAMPLE_IF_EMPTY), ..InferenceScan::new(options, plan) };
                scan.run(&mut inferred, source, read_cache)
            })?;
        }
        if let Some(survey) = self.survey.get() {
            inferred.survey.merge(*survey);
        }
        if self.earlier.is_some() {
            inferred.avoid_nanoseconds();
        }
        self.records.host.warn(&options.decoding.warnings.take())?;
        Ok(self.inferred.get_or_init(|| Arc::new(inferred)))
    }

    /// Returns the warnings of inference, without what the earlier scans have reported.
    fn new_warnings(&self, options: &TableOptions, inferred: &Inferred) -> Vec<String> {
        let mut earlier = self.earlier();
        let mut own = inferred.clone();
        own.bad -= std::mem::take(&mut earlier.bad);
        let topic = self.records.topic();
        let reported = options.warnings(topic, &earlier);
        options.warnings(topic, &own).into_iter().filter(|warning| !reported.contains(warning)).collect()
    }
}

/// Returns the columns, unless they must be inferred.
fn known_projection(options: &TableOptions) -> Result<OnceLock<Projection>, ScanError> {
    Ok(options.known()?.map(OnceLock::from).unwrap_or_default())
}

/// Turns the error of damaged or undecodable records into `None`. A read must not fail at records that it leaves out,
/// and its own pass reports the others.
pub(super) fn unless_unreadable<T>(result: Result<T, ScanError>) -> Result<Option<T>, ScanError> {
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
