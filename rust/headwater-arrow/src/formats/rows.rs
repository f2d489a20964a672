//! Decodes single records to rows for sinks.
//!
//! A sink has the same [`Reader`] and [`Resolver`] as a table, so its rows get the same names and defaults. Only the
//! last step differs: values become [`Cell`]s instead of columns. So their types never depend on the other records of a
//! batch, and a sink needs no Arrow library.

use std::sync::Arc;

use super::cell::{Cell, apply_database_types, quote_strings};
use super::conversion::Conversion;
use super::debezium::ADDED_FIELDS;
use super::decoding::Decoding;
use super::framing::SchemaHeader;
use super::lineage::{ExistingColumns, Lineage};
use super::model::DecodeBudget;
use super::options::{Format, Part};
use super::reader::Reader;
use super::resolver::Resolver;
use super::schemas::RegistryFailure;
use super::sql_types::declared_fields;
use super::writer::{Content, Output, Writer};
use super::{changes, debezium};
use crate::values::datum::Datum;

/// The names of the fields that a schema declares, each with the name of its type in PostgreSQL.
pub type SqlTypes = Arc<[(String, String)]>;

/// A decoded key or value.
#[derive(Default)]
pub struct DecodedRow {
    /// The fields. A key that has none is one field with an empty name.
    pub fields: Vec<(String, Cell)>,
    /// The declared types. Consecutive rows of the same schema share them.
    pub types: SqlTypes,
    /// The operation of a change event. A value that decodes to null has `d`, and no fields.
    pub operation: Option<String>,
    /// The database's time of a change event, in ms.
    pub source_ms: Option<i64>,
    /// The fields that are null because the event leaves them out.
    pub unchanged: Vec<String>,
    /// The full name of the record type.
    pub record_type: Option<String>,
}

/// Why a record has no row.
#[derive(Debug, PartialEq, Eq)]
pub enum RowError {
    /// The record is bad, for this reason.
    Bad(String),
    /// The registry has failed, which says nothing about the record.
    Registry(RegistryFailure),
    /// [`RowDecoder::try_decode`] would have to wait for the registry.
    WouldBlock,
}

impl<T: Into<String>> From<T> for RowError {
    fn from(reason: T) -> RowError {
        RowError::Bad(reason.into())
    }
}

/// Decodes the keys or the values of a topic.
pub struct RowDecoder {
    reader: Reader,
    resolver: Resolver,
    output: Output,
    /// Whether a key that is a JSON string stands for its text.
    unquotes: bool,
    /// The writer of the last row that had one, and its types.
    last: Option<(Arc<Writer>, SqlTypes)>,
    no_types: SqlTypes,
}

impl RowDecoder {
    /// Creates a decoder. Without an envelope, it opens the one that each value has.
    pub fn new(decoding: &Decoding, topic: &str, part: Part) -> RowDecoder {
        let output = decoding.sink_output(part);
        RowDecoder {
            reader: Reader::with_output(decoding, output).of_topic(topic),
            resolver: Resolver::for_sink(decoding, &topic.into(), output),
            output,
            unquotes: part == Part::Key && decoding.encoding(part).format == Format::Auto,
            last: None,
            no_types: SqlTypes::default(),
        }
    }

    /// Returns which fields fill which columns so far, as text for [`RowDecoder::resume`].
    pub fn lineage(&self) -> String {
        self.resolver.lineage.to_stored().to_string()
    }

    /// Returns the path of each field that has a default for the records from before it existed, and that default.
    pub fn defaults(&self) -> Vec<(Vec<String>, Cell)> {
        let mut found = Vec::new();
        self.resolver.lineage.root().find_defaults(&[], &mut found);
        let cells =
            found.into_iter().map(|(path, default)| Some((path, serde_json::from_str(default.text()).ok()?)));
        cells.flatten().collect()
    }

    /// Continues a table, before the first record is decoded. A field keeps its column in the stored `lineage`. If the
    /// table lacks that column, the field takes one that has any of its other names.
    ///
    /// # Errors
    /// The lineage is damaged.
    pub fn resume(&mut self, lineage: Option<&str>, columns: ExistingColumns) -> serde_json::Result<()> {
        if let Some(text) = lineage {
            let stored = Lineage::from_stored(&serde_json::from_str(text)?);
            self.resolver.lineage = stored.ok_or_else(|| serde::de::Error::custom("invalid structure"))?;
        }
        self.resolver.existing = columns;
        Ok(())
    }

    /// Returns the row of a record. Blocking.
    ///
    /// # Errors
    /// [`RowError`].
    pub fn decode(&mut self, bytes: &[u8], header: Option<SchemaHeader<'_>>) -> Result<DecodedRow, RowError> {
        self.reader.prepare(bytes, header).map_err(RowError::Registry)?;
        self.read(bytes, header, true)
    }

