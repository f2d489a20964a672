//! The prefilter finds the *candidates*: the records that may change the inferred schema. It decodes the others on the
//! way, and can run on any thread.
//!
//! A prefilter has a copy of the shapes. Shapes only grow, so a record that adds nothing to an old copy adds nothing to
//! the current shapes either. Inference therefore reaches the same result without those records, whichever copy has found
//! them.
//!
//! Inference processes a candidate before all later records, so the prefilter may add it to its own copy at once.
//! Otherwise, after a new field or a longer id, every record that was read ahead would be a candidate.
//!
//! A record whose numbers only have more digits is no candidate. Inference gets these digits once for each batch.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, RecordBatch};
use arrow_schema::{ArrowError, Fields};

use super::fields::fast_path::{FastPath, Followed};
use super::fields::row::Row;
use super::fields::row_state::{RowState, width};
use super::inferred::Inferred;
use super::schema_rows::{SchemaRows, SubjectLineage};
use super::selection::{MalformedRow, Selection};
use super::value_decoder::{Values, last_header, read_object, schema_header, shortened};
use crate::formats::changes::Action;
use crate::formats::connect::may_be_envelope;
use crate::formats::decoding::Decoding;
use crate::formats::framing::SchemaHeader;
use crate::formats::options::{Envelope, Part};
use crate::formats::protobuf::Scratch;
use crate::formats::reader::{Reader, is_blank};
use crate::formats::resolver::Resolver;
use crate::formats::writer::Content;
use crate::types::comparison::Comparison;
use crate::types::header::TYPES_HEADER;
use crate::types::shape::{FIELDS_MAX, FieldShapes, ShapeReadState};
use crate::types::warnings::{encoded_decimals, text_durations};
use crate::values::datum::Datum;
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// The cost of rebuilding the fast path, per field, as the bytes of JSON that the general path reads in the same time.
const REBUILD_BYTES_PER_FIELD: usize = 64;

/// The first columns of a batch for inference: the keys or values that it examines, and then the headers.
pub(super) struct InputColumns<'a> {
    parts: Vec<Values<'a>>,
    headers: Option<&'a ListArray>,
    /// Whether the headers can name schemas.
    uses_registry: bool,
    /// The last result of [`InputColumns::new_types`].
    types: Option<&'a [u8]>,
}

impl<'a> InputColumns<'a> {
    pub(super) fn new(batch: &'a RecordBatch, parts: usize, uses_registry: bool) -> InputColumns<'a> {
        let headers = Some(batch.column(parts).as_list()).filter(|lists| !lists.values().is_empty());
        let parts = batch.columns()[..parts].iter().map(|column| Values::of(column)).collect();
        InputColumns { parts, headers, uses_registry, types: None }
    }

    /// Returns the header with the types of a row's value, unless it is the same as the last one.
    #[inline(always)]
    pub(super) fn new_types(&mut self, row: usize) -> Option<&'a [u8]> {
        let types = last_header(self.headers?, row, TYPES_HEADER)?;
        (self.types.replace(types) != Some(types)).then_some(types)
    }

    /// Returns the bytes in the column with this index.
    #[inline(always)]
    pub(super) fn get(&self, index: usize, row: usize) -> Option<Followed<'a>> {
        self.parts[index].followed(row)
    }

    /// Returns the header with the schema id of a part.
    #[inline(always)]
    pub(super) fn header(&self, part: Part, row: usize) -> Option<SchemaHeader<'a>> {
        schema_header(self.headers.filter(|_| self.uses_registry)?, row, part)
    }
}

/// The result of a [`Prefilter`] for one batch.
pub(crate) struct FilteredBatch {
    /// The indexes of the rows that may change the schema, in order.
    pub(crate) candidates: Vec<usize>,
    /// For each part, the numbers that have more digits in the other rows.
    pub(crate) digits: Vec<FieldShapes>,
    pub(crate) first_tombstone: Option<usize>,
    /// The selected fields and their columns, if all values fit the current types.
    pub(crate) decoded: Option<(Fields, Vec<ArrayRef>)>,
    /// The decoded rows whose values are not JSON objects.
    pub(crate) malformed: Vec<MalformedRow>,
    /// The decoded rows of plain JSON that are no upserts, in order, with their actions if these are selected.
    pub(crate) actions: Vec<(usize, Action)>,
    /// The lineage that the fields depend on, if values had a schema.
    pub(crate) lineage: Option<SubjectLineage>,
}

