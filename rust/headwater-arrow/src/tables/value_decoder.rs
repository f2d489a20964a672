//! Decodes a column of keys or values into one column per field.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::builder::{ArrayBuilder, BinaryBuilder, Int32Builder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BinaryArray, BinaryViewArray, ListArray};
use arrow_data::{ByteView, MAX_INLINE_VIEW_LEN};
use arrow_schema::ArrowError;
use headwater_error::Explanation;

use super::error::TEXT_FORMATS;
use super::fields::fast_path::{FastPath, Followed};
use super::fields::row::Row;
use super::fields::row_state::{RowState, width};
use super::fields::slots::Encoded;
use super::{BadRows, TypedValues};
use crate::formats::changes::Action;
use crate::formats::connect::may_be_envelope;
use crate::formats::debezium::ADDED_FIELDS;
use crate::formats::decoding::Decoding;
use crate::formats::framing::{SchemaHeader, framing_hint};
use crate::formats::options::{Envelope, Part};
use crate::formats::protobuf::Scratch;
use crate::formats::reader::{Reader, ReaderVersion, is_blank};
use crate::formats::resolver::{Resolver, ResolverVersion};
use crate::formats::schemas::RegistryFailure;
use crate::formats::writer::Content;
use crate::types::comparison::Comparison;
use crate::types::guard::Guard;
use crate::types::shape::{FIELDS_MAX, FieldShapes, ShapeReadState};
use crate::types::warnings::{SAMPLE_RECORDS, encoded_decimals, text_durations};
use crate::types::widening::clear_misfits;
use crate::values::datum::Datum;
use crate::values::json::{Json, compact_json};

/// How many rows without any field are searched for an envelope in each batch.
const EMPTY_ROWS_CHECKED: usize = 16;
/// Maximum length of an error reason in characters: field names can be long, and a row can have many errors.
const REASON_CHARS: usize = 300;

/// Why a value cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undecodable {
    Row(Explanation),
    Registry(RegistryFailure),
}

/// The result of decoding a column of values.
pub(crate) struct Decoded {
    /// One array per field.
    pub(crate) columns: Vec<ArrayRef>,
    /// The errors of each row; null if the row is valid.
    pub(crate) errors: ArrayRef,
    /// The value of each row that has errors.
    pub(crate) raw: ArrayRef,
    /// The columns `__schema_id` and `__type`, if one of them is selected.
    pub(crate) schemas: Option<(ArrayRef, ArrayRef)>,
    /// The action of each row. Without [`Extras::actions`], only [`Action::Tombstone`] is reliable.
    pub(crate) actions: Vec<Action>,
}

/// What a decoder must find out about each value besides its fields.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extras {
    /// Its schema id and its record type.
    pub(crate) schemas: bool,
    /// Its action.
    pub(crate) actions: bool,
}

/// Decodes values of one schema.
pub(crate) struct ValueDecoder {
    typed: TypedValues,
    // Created when first used, because `new` cannot return an error.
    row: Option<Row>,
    part: Part,
    reader: Reader,
    /// For the topic of the current row.
    resolver: Resolver,
    comparison: Comparison,
    fast_path: FastPath,
    scratch: Scratch,
    extras: Extras,
    /// Whether a JSON object with the keys of a change event must leave the fast path.
    looks_for_events: bool,
    /// The first two record types of the current topic, if the schema is chosen.
    record_types: Vec<String>,
}

impl<T: Into<Explanation>> From<T> for Undecodable {
    fn from(reason: T) -> Undecodable {
        Undecodable::Row(reason.into())
    }
}

/// Changes whenever a decoder may decode a record differently, or report something else about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    reader: ReaderVersion,
    resolver: ResolverVersion,
    warnings: usize,
}