    /// Like [`RowDecoder::decode`], but never waits.
    ///
    /// # Errors
    /// [`RowError`].
    pub fn try_decode(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<DecodedRow, RowError> {
        if self.reader.missing(bytes, header).is_some() {
            return Err(RowError::WouldBlock);
        }
        self.read(bytes, header, false)
    }

    fn read(
        &mut self,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
        may_block: bool,
    ) -> Result<DecodedRow, RowError> {
        let RowDecoder { reader, resolver, output, unquotes, last, no_types } = self;
        if *unquotes
            && header.and_then(SchemaHeader::confluent).is_none()
            && let Some(text) = changes::unquoted(bytes)
        {
            return Ok(DecodedRow {
                fields: vec![(String::new(), Cell::Text(text))],
                ..DecodedRow::default()
            });
        }
        let (content, writer) = reader.read(bytes, header)?;
        if output.has_tombstones() && matches!(content, Content::Datum { datum: Datum::Null, .. }) {
            return Ok(DecodedRow { operation: Some("d".to_owned()), ..DecodedRow::default() });
        }
        let mut is_event = writer.map_or(output.flattens, |writer| writer.output.flattens);
        let mut row = DecodedRow { types: no_types.clone(), ..DecodedRow::default() };
        row.record_type = writer.and_then(|writer| writer.record_type(&content)).map(str::to_owned);
        let budget = &mut DecodeBudget::within(output.limit);
        let cell = match (content, writer) {
            (Content::Json(text), _) => {
                let cell = Cell::of_json(&text, budget).map_err(|reason| {
                    if budget.exceeded.is_some() { reason } else { format!("not JSON: {reason}") }
                })?;
                is_event |= output.detects_events && is_flattened(&cell);
                cell
            }
            (Content::Datum { mut datum, .. }, Some(writer)) => {
                if !may_block && resolver.find(writer).is_none() {
                    return Err(RowError::WouldBlock);
                }
                let (index, is_new) = resolver.resolve(writer).map_err(RowError::Registry)?;
                let conversion = resolver.conversion(index)?;
                last.take_if(|(last, _)| is_new || !Arc::ptr_eq(last, writer));
                row.types = last.get_or_insert_with(|| (writer.clone(), types(writer, conversion))).1.clone();
                apply_database_types(&writer.model, &writer.row, &mut datum, budget)?;
                quote_strings(&writer.model, &writer.row, &mut datum);
                conversion.apply(&mut datum, bytes.len(), output.limit)?;
                Cell::of_datum(&datum, budget)?
            }
            _ => Cell::Null,
        };
        row.fields = fields(cell, output.part)?;
        if is_event {
            let record = writer.and_then(|writer| writer.model.fields(&writer.row));
            row.finish_event(record.map_or(row.fields.len(), |record| record.names.len()))?;
        }
        if is_event || output.keeps_table {
            for (name, value) in row.fields.iter_mut().filter(|(_, value)| changes::is_unchanged(value)) {
                *value = Cell::Null;
                row.unchanged.push(name.clone());
            }
        }
        Ok(row)
    }
}

impl DecodedRow {
    /// Takes the operation out of a flat event. Defaults follow its first `own_count` fields.
    fn finish_event(&mut self, own_count: usize) -> Result<(), RowError> {
        let added = own_count.saturating_sub(ADDED_FIELDS.len())..own_count;
        self.fields.get(added.clone()).ok_or(debezium::NO_EVENT)?;
        let mut added = self.fields.drain(added).map(|(_, cell)| cell).collect::<Vec<_>>().into_iter();
        let Some(Cell::Text(operation)) = added.next() else { return Err(debezium::NO_EVENT.into()) };
        if let Some(Cell::Integer(source_ms)) = added.next() {
            self.source_ms = Some(source_ms);
        }
        if operation == debezium::TRUNCATE {
            self.fields.clear();
        }
        self.operation = Some(operation);
        Ok(())
    }
}

/// Returns the fields of a row. A reader returns a key as the one field `key`.
fn fields(mut cell: Cell, part: Part) -> Result<Vec<(String, Cell)>, &'static str> {
    match (part, if part == Part::Key { cell.take(part.name()) } else { cell }) {
        (_, Cell::Object(fields)) => Ok(fields),
        (Part::Key, single) => Ok(vec![(String::new(), single)]),
        (Part::Value, _) => Err("expected an object"),
    }
}

fn types(writer: &Writer, conversion: &Conversion) -> SqlTypes {
    let fields = declared_fields(writer, conversion).into_iter();
    fields.filter_map(|field| Some((field.column.to_owned(), field.sql_type?))).collect()
}

fn is_flattened(cell: &Cell) -> bool {
    let Cell::Object(fields) = cell else { return false };
    fields
        .last_chunk::<2>()
        .is_some_and(|last| last.each_ref().map(|(name, _)| name.as_str()) == ADDED_FIELDS)
}
