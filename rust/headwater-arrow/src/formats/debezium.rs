//! Recognizes and flattens Debezium's change events.
//!
//! A flat event is the row after the change, or before a deletion, followed by the operation and its time. These two
//! have the names that Debezium's `ExtractNewRecordState` gives them.
//!
//! An event that this transformation has already flattened gets the same form. It is marked by `__op` or `__deleted`.

use std::sync::Arc;

use super::connect::{may_be_envelope, members};
use super::model::{Identity, Kind, Model, Record};
use crate::types::shape::{FieldShapes, Shape};
use crate::values::datum::{Datum, Names};
use crate::values::json::Json;
use crate::values::scalar::Scalar;

const OPERATION: &str = "__op";
const TIME: &str = "__source_ts_ms";
const DELETED: &str = "__deleted";
/// Either of these fields marks an event that is already flat.
const MARKERS: [&str; 2] = [OPERATION, DELETED];
/// The fields that follow the row in a flat event.
pub(crate) const ADDED_FIELDS: [&str; 2] = [OPERATION, TIME];
const EVENT_FIELDS: [&str; 4] = ["op", "before", "after", "source"];
const ALL_FIELDS: [&str; 7] = ["op", "before", "after", "source", OPERATION, DELETED, TIME];
/// The fields of a flat event, and then the usual ones of the envelope, so that one pass shows if there are others.
const JSON_FIELDS: [&str; 11] =
    [OPERATION, DELETED, TIME, "op", "before", "after", "source", "ts_ms", "ts_us", "ts_ns", "transaction"];
/// The fields of the envelope in all connectors. Only that for MongoDB has the last three.
const ENVELOPE_FIELDS: [&str; 11] = [
    "before",
    "after",
    "source",
    "op",
    "ts_ms",
    "ts_us",
    "ts_ns",
    "transaction",
    "updateDescription",
    "patch",
    "filter",
];
pub(super) const TRUNCATE: &str = "t";
pub(super) const NO_EVENT: &str = "not a Debezium change event: expected `op`, and a row in `before` or `after`, or a row with `__op` or `__deleted`";

/// What `pg_logical_emit_message` sends. It belongs to no table.
const MESSAGE: &str = "a logical message of Debezium";
/// Half of Kafka Connect's envelope. It is not opened, because `{"payload": null}` could be a deletion or a row.
const WRAPPED: &str = "a change event of Debezium inside the field `payload`";

/// Formats of change events that cannot be applied to a table, with the fields that identify them.
const OTHER_FORMATS: [(&str, &[&str]); 20] = [
    ("AWS DMS", &["data", "metadata.record-type", "metadata.operation"]),
    ("Canal", &["isDdl", "data", "type"]),
    ("CloudEvents", &["iodebeziumop"]),
    ("CockroachDB", &["after", "updated"]),
    ("Datastream", &["payload", "source_metadata.change_type"]),
    ("Debezium for MongoDB", &["op", "source.collection"]),
    ("Debezium", &["op", "source", "after", "ts_ms"]),
    ("Debezium", &["op", "source", "after", "before"]),
    (WRAPPED, &["payload.op", "payload.source"]),
    ("an unknown format", &["payload.op", "payload.after"]),
    ("an unknown format", &["payload.op", "payload.before"]),
    (MESSAGE, &["op", "source.connector", "message.prefix"]),
    ("DynamoDB", &["eventName", "dynamodb"]),
    ("GoldenGate", &["op_type", "op_ts"]),
    ("Maxwell", &["database", "table", "type", "data"]),
    ("MongoDB", &["operationType", "documentKey"]),
    ("Qlik Replicate", &["data", "headers.operation"]),
    ("Salesforce", &["ChangeEventHeader.changeType"]),
    ("wal2json", &["action", "schema", "table", "columns"]),
    ("wal2json", &["action", "schema", "table", "identity"]),
];

/// Most formats have an operation beside a nested row. These are the usual names of both, and the words for a deletion.
const OPERATION_KEYS: [&str; 6] = ["op", "operation", "op_type", "action", "change_type", "type"];
const ROW_KEYS: [&str; 9] =
    ["before", "after", "old", "new", "old_record", "record", "row", "data", "payload"];
const DELETIONS: [&str; 5] = ["d", "-d", "delete", "deleted", "remove"];

