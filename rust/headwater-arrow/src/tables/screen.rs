//! Finds the records that inference must see, and decodes the others on the way. Any thread can do this.
//!
//! A screen has a copy of the shapes. Shapes only grow, so a record that adds nothing to an old copy adds nothing to the
//! current shapes either. Inference therefore reaches the same result from the unusual records alone, whichever copy
//! has found them.
//!
//! Inference sees an unusual record before all that follow it, so the screen adds it to its copy at once. Otherwise,
//! after a new field or a further digit of an id, all records that are waiting for a thread would be unusual.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, RecordBatch};
use arrow_schema::{ArrowError, Fields};

use super::fields::fast_path::FastPath;
use super::fields::row::Row;
use super::fields::row_state::{RowState, width};
use super::inferred::Inferred;
use super::schema_rows::{SchemaRows, SubjectLineage};
use super::selection::{MalformedRow, Selection};
use super::value_decoder::{Values, last_header, read_object, schema_header, shortened, values_of};
use crate::formats::changes::Action;
use crate::formats::connect::may_be_envelope;
use crate::formats::framing::SchemaHeader;
use crate::formats::options::{Decoding, Envelope, Part};
use crate::formats::protobuf::Scratch;
use crate::formats::reader::Reader;
use crate::formats::resolver::Resolver;
use crate::formats::writer::Content;
use crate::types::comparison::Comparison;
use crate::types::header::TYPES_HEADER;
use crate::types::shape::{FIELDS_MAX, Objects, Survey};
use crate::types::warnings::encoded_decimals;
use crate::values::datum::Datum;
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// The general path reads this much JSON in the time that a new fast path takes for each field.
const RENEWAL_BYTES_PER_FIELD: usize = 64;

/// The first columns of a batch for inference: the keys or values that it examines, and then the headers.
pub(super) struct Examined<'a> {
    parts: Vec<&'a dyn Values>,
    headers: Option<&'a ListArray>,
    /// Whether the headers can name schemas.
    uses_registry: bool,
    /// The last result of [`Examined::new_types`].
    types: Option<&'a [u8]>,
}

impl<'a> Examined<'a> {
    pub(super) fn new(batch: &'a RecordBatch, parts: usize, uses_registry: bool) -> Examined<'a> {
        let headers = Some(batch.column(parts).as_list()).filter(|lists| !lists.values().is_empty());
        let parts = batch.columns()[..parts].iter().map(|column| values_of(column)).collect();
        Examined { parts, headers, uses_registry, types: None }
    }

    /// Returns the header with the types of a row's value, unless it is the same as the last one.
    #[inline]
    pub(super) fn new_types(&mut self, row: usize) -> Option<&'a [u8]> {
        let types = last_header(self.headers?, row, TYPES_HEADER)?;
        (self.types.replace(types) != Some(types)).then_some(types)
    }

    /// Returns the bytes in the column with this index, and the header with their schema id.
    #[inline]
    pub(super) fn get(
        &self,
        index: usize,
        part: Part,
        row: usize,
    ) -> Option<(&'a [u8], Option<SchemaHeader<'a>>)> {
        Some((
            self.parts[index].get(row)?,
            self.headers.filter(|_| self.uses_registry).and_then(|headers| schema_header(headers, row, part)),
        ))
    }
}

/// What a screen has found in a batch.
pub(crate) struct Screened {
    /// The rows that inference must see, in order.
    pub(crate) unusual: Vec<usize>,
    pub(crate) first_tombstone: Option<usize>,
    /// The selected fields with the types so far, if all values fit them.
    pub(crate) decoded: Option<(Fields, Vec<ArrayRef>)>,
    /// The rows among these whose values are no JSON objects.
    pub(crate) malformed: Vec<MalformedRow>,
    /// The lineage that the fields depend on, if values had a schema.
    pub(crate) lineage: Option<SubjectLineage>,
}

