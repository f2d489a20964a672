//! The PostgreSQL types of the fields that sinks get.

use std::collections::BTreeSet;
use std::iter::repeat;

use super::conversion::Conversion;
use super::debezium::ADDED_FIELDS;
use super::logical::Logical;
use super::model::{Kind, Model, Type};
use super::options::Part;
use super::writer::Writer;
use crate::values::scalar::Scalar;

/// A field of a converted record.
pub(super) struct SqlField<'a> {
    pub(super) column: &'a str,
    /// Its name in the writer's schema; `None` if the conversion adds it.
    pub(super) written_as: Option<&'a str>,
    /// `None` for the type null.
    pub(super) sql_type: Option<String>,
}

/// Describes the fields that a sink gets for a writer's records.
pub(super) fn declared_fields<'a>(writer: &'a Writer, conversion: &'a Conversion) -> Vec<SqlField<'a>> {
    let model = &writer.model;
    if writer.output.part == Part::Key {
        let inner = if let Conversion::Record { fields, .. } = conversion { &fields[0] } else { conversion };
        let single =
            || vec![SqlField { column: "", written_as: None, sql_type: sql_type(model, &model.root, inner) }];
        return sql_fields(model, &model.root, inner).unwrap_or_else(single);
    }
    let mut fields = sql_fields(model, &writer.row, conversion).unwrap_or_default();
    fields.retain(|field| !(writer.output.flattens && ADDED_FIELDS.contains(&field.column)));
    fields
}

/// Returns the fields that values of this type have after their conversion; `None` if they are not records.
fn sql_fields<'a>(model: &'a Model, ty: &'a Type, conversion: &'a Conversion) -> Option<Vec<SqlField<'a>>> {
    let record = model.fields(ty);
    let (columns, conversions, defaults) = match conversion {
        Conversion::Wrap(names, inner) => {
            let sql_type = sql_type(model, ty, inner);
            return Some(vec![SqlField { column: names.first()?, written_as: None, sql_type }]);
        }
        Conversion::Unwrap(conversions) => {
            let branches = record?.types.iter().zip(conversions);
            let fields: Option<Vec<_>> =
                branches.map(|(ty, conversion)| sql_fields(model, ty, conversion)).collect();
            return Some(fields?.into_iter().flatten().collect());
        }
        Conversion::Record { names, fields, defaults } => (names, &fields[..], &defaults[..]),
        _ => (&record?.names, &[][..], &[][..]),
    };
    let own = record?
        .names
        .iter()
        .zip(&record?.types)
        .zip(conversions.iter().chain(repeat(&Conversion::Unchanged)));
    let own = own.map(|((name, ty), conversion)| (Some(name.as_str()), sql_type(model, ty, conversion)));
    let added = defaults.iter().map(|default| (None, default.sql_type()));
    let fields = columns.iter().zip(own.chain(added));
    Some(fields.map(|(column, (written_as, sql_type))| SqlField { column, written_as, sql_type }).collect())
}

/// Returns the type of a value after its conversion; `None` for the type null.
pub(super) fn sql_type(model: &Model, ty: &Type, conversion: &Conversion) -> Option<String> {
    Some(match (conversion, &ty.required().kind) {
        (Conversion::Wrap(..), _) => "jsonb".to_owned(),
        (Conversion::Repeat(inner), _) => array_of(sql_type(model, ty, inner)),
        (Conversion::Items(inner), Kind::List(item)) => array_of(sql_type(model, item, inner)),
        (Conversion::Unwrap(conversions), Kind::Union(_, branches)) => {
            let branches = branches.types.iter().zip(conversions);
            let types: BTreeSet<_> =
                branches.filter_map(|(ty, conversion)| sql_type(model, ty, conversion)).collect();
            match Vec::from_iter(types.iter().map(String::as_str))[..] {
                [common] | ["bigint", common @ "float8"] => common.to_owned(),
                _ => "text".to_owned(),
            }
        }
        _ => written_type(model, ty)?,
    })
}

fn array_of(item: Option<String>) -> String {
    match item {
        Some(item) if item != "jsonb" && !item.ends_with(']') => item + "[]",
        _ => "jsonb".to_owned(),
    }
}

fn written_type(model: &Model, ty: &Type) -> Option<String> {
    let name = match (ty.logical, &ty.kind) {
        (Some(Logical::Sql(name)), _) => name,
        (Some(Logical::Decimal { .. } | Logical::VariableDecimal), _) | (_, Kind::UnsignedLong) => "decimal",
        (Some(Logical::Wrapper), _) => {
            let inner = model.record(ty)?.types.first()?;
            return written_type(&Model::default(), inner);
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
        (_, Kind::Optional(_, inner)) => return written_type(model, inner),
        (_, Kind::Boolean) => "boolean",
        (_, Kind::Int | Kind::Long) => "bigint",
        (_, Kind::Float | Kind::Double) => "float8",
        (_, Kind::Text | Kind::Enum(_)) => "text",
        (_, Kind::Bytes | Kind::Fixed(_)) => "bytea",
        (_, Kind::List(item)) if item.logical == Some(Logical::Sql("jsonb")) => "text[]",
        (_, Kind::List(item)) => return Some(array_of(written_type(model, item))),
        _ => "jsonb",
    };
    Some(name.to_owned())
}
