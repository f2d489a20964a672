//! Infers a schema from records, one after the other. If the user has chosen no format, a `Recognizer` comes first.
//!
//! JSON is read value by value. For Avro and Protobuf from a registry, only the schema id of each record is read, and
//! the fields come from all versions of the subject. So inference counts a missing or unknown id as bad, but it does
//! not see damage behind a valid id.
//!
//! Most records add nothing. In a scan, a [`Screen`] finds the others, and only those come here.

use std::sync::Arc;

use arrow_array::RecordBatch;

use super::decoder::BatchLimits;
use super::error::DecodeError;
use super::inferred::Inferred;
use super::options::{FieldSource, TableOptions};
use super::poll::{RawRange, Unread, decode_fetched};
use super::projection::{Column, Projection, Slot};
use super::screen::{Examined, Screen, Sieve};
use super::selection::Selection;
use crate::formats::framing::{SchemaHeader, framing_hint};
use crate::formats::lineage::is_default;
use crate::formats::options::{Decoding, Part};
use crate::formats::reader::Reader;
use crate::formats::resolver::Resolver;
use crate::formats::writer::{Content, Writer};
use crate::types::comparison::Comparison;
use crate::types::header;
use crate::types::maps::find_maps;
use crate::types::shape::{Objects, Shape, Survey};
use crate::values::datum::Datum;
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// The maximum number of names in [`Inferred::record_types`].
const RECORD_TYPES_MAX: usize = 64;

/// Adds the records of one topic to what is known.
pub(crate) struct Inferrer<'a> {
    pub(crate) inferred: &'a mut Inferred,
    examiners: Vec<Examiner>,
    uses_registry: bool,
    decoding: Decoding,
}

/// Reads the keys or the values.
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

/// What a key or a value has shown.
enum Finding {
    Nothing,
    /// It may have changed the fields.
    New,
    /// With a note for [`Inferred::first_bad`].
    Bad(String),
}

/// Changes whenever the readers may read a record differently.
pub(crate) type ReaderVersion = [Option<((usize, Option<bool>), (usize, bool))>; 2];

