//! Infers a value schema from records. [`super::shape`] has the rules for the types.
//! If the user has chosen no format, [`super::Recognizer`] comes first.
//!
//! JSON is read value by value. For Avro and Protobuf from a registry, only the schema id of each record is read, and
//! the fields come from all versions of the subject. So inference counts a missing or unknown id as bad, but it does
//! not see damage behind a valid id.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_schema::DataType;
use headwater_error::{Explain, Explanation};
use serde::{Deserialize, Serialize};

use super::decoder::BatchLimits;
use super::error::DecodeError;
use super::names::column_of_field;
use super::options::{FieldSource, TableOptions};
use super::poll::{RawRange, Unread, decode_fetched};
use super::projection::{BytesLayout, Column, Projection};
use super::value_decoder::schema_header;
use super::value_schema::ValueSchema;
use crate::formats::lineage::{Lineage, Lineages, is_default};
use crate::formats::options::{Decoding, Part};
use crate::formats::reader::{Reader, framing_hint};
use crate::formats::recognize::Recognizer;
use crate::formats::resolver::Resolver;
use crate::formats::writer::{Content, Writer};
use crate::scans::error::ScanError;
use crate::scans::plan::ScanPlan;
use crate::scans::scan::Scan;
use crate::sources::Sources;
use crate::types::comparison::Comparison;
use crate::types::guard::Guard;
use crate::types::maps::find_maps;
use crate::types::shape::{FIELDS_MAX, Objects, Shape, Survey};
use crate::types::warnings::listed;
use crate::types::widening::Published;
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// The maximum number of names in [`Inferred::record_types`].
const RECORD_TYPES_MAX: usize = 64;
/// The maximum number of paths in [`Inferred::misfits`].
const MISFITS_MAX: usize = 8;
/// How many values [`first_record_type`] examines. Plain JSON has no type, and must not be read twice.
const TYPE_SEARCH_VALUES: usize = 100;
/// Maximum size of the values that are examined between two checks of the interrupt.
const BATCH_BYTES: usize = 4 << 20;

/// What a set of records has shown about their values. The default has seen no records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inferred {
    pub(crate) fields: Objects,
    /// Number of records seen.
    pub records: u64,
    /// Number of these whose value or key cannot be decoded; tombstones do not count.
    pub bad: u64,
    /// The one field `key`, if keys are decoded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) key: Objects,
    /// What the warning about bad records adds about the first one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) first_bad: String,
    /// The full names of the values' record types, up to a limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub record_types: BTreeSet<String>,
    /// Which fields of the schemas fill which columns.
    #[serde(default, skip_serializing_if = "is_default")]
    lineages: Lineages,
    /// Whether a record had no value. Otherwise a row of nulls is a value whose fields are null.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) has_tombstones: bool,
    /// Whether a valid value had no record type, as in plain JSON.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) has_untyped: bool,
    /// The paths of the first fields with values that the columns of a table cannot take, see [`Inferred::publish`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub misfits: BTreeSet<String>,
    /// The fields of the values and of the keys that a table has.
    #[serde(skip)]
    published: Option<[Published; 2]>,
}

/// How the records that a schema was inferred from relate to those that it will decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Coverage {
    /// They include all of them. A field that was always null is a `string`, as in Spark.
    All,
    /// They include all of them, and later batches will get a wider schema. A field that was always null has Arrow's
    /// null type, which other libraries combine with any type.
    SoFar,
    /// Other records may follow. A value that would have changed the schema is a bad value.
    Sample,
    /// Like `Sample`, but for any change of the schema, also in the fields that are not selected.
    StrictSample,
}

/// The result of inference for one read. Other processes and later exports continue from its text form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inference {
    /// The fields and the record types.
    pub inferred: Arc<Inferred>,
    /// Whether they come from all records of the read.
    pub coverage: Coverage,
}

impl Inference {
    /// Returns a copy that only tells whether there were bad records, so that it changes only when the columns do.
    #[must_use]
    pub fn without_counts(&self) -> Inference {
        let (records, bad) = (1, self.inferred.bad.min(1));
        let (first_bad, misfits, published) = Default::default();
        let inferred =
            Inferred { records, bad, first_bad, misfits, published, ..Inferred::clone(&self.inferred) };
        Inference { inferred: Arc::new(inferred), coverage: self.coverage }
    }

    /// Returns the text form, which [`Inference::from_json`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string(&(self.coverage, &*self.inferred)).unwrap_or_default()
    }

    /// Reads the result of [`Inference::to_json`]; `None` if the text is something else.
    pub fn from_json(text: &str) -> Option<Inference> {
        let (coverage, inferred) = serde_json::from_str(text).ok()?;
        Some(Inference { inferred: Arc::new(inferred), coverage })
    }
}