/// The keys that the known formats have.
const EVENT_KEYS: [&[&str]; 16] = [
    &[OPERATION],
    &[DELETED],
    &["after"],
    &["op", "before"],
    &["op", "source"],
    &["data", "metadata"],
    &["isDdl"],
    &["iodebeziumop"],
    &["op_type", "op_ts"],
    &["database", "table", "type", "data"],
    &["operationType"],
    &["action", "schema", "table"],
    &["source_metadata"],
    &["dynamodb"],
    &["data", "headers"],
    &["ChangeEventHeader"],
];

/// A JSON object is an ordinary row unless it has all keys of one of these sets, or may be Kafka Connect's envelope.
pub(crate) fn event_keys() -> impl Iterator<Item = Vec<&'static str>> {
    let pairs = OPERATION_KEYS.into_iter().flat_map(|operation| ROW_KEYS.map(|row| vec![operation, row]));
    EVENT_KEYS.into_iter().map(<[_]>::to_vec).chain(pairs)
}

/// Returns whether a value is a deletion with a nested row, or a schema can describe one.
fn is_other_deletion<'a>(field: impl Fn(&str) -> Field<'a>) -> bool {
    let deletes = |name: &&str| match field(name) {
        Field::Other(Some(text)) => DELETIONS.iter().any(|word| word.eq_ignore_ascii_case(text)),
        // A schema does not show the word, and most events of applications have a `type`.
        Field::Other(None) => *name != "type",
        _ => false,
    };
    OPERATION_KEYS.iter().any(deletes)
        && ROW_KEYS.iter().any(|name| matches!(field(name), Field::Object | Field::Null))
}

fn is_in_envelope(name: &[u8]) -> bool {
    ENVELOPE_FIELDS.iter().any(|known| known.as_bytes() == name)
}

/// Rejects an event with a field that the envelope lacks. It may be an audit record, and flattening would lose the field.
pub(super) fn check_names<'a>(mut names: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
    names.find(|name| !is_in_envelope(name)).map_or(Ok(()), |name| {
        Err(format!(
            "it has the field `{:.100}`, which Debezium's change events lack; choose the envelope `debezium` to leave \
             that out, or `none` to read the values as they are",
            String::from_utf8_lossy(name)
        ))
    })
}

/// Like [`check_names`], for a valid JSON object.
fn check_json_names(event: &[u8]) -> Result<(), String> {
    let mut json = Json::new(event);
    let mut more = json.open_object().ok_or(NO_EVENT)?;
    while more {
        let name = json.name()?.resolve()?;
        check_names([name.as_bytes()].into_iter())?;
        let _ = json.value()?;
        more = json.more_fields()?;
    }
    Ok(())
}

/// All fields of a value or a schema.
struct AllFields<'a> {
    count: usize,
    /// Whether it has only [`ENVELOPE_FIELDS`]. Flattening would lose any other field.
    fit_envelope: bool,
    /// Takes a name, or a path such as `a.b`.
    has: &'a dyn Fn(&str) -> bool,
}

impl AllFields<'_> {
    /// Returns the format of change events that have these fields.
    fn change_format(&self) -> Option<&'static str> {
        let mut formats = OTHER_FORMATS.iter().filter(|(name, _)| self.fit_envelope || *name != "Debezium");
        formats.find(|(_, fields)| fields.iter().all(|path| (self.has)(path))).map(|(name, _)| *name)
    }
}

/// How clearly a value is a change event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    None,
    /// It looks like a deletion in an unknown format, but so do many events of applications. Only a reader that keeps a
    /// table rejects it, because the deletion would become a row there.
    Suspected,
    /// It is a change event of the format with this name, which is not understood.
    Other(&'static str),
    /// It is a row with one of the [`MARKERS`].
    Flat,
    /// It has an operation and a row, as an application's own audit log may have. Or it comes from a connector, but has
    /// fields that were added to the envelope.
    Partial,
    /// It also has a source, and the operation is one of Debezium's.
    Complete,
    /// Its record type also has the name that Debezium gives it.
    Declared,
}

/// What a value or a schema has under one of [`ALL_FIELDS`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field<'a> {
    Absent,
    Null,
    Object,
    /// Anything else, with its text if it comes from a value.
    Other(Option<&'a str>),
}

impl Field<'_> {
    fn is_operation(self) -> bool {
        matches!(self, Field::Other(None | Some("r" | "c" | "u" | "d" | TRUNCATE)))
    }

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
            Some(Shape::Object(_) | Shape::Undeclared(_) | Shape::Map(_)) => Field::Object,
            Some(_) => Field::Other(None),
        }
    }

    fn of_datum<'a>(datum: &'a Datum<'_>) -> Field<'a> {
        match datum {
            Datum::Null => Field::Null,
            Datum::Record(..) => Field::Object,
            Datum::Text(text) => Field::Other(Some(text)),
            Datum::Boolean(value) => Field::Other(Some(if *value { "true" } else { "false" })),
            _ => Field::Other(None),
        }
    }
}

