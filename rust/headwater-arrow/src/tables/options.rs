//! The options that choose the columns of a table. Scans, polls and exports share them.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields};

use super::error::TEXT_FORMATS;
use super::inferred::{Coverage, Inferred};
use super::names::{ALL_FIELDS, KEY_ERROR, KEY_RAW, VALUE_ERROR, VALUE_RAW};
use super::projection::{BytesLayout, Column, Projection, ProjectionError, optional_column};
use super::survey::RecordOptions;
use super::value_schema::ValueSchema;
use super::{BadRows, TypedValues};
use crate::formats::debezium::ADDED_FIELDS;
use crate::formats::decoding::Decoding;
use crate::formats::options::{Encoding, Envelope, Format, Part};
use crate::formats::recognize::{Choices, Recognized};
use crate::types::ddl::schema as parse_fields;
use crate::types::fields::ValueSchemaError;
use crate::types::partial::PartialSchema;
use crate::types::warnings::Warnings;

/// The columns of a table. The default has all record columns, with the values as bytes.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// The names of the columns, in order (default: all that `record` does not omit).
    pub columns: Option<Vec<String>>,
    /// The fields of the values (default: the values are not decoded).
    pub fields: Option<FieldSource>,
    /// The type of decoded keys, as a field `key` (default: inferred).
    pub key_type: Option<ValueSchema>,
    /// How to handle bad values (default: [`BadRows::Column`] if inference has seen one, otherwise [`BadRows::Fail`]).
    pub bad_rows: Option<BadRows>,
    /// The formats of keys and values.
    pub decoding: Decoding,
    /// The rules for the record's own columns.
    pub record: RecordOptions,
    /// Describes the format to the user, if it was recognized.
    pub recognized: Option<String>,
}

/// Where the fields of the values come from.
#[derive(Clone, Debug)]
pub enum FieldSource {
    /// The user has chosen them. Other fields are ignored.
    Chosen(ValueSchema),
    /// They were inferred from other records. Values that do not fit are bad, and new fields cause a warning.
    Inferred(Arc<Inferred>),
    /// They must be inferred from the records.
    Records {
        /// The number of records to look at (default: all).
        sample: Option<usize>,
    },
    /// Like `Records`, but the user has fixed some of them.
    Partial {
        /// These fields.
        chosen: PartialSchema,
        /// The number of records to look at (default: all).
        sample: Option<usize>,
    },
}

impl FieldSource {
    /// Returns the source for the user's fields, which may end with [`PartialSchema::rest`].
    ///
    /// # Errors
    /// [`ValueSchemaError`].
    pub fn new(fields: &Fields) -> Result<FieldSource, ValueSchemaError> {
        match PartialSchema::new(fields)? {
            Some(chosen) => Ok(FieldSource::Partial { chosen, sample: None }),
            None => ValueSchema::new(fields).map(FieldSource::Chosen),
        }
    }

    /// Like [`FieldSource::new`], for a DDL string such as `"delay long"` or `"delay long, ..."`.
    ///
    /// # Errors
    /// [`ValueSchemaError`].
    pub fn parse(text: &str) -> Result<FieldSource, ValueSchemaError> {
        FieldSource::new(&parse_fields(text)?)
    }
}

impl TableOptions {
    /// Returns the user's choices about the values; `None` if they leave nothing to recognize.
    pub fn open_choices(&self) -> Option<Choices> {
        let Encoding { format, definition } = &self.decoding.value;
        let has_fields = !matches!(self.fields.as_ref()?, FieldSource::Records { .. });
        let choices = Choices {
            format: *format,
            envelope: self.decoding.envelope,
            has_schema: has_fields || definition.is_some(),
            expects_bad: self.bad_rows.is_some(),
            may_wrap: self.may_wrap(),
        };
        choices.are_open().then_some(choices)
    }