/// Why no schema could be inferred.
#[derive(Debug, thiserror::Error)]
pub enum InferError {
    /// The records could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// The objects have too many fields.
    #[error("{}", self.explain())]
    TooMany,
}

impl Explain for InferError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Scan(error) => error.explain(),
            Self::TooMany => {
                format!("no schema can be inferred: the values have more than {FIELDS_MAX} different fields")
                    .with_hint("choose the fields with `value_schema`")
                    .mentions("value_schema", None)
            }
        }
    }
}

/// Reads the keys or the values for inference.
struct Examiner {
    part: Part,
    reader: Reader,
    resolver: Resolver,
    comparison: Comparison,
    /// Whether a value outside the range of its type makes its column text. Otherwise the value is bad: the types of
    /// earlier polls must stay, and a user who sets `bad_rows` has said what to do.
    widens: bool,
    limit: DecodeLimit,
}

impl Inferred {
    /// Marks the fields that a table has stored in these `columns`. From now on, they only get types that keep the
    /// stored values, and the numbers in the `fixed` columns keep theirs. Other values are [`Inferred::misfits`].
    pub fn publish(&mut self, columns: &[String], fixed: &[String]) {
        self.published = Some([
            Published::new(&self.fields, &column_of_field, columns, fixed),
            Published::new(&self.key, &|_| Column::Key.prefixed_name().to_owned(), columns, fixed),
        ]);
    }

    /// Adds the records that `plan` reads from `sources`, or only the first `sample` of them. Records that retention
    /// deletes meanwhile are passed over. Blocking.
    ///
    /// # Errors
    /// [`InferError`].
    pub fn add_scan(
        &mut self,
        table: &TableOptions,
        plan: &ScanPlan,
        sources: Sources,
        sample: Option<usize>,
    ) -> Result<(), InferError> {
        let topic = sources.first().map(|source| source.topic().clone()).unwrap_or_default();
        let (projection, mut parts) = self.begin(table, &topic)?;
        parts
            .iter_mut()
            .for_each(|examiner| examiner.widens |= table.bad_rows.is_none() && self.published.is_none());
        let mut left = sample.unwrap_or(usize::MAX);
        let limits =
            BatchLimits { rows: left.min(BatchLimits::default().rows), bytes: BATCH_BYTES, ..plan.limits };
        let mut scan = Scan::new(ScanPlan { projection, limits, ..plan.clone() }, sources)?;
        scan.skip_deleted();
        while left > 0
            && let Some(batch) = scan.next_batch()?
        {
            let rows = batch.num_rows().min(left);
            self.add_batch(&batch.slice(0, rows), &mut parts)?;
            left -= rows;
        }
        for examiner in &mut parts {
            if self.of(examiner.part).0.values().all(Shape::is_unseen) {
                // Records outside a restricted scan may show which Protobuf message the topic holds.
                examiner.resolver.add_subject(plan.whole_topic().is_none()).map_err(registry_failure)?;
                self.merge(examiner.part, std::mem::take(&mut examiner.resolver.declared))?;
            }
        }
        self.end(parts);
        Ok(())
    }

    /// Adds the records of a consumer's poll. Ends early like [`decode_fetched`], and then returns where.
    ///
    /// # Errors
    /// [`InferError`].
    pub fn add_fetched(
        &mut self,
        table: &TableOptions,
        fetched: impl IntoIterator<Item: Into<RawRange>>,
    ) -> Result<Option<Unread>, InferError> {
        let fetched: Vec<RawRange> = fetched.into_iter().map(Into::into).collect();
        if fetched.is_empty() && self.records == 0 {
            self.begin(table, &Arc::default())?;
        }
        let limits = BatchLimits { decompressed: table.decoding.limit.0, ..BatchLimits::default() };
        let mut index = 0;
        for ranges in fetched.chunk_by(|one, next| one.topic == next.topic) {
            let (projection, mut parts) = self.begin(table, &ranges[0].topic)?;
            let (batches, unread) = match decode_fetched(&projection, limits, ranges.iter().cloned()) {
                Err(DecodeError::TooLarge(_)) if index > 0 => {
                    return Ok(Some(Unread { index, offset: ranges[0].range.start }));
                }
                decoded => decoded.map_err(ScanError::from)?,
            };
            batches.iter().try_for_each(|batch| self.add_batch(batch, &mut parts))?;
            self.end(parts);
            if let Some(unread) = unread {
                return Ok(Some(Unread { index: index + unread.index, ..unread }));
            }
            index += ranges.len();
        }
        Ok(None)
    }