impl Evidence {
    pub(super) fn is_event(self) -> bool {
        matches!(self, Evidence::Flat | Evidence::Complete | Evidence::Declared)
    }

    /// Rejects a value that is neither a row nor an event that can be applied. Its deletions would become rows.
    pub(super) fn check(self) -> Result<(), String> {
        let (what, remedy) = match self {
            Evidence::Other("Debezium") => (
                "a change event of Debezium that cannot be applied".to_owned(),
                "give `before` and `after` the same fields",
            ),
            Evidence::Other(MESSAGE) => (MESSAGE.to_owned(), "send such messages to a separate topic"),
            Evidence::Other(WRAPPED) => {
                (WRAPPED.to_owned(), "send the event itself, or only `\"schema\": null` beside `payload`")
            }
            Evidence::Other(name) => {
                (format!("a change event of {name} that cannot be applied"), "convert it to Debezium's")
            }
            Evidence::Suspected => return Evidence::Other("an unknown format").check(),
            Evidence::Partial => ("perhaps a change event".to_owned(), "choose the envelope `debezium`"),
            _ => return Ok(()),
        };
        Err(format!("it is {what}; {remedy}, or choose the envelope `none` to keep such values as rows"))
    }

    /// Examines a value; `None` if it is not a JSON object.
    pub(super) fn of_json(text: &[u8]) -> Option<Evidence> {
        let mut json = Json::new(text);
        let mut fields = Vec::with_capacity(16);
        let mut more = json.open_object()?;
        while more {
            fields.push((json.name().ok()?.plain(), json.value().ok()?.source()));
            more = json.more_fields().ok()?;
        }
        json.end().ok()?;
        let field = |name: &str| {
            fields.iter().rfind(|(own, _)| *own == Some(name.as_bytes())).map(|(_, value)| *value)
        };
        let has = |path: &str| match path.split_once('.') {
            Some(("payload", _)) if !may_be_envelope(text) => false,
            Some((outer, inner)) => field(outer).and_then(|object| members(object, [inner])?.0[0]).is_some(),
            None => field(path).is_some(),
        };
        let fit_envelope = fields.iter().all(|(name, _)| name.is_some_and(is_in_envelope));
        let all = AllFields { count: fields.len(), fit_envelope, has: &has };
        let known = Evidence::of(ALL_FIELDS.map(field).map(Field::of_json), None, &all);
        Some(known.or_other(|name| Field::of_json(field(name))))
    }

    pub(super) fn of_schema(fields: &FieldShapes, record_type: Option<&str>) -> Evidence {
        let has = |path: &str| match path.split_once('.') {
            Some((outer, inner)) => {
                fields.0.get(outer).and_then(Shape::inner).is_some_and(|all| all.0.contains_key(inner))
            }
            None => fields.0.contains_key(path),
        };
        let field = |name: &str| Field::of_shape(fields.0.get(name));
        // The user's chosen fields may be those of the row.
        let fit_envelope =
            fields.0.iter().all(|(name, shape)| is_in_envelope(name.as_bytes()) || shape.has_chosen());
        let all = AllFields { count: fields.0.len(), fit_envelope, has: &has };
        Evidence::of(ALL_FIELDS.map(field), record_type, &all).or_other(field)
    }