    /// Returns whether the records decide [`Decoding::wraps_values`].
    fn may_wrap(&self) -> bool {
        let Decoding { value, envelope, wraps_values, .. } = &self.decoding;
        let allows_field = match &self.fields {
            Some(FieldSource::Partial { chosen, .. }) => chosen.0.0.contains_key(Part::Value.name()),
            fields => matches!(fields, Some(FieldSource::Records { .. })),
        };
        let is_json = matches!(value, Encoding { format: Format::Auto | Format::Json, definition: None });
        let has_envelope = envelope.is_some_and(Envelope::is_expected);
        allows_field && is_json && !has_envelope && !wraps_values
    }

    /// Returns the decoding. It wraps values if inference has done so, or if the only chosen field is `value`.
    fn decoding_after(&self, inferred: &Inferred) -> Decoding {
        let wraps = match &self.fields {
            Some(FieldSource::Chosen(schema)) => schema.own_names().eq([Part::Value.name()]),
            Some(FieldSource::Inferred(before)) => before.wraps_values,
            _ => inferred.wraps_values,
        };
        Decoding { wraps_values: self.decoding.wraps_values || wraps, ..self.decoding.clone() }
    }

    /// Returns the options that read the values as they were recognized.
    #[must_use]
    pub fn recognized(mut self, recognized: &Recognized) -> TableOptions {
        if self.decoding.envelope != recognized.envelope {
            self.decoding.envelope = recognized.envelope;
            self = self.with_event_fields();
        }
        self.decoding.wraps_values |= recognized.wraps_values;
        self.recognized.clone_from(&recognized.description);
        if recognized.format.is_none() {
            self.fields = None;
            self.decoding.value = Encoding::default();
            // As for values without a format, a survey finds out whether they are text.
            self.record.text_values = self.record.omits_unused;
            self.decoding.registry = self.decoding.registry.clone().filter(|_| self.decoding.uses_registry());
        }
        self
    }

    /// Returns the options with all columns. Unless they name an envelope, each value shows whether it is an event.
    pub(crate) fn for_changes(mut self) -> TableOptions {
        self.columns = None;
        if self.fields.is_some() && self.decoding.value.format.has_fields() {
            self.decoding.envelope.get_or_insert(Envelope::Changes);
        }
        self.with_event_fields()
    }

    /// Returns a copy that does not share its warnings. Shared ones are only given once.
    pub(crate) fn with_own_warnings(&self) -> TableOptions {
        let mut options = self.clone();
        options.decoding.warnings = Warnings::default();
        options
    }

    /// Adds `__op` and `__source_ts_ms` to a chosen schema of change events. Without them, a deleted row would look
    /// like any other.
    #[must_use]
    pub fn with_event_fields(mut self) -> TableOptions {
        if let Some(FieldSource::Chosen(schema)) = &mut self.fields
            && matches!(
                self.decoding.envelope,
                Some(Envelope::Debezium | Envelope::Recognized | Envelope::Changes)
            )
        {
            let missing = ADDED_FIELDS
                .into_iter()
                .zip([DataType::Utf8, DataType::Int64])
                .filter(|(name, _)| schema.fields.find(name).is_none())
                .map(|(name, data_type)| Arc::new(Field::new(name, data_type, true)));
            schema.fields = schema.fields.iter().cloned().chain(missing).collect();
        }
        self
    }

    /// Returns the columns; `None` if they depend on the records.
    ///
    /// # Errors
    /// [`ProjectionError`].
    pub fn known(&self) -> Result<Option<Projection>, ProjectionError> {
        if self.needs_types() {
            return Ok(None);
        }
        // A survey changes no name, so an unknown column is reported before it.
        let projection = self.inferred(&Inferred::default(), Coverage::Sample)?;
        Ok((!self.needs_survey()).then_some(projection))
    }

    /// Returns whether a selected column has an inferred type.
    pub(crate) fn needs_types(&self) -> bool {
        self.selects(Part::Value) && self.infers(Part::Value) || self.infers(Part::Key)
    }

    /// Returns whether the columns depend on a survey of the records.
    fn needs_survey(&self) -> bool {
        let RecordOptions { omits_unused, text_keys, text_values, .. } = self.record;
        let Some(names) = self.names() else {
            return omits_unused || text_keys || text_values;
        };
        let selects = |column: Column| {
            names.contains(&column.prefixed_name()) || !self.is_decoded() && names.contains(&column.name())
        };
        text_keys && selects(Column::Key)
            || text_values && (selects(Column::Value) || names.contains(&ALL_FIELDS))
    }