/// The keys or values in a column of either layout.
#[derive(Clone, Copy)]
pub(super) enum Values<'a> {
    Copied(&'a BinaryArray),
    Views(&'a BinaryViewArray),
}

impl<'a> Values<'a> {
    pub(super) fn of(column: &'a dyn Array) -> Values<'a> {
        column.as_binary_opt().map_or_else(|| Values::Views(column.as_binary_view()), Values::Copied)
    }

    pub(super) fn get(self, row: usize) -> Option<&'a [u8]> {
        self.followed(row).map(|value| value.bytes)
    }

    #[inline(always)]
    pub(super) fn followed(self, row: usize) -> Option<Followed<'a>> {
        let (buffer, length) = match self {
            Values::Copied(values) if values.is_valid(row) => (
                &values.value_data()[values.value_offsets()[row] as usize..],
                values.value_length(row) as usize,
            ),
            Values::Views(values) if values.is_valid(row) => {
                let ByteView { length, buffer_index, offset, .. } = values.views()[row].into();
                match length {
                    ..=MAX_INLINE_VIEW_LEN => (values.value(row), length as usize),
                    _ => (&values.data_buffers()[buffer_index as usize][offset as usize..], length as usize),
                }
            }
            _ => return None,
        };
        Some(Followed::start_of(buffer, length))
    }
}

impl ValueDecoder {
    pub(crate) fn new(typed: &TypedValues, part: Part, extras: Extras) -> ValueDecoder {
        let reader = Reader::new(&typed.decoding, part, true);
        let known = typed.lineages.clone().unwrap_or_default();
        let place = (&Arc::default(), part);
        let resolver =
            Resolver::new(&typed.decoding, place, &known, Some(&typed.fields), typed.guard.clone());
        ValueDecoder::with(typed.clone(), part, reader, resolver, extras)
    }

    fn with(
        typed: TypedValues,
        part: Part,
        reader: Reader,
        resolver: Resolver,
        extras: Extras,
    ) -> ValueDecoder {
        let guard = typed.guard.as_ref();
        let new_fields =
            guard.filter(|guard| guard.allows_new_fields).map(|_| typed.decoding.warnings.clone());
        let ignores_others = guard.is_none_or(|guard| guard.is_partial);
        ValueDecoder {
            looks_for_events: reader.opens_events()
                || extras.actions && Action::depends_on_fields(typed.decoding.envelope),
            fast_path: FastPath::new(&typed.fields, guard.map(Guard::widest).as_ref(), ignores_others),
            typed,
            row: None,
            scratch: Scratch::default(),
            part,
            reader,
            resolver,
            comparison: Comparison::new(new_fields),
            extras,
            record_types: Vec::new(),
        }
    }

    /// Returns a decoder for another thread. It has its own warnings, and fails at a schema that this one has not seen.
    pub(crate) fn fork(&self) -> ValueDecoder {
        let decoding =
            Decoding { warnings: self.typed.decoding.warnings.fork(), ..self.typed.decoding.clone() };
        let typed = TypedValues { decoding, ..self.typed.clone() };
        let fork =
            ValueDecoder::with(typed, self.part, self.reader.fork(), self.resolver.fork(), self.extras);
        ValueDecoder { record_types: self.record_types.clone(), ..fork }
    }

    /// Adds a warning to those of the read.
    pub(super) fn warn(&self, warning: String) {
        self.typed.decoding.warnings.add(warning);
    }

    pub(crate) fn version(&self) -> Version {
        Version {
            reader: self.reader.version(),
            resolver: self.resolver.version(),
            warnings: self.typed.decoding.warnings.version(),
        }
    }