    /// Adds the fields of given schemas. Returns the columns to read, which begin with one for each part.
    fn begin(
        &mut self,
        table: &TableOptions,
        topic: &Arc<str>,
    ) -> Result<(Projection, Vec<Examiner>), InferError> {
        let is_published = self.published.is_some();
        match &table.fields {
            Some(FieldSource::Partial { chosen, .. }) => self.fields.choose(&chosen.0, is_published),
            _ => self.fields.choose(&Objects::default(), is_published),
        }
        let (mut columns, mut parts) = (Vec::new(), Vec::new());
        for (part, column) in [(Part::Value, Column::Value), (Part::Key, Column::Key)] {
            if table.infers(part) {
                let widens = table.bad_rows.is_none() && self.of(part).0.values().all(Shape::is_unseen);
                let reader = Reader::skimming(&table.decoding, part);
                let mut resolver = Resolver::new(&table.decoding, (topic, part), &self.lineages, None, None);
                reader.given().map(|writer| self.declare(part, writer, &mut resolver)).transpose()?;
                parts.push(Examiner {
                    part,
                    reader,
                    resolver,
                    comparison: Comparison::default(),
                    widens,
                    limit: table.decoding.limit,
                });
                columns.push(column);
            }
        }
        columns.extend(table.decoding.uses_registry().then_some(Column::Headers));
        // Views avoid a copy of the records, of which often only the first bytes are read.
        Ok((Projection::of_records(&columns, BytesLayout::View), parts))
    }

    fn end(&mut self, parts: Vec<Examiner>) {
        for examiner in &parts {
            let (known, published) = self.with_published(examiner.part);
            find_maps(known, published.map_or(&Objects::default(), |published| &published.fields));
        }
        let lineages = parts.into_iter().map(|part| (part.resolver.subject, part.resolver.lineage));
        self.lineages.extend(lineages.filter(|(_, lineage)| !is_default(lineage)));
    }

    fn add_batch(&mut self, batch: &RecordBatch, parts: &mut [Examiner]) -> Result<(), InferError> {
        self.records += batch.num_rows() as u64;
        let headers = batch.columns().get(parts.len()).map(|headers| headers.as_list());
        let headers = headers.filter(|headers| !headers.values().is_empty());
        let mut bad_rows = BTreeSet::new();
        for (examiner, column) in parts.iter_mut().zip(batch.columns()) {
            self.has_tombstones |= examiner.part == Part::Value && column.null_count() > 0;
            for (row, bytes) in column.as_binary_view().iter().enumerate() {
                let header = headers.and_then(|headers| schema_header(headers, row, examiner.part));
                if let Some(bytes) = bytes
                    && !examiner.reader.has_skimmed(bytes, header)
                    && let Some(note) = self.add(examiner, bytes, header)?
                {
                    bad_rows.insert(row);
                    if self.first_bad.is_empty() {
                        self.first_bad = note.replace('\0', "");
                    }
                }
            }
        }
        self.bad += bad_rows.len() as u64;
        Ok(())
    }

    /// Adds a key or value. If it is bad, returns a note for [`Inferred::first_bad`].
    fn add(
        &mut self,
        examiner: &mut Examiner,
        bytes: &[u8],
        header: Option<&[u8]>,
    ) -> Result<Option<String>, InferError> {
        let Examiner { part, reader, resolver, comparison, widens, limit } = examiner;
        let note = |reason: &str| format!("; the first bad {}: {reason}", part.name());
        reader.prepare(bytes, header).map_err(registry_failure)?;
        if let Some(reason) = resolver.ambiguity(reader, bytes, header).map_err(registry_failure)? {
            return Ok(Some(note(&reason.to_string())));
        }
        let (content, writer) = match reader.read(bytes, header) {
            Ok(found) => found,
            Err(reason) => return Ok(Some(note(&reason.to_string()))),
        };
        let index = writer.map(|writer| self.declare(*part, writer, resolver)).transpose()?;
        let bad = match (content, index) {
            (Content::Json(text), _) => (!self.add_json(*part, &text, comparison, *limit)?)
                .then(|| framing_hint(&text).map(|hint| format!("; {hint}")).unwrap_or_default()),
            (Content::Datum { mut datum, has_invalid: true }, Some(index)) => {
                let failure = resolver.get(index).conversion.apply(&mut datum, bytes.len(), *limit).err();
                failure.or_else(|| self.of(*part).admit(&datum, *widens)).map(note)
            }
            _ => None,
        };
        self.has_untyped |= *part == Part::Value
            && bad.is_none()
            && writer.is_none_or(|writer| writer.record_types.iter().all(Option::is_none));
        let has_invalid_time = std::mem::take(&mut comparison.has_invalid_time);
        Ok(bad.or_else(|| has_invalid_time.then(|| note("a date or timestamp is not valid"))))
    }