/// Screens consecutive batches.
pub(crate) struct Screen {
    sieves: Vec<Sieve>,
    uses_registry: bool,
    has_untyped: bool,
    /// Whether a record has changed how later ones are read, so that inference must see all of them.
    is_outdated: bool,
}

/// The verdict on one key or value.
#[derive(PartialEq, Eq)]
enum Verdict {
    Usual,
    Unusual,
    /// It needs the registry, or changes the reader.
    Outdates,
}

impl Screen {
    pub(super) fn new(sieves: Vec<Sieve>, uses_registry: bool, has_untyped: bool) -> Screen {
        Screen { sieves, uses_registry, has_untyped, is_outdated: false }
    }

    /// Returns whether the screen lets all further records through, so that a new one is needed.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(crate) fn read(&mut self, batch: &RecordBatch) -> Result<Screened, ArrowError> {
        let mut examined = Examined::new(batch, self.sieves.len(), self.uses_registry);
        self.sieves.iter_mut().try_for_each(Sieve::begin)?;
        let mut unusual = Vec::new();
        for row in 0..batch.num_rows() {
            let mut is_unusual = self.is_outdated || examined.new_types(row).is_some();
            if is_unusual {
                self.sieves.iter_mut().for_each(|sieve| sieve.json.learning.takes_types = false);
            }
            for (index, sieve) in self.sieves.iter_mut().enumerate().filter(|_| !self.is_outdated) {
                match sieve.read(examined.get(index, sieve.part, row), self.has_untyped) {
                    Verdict::Usual => {}
                    Verdict::Unusual => is_unusual = true,
                    Verdict::Outdates => {
                        (is_unusual, self.is_outdated) = (true, true);
                        break;
                    }
                }
            }
            if is_unusual {
                unusual.push(row);
            }
        }
        let mut values = self.sieves.first_mut().filter(|sieve| sieve.part == Part::Value);
        let nulls = values.as_ref().and_then(|_| batch.column(0).nulls());
        let first_tombstone = nulls.and_then(|nulls| nulls.iter().position(|is_valid| !is_valid));
        let lineage = values.as_ref().and_then(|values| Some(values.schema_rows.as_ref()?.lineage.clone()));
        let malformed = values.as_mut().map(|values| std::mem::take(&mut values.json.malformed));
        let decoded = values.map(Sieve::finish).transpose()?.flatten().filter(|_| !self.is_outdated);
        Ok(Screened { unusual, first_tombstone, decoded, malformed: malformed.unwrap_or_default(), lineage })
    }
}

/// Screens the keys or the values.
pub(super) struct Sieve {
    part: Part,
    reader: Reader,
    resolver: Resolver,
    envelope: Option<Envelope>,
    /// Whether the rows need their actions. Only a decoder finds those of change events.
    needs_actions: bool,
    json: JsonSieve,
    /// Created for the first record with a schema that goes into the columns.
    schema_rows: Option<SchemaRows>,
    scratch: Scratch,
}

struct JsonSieve {
    shapes: Objects,
    fast_path: FastPath,
    comparison: Comparison,
    state: RowState,
    limit: DecodeLimit,
    /// The fields to decode, and the bytes that each of their rows takes.
    fields: Option<(Fields, usize)>,
    /// Their columns, until a record of the batch does not fit.
    row: Option<Row>,
    bytes: usize,
    malformed: Vec<MalformedRow>,
    selection: Option<Arc<Selection>>,
    learning: Learning,
}

/// What a sieve has added to its copy of the shapes.
#[derive(Default)]
struct Learning {
    /// Whether it takes fields and types, and not only digits. Inference alone knows what fits a table or the types in
    /// a header, and which objects become maps at the limit of fields.
    takes_types: bool,
    /// Whether the fields to decode may have changed.
    has_new_types: bool,
    /// At least the number of fields.
    fields_max: usize,
    /// The bytes that the general path has read since the shapes have changed.
    slow_bytes: Option<usize>,
    /// How many of those are worth a new fast path.
    slow_bytes_max: usize,
}

