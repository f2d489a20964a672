//! Infers a schema from records, one after the other. If the user has chosen no format, a `Recognizer` comes first.
//!
//! JSON is read value by value. For Avro and Protobuf from a registry, only the schema id of each record is read, and
//! the fields come from all versions of the subject. So inference counts a missing or unknown id as bad, but it does
//! not see damage behind a valid id.
//!
//! Most records do not change the schema. A [`Prefilter`] removes those, so only the candidates come here.

use std::cell::OnceCell;
use std::sync::Arc;

use arrow_array::RecordBatch;

use super::decoder::BatchLimits;
use super::error::DecodeError;
use super::inferred::Inferred;
use super::options::{FieldSource, TableOptions};
use super::poll::{RawRange, Unread, decode_fetched};
use super::prefilter::{InputColumns, PartFilter, Prefilter};
use super::projection::{Column, ColumnSource, Projection};
use super::selection::Selection;
use crate::formats::decoding::Decoding;
use crate::formats::framing::{SchemaHeader, framing_hint};
use crate::formats::lineage::Lineage;
use crate::formats::options::{Envelope, Part};
use crate::formats::reader::{Reader, ReaderVersion};
use crate::formats::recognize::Ambiguity;
use crate::formats::resolver::{Resolver, ResolverVersion};
use crate::formats::writer::{Content, Writer};
use crate::types::comparison::Comparison;
use crate::types::header;
use crate::types::maps::find_maps;
use crate::types::shape::{FIELDS_MAX, FieldShapes, Shape, ShapeReadState};
use crate::values::datum::Datum;
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// The maximum number of names in [`Inferred::record_types`].
const RECORD_TYPES_MAX: usize = 64;

/// Adds the records of one topic to an [`Inferred`].
pub(crate) struct Inferrer<'a> {
    pub(crate) inferred: &'a mut Inferred,
    part_readers: Vec<PartReader>,
    uses_registry: bool,
    decoding: Decoding,
    /// A copy of `inferred` for new prefilters, until its shapes change.
    copy: OnceCell<Arc<Inferred>>,
}

/// The state for inferring either the keys or the values.
struct PartReader {
    part: Part,
    reader: Reader,
    /// Reads values as if the user had chosen the recognized envelope. One that only this reader accepts needs that choice.
    event_reader: Option<Reader>,
    resolver: Resolver,
    comparison: Comparison,
    /// Whether a value outside the range of its type makes its column text. Otherwise the value is bad: the types of
    /// earlier polls must stay, and a user who sets `bad_rows` has said what to do.
    widens_to_text: bool,
    limit: DecodeLimit,
    /// How many fields of JSON can be added before they must be counted again.
    fields_left: usize,
}

/// The effect of one key or value on the result.
enum Effect {
    Unchanged,
    /// It may have changed the fields.
    Changed,
    /// It cannot be decoded. The text is for [`Inferred::first_bad`].
    Bad(String),
}

/// Changes whenever the readers may read a record differently.
pub(crate) type InferrerVersion = [Option<(ReaderVersion, ResolverVersion)>; 2];