impl<'a> Inferrer<'a> {
    /// Adds the fields of given schemas. With `is_scan`, no rows have been returned yet, so all types may still change.
    pub(crate) fn begin(
        inferred: &'a mut Inferred,
        table: &TableOptions,
        topic: &Arc<str>,
        is_scan: bool,
    ) -> Result<Inferrer<'a>, DecodeError> {
        let is_published = inferred.published.is_some();
        match &table.fields {
            Some(FieldSource::Partial { chosen, .. }) => inferred.fields.choose(&chosen.0, is_published),
            _ => inferred.fields.choose(&Objects::default(), is_published),
        }
        let mut examiners = Vec::new();
        for part in [Part::Value, Part::Key].into_iter().filter(|part| table.infers(*part)) {
            let may_change = is_scan && !is_published || inferred.of(part).0.values().all(Shape::is_unseen);
            let reader = Reader::skimming(&table.decoding, part);
            let mut resolver = Resolver::new(&table.decoding, (topic, part), &inferred.lineages, None, None);
            reader.given().map(|writer| inferred.declare(part, writer, &mut resolver)).transpose()?;
            let (widens, limit) = (table.bad_rows.is_none() && may_change, table.decoding.limit);
            examiners.push(Examiner {
                part,
                reader,
                resolver,
                comparison: Comparison::default(),
                widens,
                limit,
            });
        }
        let decoding = table.decoding.clone();
        Ok(Inferrer { inferred, examiners, uses_registry: decoding.uses_registry(), decoding })
    }

    /// Returns the columns that the batches must begin with.
    pub(crate) fn columns(&self) -> Vec<Column> {
        let parts =
            self.examiners.iter().map(|one| if one.part == Part::Key { Column::Key } else { Column::Value });
        parts.chain([Column::Headers]).collect()
    }

    pub(crate) fn version(&self) -> ReaderVersion {
        [0, 1]
            .map(|index| self.examiners.get(index).map(|one| (one.reader.version(), one.resolver.version())))
    }

    /// Returns whether a table has stored fields, so that a valid value may not fit.
    pub(crate) fn is_published(&self) -> bool {
        self.inferred.published.is_some()
    }

    /// Returns a screen for the records that add nothing to what is known now. It decodes the selected fields too.
    pub(crate) fn screen(&self, selection: Option<&Arc<Selection>>) -> Screen {
        let needs_actions = selection
            .is_some_and(|selection| selection.records.iter().any(|(slot, _)| *slot == Slot::Action));
        let sieve = |one: &Examiner| {
            let selection = selection.filter(|_| one.part == Part::Value);
            Sieve::new(
                one.part,
                &one.reader,
                &one.resolver,
                self.inferred,
                selection,
                needs_actions,
                &self.decoding,
            )
        };
        Screen::new(self.examiners.iter().map(sieve).collect(), self.uses_registry, self.inferred.has_untyped)
    }

    /// Adds these rows of a batch, without counting them. Returns those that may have changed the result.
    pub(crate) fn add_rows(
        &mut self,
        batch: &RecordBatch,
        rows: impl Iterator<Item = usize>,
    ) -> Result<Vec<u32>, DecodeError> {
        let (mut examined, mut notable) =
            (Examined::new(batch, self.examiners.len(), self.uses_registry), Vec::new());
        let has_values = self.examiners.iter().any(|examiner| examiner.part == Part::Value);
        for row in rows {
            let (before, mut is_new, mut is_bad) =
                ((self.version(), self.inferred.has_untyped), false, false);
            for (index, examiner) in self.examiners.iter_mut().enumerate() {
                let Some((bytes, header)) = examined.get(index, examiner.part, row) else { continue };
                match self.inferred.add(examiner, bytes, header)? {
                    Finding::Nothing => {}
                    Finding::New => is_new = true,
                    Finding::Bad(note) => {
                        is_bad = true;
                        if self.inferred.first_bad.is_empty() {
                            self.inferred.first_bad = note.replace('\0', "");
                        }
                    }
                }
            }
            if has_values && let Some(types) = examined.new_types(row).and_then(header::shapes) {
                let before = self.inferred.fields.clone();
                self.inferred.merge(Part::Value, types)?;
                is_new |= self.inferred.fields != before;
            }
            self.inferred.bad += u64::from(is_bad);
            if is_new || is_bad || before != (self.version(), self.inferred.has_untyped) {
                notable.push(row as u32);
            }
        }
        Ok(notable)
    }

    /// Counts records, of which some may have no value.
    pub(crate) fn count(&mut self, records: u64, has_tombstones: bool) {
        self.inferred.records += records;
        self.inferred.has_tombstones |= has_tombstones;
    }

    /// Adds the subject of each part whose records have shown no fields. See [`Resolver::add_subject`] for `may_guess`.
    pub(crate) fn add_subjects(&mut self, may_guess: bool) -> Result<(), DecodeError> {
        for examiner in &mut self.examiners {
            if self.inferred.of(examiner.part).0.values().all(Shape::is_unseen) {
                examiner.resolver.add_subject(may_guess).map_err(DecodeError::Registry)?;
                self.inferred.merge(examiner.part, std::mem::take(&mut examiner.resolver.declared))?;
            }
        }
        Ok(())
    }

    /// Makes the decisions that wait for the last record.
    pub(crate) fn end(self) {
        for examiner in &self.examiners {
            let (known, published) = self.inferred.with_published(examiner.part);
            find_maps(known, published.map_or(&Objects::default(), |published| &published.fields));
        }
        let lineages = self.examiners.into_iter().map(|part| (part.resolver.subject, part.resolver.lineage));
        self.inferred.lineages.extend(lineages.filter(|(_, lineage)| !is_default(lineage)));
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
        for ranges in fetched.chunk_by(|one, next| one.topic == next.topic) {
            let mut inferrer = Inferrer::begin(self, table, &ranges[0].topic, false)?;
            let (projection, mut screen) =
                (Projection::viewing(&inferrer.columns(), []), inferrer.screen(None));
            let (batches, unread) = match decode_fetched(&projection, limits, ranges.iter().cloned()) {
                Err(DecodeError::TooLarge(_)) if index > 0 => {
                    return Ok(Some(Unread { index, offset: ranges[0].range.start }));
                }
                decoded => decoded?,
            };
            for batch in &batches {
                let screened = screen.read(batch)?;
                inferrer.count(batch.num_rows() as u64, screened.first_tombstone.is_some());
                inferrer.add_rows(batch, screened.unusual.into_iter())?;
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
        examiner: &mut Examiner,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<Finding, DecodeError> {
        let Examiner { part, reader, resolver, comparison, widens, limit } = examiner;
        if reader.has_skimmed(bytes, header) {
            return Ok(Finding::Nothing);
        }
        let bad = |reason: &str| Finding::Bad(format!("; the first bad {}: {reason}", part.name()));
        reader.prepare(bytes, header).map_err(DecodeError::Registry)?;
        if let Some(reason) = resolver.ambiguity(reader, bytes, header).map_err(DecodeError::Registry)? {
            return Ok(bad(&reason.to_string()));
        }
        let (content, writer) = match reader.read(bytes, header) {
            Ok(found) => found,
            Err(reason) => return Ok(bad(&reason.to_string())),
        };
        if let (Part::Value, Content::Datum { datum: Datum::Null, .. }, None) = (*part, &content, writer) {
            let is_known = std::mem::replace(&mut self.has_tombstones, true);
            return Ok(if is_known { Finding::Nothing } else { Finding::New });
        }
        let index = writer.map(|writer| self.declare(*part, writer, resolver)).transpose()?;
        let finding = match (content, index) {
            (Content::Json(text), _) => self.add_json(*part, &text, comparison, *limit)?,
            (Content::Datum { mut datum, has_invalid }, Some(index))
                if has_invalid || writer.is_some_and(|writer| writer.has_open_decimals) =>
            {
                match resolver.get(index).conversion.apply(&mut datum, bytes.len(), *limit) {
                    Err(reason) => bad(reason),
                    Ok(()) => {
                        let wider = self.of(*part).wider_decimals(&datum);
                        let is_new = has_invalid || wider.is_some();
                        self.merge_record(*part, wider.unwrap_or_default())?;
                        let finding = if is_new { Finding::New } else { Finding::Nothing };
                        self.of(*part).admit(&datum, *widens).map_or(finding, bad)
                    }
                }
            }
            _ => Finding::Nothing,
        };
        let has_invalid_text = std::mem::take(&mut comparison.has_invalid_text);
        if matches!(finding, Finding::Bad(_)) {
            return Ok(finding);
        }
        self.has_untyped |= *part == Part::Value && writer.is_none_or(|writer| writer.is_untyped());
        Ok(if has_invalid_text {
            bad("the text of bytes, a date or a timestamp is not valid")
        } else {
            finding
        })
    }

    fn add_json(
        &mut self,
        part: Part,
        text: &[u8],
        comparison: &mut Comparison,
        limit: DecodeLimit,
    ) -> Result<Finding, DecodeError> {
        self.of(part).compare_value(text, true, comparison);
        if !comparison.is_new {
            return Ok(Finding::Nothing);
        }
        let (mut json, mut survey) = (Json::new(text), Survey::new(limit));
        let is_valid =
            match Objects::read(&mut json, 0, &mut survey).and_then(|fields| json.end().map(|()| fields)) {
                _ if survey.is_full() => return Err(DecodeError::TooManyFields),
                Ok(fields) => self.merge_record(part, fields).map(|()| !survey.is_bad)?,
                Err(_) => false,
            };
        let hint = || framing_hint(text).map(|hint| format!("; {hint}")).unwrap_or_default();
        Ok(if is_valid { Finding::New } else { Finding::Bad(hint()) })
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