    /// Begins a batch with some of `values`, which are bytes.
    pub(crate) fn begin<'a>(
        &'a mut self,
        values: &'a dyn Array,
        headers: Option<&'a ListArray>,
    ) -> Result<RowsInProgress<'a>, ArrowError> {
        let columns = self.row.take().map_or_else(|| Row::new(&self.typed.fields), Ok)?;
        Ok(RowsInProgress {
            columns,
            width: self.typed.fields.iter().map(width).sum(),
            errors: StringBuilder::with_capacity(0, 0),
            raw: BinaryBuilder::with_capacity(0, 0),
            schemas: self.extras.schemas.then(Default::default),
            actions: Vec::with_capacity(values.len()),
            values: Values::of(values),
            headers,
            state: RowState::default(),
            decoder: self,
        })
    }

    /// Decodes a value directly into the columns if its schema is already known. Returns its action.
    #[inline(always)]
    fn read_recognized(
        &mut self,
        columns: &mut Row,
        value: &[u8],
        header: Option<SchemaHeader<'_>>,
        state: &mut RowState,
    ) -> Option<Action> {
        let (writer, bytes) = self.reader.recognize(value, header, false).filter(|_| !self.extras.schemas)?;
        if let [Some(name)] = &writer.record_types[..]
            && (self.typed.only_type.as_ref().is_some_and(|only| only != name)
                || is_unchecked_type(&self.typed, self.part, &self.record_types, name))
        {
            return None;
        }
        let resolved = self.resolver.get(self.resolver.find(writer)?);
        let encoded = Encoded { writer, bytes, route: resolved.route.as_ref()?, skipped: &resolved.skipped };
        let has_invalid = columns.decode(encoded, &mut self.scratch, state)?;
        Some(Action::of(&Content::Consumed { has_invalid }, Some(writer), self.envelope_of_actions()))
    }

    #[inline]
    fn envelope_of_actions(&self) -> Option<Envelope> {
        if self.extras.actions { self.typed.decoding.envelope } else { Some(Envelope::Absent) }
    }

    /// Adds a row for `value`, and the problems of its fields to `state`. Returns its action.
    fn read(
        &mut self,
        columns: &mut Row,
        value: &[u8],
        header: Option<SchemaHeader<'_>>,
        state: &mut RowState,
        types: Option<&mut StringBuilder>,
        has_tried_fast_path: bool,
    ) -> Result<Action, Undecodable> {
        if let Some(reason) =
            self.resolver.ambiguity(&self.reader, value, header).map_err(Undecodable::Registry)?
        {
            return Err(Undecodable::Row(reason));
        }
        let mut registry_failure = None;
        let envelope = self.envelope_of_actions();
        let found = self.reader.read_with(value, header, &mut |writer, bytes| {
            let index = if writer.skippable_fields().is_some() {
                let resolved = self.resolver.resolve(writer);
                let (index, _) = resolved.map_err(|reason| registry_failure.insert(reason).to_string())?;
                Some(index)
            } else {
                self.resolver.find(writer)
            };
            let Some(resolved) = index.map(|index| self.resolver.get(index)) else {
                return writer.decode(bytes);
            };
            // Only its value shows which type of a union a record has.
            let route = resolved.route.as_ref().filter(|_| types.is_none() || writer.record_types.len() == 1);
            let encoded = route.map(|route| Encoded { writer, bytes, route, skipped: &resolved.skipped });
            let added = encoded.and_then(|encoded| columns.decode(encoded, &mut self.scratch, state));
            match added {
                Some(has_invalid) => Ok(Content::Consumed { has_invalid }),
                None => writer.decode_only(bytes, &resolved.skipped),
            }
        });
        let found = found
            .map_err(|reason| registry_failure.map_or(Undecodable::Row(reason), Undecodable::Registry))?;
        if let (Some(types), (content, Some(writer))) = (types, &found) {
            let name = writer.record_type(content);
            state.add_bytes(name.map_or(0, str::len))?;
            types.append_option(name);
        } else if let Some([Some(name)]) = found.1.map(|writer| &writer.record_types[..])
            && let Some(only) = self.typed.only_type.take_if(|only| only.as_str() != name.as_str())
        {
            self.typed.decoding.warnings.add(format!(
                "the columns were inferred from records of the type `{only}`, but others have the type `{name}`; \
                 select the column `__type` to tell them apart"
            ));
        } else if let Some([Some(name)]) = found.1.map(|writer| &writer.record_types[..])
            && is_unchecked_type(&self.typed, self.part, &self.record_types, name)
        {
            self.record_types.push(name.clone());
            self.typed.decoding.warnings.check_record_type(&self.resolver.topic, name);
        }
        let action = match &found {
            // Some producers mean a deletion.
            (Content::Json(_), None) if is_blank(value) && Action::depends_on_fields(envelope) => {
                Action::Unknown
            }
            (content, writer) => Action::of(content, writer.map(Arc::as_ref), envelope),
        };
        if let Content::Json(text) = &found.0 {
            // JSON strings are normally covered by the size of the record, so add what decompression has gained.
            state.add_bytes(text.len().saturating_sub(value.len()))?;
        }
        let is_rewritten = matches!(found.0, Content::Json(Cow::Owned(_)));
        state.has_plain_events |= is_rewritten && self.part == Part::Value;
        match found {
            (Content::Json(text), _)
                if (is_rewritten || !has_tried_fast_path)
                    && self.fast_path.read(Followed::alone(&text), columns, state) => {}
            (Content::Json(text), _) => {
                let rows = columns.rows();
                read_object(&text, columns, state)?;
                if let Some(guard) = &self.typed.guard {
                    guard.compare(&text, &columns.found, &mut self.comparison);
                    state.problems.add_others(&mut self.comparison.problems);
                    // A column converts some values that do not fit, such as a number to a time.
                    if let Some(without_misfits) = self.comparison.without_misfits(&text) {
                        columns.truncate(rows);
                        let retry_state = &mut RowState::default();
                        retry_state.begin(value.len(), self.typed.decoding.limit);
                        columns.read(&mut Json::new(&without_misfits), retry_state).map_err(String::from)?;
                    }
                }
            }
            (Content::Consumed { .. }, _) => {}
            (Content::Datum { datum: Datum::Null, .. }, _) | (_, None) => columns.null(),
            (Content::Datum { mut datum, .. }, Some(writer)) => {
                let (index, _) = self.resolver.resolve(writer).map_err(Undecodable::Registry)?;
                self.resolver.conversion(index)?.apply(&mut datum, value.len(), self.typed.decoding.limit)?;
                let Datum::Record(names, fields) = &mut datum else { return Err("not a record".into()) };
                for (name, reason) in &self.resolver.get(index).misfits {
                    let Some(index) = names.iter().position(|own| own == name) else { continue };
                    let Some(field) = fields.get_mut(index).filter(|field| !field.is_null()) else {
                        continue;
                    };
                    match self.typed.guard.as_ref().and_then(|guard| guard.column(name)) {
                        Some(shape) => clear_misfits(shape, name, field, &mut state.problems),
                        None => state.problems.add(name, reason.clone()),
                    }
                }
                columns.put(names, fields, state);
            }
        }
        Ok(action)
    }
}

