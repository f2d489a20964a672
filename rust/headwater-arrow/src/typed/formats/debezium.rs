//! Recognizes and flattens Debezium's change events.
//!
//! A flat event is the row after the change, or before a deletion, followed by the operation and its time. These two
//! have the names that Debezium's `ExtractNewRecordState` gives them.

use std::sync::Arc;

use super::connect::members;
use super::model::{Identity, Kind, Model, Record};
use super::{Datum, Names, Scalar};
use crate::typed::shape::{Objects, Shape};

const OPERATION: &str = "__op";
const TIME: &str = "__source_ts_ms";
/// The fields that follow the row in a flat event.
pub(super) const ADDED_FIELDS: [&str; 2] = [OPERATION, TIME];
const EVENT_FIELDS: [&str; 4] = ["op", "before", "after", "source"];
pub(super) const TRUNCATE: &str = "t";
pub(super) const NO_EVENT: &str =
    "not a Debezium change event: expected `op`, and a row in `before` or `after`";

/// How clearly a value is a change event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    None,
    /// It has an operation and a row, as an application's own audit log may have.
    Partial,
    /// It also has a source, and the operation is one of Debezium's.
    Complete,
    /// Its record type also has the name that Debezium gives it.
    Declared,
}

/// What a value or a schema has under one of the [`EVENT_FIELDS`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field<'a> {
    Absent,
    Null,
    Object,
    /// Anything else, with its text if it comes from a value.
    Other(Option<&'a str>),
}

impl Field<'_> {
    fn of_json(json: Option<&[u8]>) -> Field<'_> {
        match json {
            None => Field::Absent,
            Some(b"null") => Field::Null,
            Some([b'{', ..]) => Field::Object,
            Some([b'"', text @ .., b'"'] | text) => {
                Field::Other(Some(str::from_utf8(text).unwrap_or_default()))
            }
        }
    }

    fn of_shape(shape: Option<&Shape>) -> Field<'static> {
        match shape {
            None => Field::Absent,
            Some(Shape::Null) => Field::Null,
            Some(Shape::Object(_) | Shape::Map(_)) => Field::Object,
            Some(_) => Field::Other(None),
        }
    }

    fn of_datum<'a>(datum: &'a Datum<'_>) -> Field<'a> {
        match datum {
            Datum::Null => Field::Null,
            Datum::Record(..) => Field::Object,
            Datum::Text(text) => Field::Other(Some(text)),
            _ => Field::Other(None),
        }
    }
}

impl Evidence {
    /// Examines a value; `None` if it is not a JSON object.
    pub(super) fn of_json(text: &[u8]) -> Option<Evidence> {
        Some(Evidence::of(members(text, EVENT_FIELDS)?.0.map(Field::of_json), None))
    }

    pub(super) fn of_schema(fields: &Objects, record_type: Option<&str>) -> Evidence {
        Evidence::of(EVENT_FIELDS.map(|name| Field::of_shape(fields.0.get(name))), record_type)
    }

