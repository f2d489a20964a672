//! Decodes single records to rows for sinks.
//!
//! Unlike in a table, each row keeps its own fields and types. So a stored value never depends on the other records of
//! a batch, and a sink needs no Arrow library.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::cell::Cell;
use super::logical::Logical;
use super::model::{Kind, Model, Progress, Type};
use super::row_defaults::RowDefaults;
use super::{Content, Datum, Decoding, Envelope, Format, Part, Reader, Scalar, Writer, debezium};
use crate::DecodeLimit;

/// What Debezium writes in place of a large value that an update has not changed.
const UNAVAILABLE: &str = "__debezium_unavailable_value";

/// The names of the fields that a schema declares, each with the name of its type in PostgreSQL.
pub type SqlTypes = Arc<[(String, String)]>;

/// A decoded key or value.
#[derive(Default)]
pub struct DecodedRow {
    /// The fields. A key that has none is one field with an empty name.
    pub fields: Vec<(String, Cell)>,
    /// The declared types. Consecutive rows of the same schema share them.
    pub types: SqlTypes,
    /// The operation of a change event.
    pub operation: Option<String>,
    /// The fields that are null because the event leaves them out.
    pub unchanged: Vec<String>,
    /// The full name of the record type.
    pub record_type: Option<String>,
    /// How other versions of the schema recognize the fields, as a JSON list of `[name, key, aliases]`. The key is an
    /// Avro name or a Protobuf number. Rows that share their types also share this.
    pub identities: Option<Arc<str>>,
}

/// Decodes the keys or the values of records.
pub struct RowDecoder {
    reader: Reader,
    part: Part,
    envelope: Option<Envelope>,
    allows_text: bool,
    last: Option<Layout>,
    no_types: SqlTypes,
    defaults: RowDefaults,
    limit: DecodeLimit,
}

/// What the rows of a writer have in common.
struct Layout {
    writer: Arc<Writer>,
    is_event: bool,
    identities: Option<Arc<str>>,
    types: SqlTypes,
    /// The fields that only the newest version has.
    defaults: Vec<(String, Cell)>,
}

impl RowDecoder {
    /// Creates a decoder. Without an envelope, values are change events if their schema is Debezium's envelope.
    pub fn new(decoding: &Decoding, part: Part) -> RowDecoder {
        let whole = Decoding { envelope: decoding.envelope.and(Some(Envelope::Connect)), ..decoding.clone() };
        RowDecoder {
            reader: Reader::new(&whole, part, false),
            part,
            envelope: if part == Part::Key { whole.envelope } else { decoding.envelope },
            allows_text: part == Part::Key
                && decoding.key.as_ref().is_some_and(|key| key.format == Format::Auto),
            last: None,
            no_types: SqlTypes::default(),
            defaults: RowDefaults::new(whole),
            limit: decoding.limit,
        }
    }

    /// Returns whether [`RowDecoder::look_up`] must come first. `header` is the one that [`Part::header`] names.
    pub fn needs_schema(&self, bytes: &[u8], header: Option<&[u8]>) -> bool {
        self.reader.missing(bytes, header).is_some()
    }

    /// Gets the schema of a record from the registry, and for a value the defaults of its subject. Blocking.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn look_up(&mut self, topic: &Arc<str>, bytes: &[u8], header: Option<&[u8]>) -> Result<(), String> {
        let Some(id) = self.reader.missing(bytes, header) else { return Ok(()) };
        self.reader.prepare(bytes, header)?;
        let Some(schema) = self.reader.schema(id).filter(|_| self.part == Part::Value) else { return Ok(()) };
        self.last = None;
        let found = self.defaults.look_up(topic, self.reader.schema_number(bytes, header), schema);
        // The next attempt must ask again, or its rows would lack their defaults.
        found
            .inspect_err(|_| self.reader.forget(id))
            .map_err(|reason| format!("cannot get the defaults for schema {id}: {reason}"))
    }

    /// Returns the row of a record.
    ///
    /// # Errors
    /// Why the record is bad.
    pub fn decode(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<DecodedRow, String> {
        let (content, writer) = self.reader.read(bytes, header)?;
        let mut row = DecodedRow { types: self.no_types.clone(), ..DecodedRow::default() };
        let mut is_event = self.envelope == Some(Envelope::Debezium);
        if let Some(writer) = writer {
            self.last.take_if(|last| !Arc::ptr_eq(&last.writer, writer));
            let layout = self
                .last
                .get_or_insert_with(|| Layout::new(writer, self.part, self.envelope, &self.defaults));
            (is_event, row.types) = (layout.is_event, layout.types.clone());
            row.identities.clone_from(&layout.identities);
            row.record_type = writer.record_type(&content).map(str::to_owned);
        }
        let progress = &mut Progress::within(self.limit);
        let mut cell = match (content, writer) {
            (Content::Json(text), None)
                if self.allows_text && *text == *bytes && !bytes.starts_with(b"{") =>
            {
                Cell::Text(str::from_utf8(bytes).map_err(|_| "no schema id, and not UTF-8")?.to_owned())
            }
            (Content::Json(text), _) => Cell::of_json(&text, progress).map_err(|reason| {
                if progress.exceeded.is_some() { reason } else { format!("not JSON: {reason}") }
            })?,
            (Content::Datum { mut datum, .. }, Some(writer)) => {
                if is_event {
                    drop_unused_parts(&mut datum);
                }
                Cell::of_datum(&writer.model, &writer.model.root, &datum, progress)?
            }
            (Content::Datum { .. }, None) => Cell::Null,
        };
        if is_event {
            let Cell::Text(operation) = cell.take("op") else { return Err(debezium::NO_EVENT.to_owned()) };
            cell = match operation.as_str() {
                "r" | "c" | "u" => cell.take("after"),
                "d" => cell.take("before"),
                "t" => Cell::Object(Vec::new()),
                _ => return Err(format!("unsupported change event `{operation:.20}`")),
            };
            row.operation = Some(operation);
        }
        row.fields = match cell {
            Cell::Object(fields) => fields,
            _ if is_event => return Err(debezium::NO_EVENT.to_owned()),
            Cell::Null if self.part == Part::Value => return Err("expected an object, got null".to_owned()),
            _ if self.part == Part::Value && row.types.is_empty() => {
                return Err("expected an object".to_owned());
            }
            single => vec![(single_name(self.part), single)],
        };
        if let Some(layout) = writer.and(self.last.as_ref()) {
            row.fields.extend_from_slice(&layout.defaults);
        }
        for (name, value) in row.fields.iter_mut().filter(|(_, value)| is_event && is_placeholder(value)) {
            *value = Cell::Null;
            row.unchanged.push(name.clone());
        }
        Ok(row)
    }
}