    /// Returns the options of a pass that only surveys the records.
    pub(crate) fn for_survey(&self) -> TableOptions {
        let decoding = Decoding { limit: self.decoding.limit, ..Decoding::default() };
        TableOptions { decoding, record: self.record, ..TableOptions::default() }
    }

    fn is_decoded(&self) -> bool {
        self.fields.is_some() || self.decoding.key.is_some()
    }

    /// Returns whether the types of this part must come from the records.
    pub fn infers(&self, part: Part) -> bool {
        match part {
            Part::Value => {
                matches!(self.fields, Some(FieldSource::Records { .. } | FieldSource::Partial { .. }))
            }
            Part::Key => self.selects(part) && self.key_type.is_none(),
        }
    }

    /// Returns whether a selected column comes from decoding this part.
    fn selects(&self, part: Part) -> bool {
        let is_decoded = if part == Part::Key { self.decoding.key.is_some() } else { self.fields.is_some() };
        is_decoded
            && self.names().is_none_or(|names| names.iter().any(|name| self.part_of(name) == Some(part)))
    }

    pub(super) fn part_of(&self, name: &str) -> Option<Part> {
        if self.decoding.key.is_some()
            && (["__key", KEY_ERROR, KEY_RAW].contains(&name) || name.starts_with("__key."))
        {
            return Some(Part::Key);
        }
        optional_column(name).is_none().then_some(Part::Value)
    }

    /// Returns the columns for inferred fields.
    ///
    /// # Errors
    /// [`ProjectionError`].
    pub fn inferred(&self, inferred: &Inferred, coverage: Coverage) -> Result<Projection, ProjectionError> {
        let values = match &self.fields {
            None => None,
            Some(FieldSource::Chosen(schema)) => Some(schema.clone()),
            Some(FieldSource::Inferred(before)) => {
                Some(before.schema(Coverage::Sample).allowing_new_fields())
            }
            Some(FieldSource::Records { .. } | FieldSource::Partial { .. }) => {
                Some(inferred.schema(coverage))
            }
        };
        let key = self
            .selects(Part::Key)
            .then(|| self.key_type.clone().unwrap_or_else(|| inferred.of_keys().schema(coverage)));
        let has_seen_bad = values.iter().chain(&key).any(|schema| schema.has_seen_bad);
        let default_bad_rows = if has_seen_bad { BadRows::Column } else { BadRows::Fail };
        let bad_rows = self.bad_rows.unwrap_or(default_bad_rows);
        let mut names = self.names();
        // A bad field is null, so a table that has fields must also show which rows are bad.
        if let Some(names) = names.as_mut().filter(|_| bad_rows == BadRows::Column) {
            for (part, error_columns) in
                [(Part::Value, [VALUE_ERROR, VALUE_RAW]), (Part::Key, [KEY_ERROR, KEY_RAW])]
            {
                let shows_errors =
                    |name: &&str| error_columns.contains(name) || part == Part::Value && *name == ALL_FIELDS;
                if self.selects(part) && !names.iter().any(shows_errors) {
                    names.extend(error_columns);
                }
            }
        }
        let typed = |schema| TypedValues::new(&schema, bad_rows, self.decoding_after(inferred));
        let seen = if let Some(FieldSource::Inferred(before)) = &self.fields { before } else { inferred };
        let has_several_types = seen.record_types.len() > 1;
        let values = values.map(|schema: ValueSchema| {
            let only_type =
                seen.record_types.first().filter(|_| !has_several_types && schema.guard.is_some()).cloned();
            TypedValues { has_several_types, only_type, ..typed(schema) }
        });
        let texts = Vec::from_iter(inferred.survey.text_columns(self.record));
        let mut projection =
            Projection::decoded(names.as_deref(), key.map(typed), values, &texts, BytesLayout::Binary)?;
        if names.is_none() {
            let shorter = self.without_omitted(projection.clone(), inferred);
            // Most libraries need at least one column, also for an empty topic.
            if !shorter.sources().is_empty() {
                projection = shorter;
            }
        }
        Ok(if names.is_none() { self.showing_tombstones(projection, inferred) } else { projection })
    }