/// Finds the candidates in consecutive batches.
pub(crate) struct Prefilter {
    filters: Vec<PartFilter>,
    uses_registry: bool,
    has_untyped: bool,
    /// Whether a record has changed how later records are read. All of those are then candidates.
    is_outdated: bool,
}

/// What a key or a value means for inference.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// The known shapes cover it.
    Covered,
    /// It may change the schema.
    Candidate,
    /// It is a candidate that sets [`Inferred::has_untyped`], so later ones need not be candidates for that reason.
    FirstUntyped,
    /// It needs a registry lookup or changes the reader, so this prefilter cannot judge later records.
    OutdatesFilter,
}

impl Prefilter {
    pub(super) fn new(filters: Vec<PartFilter>, uses_registry: bool, has_untyped: bool) -> Prefilter {
        Prefilter { filters, uses_registry, has_untyped, is_outdated: false }
    }

    /// Makes the records with longer numbers candidates, for a caller that may only add the first rows of a batch.
    pub(crate) fn naming_longer_numbers(mut self) -> Prefilter {
        self.filters.iter_mut().for_each(|filter| filter.json.names_longer_numbers = true);
        self
    }

    /// Returns whether all further records will be candidates, so that a new prefilter is needed.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(crate) fn read(&mut self, batch: &RecordBatch) -> Result<FilteredBatch, ArrowError> {
        let mut input = InputColumns::new(batch, self.filters.len(), self.uses_registry);
        self.filters.iter_mut().try_for_each(PartFilter::begin)?;
        let mut candidates = Vec::new();
        for row in 0..batch.num_rows() {
            let mut is_candidate = self.is_outdated || input.new_types(row).is_some();
            if is_candidate {
                for filter in &mut self.filters {
                    filter.json.changes.merges_types = false;
                }
            }
            for (index, filter) in self.filters.iter_mut().enumerate().filter(|_| !self.is_outdated) {
                let Some(followed) = input.get(index, row) else {
                    filter.json.add_null();
                    continue;
                };
                match filter.read(followed, input.header(filter.part, row), self.has_untyped) {
                    Outcome::Covered => {}
                    Outcome::Candidate => is_candidate = true,
                    Outcome::FirstUntyped => {
                        is_candidate = true;
                        self.has_untyped = true;
                    }
                    Outcome::OutdatesFilter => {
                        is_candidate = true;
                        self.is_outdated = true;
                        break;
                    }
                }
            }
            if is_candidate {
                candidates.push(row);
            }
        }
        let mut values = self.filters.first_mut().filter(|filter| filter.part == Part::Value);
        let nulls = values.as_ref().and_then(|_| batch.column(0).nulls());
        let first_tombstone = nulls.and_then(|nulls| nulls.iter().position(|is_valid| !is_valid));
        let lineage = values.as_ref().and_then(|values| Some(values.schema_rows.as_ref()?.lineage.clone()));
        let malformed = values.as_mut().map(|values| std::mem::take(&mut values.json.malformed));
        let actions = values.as_mut().map(|values| std::mem::take(&mut values.actions));
        let decoded = values.map(PartFilter::finish).transpose()?.flatten().filter(|_| !self.is_outdated);
        Ok(FilteredBatch {
            candidates,
            digits: self.filters.iter_mut().map(|filter| filter.json.take_digits()).collect(),
            first_tombstone,
            decoded,
            malformed: malformed.unwrap_or_default(),
            actions: actions.unwrap_or_default(),
            lineage,
        })
    }
}

/// Filters either the keys or the values.
pub(super) struct PartFilter {
    part: Part,
    reader: Reader,
    resolver: Resolver,
    envelope: Option<Envelope>,
    /// Whether the rows need their actions. Only the scan's decoder determines those of change events with a schema.
    needs_actions: bool,
    /// See [`FilteredBatch::actions`].
    actions: Vec<(usize, Action)>,
    json: JsonFilter,
    /// Created for the first record with a schema that goes into the columns.
    schema_rows: Option<SchemaRows>,
    scratch: Scratch,
}

/// Checks JSON against the shapes, and decodes the selected fields.
struct JsonFilter {
    shapes: FieldShapes,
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
    changes: ShapeChanges,
    /// The longer numbers that earlier fast paths have found in this batch.
    digits: FieldShapes,
    names_longer_numbers: bool,
}