impl Learning {
    fn new(shapes: &Objects, takes_types: bool) -> Learning {
        let fields_max = shapes.count();
        let slow_bytes_max = RENEWAL_BYTES_PER_FIELD * fields_max;
        Learning { takes_types, fields_max, slow_bytes_max, ..Learning::default() }
    }

    /// Adds the fields of a valid record to `shapes`.
    fn add(&mut self, shapes: &mut Objects, fields: Objects) {
        let count = fields.count();
        if self.takes_types && self.fields_max + count > FIELDS_MAX {
            self.fields_max = shapes.count();
            self.takes_types = self.fields_max + count <= FIELDS_MAX;
        }
        if self.takes_types {
            shapes.merge(fields);
            (self.has_new_types, self.fields_max) = (true, self.fields_max + count);
        } else {
            shapes.merge_digits(&fields);
        }
        self.slow_bytes.get_or_insert(0);
    }
}

impl Sieve {
    pub(super) fn new(
        part: Part,
        reader: &Reader,
        resolver: &Resolver,
        inferred: &Inferred,
        selection: Option<&Arc<Selection>>,
        needs_actions: bool,
        decoding: &Decoding,
    ) -> Sieve {
        let shapes = if part == Part::Key { &inferred.key } else { &inferred.fields };
        let fields = selection.map(|selection| selection.fields(inferred));
        let json = JsonSieve {
            shapes: shapes.clone(),
            fast_path: FastPath::new(&fields.clone().unwrap_or_default(), Some(shapes), false),
            comparison: Comparison::default(),
            state: RowState::default(),
            limit: decoding.limit,
            fields: fields.map(with_width),
            malformed: Vec::new(),
            selection: selection.cloned(),
            learning: Learning::new(shapes, inferred.published.is_none()),
            row: None,
            bytes: 0,
        };
        let envelope = decoding.envelope;
        let needs_actions = needs_actions && part == Part::Value && Action::depends_on_fields(envelope);
        Sieve {
            part,
            reader: reader.fork(),
            resolver: resolver.fork(),
            envelope,
            needs_actions,
            json,
            schema_rows: None,
            scratch: Scratch::default(),
        }
    }

    fn begin(&mut self) -> Result<(), ArrowError> {
        let JsonSieve { fields, row, bytes, state, .. } = &mut self.json;
        if let (Some((fields, _)), None) = (fields, &row) {
            *row = Some(Row::new(fields)?);
            // The fields may have changed.
            self.schema_rows = None;
        }
        (*bytes, *state) = (0, RowState::default());
        Ok(())
    }

    fn finish(&mut self) -> Result<Option<(Fields, Vec<ArrayRef>)>, ArrowError> {
        if self.json.learning.has_new_types {
            self.json.renew();
        }
        let JsonSieve { fields: Some((fields, _)), row: Some(row), state, .. } = &mut self.json else {
            return Ok(None);
        };
        let columns = row.finish()?;
        state.originals.remember(&self.resolver.topic);
        // Only a decoder warns.
        let is_encoded = state.has_plain_events && !encoded_decimals(fields, &columns).is_empty();
        Ok((state.rounded.is_empty() && !is_encoded).then(|| (fields.clone(), columns)))
    }