    /// Returns whether the text is a valid object.
    fn add_json(
        &mut self,
        part: Part,
        text: &[u8],
        comparison: &mut Comparison,
        limit: DecodeLimit,
    ) -> Result<bool, InferError> {
        self.of(part).compare_value(text, true, comparison);
        if !comparison.is_new {
            return Ok(true);
        }
        let (mut json, mut survey) = (Json::new(text), Survey::new(limit));
        match Objects::read(&mut json, 0, &mut survey).and_then(|fields| json.end().map(|()| fields)) {
            _ if survey.is_full() => Err(InferError::TooMany),
            Ok(fields) => self.merge_record(part, fields).map(|()| !survey.is_bad),
            Err(_) => Ok(false),
        }
    }

    /// Adds the fields of a writer and of its other versions. Returns its index in the resolver.
    fn declare(
        &mut self,
        part: Part,
        writer: &Arc<Writer>,
        resolver: &mut Resolver,
    ) -> Result<usize, InferError> {
        let (index, is_new) = resolver.resolve(writer).map_err(registry_failure)?;
        if !is_new {
            return Ok(index);
        }
        if part == Part::Value && self.record_types.len() < RECORD_TYPES_MAX {
            self.record_types.extend(only_type(writer));
        }
        let own = resolver.get(index).fields.clone().ok_or(InferError::TooMany)?;
        // A list cannot hold the single values of plain JSON, or those of another topic.
        let has_other_topics = self
            .lineages
            .keys()
            .any(|subject| subject.ends_with(part.name()) && *subject != resolver.subject);
        if !has_other_topics && (part == Part::Key || !self.has_untyped) {
            resolver.lineage.root().repeat_fields(self.of(part));
        }
        self.merge(part, std::mem::take(&mut resolver.declared))?;
        // Only a version that has records can have misfits.
        self.merge_record(part, own).map(|()| index)
    }

    /// Adds the fields of a record, and notes its misfits.
    fn merge_record(&mut self, part: Part, fields: Objects) -> Result<(), InferError> {
        for path in self.merge(part, fields)? {
            if self.misfits.len() < MISFITS_MAX {
                self.misfits.insert(if part == Part::Key { format!("__{path}") } else { path });
            }
        }
        Ok(())
    }

    /// Adds fields, and returns the paths of those that a table cannot take.
    fn merge(&mut self, part: Part, fields: Objects) -> Result<Vec<String>, InferError> {
        let (known, published) = self.with_published(part);
        if let Some(published) = published {
            return Ok(published.merge(known, fields));
        }
        known.merge(fields);
        if known.count() > FIELDS_MAX {
            find_maps(known, &Objects::default());
        }
        if known.count() > FIELDS_MAX { Err(InferError::TooMany) } else { Ok(Vec::new()) }
    }

    fn of(&mut self, part: Part) -> &mut Objects {
        self.with_published(part).0
    }

    fn with_published(&mut self, part: Part) -> (&mut Objects, Option<&mut Published>) {
        let published = self.published.as_mut().map(|both| &mut both[usize::from(part == Part::Key)]);
        (if part == Part::Key { &mut self.key } else { &mut self.fields }, published)
    }

    /// Returns the lineage of the keys or values of a single topic; `None` if they had no schemas.
    pub(crate) fn lineage(&self, part: Part) -> Option<&Lineage> {
        self.lineages.iter().find(|(subject, _)| subject.ends_with(part.name())).map(|(_, lineage)| lineage)
    }

    /// Returns whether any key or value had a schema.
    pub fn has_schemas(&self) -> bool {
        !self.lineages.is_empty()
    }

    /// Gives the timestamps of plain JSON microseconds, for a target that has no more. The decoder reports lost digits.
    pub fn avoid_nanoseconds(&mut self) {
        for part in [Part::Value, Part::Key] {
            self.of(part).visit(&|shape| {
                if let Shape::Time(times) = shape {
                    times.allows_nanos = false;
                }
            });
        }
    }

    /// Returns what is known about the keys. Its schema has the one field `key`.
    pub fn of_keys(&self) -> Inferred {
        let mut fields = self.key.clone();
        fields.0.entry(Part::Key.name().to_owned()).or_insert(Shape::Null);
        Inferred { fields, record_types: BTreeSet::new(), ..self.clone() }
    }

