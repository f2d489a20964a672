//! Which column each field of a writer fills. This is worked out once, so that decoding looks up no names.

use std::collections::HashMap;

use arrow_schema::{DataType, Field, Fields};

use super::conversion::{Constant, Conversion, added_bytes};
use super::debezium::Evidence;
use super::model::{FIELD_BYTES, Kind, Model, Record, Type};
use super::options::Part;
use super::writer::Writer;
use crate::values::datum::Datum;

/// How a value reaches its column.
pub(crate) enum Route {
    /// As one value, which the column may convert. It has the name of the field, for warnings.
    Whole(String),
    /// A record or a union, into a struct.
    Record(RecordRoute),
    List(Box<Route>),
    Map(Box<Route>),
}

/// How the fields of a record reach the columns of a row or a struct.
pub(crate) struct RecordRoute {
    /// For each field, the index of its column, if it has one.
    pub(crate) fields: Vec<Option<(usize, Route)>>,
    /// The other columns, and their values.
    pub(crate) others: Vec<(usize, Route, Filler)>,
    /// What the names and defaults of its [`Conversion`] count towards the limit.
    pub(crate) added_bytes: usize,
}

/// The value of a column that a version has no field for.
pub(crate) enum Filler {
    /// A default whose JSON needs no parsing for each row.
    Parsed(Datum<'static>),
    Constant(Constant),
}

impl Filler {
    fn new(default: &Constant, column: &DataType) -> Filler {
        let parsed = match (default, column) {
            (Constant::Json(text), DataType::Boolean) => text.parse().ok().map(Datum::Boolean),
            (Constant::Json(text), DataType::Int32 | DataType::Int64) => {
                text.parse().ok().map(Datum::Integer)
            }
            (Constant::Json(text), DataType::Float64) => text.parse().ok().map(Datum::Double),
            _ => None,
        };
        parsed.map_or_else(|| Filler::Constant(default.clone()), Filler::Parsed)
    }
}

impl RecordRoute {
    /// Returns the route of a writer's rows; `None` if they must be rearranged first. That applies to change events,
    /// and to versions in which a field has gained or lost a union, or has become repeated.
    pub(super) fn of_rows(writer: &Writer, conversion: &Conversion, columns: &Fields) -> Option<RecordRoute> {
        let is_event = writer.output.flattens || writer.evidence == Evidence::Flat;
        // A wrapped value may be a tombstone, which a wrapped key never is.
        let is_wrapped_value = writer.is_rearranged() && writer.output.part == Part::Value;
        if !writer.has_identities() || is_event || is_wrapped_value {
            return None;
        }
        RecordRoute::new(&writer.model, writer.model.fields(&writer.row)?, conversion, columns)
    }

    /// Estimates its memory, in units of one field.
    pub(super) fn size(&self) -> usize {
        let inner: usize = self.fields.iter().flatten().map(|(_, route)| route.size()).sum();
        self.fields.len() + self.others.len() + self.added_bytes / FIELD_BYTES + inner
    }

    fn new(model: &Model, record: &Record, conversion: &Conversion, columns: &Fields) -> Option<RecordRoute> {
        let (names, conversions, defaults, added_bytes) = match conversion {
            Conversion::Unchanged => (&record.names, &[][..], &[][..], 0),
            Conversion::Record { names, fields, defaults } => {
                (names, &fields[..], &defaults[..], added_bytes(names, defaults))
            }
            _ => return None,
        };
        let sources: HashMap<_, _> = names.iter().zip(0..).collect();
        let mut fields = Vec::from_iter(record.types.iter().map(|_| None));
        let mut others = Vec::new();
        for (index, column) in columns.iter().enumerate() {
            let name = column.name();
            match sources.get(name).copied() {
                Some(at) if at < fields.len() => {
                    let conversion = conversions.get(at).unwrap_or(&Conversion::Unchanged);
                    let route = Route::new(model, &record.types[at], conversion, column, name)?;
                    if fields[at].replace((index, route)).is_some() {
                        return None;
                    }
                }
                at => {
                    let default =
                        at.and_then(|at| defaults.get(at - fields.len())).unwrap_or(&Constant::Null);
                    others.push((
                        index,
                        Route::Whole(name.clone()),
                        Filler::new(default, column.data_type()),
                    ));
                }
            }
        }
        Some(RecordRoute { fields, others, added_bytes })
    }
}

impl Route {
    fn size(&self) -> usize {
        match self {
            Route::Whole(name) => name.len() / FIELD_BYTES,
            Route::Record(record) => record.size(),
            Route::List(inner) | Route::Map(inner) => 1 + inner.size(),
        }
    }

    /// `name` is that of the field that has the value, or the list or map around it.
    fn new(model: &Model, ty: &Type, conversion: &Conversion, column: &Field, name: &str) -> Option<Route> {
        let ty = ty.required();
        let inner = |ty: &Type, column: &Field| match conversion {
            Conversion::Unchanged => Route::new(model, ty, conversion, column, name).map(Box::new),
            Conversion::Items(conversion) => Route::new(model, ty, conversion, column, name).map(Box::new),
            _ => None,
        };
        match (column.data_type(), &ty.kind) {
            (DataType::Struct(columns), _) if let Some(record) = model.fields(ty) => {
                RecordRoute::new(model, record, conversion, columns).map(Route::Record)
            }
            (DataType::List(column), Kind::List(item)) if ty.logical.is_none() => {
                inner(item, column).map(Route::List)
            }
            (DataType::Map(entries, _), _)
                if let (Some([_, value]), DataType::Struct(pair)) = (model.pair(ty), entries.data_type()) =>
            {
                inner(value, pair.last()?).map(Route::Map)
            }
            _ => matches!(conversion, Conversion::Unchanged).then(|| Route::Whole(name.to_owned())),
        }
    }
}