/// The changes to a filter's copy of the shapes since its fast path was built.
#[derive(Default)]
struct ShapeChanges {
    /// Whether new fields and types are merged. Otherwise numbers only gain digits, because only the inferrer knows
    /// what fits an exported table or the types in a header, and which objects become maps at the field limit.
    merges_types: bool,
    /// Whether the fields to decode may have changed.
    has_new_types: bool,
    /// An upper bound for the number of fields.
    fields_max: usize,
    /// The bytes that the general path has read since the shapes have changed.
    slow_bytes: Option<usize>,
    /// The fast path is rebuilt once `slow_bytes` exceeds this.
    slow_bytes_max: usize,
}

impl ShapeChanges {
    fn new(shapes: &FieldShapes, merges_types: bool) -> ShapeChanges {
        let fields_max = shapes.count();
        let slow_bytes_max = REBUILD_BYTES_PER_FIELD * fields_max;
        ShapeChanges { merges_types, fields_max, slow_bytes_max, ..ShapeChanges::default() }
    }

    /// Adds the fields of a valid record to `shapes`.
    fn add(&mut self, shapes: &mut FieldShapes, fields: FieldShapes) {
        let count = fields.count();
        if self.merges_types && self.fields_max + count > FIELDS_MAX {
            self.fields_max = shapes.count();
            self.merges_types = self.fields_max + count <= FIELDS_MAX;
        }
        if self.merges_types {
            shapes.merge(fields);
            self.has_new_types = true;
            self.fields_max += count;
        } else {
            shapes.merge_digits(&fields);
        }
        self.slow_bytes.get_or_insert(0);
    }
}

impl PartFilter {
    pub(super) fn new(
        part: Part,
        reader: Reader,
        resolver: Resolver,
        inferred: &Inferred,
        selection: Option<&Arc<Selection>>,
        needs_actions: bool,
        decoding: &Decoding,
    ) -> PartFilter {
        let shapes = if part == Part::Key { &inferred.key } else { &inferred.fields };
        let fields = selection.map(|selection| selection.fields(inferred));
        let json = JsonFilter {
            shapes: shapes.clone(),
            fast_path: FastPath::new(&fields.clone().unwrap_or_default(), Some(shapes), false),
            comparison: Comparison::default(),
            state: RowState::default(),
            limit: decoding.limit,
            fields: fields.map(with_width),
            malformed: Vec::new(),
            selection: selection.cloned(),
            changes: ShapeChanges::new(shapes, inferred.published.is_none()),
            digits: FieldShapes::default(),
            names_longer_numbers: false,
            row: None,
            bytes: 0,
        };
        let envelope = decoding.envelope;
        let needs_actions = needs_actions && part == Part::Value && Action::depends_on_fields(envelope);
        PartFilter {
            part,
            reader,
            resolver,
            envelope,
            needs_actions,
            actions: Vec::new(),
            json,
            schema_rows: None,
            scratch: Scratch::default(),
        }
    }

    fn begin(&mut self) -> Result<(), ArrowError> {
        let JsonFilter { fields, row, bytes, state, .. } = &mut self.json;
        if let (Some((fields, _)), None) = (fields, &row) {
            *row = Some(Row::new(fields)?);
            // The fields may have changed.
            self.schema_rows = None;
        }
        *bytes = 0;
        *state = RowState::default();
        Ok(())
    }

    fn finish(&mut self) -> Result<Option<(Fields, Vec<ArrayRef>)>, ArrowError> {
        if self.json.changes.has_new_types {
            self.json.rebuild();
        }
        let JsonFilter { fields: Some((fields, _)), row: Some(row), state, .. } = &mut self.json else {
            return Ok(None);
        };
        let columns = row.finish()?;
        // Rows that need a warning are not cached, because only the scan's decoder reports warnings.
        let is_encoded = state.has_plain_events && !encoded_decimals(fields, &columns).is_empty();
        let may_warn =
            is_encoded || !state.rounded.is_empty() || !text_durations(fields, &columns).is_empty();
        Ok((!may_warn).then(|| (fields.clone(), columns)))
    }