    /// If there is no other evidence, checks whether this is a deletion in an unknown format.
    fn or_other<'a>(self, field: impl Fn(&str) -> Field<'a>) -> Evidence {
        if self == Evidence::None && is_other_deletion(field) { Evidence::Suspected } else { self }
    }

    fn of(fields: [Field<'_>; 7], record_type: Option<&str>, all: &AllFields<'_>) -> Evidence {
        let [operation, before, after, source, flat_operation, deleted, _] = fields;
        if is_flat([flat_operation, deleted]) {
            return Evidence::Flat;
        }
        let envelope = match Evidence::of_envelope([operation, before, after, source], record_type) {
            evidence if all.fit_envelope => evidence,
            evidence if evidence.is_event() && (all.has)("source.connector") => Evidence::Partial,
            _ => Evidence::None,
        };
        match envelope {
            Evidence::None if matches!(flat_operation, Field::Other(_)) => {
                Evidence::Other("an unknown format")
            }
            Evidence::None
                if after == Field::Object && all.count == 1 + usize::from(before != Field::Absent) =>
            {
                Evidence::Other("CockroachDB")
            }
            Evidence::None => all.change_format().map_or(Evidence::None, Evidence::Other),
            evidence => evidence,
        }
    }

    fn of_envelope(
        [operation, before, after, source]: [Field<'_>; 4],
        record_type: Option<&str>,
    ) -> Evidence {
        let has_rows = match (before, after) {
            (Field::Other(_), _) | (_, Field::Other(_)) => false,
            (Field::Absent, Field::Absent) => {
                operation == Field::Other(Some(TRUNCATE)) && source == Field::Object
            }
            _ => true,
        };
        if operation == Field::Absent || !has_rows {
            Evidence::None
        } else if !operation.is_operation() || source != Field::Object {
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
        // Without a row, the key of the record says what is deleted.
        Field::Other(Some("d")) if matches!(before, Field::Object | Field::Null) => Ok(true),
        Field::Other(Some("r" | "c" | "u")) if after == Field::Object => Ok(false),
        _ if !is_strict => Ok(matches!(after, Field::Absent | Field::Null)),
        Field::Other(Some(TRUNCATE)) => Ok(false),
        Field::Other(Some(other)) if !matches!(other, "r" | "c" | "u" | "d") => {
            Err(format!("unsupported change event `{other:.20}`"))
        }
        _ => Err(NO_EVENT.to_owned()),
    }
}

/// Returns whether these [`MARKERS`] are those of an event that is already flat.
fn is_flat([operation, deleted]: [Field<'_>; 2]) -> bool {
    operation.is_operation() || matches!(deleted, Field::Other(None | Some("true" | "false")))
}

/// Returns the operation of an event that is already flat. Without `__op`, an insert looks like an update.
fn flat_operation([operation, deleted]: [Field<'_>; 2]) -> Result<&'static str, String> {
    match (operation, deleted) {
        (_, Field::Other(Some("true"))) => Ok("d"),
        (Field::Other(Some(given)), _) => {
            let known = ["r", "c", "u", "d", TRUNCATE].into_iter().find(|known| *known == given);
            known.ok_or_else(|| format!("unsupported change event `{given:.20}`"))
        }
        _ => Ok("u"),
    }
}

/// Returns the operation in the [`MARKERS`] of a row; `None` if it is unknown. A row without either one is an update.
pub(super) fn operation_of_json(row: &[u8]) -> Option<&'static str> {
    flat_operation(members(row, MARKERS)?.0.map(Field::of_json)).ok()
}

/// Like [`operation_of_json`].
pub(super) fn operation_of_datum(row: &Datum<'_>) -> Option<&'static str> {
    let Datum::Record(names, values) = row else { return None };
    let field = |name| names.iter().zip(values).find(|(known, _)| *known == name);
    flat_operation(MARKERS.map(|name| field(name).map_or(Field::Absent, |(_, value)| Field::of_datum(value))))
        .ok()
}

/// Returns whether a field of an event that is already flat belongs to its row. A sink only needs the operation.
fn is_in_row(name: &str, is_for_sink: bool) -> bool {
    !(ADDED_FIELDS.contains(&name) || is_for_sink && name == DELETED)
}

/// Returns the flat fields; `None` if the schema is not that of change events.
pub(super) fn flat_record(model: &Model, evidence: Evidence, is_for_sink: bool) -> Option<Record> {
    let event = model.record(&model.root)?;
    let mut flat = if evidence == Evidence::Flat {
        let kept = (0..event.names.len()).filter(|at| is_in_row(&event.names[*at], is_for_sink));
        let identities = kept.clone().filter_map(|at| event.identities.get(at).cloned()).collect();
        Record { identities, ..kept.map(|at| (event.names[at].clone(), event.types[at].clone())).collect() }
    } else {
        let field = |name| event.names.iter().position(|known| known == name);
        let row = |name| model.record(&event.types[field(name)?]);
        let before = field("op").and(row("before"))?;
        row("after").filter(|after| after.names == before.names)?.clone()
    };
    // Protobuf numbers are the positions of the columns here, which shift when one is dropped. So only names count.
    for (identity, name) in flat.identities.iter_mut().zip(flat.names.iter()) {
        if identity.key != *name {
            *identity = Identity::of(name);
        }
    }
    Arc::make_mut(&mut flat.names).extend(ADDED_FIELDS.map(String::from));
    flat.types.extend([Kind::Text.into(), Kind::Long.into()]);
    flat.identities.extend(ADDED_FIELDS.map(Identity::of));
    Some(flat)
}

pub(super) fn flat_shape(event: Shape, evidence: Evidence, is_for_sink: bool) -> Shape {
    let Shape::Object(mut event) = event else { return Shape::Object(Default::default()) };
    let mut row = if evidence == Evidence::Flat {
        event.0.retain(|name, _| is_in_row(name, is_for_sink));
        event
    } else if let Some(Shape::Object(row)) = event.0.swap_remove("after") {
        row
    } else {
        return Shape::Object(Default::default());
    };
    row.0.insert(OPERATION.to_owned(), Shape::Declared(Scalar::Text));
    row.0.insert(TIME.to_owned(), Shape::Declared(Scalar::Long));
    Shape::Object(row)
}

/// Gives an event that is already flat the fields of [`flat_record`].
pub(super) fn reordered_datum<'a>(
    event: Datum<'a>,
    names: &'a Names,
    is_for_sink: bool,
) -> Result<Datum<'a>, String> {
    let Datum::Record(own, values) = event else { return Ok(event) };
    let field = |name| own.iter().position(|known| known == name).map_or(&Datum::Null, |at| &values[at]);
    let operation = flat_operation(MARKERS.map(field).map(Field::of_datum))?;
    let added = [Datum::Text(operation.into()), field(TIME).clone()];
    let row = own.iter().zip(values).filter(|(name, _)| is_in_row(name, is_for_sink));
    Ok(Datum::Record(names, row.map(|(_, value)| value).chain(added).collect()))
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

pub(super) fn flat_json(
    event: &[u8],
    is_strict: bool,
    is_for_sink: bool,
    rejects_added_fields: bool,
) -> Result<Vec<u8>, String> {
    let (all, count) = members(event, JSON_FIELDS).ok_or(NO_EVENT)?;
    let [own_operation, deleted, time, envelope @ ..] = all;
    let [operation, before, after, source, ..] = envelope;
    let markers = [own_operation, deleted].map(Field::of_json);
    if is_flat(markers) {
        let operation = format!("\"{}\"", flat_operation(markers)?);
        return Ok(json_event(&json_row(event, is_for_sink).ok_or(NO_EVENT)?, operation.as_bytes(), time));
    }
    if after.or(before).or(source).is_none() && Field::of_json(operation) != Field::Other(Some(TRUNCATE)) {
        return Err(NO_EVENT.to_owned());
    }
    if rejects_added_fields && envelope.iter().flatten().count() < count {
        check_json_names(event)?;
    }
    let uses_before = uses_before([operation, before, after].map(Field::of_json), is_strict)?;
    let fields: &[u8] = match if uses_before { before } else { after } {
        None | Some(b"null") => b"",
        Some([b'{', fields @ .., b'}']) => fields.trim_ascii(),
        Some(_) => return Err(NO_EVENT.to_owned()),
    };
    let time = source.and_then(|source| members(source, ["ts_ms"])?.0[0]);
    Ok(json_event(fields, operation.ok_or(NO_EVENT)?, time))
}

/// Returns the row of an event that is already flat, without braces.
fn json_row(event: &[u8], is_for_sink: bool) -> Option<Vec<u8>> {
    let mut json = Json::new(event);
    let mut fields = Vec::new();
    let mut more = json.open_object()?;
    while more {
        let start = json.position();
        let name = json.name().ok()?;
        let _ = json.value().ok()?;
        if name.resolve().ok().is_none_or(|name| is_in_row(&name, is_for_sink)) {
            fields.push(event[start..json.position()].trim_ascii());
        }
        more = json.more_fields().ok()?;
    }
    Some(fields.join(&b','))
}

fn json_event(fields: &[u8], operation: &[u8], time: Option<&[u8]>) -> Vec<u8> {
    let comma: &[u8] = if fields.is_empty() { b"" } else { b"," };
    let [first, second] = ADDED_FIELDS.map(str::as_bytes);
    let time = time.unwrap_or(b"null");
    [b"{", fields, comma, b"\"", first, b"\":", operation, b",\"", second, b"\":", time, b"}"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_path_notices_every_other_format() {
        for (name, paths) in OTHER_FORMATS {
            let keys = Vec::from_iter(paths.iter().filter_map(|path| path.split('.').next()));
            let is_noticed = EVENT_KEYS.iter().any(|set| set.iter().all(|key| keys.contains(key)));
            assert!(is_noticed || keys.contains(&"payload"), "{name}");
        }
    }
}