impl<'a> Inferrer<'a> {
    /// Starts an inference, and adds the fields of the schemas that the user has given. With `is_scan`, no rows have
    /// been returned yet, so all types may still change.
    pub(crate) fn begin(
        inferred: &'a mut Inferred,
        table: &TableOptions,
        topic: &Arc<str>,
        is_scan: bool,
    ) -> Result<Inferrer<'a>, DecodeError> {
        let is_published = inferred.published.is_some();
        match &table.fields {
            Some(FieldSource::Partial { chosen, .. }) => inferred.fields.choose(&chosen.0, is_published),
            _ => inferred.fields.choose(&FieldShapes::default(), is_published),
        }
        inferred.wraps_values |= table.decoding.wraps_values;
        let decoding = Decoding { wraps_values: inferred.wraps_values, ..table.decoding.clone() };
        let mut part_readers = Vec::new();
        for part in [Part::Value, Part::Key].into_iter().filter(|part| table.infers(*part)) {
            let may_change = is_scan && !is_published || inferred.of(part).0.values().all(Shape::is_unseen);
            let reader = Reader::skimming(&decoding, part).of_topic(topic);
            let may_be_ambiguous = part == Part::Value
                && decoding.envelope == Some(Envelope::Recognized)
                && table.bad_rows.is_none();
            let event_reader = may_be_ambiguous.then(|| {
                let chosen = Decoding { envelope: Some(Envelope::Debezium), ..decoding.clone() };
                Reader::skimming(&chosen, part).of_topic(topic)
            });
            let mut resolver = Resolver::new(&table.decoding, (topic, part), &inferred.lineages, None, None);
            if let Some(writer) = reader.given() {
                inferred.declare(part, writer, &mut resolver)?;
            }
            let widens_to_text = table.bad_rows.is_none() && may_change;
            let limit = table.decoding.limit;
            part_readers.push(PartReader {
                part,
                reader,
                event_reader,
                resolver,
                comparison: Comparison::default(),
                widens_to_text,
                limit,
                fields_left: 0,
            });
        }
        Ok(Inferrer {
            inferred,
            part_readers,
            uses_registry: decoding.uses_registry(),
            decoding,
            copy: OnceCell::new(),
        })
    }

    /// Returns the columns that the batches must begin with.
    pub(crate) fn columns(&self) -> Vec<Column> {
        let parts = self
            .part_readers
            .iter()
            .map(|part_reader| if part_reader.part == Part::Key { Column::Key } else { Column::Value });
        parts.chain([Column::Headers]).collect()
    }

    pub(crate) fn version(&self) -> InferrerVersion {
        [0, 1].map(|index| {
            self.part_readers
                .get(index)
                .map(|part_reader| (part_reader.reader.version(), part_reader.resolver.version()))
        })
    }

    /// Returns whether a table has stored fields, so that a valid value may not fit.
    pub(crate) fn is_published(&self) -> bool {
        self.inferred.published.is_some()
    }

    /// Returns a function that creates a prefilter with the current shapes, which also decodes the fields in `selection`.
    /// With many fields that takes long, so it can run on another thread.
    pub(crate) fn prefilter(
        &self,
        selection: Option<Arc<Selection>>,
    ) -> impl FnOnce() -> Prefilter + Send + use<> {
        let needs_actions = selection.as_ref().is_some_and(|selection| {
            selection.records.iter().any(|(source, _)| *source == ColumnSource::Action)
        });
        let forks = Vec::from_iter(
            self.part_readers.iter().map(|own| (own.part, own.reader.fork(), own.resolver.fork())),
        );
        let inferred = self.copy.get_or_init(|| Arc::new(self.inferred.clone())).clone();
        let decoding = self.decoding.clone();
        let uses_registry = self.uses_registry;
        move || {
            let filter = |(part, reader, resolver)| {
                let selection = selection.as_ref().filter(|_| part == Part::Value);
                PartFilter::new(part, reader, resolver, &inferred, selection, needs_actions, &decoding)
            };
            Prefilter::new(forks.into_iter().map(filter).collect(), uses_registry, inferred.has_untyped)
        }
    }

    /// Adds the [digits](super::prefilter::FilteredBatch::digits) of a batch, after its candidates. They bring no field.
    pub(crate) fn add_digits(&mut self, digits: Vec<FieldShapes>) {
        for (part_reader, fields) in
            self.part_readers.iter().zip(digits).filter(|(_, fields)| !fields.0.is_empty())
        {
            self.inferred.of(part_reader.part).merge(fields);
            self.copy.take();
        }
    }

    /// Adds these rows of a batch, without counting them. Returns those that may have changed the result.
    pub(crate) fn add_rows(
        &mut self,
        batch: &RecordBatch,
        rows: impl Iterator<Item = usize>,
    ) -> Result<Vec<u32>, DecodeError> {
        let mut input = InputColumns::new(batch, self.part_readers.len(), self.uses_registry);
        let mut changed_or_bad = Vec::new();
        let has_values = self.part_readers.iter().any(|part_reader| part_reader.part == Part::Value);
        for row in rows {
            let state_before = (self.version(), self.inferred.has_untyped);
            let mut is_new = false;
            let mut is_bad = false;
            for (index, part_reader) in self.part_readers.iter_mut().enumerate() {
                let Some(followed) = input.get(index, row) else { continue };
                let header = input.header(part_reader.part, row);
                match self.inferred.add(part_reader, followed.bytes, header)? {
                    Effect::Unchanged => {}
                    Effect::Changed => is_new = true,
                    Effect::Bad(note) => {
                        is_bad = true;
                        if self.inferred.first_bad.is_empty() {
                            self.inferred.first_bad = note.replace('\0', "");
                        }
                    }
                }
            }
            if has_values && let Some(types) = input.new_types(row).and_then(header::shapes) {
                let before = self.inferred.fields.clone();
                self.inferred.merge(Part::Value, types)?;
                is_new |= self.inferred.fields != before;
                self.part_readers[0].fields_left = 0;
            }
            self.inferred.bad += u64::from(is_bad);
            if is_new || is_bad || state_before != (self.version(), self.inferred.has_untyped) {
                changed_or_bad.push(row as u32);
                self.copy.take();
            }
        }
        Ok(changed_or_bad)
    }

    /// Counts records, of which some may have no value.
    pub(crate) fn count(&mut self, records: u64, has_tombstones: bool) {
        self.inferred.records += records;
        self.inferred.has_tombstones |= has_tombstones;
    }

    /// Adds the subject of each part for which no record had any fields. See [`Resolver::add_subject`] for `may_guess`.
    pub(crate) fn add_subjects(&mut self, may_guess: bool) -> Result<(), DecodeError> {
        for part_reader in &mut self.part_readers {
            if self.inferred.of(part_reader.part).0.values().all(Shape::is_unseen) {
                part_reader.resolver.add_subject(may_guess).map_err(DecodeError::Registry)?;
                self.inferred.merge(part_reader.part, std::mem::take(&mut part_reader.resolver.declared))?;
            }
        }
        Ok(())
    }

    /// Ends the inference: decides which objects are maps, and stores the lineages.
    pub(crate) fn end(self) {
        for part_reader in &self.part_readers {
            let (known, published) = self.inferred.with_published(part_reader.part);
            find_maps(known, published.map_or(&FieldShapes::default(), |published| &published.fields));
        }
        let lineages =
            self.part_readers.into_iter().map(|part| (part.resolver.subject, part.resolver.lineage));
        self.inferred.lineages.extend(lineages.filter(|(_, lineage)| *lineage != Lineage::default()));
    }
}