    #[inline(always)]
    fn read(
        &mut self,
        followed: Followed<'_>,
        header: Option<SchemaHeader<'_>>,
        has_untyped: bool,
    ) -> Outcome {
        let bytes = followed.bytes;
        if has_untyped && self.reader.is_plain(bytes, header) {
            if !(self.needs_actions || self.reader.opens_events()) {
                return self.json.read(followed, bytes);
            }
            if !may_be_envelope(bytes) && self.json.read_unless_event(followed) {
                return self.json.accepted();
            }
        } else if self.json.row.is_none() && self.reader.has_skimmed(bytes, header) {
            return Outcome::Covered;
        } else if let Some(outcome) = self.read_recognized(bytes, header, has_untyped) {
            return outcome;
        }
        self.read_other(bytes, header, has_untyped)
    }

    /// Decodes a record directly into the columns if its schema is already known. Otherwise returns `None`.
    #[inline(always)]
    fn read_recognized(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
        has_untyped: bool,
    ) -> Option<Outcome> {
        let rows = self.schema_rows.as_mut()?;
        let row = self.json.row.as_mut()?;
        let (writer, encoded) = self.reader.recognize(bytes, header, true)?;
        let has_invalid = rows.add_directly(writer, (encoded, bytes.len()), row, &mut self.json.state)?;
        let is_candidate = has_invalid || !has_untyped && writer.is_untyped();
        self.json.count_row();
        Some(if is_candidate { Outcome::Candidate } else { Outcome::Covered })
    }

    fn read_other(&mut self, bytes: &[u8], header: Option<SchemaHeader<'_>>, has_untyped: bool) -> Outcome {
        let PartFilter {
            part,
            reader,
            resolver,
            envelope,
            needs_actions,
            actions,
            json,
            schema_rows,
            scratch,
        } = self;
        if reader.prepare(bytes, header).is_err() || resolver.ambiguity(reader, bytes, header) != Ok(None) {
            return Outcome::OutdatesFilter;
        }
        let version = reader.version();
        let mut is_added = false;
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
        let outcome = match found {
            Err(_) => Outcome::Candidate,
            // A value that decodes to null is a tombstone.
            Ok((Content::Datum { datum: Datum::Null, .. }, None)) if *part == Part::Value => {
                Outcome::Candidate
            }
            Ok((_, Some(writer))) if resolver.find(writer).is_none() => Outcome::OutdatesFilter,
            Ok((Content::Json(text), None)) if *part == Part::Value && !has_untyped => json.add_first(&text),
            Ok((_, writer))
                if *part == Part::Value
                    && !has_untyped
                    && writer.is_none_or(|writer| writer.is_untyped()) =>
            {
                Outcome::Candidate
            }
            Ok((Content::Json(text), writer)) => {
                json.state.has_plain_events |= matches!(text, Cow::Owned(_));
                json.row = row.filter(|_| writer.is_none() && !(*needs_actions && is_blank(bytes)));
                if let Some(row) = json.row.as_ref().filter(|_| *needs_actions) {
                    let action = Action::of(&Content::Json((&*text).into()), None, *envelope);
                    actions.extend((action != Action::Upsert).then_some((row.rows(), action)));
                }
                json.read(Followed::alone(&text), bytes)
            }
            Ok((Content::Datum { mut datum, has_invalid: false }, Some(writer)))
                if writer.has_open_decimals =>
            {
                let conversion = resolver.find(writer).map(|index| &resolver.get(index).conversion);
                let is_valid = conversion
                    .is_some_and(|conversion| conversion.apply(&mut datum, bytes.len(), json.limit).is_ok());
                if is_valid && json.shapes.wider_decimals(&datum).is_none() {
                    Outcome::Covered
                } else {
                    Outcome::Candidate
                }
            }
            Ok((Content::Datum { has_invalid, .. } | Content::Consumed { has_invalid }, _)) => {
                if has_invalid { Outcome::Candidate } else { Outcome::Covered }
            }
        };
        if reader.version() == version { outcome } else { Outcome::OutdatesFilter }
    }
}

impl JsonFilter {
    fn add_null(&mut self) {
        if let Some(row) = &mut self.row {
            row.null();
        }
        self.state.bytes = 0;
        self.count_row();
    }