/// Returns whether a chosen schema has yet to be checked against a record type. Two `checked` ones are enough.
#[inline]
fn is_unchecked_type(typed: &TypedValues, part: Part, checked: &[String], name: &String) -> bool {
    typed.lineages.is_none() && part == Part::Value && checked.len() < 2 && !checked.contains(name)
}

/// The typed columns of a batch under construction.
pub(crate) struct RowsInProgress<'a> {
    decoder: &'a mut ValueDecoder,
    values: Values<'a>,
    headers: Option<&'a ListArray>,
    columns: Row,
    width: usize,
    /// This and `raw` end with the last bad row.
    errors: StringBuilder,
    raw: BinaryBuilder,
    /// The schema ids and the record types.
    schemas: Option<(Int32Builder, StringBuilder)>,
    actions: Vec<Action>,
    state: RowState,
}

impl RowsInProgress<'_> {
    pub(crate) fn part(&self) -> Part {
        self.decoder.part
    }

    /// Sets the topic of the following rows.
    pub(crate) fn enter(&mut self, topic: &Arc<str>) {
        if self.decoder.resolver.topic != *topic {
            self.decoder.resolver.enter(topic, &self.decoder.typed.lineages.clone().unwrap_or_default());
            self.decoder.reader.enter(topic);
            self.decoder.record_types.clear();
        }
    }

    /// Adds the value with this index, and returns the size of its row. In [`BadRows::Fail`] mode, a bad value fails.
    #[inline]
    pub(crate) fn add(&mut self, index: usize) -> Result<usize, Undecodable> {
        let RowsInProgress { decoder, columns, state, .. } = self;
        let Some(followed @ Followed { bytes: value, .. }) = self.values.followed(index) else {
            columns.null();
            self.actions.push(Action::Tombstone);
            return Ok(self.width);
        };
        let header = self.headers.and_then(|headers| schema_header(headers, index, decoder.part));
        state.begin(value.len(), decoder.typed.decoding.limit);
        let is_plain =
            decoder.reader.is_plain(value, header) && !(decoder.looks_for_events && may_be_envelope(value));
        if !is_plain && let Some(action) = decoder.read_recognized(columns, value, header, state) {
            self.actions.push(action);
            return Ok(self.width + state.bytes);
        }
        if !(is_plain && decoder.fast_path.read(followed, columns, state)) {
            return self.add_other(value, header, is_plain);
        }
        if decoder.looks_for_events && decoder.fast_path.may_be_event() {
            columns.truncate(columns.rows() - 1);
            state.begin(value.len(), decoder.typed.decoding.limit);
            return self.add_other(value, header, false);
        }
        self.actions.push(Action::Upsert);
        Ok(self.width + state.bytes)
    }

    fn add_other(
        &mut self,
        value: &[u8],
        header: Option<SchemaHeader<'_>>,
        is_plain: bool,
    ) -> Result<usize, Undecodable> {
        let RowsInProgress { decoder, columns, state, .. } = self;
        decoder.reader.prepare(value, header).map_err(Undecodable::Registry)?;
        let row = columns.rows();
        let types = self.schemas.as_mut().map(|(ids, types)| {
            ids.append_nulls(row - ids.len());
            types.append_nulls(row - types.len());
            ids.append_option(decoder.reader.schema_number(value, header));
            types
        });
        let action = decoder.read(columns, value, header, state, types, is_plain);
        self.actions.push(action.as_ref().map_or(Action::Unknown, |action| *action));
        let reason: Explanation = match action {
            Ok(_) if state.problems.is_empty() => return Ok(self.width + state.bytes),
            Ok(_) => state.problems.to_string().into(),
            Err(registry_failure @ Undecodable::Registry(_)) => return Err(registry_failure),
            Err(Undecodable::Row(reason)) => {
                if columns.rows() > row {
                    columns.truncate(row);
                }
                columns.null();
                reason
            }
        };
        let reason = reason.map_text(&shortened);
        if decoder.typed.bad_rows == BadRows::Fail {
            return Err(Undecodable::Row(reason));
        }
        let reason = String::from(reason);
        let good_rows = row - self.errors.len();
        self.errors.append_nulls(good_rows);
        self.errors.append_value(&reason);
        self.raw.append_nulls(good_rows);
        self.raw.append_value(value);
        Ok(self.width + state.bytes + reason.len())
    }

    /// Adds a hint to the reason why `row` has failed, if it is at offset 0 and may be a header of CSV.
    #[cold]
    pub(crate) fn explain_if_header(&self, reason: Explanation, row: usize, offset: i64) -> Explanation {
        let csv = self.decoder.typed.decoding.csv.as_deref().filter(|_| self.decoder.part == Part::Value);
        let value = self.values.get(row).filter(|_| offset == 0);
        if !csv.zip(value).is_some_and(|(csv, value)| csv.may_be_header(value)) {
            return reason;
        }
        reason
            .and_hint(Some("if this line is a header, use one of its names in `value_schema`"))
            .mentions("value_schema", None)
    }

    /// Called after the first of the remaining `rows` has failed, at `offset`. If a sample of the batch has no valid
    /// value, returns the reason with a hint at the option that would read them. The batch cannot be continued.
    #[cold]
    pub(crate) fn explain_if_all_are_bad(
        &mut self,
        reason: &Explanation,
        rows: Range<usize>,
        offset: i64,
    ) -> Option<Explanation> {
        let values = self.values;
        let has_value = |row: &usize| values.get(*row).is_some();
        let later = Vec::from_iter(rows.clone().skip(1).filter(has_value).take(SAMPLE_RECORDS));
        // A single record says nothing about those before it.
        if (0..rows.start).any(|row| has_value(&row)) || later.is_empty() && offset > 0 {
            return None;
        }
        let hint = reason.hint().is_none().then(|| self.remedy(values.get(rows.start).unwrap_or_default()));
        if !later.into_iter().all(|row| matches!(self.add(row), Err(Undecodable::Row(_)))) {
            return None;
        }
        let names = ["value_schema", "value_format", "key_schema", "key_format", "csv_delimiter"];
        Some(
            names.iter().fold(reason.clone().and_hint(hint.as_deref()), |all, name| all.mentions(name, None)),
        )
    }

    /// Returns which option to change if all values are like this one, which has just failed.
    fn remedy(&self, value: &[u8]) -> String {
        let ValueDecoder { typed, part, .. } = &*self.decoder;
        let name = part.name();
        let is_other_json = !Json::new(value).at_object() && compact_json(value, &mut String::new()).is_ok();
        let is_text = !Json::new(value).at_object() && str::from_utf8(value).is_ok() && !value.contains(&0);
        let expects_json = *part == Part::Value && typed.decoding.value.format.has_fields();
        match &typed.decoding.csv {
            _ if !self.state.problems.is_empty() => {
                format!("choose another type in `{name}_schema`; `string` holds any value")
            }
            Some(_) if *part == Part::Value => {
                "list all columns in `value_schema`, and set `csv_delimiter` if it is no comma".to_owned()
            }
            _ if expects_json && is_other_json => {
                "for JSON that is not an object, `value_schema` has one field named `value`".to_owned()
            }
            _ if expects_json && is_text => TEXT_FORMATS.to_owned(),
            _ => format!("choose another `{name}_format`"),
        }
    }

    /// Warns of fields that were inferred as text, but whose values seem to have a type that JSON lacks.
    fn check_texts(&self, columns: &[ArrayRef]) {
        let TypedValues { fields, inferred_texts, decoding, .. } = &self.decoder.typed;
        if self.state.has_plain_events {
            for name in encoded_decimals(fields, columns) {
                decoding.warnings.add(format!(
                    "`{name}` is read as text, but looks like Debezium's decimals or bytes without their schema; \
                     choose a type such as `decimal(10, 2)[base64]` or `binary` in `value_schema`"
                ));
            }
        }
        for path in text_durations(fields, columns).iter().filter(|path| inferred_texts.contains(path)) {
            decoding.warnings.add(format!(
                "`{path}` looks like durations, but is read and sorted as text; in `{}_schema`, give its values a type \
                 such as `duration[ns]`, or `string` to keep them",
                self.decoder.part.name()
            ));
        }
    }

    /// Warns of chosen fields that have no values in `columns`, and that the records in `rows` do not have.
    fn check_spelling(&mut self, columns: &[ArrayRef], rows: Range<usize>) {
        let ValueDecoder { typed, reader, resolver, part, .. } = &mut *self.decoder;
        let mut empty_fields = typed.decoding.warnings.empty_fields(&typed.fields, columns, &[]);
        let may_lack_events = typed.decoding.envelope == Some(Envelope::Changes);
        empty_fields.retain(|(path, _)| {
            !(resolver.has_column(path) || may_lack_events && ADDED_FIELDS.contains(&path[0]))
        });
        if empty_fields.is_empty() {
            return;
        }
        let mut seen = resolver.declared.clone();
        let mut count = 0;
        for (row, value) in rows.filter_map(|row| Some((row, self.values.get(row)?))).take(SAMPLE_RECORDS) {
            match reader.read(value, self.headers.and_then(|headers| schema_header(headers, row, *part))) {
                Ok((Content::Json(text), writer)) if seen.count() <= FIELDS_MAX => {
                    seen.merge(writer.and_then(|writer| writer.fields.clone()).unwrap_or_default());
                    let mut read_state = ShapeReadState::new(typed.decoding.limit);
                    let fields = FieldShapes::read(&mut Json::new(&text), 0, &mut read_state);
                    seen.merge(fields.unwrap_or_default());
                    count += 1;
                }
                // A schema lists all fields, so one record is enough.
                Ok(_) => count = SAMPLE_RECORDS,
                Err(_) => {}
            }
        }
        for empty_field in &empty_fields {
            typed.decoding.warnings.check(part.name(), empty_field, &seen, count);
        }
    }

    /// Warns if a value has none of the chosen fields because they are inside an envelope. Recognition only sees a
    /// sample of a topic, and an exported table keeps the envelope of its first records.
    fn check_envelopes(&mut self, columns: &[ArrayRef], rows: Range<usize>) {
        let ValueDecoder { typed, reader, part, .. } = &mut *self.decoder;
        let may_have_empty_rows = !columns.is_empty() && columns.iter().all(|column| column.null_count() > 0);
        if *part != Part::Value || typed.decoding.envelope.is_some() || !may_have_empty_rows {
            return;
        }
        let empty_rows = rows.enumerate().filter(|(at, _)| columns.iter().all(|column| column.is_null(*at)));
        let mut values =
            empty_rows.filter_map(|(_, row)| Some((row, self.values.get(row)?))).take(EMPTY_ROWS_CHECKED);
        let header = |row| self.headers.and_then(|headers| schema_header(headers, row, Part::Value));
        if values.any(|(row, value)| reader.has_unopened_envelope(value, header(row))) {
            typed.decoding.warnings.add(
                "some values are change events or have another envelope, so the chosen fields are null; read them \
                 with the envelope `debezium` or `connect`, or accept this with the envelope `none`"
                    .to_owned(),
            );
        }
    }

    /// Ends the batch, whose values were those with the indexes `rows`.
    pub(crate) fn finish(mut self, rows: Range<usize>) -> Result<Decoded, ArrowError> {
        let count = rows.len();
        let columns = self.columns.finish()?;
        if self.decoder.typed.bad_rows == BadRows::Column {
            self.raw.append_nulls(count - self.errors.len());
            self.errors.append_nulls(count - self.errors.len());
        }
        if self.decoder.typed.lineages.is_none() {
            self.check_envelopes(&columns, rows.clone());
        }
        if self.decoder.typed.lineages.is_none() && self.decoder.typed.decoding.warnings.checks_spelling() {
            self.check_spelling(&columns, rows);
        }
        if self.decoder.typed.lineages.is_some() {
            self.check_texts(&columns);
        }
        let advice = match self.decoder.part {
            Part::Value => "; choose a more precise type or `string` in `value_schema`",
            Part::Key => {
                ", so different keys can become equal; leave out `key_format` to keep the keys as they are"
            }
        };
        for name in &self.state.rounded {
            let warning = format!("values of `{name}` lose digits in the type of their column{advice}");
            self.decoder.typed.decoding.warnings.add(warning);
        }
        self.decoder.row = Some(self.columns);
        let schemas = self.schemas.map(|(mut ids, mut types)| {
            ids.append_nulls(count - ids.len());
            types.append_nulls(count - types.len());
            (Arc::new(ids.finish()) as _, Arc::new(types.finish()) as _)
        });
        Ok(Decoded {
            columns,
            schemas,
            actions: self.actions,
            errors: Arc::new(self.errors.finish()),
            raw: Arc::new(self.raw.finish()),
        })
    }
}