    fn of([operation, before, after, source]: [Field<'_>; 4], record_type: Option<&str>) -> Evidence {
        let has_rows = match (before, after) {
            (Field::Other(_), _) | (_, Field::Other(_)) => false,
            (Field::Absent, Field::Absent) => {
                operation == Field::Other(Some(TRUNCATE)) && source == Field::Object
            }
            _ => true,
        };
        let is_known = matches!(operation, Field::Other(None | Some("r" | "c" | "u" | "d" | TRUNCATE)));
        if operation == Field::Absent || !has_rows {
            Evidence::None
        } else if !is_known || source != Field::Object {
            Evidence::Partial
        } else if record_type.is_some_and(|name| name.ends_with(".Envelope")) {
            Evidence::Declared
        } else {
            Evidence::Complete
        }
    }
}

/// Returns whether the row of an event is the one before the change. With `is_strict`, rejects an event that cannot be
/// applied to a table.
fn uses_before([operation, before, after]: [Field<'_>; 3], is_strict: bool) -> Result<bool, String> {
    match operation {
        Field::Other(Some("d")) if before == Field::Object => Ok(true),
        Field::Other(Some("r" | "c" | "u")) if after == Field::Object => Ok(false),
        _ if !is_strict => Ok(matches!(after, Field::Absent | Field::Null)),
        Field::Other(Some(TRUNCATE)) => Ok(false),
        Field::Other(Some(other)) if !matches!(other, "r" | "c" | "u" | "d") => {
            Err(format!("unsupported change event `{other:.20}`"))
        }
        _ => Err(NO_EVENT.to_owned()),
    }
}

/// Returns the flat fields; `None` if the schema is not that of change events.
pub(super) fn flat_record(model: &Model) -> Option<Record> {
    let event = model.record(&model.root)?;
    let field = |name| event.names.iter().position(|known| known == name);
    let row = |name| model.record(&event.types[field(name)?]);
    let (before, mut flat) = (field("op").and(row("before"))?, row("after")?.clone());
    let is_same = before.names == flat.names;
    // Protobuf numbers are the positions of the columns here, which shift when one is dropped. So only names count.
    for (identity, name) in flat.identities.iter_mut().zip(flat.names.iter()) {
        if identity.key != *name {
            *identity = Identity::of(name);
        }
    }
    Arc::make_mut(&mut flat.names).extend(ADDED_FIELDS.map(String::from));
    flat.types.extend([Kind::Text.into(), Kind::Long.into()]);
    flat.identities.extend(ADDED_FIELDS.map(Identity::of));
    is_same.then_some(flat)
}

pub(super) fn flat_shape(event: Shape) -> Shape {
    let Shape::Object(mut event) = event else { return Shape::Object(Default::default()) };
    let Some(Shape::Object(mut row)) = event.0.swap_remove("after") else {
        return Shape::Object(Default::default());
    };
    row.0.insert(OPERATION.to_owned(), Shape::Declared(Scalar::Text));
    row.0.insert(TIME.to_owned(), Shape::Declared(Scalar::Long));
    Shape::Object(row)
}

pub(super) fn flat_datum<'a>(
    mut event: Datum<'a>,
    names: &'a Names,
    is_strict: bool,
) -> Result<Datum<'a>, String> {
    let [operation, before, after, mut source] = EVENT_FIELDS.map(|name| event.take(name));
    let uses_before = uses_before([&operation, &before, &after].map(Field::of_datum), is_strict)?;
    let mut row = match if uses_before { before } else { after } {
        Datum::Record(_, row) => row.into_vec(),
        _ => Vec::new(),
    };
    row.resize(names.len() - ADDED_FIELDS.len(), Datum::Null);
    row.extend([operation, source.take("ts_ms")]);
    Ok(Datum::Record(names, row.into()))
}

pub(super) fn flat_json(event: &[u8], is_strict: bool) -> Result<Vec<u8>, String> {
    let ([operation, before, after, source], _) = members(event, EVENT_FIELDS).ok_or(NO_EVENT)?;
    if after.or(before).or(source).is_none() && Field::of_json(operation) != Field::Other(Some(TRUNCATE)) {
        return Err(NO_EVENT.to_owned());
    }
    let uses_before = uses_before([operation, before, after].map(Field::of_json), is_strict)?;
    let fields: &[u8] = match if uses_before { before } else { after } {
        None | Some(b"null") => b"",
        Some([b'{', fields @ .., b'}']) => fields.trim_ascii(),
        Some(_) => return Err(NO_EVENT.to_owned()),
    };
    let time = source.and_then(|source| members(source, ["ts_ms"])?.0[0]).unwrap_or(b"null");
    let comma: &[u8] = if fields.is_empty() { b"" } else { b"," };
    Ok([
        b"{",
        fields,
        comma,
        b"\"",
        OPERATION.as_bytes(),
        b"\":",
        operation.ok_or(NO_EVENT)?,
        b",\"",
        TIME.as_bytes(),
        b"\":",
        time,
        b"}",
    ]
    .concat())
}