    #[inline]
    fn read(&mut self, record: Option<(&[u8], Option<SchemaHeader<'_>>)>, has_untyped: bool) -> Verdict {
        match record {
            None => {
                self.json.add_null();
                Verdict::Usual
            }
            Some((bytes, header)) if has_untyped && self.reader.is_plain(bytes, header) => {
                if !(self.needs_actions || self.reader.opens_events()) {
                    self.json.read(bytes, bytes)
                } else if !may_be_envelope(bytes) && self.json.read_ordinary(bytes) {
                    Verdict::Usual
                } else {
                    self.read_other(bytes, header, has_untyped)
                }
            }
            Some((bytes, header)) if self.json.row.is_none() && self.reader.has_skimmed(bytes, header) => {
                Verdict::Usual
            }
            Some((bytes, header)) => match self.read_recognized(bytes, header, has_untyped) {
                Some(verdict) => verdict,
                None => self.read_other(bytes, header, has_untyped),
            },
        }
    }

    /// Decodes a record that has the schema of one before it, if it goes straight into the columns.
    #[inline(always)]
    fn read_recognized(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
        has_untyped: bool,
    ) -> Option<Verdict> {
        let (rows, row) = (self.schema_rows.as_mut()?, self.json.row.as_mut()?);
        let (writer, encoded) = self.reader.recognize(bytes, header, true)?;
        let is_unusual = rows.add_usual(writer, (encoded, bytes.len()), row, &mut self.json.state)?
            || !has_untyped && writer.is_untyped();
        self.json.count_row();
        Some(if is_unusual { Verdict::Unusual } else { Verdict::Usual })
    }

    fn read_other(&mut self, bytes: &[u8], header: Option<SchemaHeader<'_>>, has_untyped: bool) -> Verdict {
        let Sieve { part, reader, resolver, envelope, needs_actions, json, schema_rows, scratch } = self;
        if reader.prepare(bytes, header).is_err() || resolver.ambiguity(reader, bytes, header) != Ok(None) {
            return Verdict::Outdates;
        }
        let (version, mut is_added) = (reader.version(), false);
        let found = reader.read_with(bytes, header, &mut |writer, encoded| {
            if let (Some(row), Some((fields, _)), Some(_)) =
                (&mut json.row, &json.fields, resolver.find(writer))
            {
                let envelope = if *needs_actions { *envelope } else { Some(Envelope::Absent) };
                let rows = schema_rows
                    .get_or_insert_with(|| SchemaRows::new(resolver, fields, &json.shapes, envelope));
                if let Some(content) = rows.add(writer, (encoded, bytes.len()), row, &mut json.state) {
                    is_added = true;
                    return Ok(if writer.is_skimmed() { Content::NULL } else { content });
                }
            }
            if writer.is_skimmed() { Ok(Content::NULL) } else { writer.check(encoded, scratch) }
        });
        let row = if is_added {
            json.count_row();
            None
        } else {
            json.row.take()
        };
        let verdict = match found {
            Err(_) => Verdict::Unusual,
            // A tombstone that only decoding shows.
            Ok((Content::Datum { datum: Datum::Null, .. }, None)) if *part == Part::Value => Verdict::Unusual,
            Ok((_, Some(writer))) if resolver.find(writer).is_none() => Verdict::Outdates,
            Ok((_, writer))
                if *part == Part::Value
                    && !has_untyped
                    && writer.is_none_or(|writer| writer.is_untyped()) =>
            {
                Verdict::Unusual
            }
            Ok((Content::Json(text), writer)) => {
                let is_event = *needs_actions
                    && Action::of(&Content::Json((&*text).into()), None, *envelope) != Action::Upsert;
                json.state.has_plain_events |= matches!(text, Cow::Owned(_));
                json.row = row.filter(|_| writer.is_none() && !is_event);
                json.read(&text, bytes)
            }
            Ok((Content::Datum { mut datum, has_invalid: false }, Some(writer)))
                if writer.has_open_decimals =>
            {
                let conversion = resolver.find(writer).map(|index| &resolver.get(index).conversion);
                let is_valid =
                    conversion.is_some_and(|how| how.apply(&mut datum, bytes.len(), json.limit).is_ok());
                if is_valid && json.shapes.wider_decimals(&datum).is_none() {
                    Verdict::Usual
                } else {
                    Verdict::Unusual
                }
            }
            Ok((Content::Datum { has_invalid, .. } | Content::Consumed { has_invalid }, _)) => {
                if has_invalid { Verdict::Unusual } else { Verdict::Usual }
            }
        };
        if reader.version() == version { verdict } else { Verdict::Outdates }
    }
}

impl JsonSieve {
    fn add_null(&mut self) {
        self.row.iter_mut().for_each(Row::null);
        self.state.bytes = 0;
        self.count_row();
    }