/// Adds a row with the general path. The error says why the text is no object, and does not depend on the columns.
pub(super) fn read_object(text: &[u8], columns: &mut Row, state: &mut RowState) -> Result<(), Explanation> {
    let mut json = Json::new(text);
    let rows = columns.rows();
    let read =
        columns.read(&mut json, state).and_then(|()| json.end().inspect_err(|_| columns.truncate(rows)));
    read.map_err(|malformed| Explanation::new(format!("not a JSON object: {malformed}"), framing_hint(text)))
}

/// Returns the header of a row that holds the schema id of its key or value.
#[inline]
pub(crate) fn schema_header(headers: &ListArray, row: usize, part: Part) -> Option<SchemaHeader<'_>> {
    let offsets = headers.value_offsets();
    let pair = |index| {
        let pairs = headers.values().as_struct();
        (
            pairs.column(0).as_string::<i32>().value(index).as_bytes(),
            Values::Copied(pairs.column(1).as_binary()).get(index),
        )
    };
    SchemaHeader::find(part, (offsets[row] as usize..offsets[row + 1] as usize).map(pair))
}

/// Returns the value of a row's last header with this name.
#[inline]
pub(super) fn last_header<'a>(headers: &'a ListArray, row: usize, name: &str) -> Option<&'a [u8]> {
    let offsets = headers.value_offsets();
    (offsets[row] as usize..offsets[row + 1] as usize).rev().find_map(|index| {
        let pairs = headers.values().as_struct();
        let has_name = pairs.column(0).as_string::<i32>().value(index) == name;
        Values::Copied(pairs.column(1).as_binary()).get(index).filter(|_| has_name)
    })
}

pub(super) fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(REASON_CHARS)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