impl Inferred {
    /// Adds the records of a consumer's poll. Ends early like [`decode_fetched`], and then returns where.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn add_fetched(
        &mut self,
        table: &TableOptions,
        fetched: impl IntoIterator<Item: Into<RawRange>>,
    ) -> Result<Option<Unread>, DecodeError> {
        let fetched: Vec<RawRange> = fetched.into_iter().map(Into::into).collect();
        if fetched.is_empty() && self.records == 0 {
            Inferrer::begin(self, table, &Arc::default(), false)?;
        }
        let limits = BatchLimits { decompressed: table.decoding.limit.0, ..BatchLimits::default() };
        let mut index = 0;
        for ranges in fetched.chunk_by(|range, next| range.topic == next.topic) {
            let mut inferrer = Inferrer::begin(self, table, &ranges[0].topic, false)?;
            let projection = Projection::viewing(&inferrer.columns(), []);
            let mut prefilter = inferrer.prefilter(None)();
            let (batches, unread) = match decode_fetched(&projection, limits, ranges.iter().cloned()) {
                Err(DecodeError::TooLarge(_)) if index > 0 => {
                    return Ok(Some(Unread { index, offset: ranges[0].range.start }));
                }
                decoded => decoded?,
            };
            for batch in &batches {
                let filtered = prefilter.read(batch)?;
                inferrer.count(batch.num_rows() as u64, filtered.first_tombstone.is_some());
                inferrer.add_rows(batch, filtered.candidates.into_iter())?;
                inferrer.add_digits(filtered.digits);
            }
            inferrer.end();
            if let Some(unread) = unread {
                return Ok(Some(Unread { index: index + unread.index, ..unread }));
            }
            index += ranges.len();
        }
        Ok(None)
    }

    /// Adds a key or a value.
    fn add(
        &mut self,
        part_reader: &mut PartReader,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<Effect, DecodeError> {
        let PartReader {
            part,
            reader,
            event_reader,
            resolver,
            comparison,
            widens_to_text,
            limit,
            fields_left,
        } = part_reader;
        if reader.has_skimmed(bytes, header) {
            return Ok(Effect::Unchanged);
        }
        let bad = |reason: &str| Effect::Bad(format!("; the first bad {}: {reason}", part.name()));
        reader.prepare(bytes, header).map_err(DecodeError::Registry)?;
        if let Some(reason) = resolver.ambiguity(reader, bytes, header).map_err(DecodeError::Registry)? {
            return Ok(bad(&reason.to_string()));
        }
        let (content, writer) = match reader.read(bytes, header) {
            Ok(found) => found,
            Err(reason) => {
                if let Some(event_reader) = event_reader {
                    event_reader.prepare(bytes, header).map_err(DecodeError::Registry)?;
                    if event_reader.read(bytes, header).is_ok() {
                        return Err(DecodeError::Ambiguous(
                            Ambiguity::PartialEvents.explain(&resolver.topic),
                        ));
                    }
                }
                return Ok(bad(&reason.to_string()));
            }
        };
        if let (Part::Value, Content::Datum { datum: Datum::Null, .. }, None) = (*part, &content, writer) {
            let is_known = std::mem::replace(&mut self.has_tombstones, true);
            return Ok(if is_known { Effect::Unchanged } else { Effect::Changed });
        }
        if writer.is_some() {
            *fields_left = 0;
        }
        let index = writer.map(|writer| self.declare(*part, writer, resolver)).transpose()?;
        let effect = match (content, index) {
            (Content::Json(text), _) => self.add_json(*part, &text, comparison, *limit, fields_left)?,
            (Content::Datum { mut datum, has_invalid }, Some(index))
                if has_invalid || writer.is_some_and(|writer| writer.has_open_decimals) =>
            {
                match resolver.get(index).conversion.apply(&mut datum, bytes.len(), *limit) {
                    Err(reason) => bad(reason),
                    Ok(()) => {
                        let wider = self.of(*part).wider_decimals(&datum);
                        let is_new = has_invalid || wider.is_some();
                        self.merge_record(*part, wider.unwrap_or_default())?;
                        let effect = if is_new { Effect::Changed } else { Effect::Unchanged };
                        self.of(*part).check_invalid_values(&datum, *widens_to_text).map_or(effect, bad)
                    }
                }
            }
            _ => Effect::Unchanged,
        };
        let has_invalid_text = std::mem::take(&mut comparison.has_invalid_text);
        if matches!(effect, Effect::Bad(_)) {
            return Ok(effect);
        }
        self.has_untyped |= *part == Part::Value && writer.is_none_or(|writer| writer.is_untyped());
        Ok(if has_invalid_text {
            bad("the text of bytes, a date or a timestamp is not valid")
        } else {
            effect
        })
    }

    fn add_json(
        &mut self,
        part: Part,
        text: &[u8],
        comparison: &mut Comparison,
        limit: DecodeLimit,
        fields_left: &mut usize,
    ) -> Result<Effect, DecodeError> {
        self.of(part).compare_value(text, true, comparison);
        if !comparison.is_new {
            return Ok(Effect::Unchanged);
        }
        let mut json = Json::new(text);
        let mut read_state = ShapeReadState::new(limit);
        let (known, published) = self.with_published(part);
        let known = (published.is_none() && !comparison.is_malformed).then_some(&*known);
        let fields = FieldShapes::read_new(&mut json, known, 0, &mut read_state)
            .and_then(|new| json.end().map(|()| new.fields));
        let is_valid = match fields {
            _ if read_state.is_full() => return Err(DecodeError::TooManyFields),
            Ok(fields) => self.merge_json(part, fields, fields_left).map(|()| !read_state.is_bad)?,
            Err(_) => false,
        };
        let hint = || framing_hint(text).map(|hint| format!("; {hint}")).unwrap_or_default();
        Ok(if is_valid { Effect::Changed } else { Effect::Bad(hint()) })
    }

    /// Like [`Inferred::merge_record`], but does not count all fields after each record.
    fn merge_json(
        &mut self,
        part: Part,
        fields: FieldShapes,
        fields_left: &mut usize,
    ) -> Result<(), DecodeError> {
        match fields_left.checked_sub(fields.count()).filter(|_| self.published.is_none()) {
            Some(left) => {
                *fields_left = left;
                self.of(part).merge(fields);
            }
            None => {
                self.merge_record(part, fields)?;
                *fields_left = FIELDS_MAX.saturating_sub(self.of(part).count());
            }
        }
        Ok(())
    }

    /// Adds the fields of a writer and of its other versions. Returns its index in the resolver.
    fn declare(
        &mut self,
        part: Part,
        writer: &Arc<Writer>,
        resolver: &mut Resolver,
    ) -> Result<usize, DecodeError> {
        let (index, is_new) = resolver.resolve(writer).map_err(DecodeError::Registry)?;
        if !is_new {
            return Ok(index);
        }
        if part == Part::Value && self.record_types.len() < RECORD_TYPES_MAX {
            self.record_types.extend(writer.only_type());
        }
        let own = resolver.get(index).fields.clone().ok_or(DecodeError::TooManyFields)?;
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
}