    /// Reads a value if it is usual and cannot be a change event. Otherwise adds nothing, and returns false.
    #[inline]
    fn read_ordinary(&mut self, text: &[u8]) -> bool {
        let Some(row) = &mut self.row else {
            return self.fast_path.check(text, &mut self.state) && !self.fast_path.may_be_event();
        };
        self.state.begin(text.len(), self.limit);
        if !self.fast_path.read(text, row, &mut self.state) {
            return false;
        }
        if self.fast_path.may_be_event() {
            row.truncate(row.rows() - 1);
            return false;
        }
        self.count_row();
        true
    }

    /// Reads the JSON text of a key or value that is stored as `bytes`.
    #[inline]
    fn read(&mut self, text: &[u8], bytes: &[u8]) -> Verdict {
        let Some(row) = &mut self.row else {
            return if self.fast_path.check(text, &mut self.state) {
                Verdict::Usual
            } else {
                self.compare(text)
            };
        };
        // A compressed record is shorter than its strings.
        self.bytes += text.len().saturating_sub(bytes.len());
        self.state.begin(bytes.len(), self.limit);
        if self.fast_path.read(text, row, &mut self.state) {
            self.count_row();
            return Verdict::Usual;
        }
        match read_object(text, row, &mut self.state) {
            Ok(()) if self.state.problems.is_empty() => {}
            // The reasons of other bad rows depend on the final types.
            Err(reason) if std::ptr::eq(text, bytes) => {
                let reason = String::from(reason.map_text(&shortened));
                self.bytes += reason.len() + bytes.len();
                self.malformed.push(MalformedRow { row: row.rows(), reason, value: bytes.to_vec() });
                row.null();
            }
            _ => self.row = None,
        }
        self.count_row();
        self.compare(text)
    }

    /// Gives up the columns if they have outgrown a batch.
    #[inline]
    fn count_row(&mut self) {
        self.bytes += self.fields.as_ref().map_or(0, |(_, width)| *width) + self.state.bytes;
        if self.bytes > self.limit.columns() {
            self.row = None;
        }
    }

    fn compare(&mut self, text: &[u8]) -> Verdict {
        self.shapes.compare_value(text, true, &mut self.comparison);
        let is_covered = self.comparison.is_covered();
        if !is_covered {
            self.learn(text);
        }
        if let Some(bytes) = &mut self.learning.slow_bytes {
            *bytes += text.len();
            if *bytes > self.learning.slow_bytes_max {
                self.renew();
            }
        }
        if is_covered { Verdict::Usual } else { Verdict::Unusual }
    }

    /// Adds an unusual record to the shapes, unless it is bad.
    fn learn(&mut self, text: &[u8]) {
        let (mut json, mut survey) = (Json::new(text), Survey::new(self.limit));
        if let Ok(fields) = Objects::read(&mut json, 0, &mut survey)
            && json.end().is_ok()
            && !(survey.is_bad || survey.is_full() || self.comparison.has_invalid_text)
        {
            self.learning.add(&mut self.shapes, fields);
        }
    }

    /// Adapts the fast path and the fields to the shapes. Gives up the columns of this batch if their types change.
    fn renew(&mut self) {
        if let Some(selection) = self.selection.as_ref().filter(|_| self.learning.has_new_types) {
            let fields = Some(with_width(selection.fields_of(&self.shapes, &Objects::default())));
            if fields != self.fields {
                (self.fields, self.row) = (fields, None);
            }
        }
        let fields = self.fields.clone().map(|(fields, _)| fields).unwrap_or_default();
        self.fast_path = FastPath::new(&fields, Some(&self.shapes), false);
        self.learning = Learning::new(&self.shapes, self.learning.takes_types);
    }
}

fn with_width(fields: Fields) -> (Fields, usize) {
    let bytes = fields.iter().map(width).sum();
    (fields, bytes)
}