impl Layout {
    fn new(writer: &Arc<Writer>, part: Part, envelope: Option<Envelope>, defaults: &RowDefaults) -> Layout {
        let model = &writer.model;
        let root = model.record(&model.root);
        let nested = |name| model.record(&root?.types[root?.names.iter().position(|known| known == name)?]);
        let is_declared = matches!(&writer.record_types[..], [Some(name)] if name.ends_with(".Envelope"))
            && debezium::flat_record(model).is_some()
            && nested("source").is_some();
        let is_event = envelope.map_or(is_declared, |envelope| envelope == Envelope::Debezium);
        let fields = match if is_event { nested("after") } else { root } {
            Some(record) => record.names.iter().cloned().zip(&record.types).collect(),
            None => vec![(single_name(part), &model.root)],
        };
        let added =
            root.filter(|_| !is_event).map(|record| defaults.missing_in(writer, record)).unwrap_or_default();
        let types = fields.into_iter().filter_map(|(name, ty)| Some((name, sql_type(model, ty)?)));
        let types = types
            .chain(added.iter().filter_map(|field| Some((field.name.clone(), field.sql_type.clone()?))))
            .collect();
        // The Protobuf numbers of a change event can be the positions of columns, which shift when one is dropped.
        let identities = root.filter(|record| !is_event && !record.identities.is_empty()).map(|record| {
            let fields = record.names.iter().zip(&record.identities);
            let fields =
                fields.map(|(name, identity)| serde_json::json!([name, identity.key, identity.aliases]));
            let added = added.iter().map(|field| serde_json::json!([field.name, field.name, field.names]));
            fields.chain(added).collect::<serde_json::Value>().to_string().into()
        });
        let defaults = added.iter().map(|field| (field.name.clone(), field.value.clone())).collect();
        Layout { writer: writer.clone(), is_event, identities, types, defaults }
    }
}

/// Returns the name of the field for a key or value that is not a record.
fn single_name(part: Part) -> String {
    if part == Part::Key { String::new() } else { part.name().to_owned() }
}

/// Saves the conversion of most of a change event.
fn drop_unused_parts(event: &mut Datum<'_>) {
    let Datum::Record(names, fields) = event else { return };
    let has_after = names.iter().zip(&*fields).any(|(name, field)| name == "after" && !field.is_null());
    event.take("source");
    if has_after {
        event.take("before");
    }
}

fn is_placeholder(cell: &Cell) -> bool {
    match cell {
        // Without a schema, bytes are base64.
        Cell::Text(text) => {
            text == UNAVAILABLE || text.starts_with("X19k") && *text == STANDARD.encode(UNAVAILABLE)
        }
        Cell::Bytes(bytes) => bytes == UNAVAILABLE.as_bytes(),
        Cell::List(items) if items.len() == 1 => is_placeholder(&items[0]),
        Cell::List(items) => {
            let is_byte = |(item, byte): (&Cell, u8)| *item == Cell::Integer(byte.into());
            items.len() == UNAVAILABLE.len() && items.iter().zip(UNAVAILABLE.bytes()).all(is_byte)
        }
        _ => false,
    }
}

/// Returns `None` for the type null.
pub(super) fn sql_type(model: &Model, ty: &Type) -> Option<String> {
    let name = match (ty.logical, &ty.kind) {
        (Some(Logical::Sql(name)), _) => name,
        (Some(Logical::Decimal { .. } | Logical::VariableDecimal), _) | (_, Kind::UnsignedLong) => "decimal",
        (Some(Logical::Wrapper), _) => {
            let inner = model.record(ty)?.types.first()?;
            return sql_type(&Model::default(), inner);
        }
        (Some(logical), _) => match logical.scalar() {
            Some(Scalar::Date) => "date",
            Some(Scalar::Time) => "time",
            Some(Scalar::Timestamp { utc: true, .. }) => "timestamptz",
            Some(Scalar::Timestamp { .. }) => "timestamp",
            Some(_) => "text",
            None => "jsonb",
        },
        (_, Kind::Null) => return None,
        (_, Kind::Optional(_, inner)) => return sql_type(model, inner),
        (_, Kind::Boolean) => "boolean",
        (_, Kind::Int | Kind::Long) => "bigint",
        (_, Kind::Float | Kind::Double) => "float8",
        (_, Kind::Text | Kind::Enum(_)) => "text",
        (_, Kind::Bytes | Kind::Fixed(_)) => "bytea",
        (_, Kind::List(item)) if item.logical == Some(Logical::Sql("jsonb")) => "text[]",
        (_, Kind::List(item)) => match sql_type(model, item) {
            Some(item) if item != "jsonb" && !item.ends_with(']') => return Some(item + "[]"),
            _ => "jsonb",
        },
        _ => "jsonb",
    };
    Some(name.to_owned())
}
