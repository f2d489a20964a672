//! Flattens Debezium's change events: the row after the change, or before a deletion, followed by the operation and its
//! time. These two have the names that Debezium's `ExtractNewRecordState` gives them.

use std::sync::Arc;

use super::connect::members;
use super::model::{Identity, Kind, Model, Record};
use super::{Datum, Names, Scalar};
use crate::typed::shape::Shape;

const OPERATION: &str = "__op";
const TIME: &str = "__source_ts_ms";
pub(super) const NO_EVENT: &str =
    "not a Debezium change event: expected `op`, and a row in `before` or `after`";

/// Returns the flat fields; `None` if the schema is not that of change events.
pub(super) fn flat_record(model: &Model) -> Option<Record> {
    let event = model.record(&model.root)?;
    let field = |name| event.names.iter().position(|known| known == name);
    let row = |name| model.record(&event.types[field(name)?]);
    let (before, mut flat) = (field("op").and(row("before"))?, row("after")?.clone());
    let is_same = before.names == flat.names;
    Arc::make_mut(&mut flat.names).extend([OPERATION, TIME].map(String::from));
    flat.types.extend([Kind::Text.into(), Kind::Long.into()]);
    flat.identities.extend([OPERATION, TIME].map(Identity::of));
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

pub(super) fn flat_datum<'a>(mut event: Datum<'a>, names: &'a Names) -> Datum<'a> {
    let mut row = match (event.take("after"), event.take("before")) {
        (Datum::Record(_, row), _) | (_, Datum::Record(_, row)) => row.into_vec(),
        _ => Vec::new(),
    };
    row.resize(names.len() - 2, Datum::Null);
    row.extend([event.take("op"), event.take("source").take("ts_ms")]);
    Datum::Record(names, row.into())
}

pub(super) fn flat_json(event: &[u8]) -> Option<Vec<u8>> {
    let ([after, before, operation, source], _) = members(event, ["after", "before", "op", "source"])?;
    after.or(before).or(source)?;
    let row = [after, before].into_iter().flatten().find(|row| *row != b"null").unwrap_or(b"{}");
    let fields = row.strip_prefix(b"{")?.strip_suffix(b"}")?.trim_ascii();
    let time = source.and_then(|source| members(source, ["ts_ms"])?.0[0]).unwrap_or(b"null");
    let comma: &[u8] = if fields.is_empty() { b"" } else { b"," };
    Some(
        [
            b"{",
            fields,
            comma,
            b"\"",
            OPERATION.as_bytes(),
            b"\":",
            operation?,
            b",\"",
            TIME.as_bytes(),
            b"\":",
            time,
            b"}",
        ]
        .concat(),
    )
}