    /// Returns the schema, which has no fields if no value had any.
    pub fn schema(&self, coverage: Coverage) -> ValueSchema {
        let null = if coverage == Coverage::SoFar { DataType::Null } else { DataType::Utf8 };
        let has_seen_bad = self.bad > 0 || !self.misfits.is_empty();
        // Only the guard reports a misfit, or a field whose name is invalid.
        let is_guarded = matches!(coverage, Coverage::Sample | Coverage::StrictSample) || has_seen_bad;
        let guard = is_guarded.then(|| {
            let mut guard = Guard::new(self.fields.clone(), coverage == Coverage::StrictSample);
            guard.is_table = !self.misfits.is_empty();
            guard
        });
        ValueSchema {
            fields: self.fields.fields(&null),
            guard,
            lineages: Some(Arc::new(self.lineages.clone())),
            has_seen_bad,
        }
    }

    /// Returns the number of records and the schema, for a message.
    pub fn summary(&self, coverage: Coverage) -> String {
        let schema = Some(self.schema(coverage).to_string()).filter(|fields| !fields.is_empty());
        let plural = if self.records == 1 { "" } else { "s" };
        format!("from {} record{plural}: {}", self.records, schema.as_deref().unwrap_or("no fields"))
    }

    /// Returns a copy whose chosen timestamps have `zone` instead of UTC, and so read times without a zone in it.
    #[must_use]
    pub fn in_zone(&self, zone: &str) -> Inferred {
        let mut copy = self.clone();
        copy.fields.move_to_zone(zone);
        copy
    }

    /// Shows `recognizer` the fields of a topic that has no values. They can come from its subject.
    pub fn show_to(&self, recognizer: &mut Recognizer) {
        recognizer.add_fields(&self.fields, self.bad > 0);
    }

    /// Returns a sentence for each chosen field that the records lack.
    pub(crate) fn absent_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.records > 0 {
            self.fields.find_absent("", &mut warnings);
        }
        warnings
    }

    /// Returns the sentences for the user about the fields whose values become text or JSON.
    pub(crate) fn mixed_warnings(&self) -> impl Iterator<Item = String> {
        [(false, "text"), (true, "JSON")].into_iter().filter_map(|(is_json, form)| {
            let mut paths = Vec::new();
            self.fields.find_mixed("", is_json, &mut paths);
            self.key.find_mixed("", is_json, &mut paths);
            let fields = listed(&paths, ", ");
            (!paths.is_empty())
                .then(|| format!("no type holds all values of {fields}, so they are read as {form}"))
        })
    }

    /// Returns the text form, which [`Inferred::from_json`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Reads the result of [`Inferred::to_json`]; `None` if the text is something else.
    pub fn from_json(text: &str) -> Option<Inferred> {
        serde_json::from_str(text).ok()
    }
}

/// Returns the record type of the first values that `plan` reads, without inferring their fields. Blocking.
///
/// # Errors
/// [`ScanError`].
pub fn first_record_type(
    decoding: &Decoding,
    plan: &ScanPlan,
    sources: Sources,
) -> Result<Option<String>, ScanError> {
    let projection = Projection::of_records(&[Column::Value, Column::Headers], BytesLayout::View);
    let limits = BatchLimits { rows: TYPE_SEARCH_VALUES, bytes: BATCH_BYTES, ..plan.limits };
    let mut scan = Scan::new(ScanPlan { projection, limits, ..plan.clone() }, sources)?;
    scan.skip_deleted();
    let (mut reader, mut count) = (Reader::skimming(decoding, Part::Value), 0);
    while count < TYPE_SEARCH_VALUES
        && let Some(batch) = scan.next_batch()?
    {
        for (row, value) in batch.column(0).as_binary_view().iter().enumerate() {
            let Some(value) = value else { continue };
            let header = schema_header(batch.column(1).as_list(), row, Part::Value);
            reader.prepare(value, header).map_err(registry_failure)?;
            if let Some(name) = reader.read(value, header).ok().and_then(|(_, writer)| only_type(writer?)) {
                return Ok(Some(name));
            }
            count += 1;
        }
    }
    Ok(None)
}

/// Returns the name of a writer's record type. The branches of a union need no `__type`: each has its own column.
fn only_type(writer: &Writer) -> Option<String> {
    if let [Some(name)] = &writer.record_types[..] { Some(format!("{name:.1000}")) } else { None }
}

fn registry_failure(reason: Explanation) -> ScanError {
    DecodeError::Registry(reason).into()
}