    /// Keeps a tombstone from looking like `{}` in the default columns. One that a sample has missed is an error.
    fn showing_tombstones(&self, projection: Projection, inferred: &Inferred) -> Projection {
        let is_surveyed = self.fields.is_some() && self.record.omits_unused;
        let (has_tombstones, is_sampled) = match self.infers(Part::Value) {
            true => (inferred.has_tombstones, self.sample().is_some()),
            false => (is_surveyed && inferred.survey.has_tombstones, is_surveyed),
        };
        if has_tombstones {
            projection.with_tombstones()
        } else if is_sampled && is_surveyed {
            projection.rejecting_tombstones()
        } else {
            projection
        }
    }

    /// Removes the columns that the table does not have by default.
    fn without_omitted(&self, mut projection: Projection, inferred: &Inferred) -> Projection {
        if self.record.omits_metadata && self.is_decoded() {
            projection = projection.without(&Column::METADATA);
        }
        if self.record.omits_unused {
            let unused = inferred.survey.unused_columns().filter(|column| projection.contains(*column));
            let unused: Arc<[Column]> = unused.collect();
            projection = projection.without(&unused);
            projection.unused = unused;
        }
        projection
    }

    /// Returns what the user must know about a table with inferred fields, as sentences.
    pub fn warnings(&self, topic: &str, inferred: &Inferred) -> Vec<String> {
        let Decoding { key, envelope, .. } = &self.decoding;
        let is_plain =
            !self.decoding.uses_registry() && key.is_none() && !envelope.is_some_and(Envelope::is_opened);
        let bad = (inferred.bad > 0 && self.bad_rows.is_none()).then(|| {
            let what = if is_plain && self.decoding.value.format.has_fields() {
                "values that are not valid JSON objects"
            } else {
                "records that cannot be decoded"
            };
            let keys = if key.is_some() {
                format!(" (`{KEY_ERROR}` and `{KEY_RAW}` for keys)")
            } else {
                String::new()
            };
            let has_chosen_types = self.key_type.is_some()
                || matches!(self.fields, Some(FieldSource::Chosen(_) | FieldSource::Partial { .. }));
            let misfits = if has_chosen_types { ", plus any that do not fit the chosen types" } else { "" };
            let has_other_format = inferred.bad == inferred.records && inferred.first_bad.is_empty();
            let formats = if has_other_format { format!("; {TEXT_FORMATS}") } else { String::new() };
            format!(
                "{what}: {}{misfits}; the column `{VALUE_ERROR}` has the reason, and `{VALUE_RAW}` the value{keys}{}{formats}",
                inferred.bad, inferred.first_bad
            )
        });
        let looks_wrapped =
            is_plain && envelope.is_none() && inferred.fields.0.keys().eq(["schema", "payload"]);
        let wrapped = looks_wrapped.then(|| {
            "the values look like those of Kafka Connect; the envelope `connect` or `debezium` reads their rows".to_owned()
        });
        bad.into_iter()
            .chain(wrapped)
            .chain(inferred.absent_warnings())
            .chain(inferred.mixed_warnings(topic))
            .collect()
    }

    /// Returns the number of records to infer the fields from; `None` for all.
    pub fn sample(&self) -> Option<usize> {
        match self.fields {
            Some(FieldSource::Records { sample } | FieldSource::Partial { sample, .. }) => sample,
            _ => None,
        }
    }

    /// Returns how inference with [`TableOptions::sample`] covers the records of a bounded read.
    pub fn coverage(&self) -> Coverage {
        if self.sample().is_some() { Coverage::Sample } else { Coverage::All }
    }

    fn names(&self) -> Option<Vec<&str>> {
        self.columns.as_ref().map(|columns| columns.iter().map(String::as_str).collect())
    }
}