    /// Reads a value if the fast path accepts it and it cannot be a change event. Otherwise adds nothing, and returns
    /// false.
    #[inline(always)]
    fn read_unless_event(&mut self, text: Followed<'_>) -> bool {
        self.fast_path.allow_longer_numbers(self.changes.merges_types);
        let Some(row) = &mut self.row else {
            return self.fast_path.check(text, &mut self.state) && !self.fast_path.may_be_event();
        };
        self.state.begin(text.bytes.len(), self.limit);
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
    #[inline(always)]
    fn read(&mut self, text: Followed<'_>, bytes: &[u8]) -> Outcome {
        self.fast_path.allow_longer_numbers(self.changes.merges_types);
        let Some(row) = &mut self.row else {
            return if self.fast_path.check(text, &mut self.state) {
                self.accepted()
            } else {
                self.compare(text.bytes)
            };
        };
        // A compressed record is shorter than its strings.
        self.bytes += text.bytes.len().saturating_sub(bytes.len());
        self.state.begin(bytes.len(), self.limit);
        if !self.fast_path.read(text, row, &mut self.state) {
            return self.read_with_general_code(text.bytes, bytes);
        }
        self.count_row();
        self.accepted()
    }

    #[inline(never)]
    fn read_with_general_code(&mut self, text: &[u8], bytes: &[u8]) -> Outcome {
        let Some(row) = &mut self.row else { return self.compare(text) };
        match read_object(text, row, &mut self.state) {
            Ok(()) if self.state.problems.is_empty() => {}
            // Only malformed values are cached as bad rows. The errors of other bad rows depend on the final types.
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

    /// Returns the outcome of a record that the fast path has accepted.
    #[inline]
    fn accepted(&mut self) -> Outcome {
        if self.fast_path.confirm() && self.names_longer_numbers {
            Outcome::Candidate
        } else {
            Outcome::Covered
        }
    }

    fn take_digits(&mut self) -> FieldShapes {
        let mut digits = self.fast_path.take_digits();
        digits.merge(std::mem::take(&mut self.digits));
        if self.names_longer_numbers { FieldShapes::default() } else { digits }
    }

    /// Accounts for the size of the last row, and drops the columns if they exceed the limit of a batch.
    #[inline]
    fn count_row(&mut self) {
        self.bytes += self.fields.as_ref().map_or(0, |(_, width)| *width) + self.state.bytes;
        if self.bytes > self.limit.columns() {
            self.row = None;
        }
    }

    fn compare(&mut self, text: &[u8]) -> Outcome {
        self.shapes.compare_value(text, true, &mut self.comparison);
        let is_covered = self.comparison.is_covered();
        if !is_covered {
            self.merge_candidate(text);
        }
        if let Some(bytes) = &mut self.changes.slow_bytes {
            *bytes += text.len();
            if *bytes > self.changes.slow_bytes_max {
                self.rebuild();
            }
        }
        if is_covered { Outcome::Covered } else { Outcome::Candidate }
    }

    /// Adds a value of plain JSON while no valid one is known.
    fn add_first(&mut self, text: &[u8]) -> Outcome {
        self.shapes.compare_value(text, true, &mut self.comparison);
        if self.merge_candidate(text) { Outcome::FirstUntyped } else { Outcome::Candidate }
    }

    /// Adds a candidate to the shapes, unless it is bad. Returns whether it did.
    fn merge_candidate(&mut self, text: &[u8]) -> bool {
        let mut json = Json::new(text);
        let mut read_state = ShapeReadState::new(self.limit);
        if let Ok(fields) = FieldShapes::read(&mut json, 0, &mut read_state)
            && json.end().is_ok()
            && !(read_state.is_bad || read_state.is_full() || self.comparison.has_invalid_text)
        {
            self.changes.add(&mut self.shapes, fields);
            return true;
        }
        false
    }

    /// Rebuilds the fast path and the selected fields from the shapes. Drops the columns of this batch if their types
    /// change.
    fn rebuild(&mut self) {
        if let Some(selection) = self.selection.as_ref().filter(|_| self.changes.has_new_types) {
            let fields = Some(with_width(selection.fields_of(&self.shapes, &FieldShapes::default())));
            if fields != self.fields {
                self.fields = fields;
                self.row = None;
            }
        }
        let fields = self.fields.clone().map(|(fields, _)| fields).unwrap_or_default();
        self.digits.merge(self.fast_path.take_digits());
        self.fast_path = FastPath::new(&fields, Some(&self.shapes), false);
        self.changes = ShapeChanges::new(&self.shapes, self.changes.merges_types);
    }
}

fn with_width(fields: Fields) -> (Fields, usize) {
    let bytes = fields.iter().map(width).sum();
    (fields, bytes)
}
