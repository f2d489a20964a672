//! Derives an Avro schema from columns.
//!
//! To be compatible with the subject's latest version, the schema keeps its record names, and its types where they
//! hold the values. A new field is nullable with the default null.

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, StructArray};
use arrow_schema::{DataType, Field, TimeUnit};
use headwater_error::{Explain, Explanation};
use headwater_schema::avro::{Definition, Kind, Schema, Type};
use serde_json::{Value, json};

use super::encode::{encoder, plain};
use crate::formats::avro::logical as avro_logical;
use crate::formats::logical::Logical;
use crate::send::bytes::{is_bytes, is_text};
use crate::send::input::is_uuid;

/// Returns the schema for a column, as the version that follows `latest`. The error says why there is none.
pub(super) fn schema(array: &ArrayRef, latest: Option<&Schema>) -> Result<Schema, Explanation> {
    let mut json = type_of(array, "headwater", latest.map(|schema| (schema, &schema.root)))?;
    if let Some(latest) = latest.filter(|latest| matches!(latest.root.kind, Kind::Named(_)))
        && let Some(namespace) = json.get_mut("namespace")
    {
        *namespace = latest.type_name(&latest.root).rsplit_once('.').unwrap_or_default().0.into();
    }
    Schema::parse(&json.to_string(), &[]).map_err(|error| error.explain())
}

/// The type that the latest version has at the same position.
type Earlier<'a> = Option<(&'a Schema, &'a Type)>;

/// Returns the type of the values that are not null. `path` is the namespace of a named type, which makes it unique.
fn type_of(array: &ArrayRef, path: &str, earlier: Earlier<'_>) -> Result<Value, Explanation> {
    use DataType as T;
    let array = &plain(array)?;
    if let Some(reused) = earlier.and_then(|(schema, ty)| reusable_type(schema, ty, array, path)) {
        return Ok(reused);
    }
    if let Some(expected) = earlier.and_then(|(schema, ty)| lost_meaning(schema, ty, array.data_type())) {
        return Err(format!("the registered field holds {expected}")
            .with_hint("cast the column, or register a new version"));
    }
    let items = earlier.and_then(|(schema, ty)| match &ty.kind {
        Kind::Array(item) | Kind::Map(item) => Some((schema, &**item)),
        _ => None,
    });
    Ok(match array.data_type() {
        T::Null => "null".into(),
        T::Boolean => "boolean".into(),
        T::Int8 | T::Int16 | T::Int32 | T::UInt8 | T::UInt16 => "int".into(),
        T::Int64 | T::UInt32 | T::UInt64 => "long".into(),
        T::Float16 | T::Float32 => "float".into(),
        T::Float64 => "double".into(),
        T::Decimal256(precision, scale) if (0..=*precision as i8).contains(scale) => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        T::Date32 | T::Date64 => json!({"type": "int", "logicalType": "date"}),
        T::Time32(_) | T::Time64(_) => json!({"type": "long", "logicalType": "time-micros"}),
        T::Timestamp(unit, zone) => {
            let unit = match unit {
                TimeUnit::Second | TimeUnit::Millisecond => "millis",
                TimeUnit::Microsecond => "micros",
                TimeUnit::Nanosecond => "nanos",
            };
            let local = if zone.is_none() { "local-" } else { "" };
            json!({"type": "long", "logicalType": format!("{local}timestamp-{unit}")})
        }
        T::List(item) => {
            json!({"type": "array", "items": nullable(item, array.as_list::<i32>().values(), path, items)?})
        }
        T::Map(..) if is_text(array.as_map().key_type()) => {
            let maps = array.as_map();
            json!({"type": "map", "values": nullable(&maps.entries().fields()[1], maps.values(), path, items)?})
        }
        T::Struct(_) => record(array.as_struct(), path, earlier)?,
        text if is_text(text) => "string".into(),
        bytes if is_bytes(bytes) => "bytes".into(),
        other => return Err(format!("Avro has no type for {other}").with_hint("cast the column")),
    })
}

/// Returns the earlier type if it has no nested fields and can hold all values. A time type is always reused: the
/// registry would accept another unit, but other readers would then misread the records of one of the two versions.
fn reusable_type(schema: &Schema, ty: &Type, array: &ArrayRef, path: &str) -> Option<Value> {
    let name = simple_name(schema, ty);
    let mut json = match ty.kind {
        Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Null => return None,
        Kind::Named(index) => match &schema.named[index].definition {
            Definition::Record(_) => return None,
            Definition::Enum { symbols, .. } => {
                json!({"type": "enum", "namespace": path, "name": name, "symbols": symbols})
            }
            Definition::Fixed(size) => {
                json!({"type": "fixed", "namespace": path, "name": name, "size": size})
            }
        },
        _ => json!({"type": name}),
    };
    json.as_object_mut()?.extend(schema.properties(ty).clone());
    let write = encoder(schema, ty, array, usize::MAX).ok()?;
    let nulls = array.logical_nulls();
    let mut out = Vec::new();
    let fits = |row| {
        out.clear();
        nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) || write(row, &mut out).is_ok()
    };
    (array.data_type().is_temporal() || (0..array.len()).all(fits)).then_some(json)
}

/// Describes an earlier type that is not reused, if a column would give its stored numbers another meaning. The
/// registry ignores logical types and would accept that version, but no type would hold the old and the new values.
fn lost_meaning(schema: &Schema, ty: &Type, column: &DataType) -> Option<&'static str> {
    match avro_logical(schema, ty) {
        Some(Logical::Decimal { .. }) if !column.is_decimal() => Some("decimals"),
        _ if !matches!(ty.kind, Kind::Int | Kind::Long) => None,
        Some(Logical::Date) => Some("dates"),
        Some(Logical::Time(_)) => Some("times of day"),
        Some(Logical::Timestamp(_, true)) => Some("timestamps with a time zone"),
        Some(Logical::Timestamp(_, false)) => Some("timestamps without a time zone"),
        _ => column.is_temporal().then_some("integers"),
    }
}

fn simple_name<'a>(schema: &'a Schema, ty: &Type) -> &'a str {
    schema.type_name(ty).rsplit('.').next().unwrap_or_default()
}

/// Returns the type of a field or an element, as a union with null if it needs one.
fn nullable(field: &Field, array: &ArrayRef, path: &str, earlier: Earlier<'_>) -> Result<Value, Explanation> {
    let (is_nullable, earlier) = match earlier {
        None => (field.is_nullable(), None),
        Some((schema, Type { kind: Kind::Union(branches), .. })) => {
            (true, branches.iter().find(|branch| branch.kind != Kind::Null).map(|branch| (schema, branch)))
        }
        Some((_, ty)) => {
            (ty.kind == Kind::Null || field.is_nullable() && array.logical_null_count() > 0, earlier)
        }
    };
    let mut ty = type_of(array, path, earlier)?;
    if ty == "string" && is_uuid(field) {
        ty = json!({"type": "string", "logicalType": "uuid"});
    }
    Ok(if is_nullable && ty != "null" { json!(["null", ty]) } else { ty })
}

fn record(array: &StructArray, path: &str, earlier: Earlier<'_>) -> Result<Value, Explanation> {
    let earlier = earlier.and_then(|(schema, ty)| match ty.kind {
        Kind::Named(index) if let Definition::Record(fields) = &schema.named[index].definition => {
            Some((schema, simple_name(schema, ty), fields))
        }
        _ => None,
    });
    let mut fields = Vec::new();
    for (field, column) in array.fields().iter().zip(array.columns()) {
        let name = field.name();
        if !name.starts_with(|first: char| !first.is_ascii_digit())
            || name.contains(|char: char| !char.is_ascii_alphanumeric() && char != '_')
        {
            return Err(format!(
                "rename `{name}`: an Avro name has only letters, digits and `_`, and no digit first"
            )
            .into());
        }
        let old_field = earlier
            .and_then(|(schema, _, fields)| Some((schema, fields.iter().find(|old| old.name == *name)?)));
        let is_new = earlier.is_some() && old_field.is_none();
        let field = Field::clone(field).with_nullable(field.is_nullable() || is_new);
        let ty = nullable(
            &field,
            column,
            &format!("{path}.{name}"),
            old_field.map(|(schema, old)| (schema, &old.ty)),
        )
        .map_err(|reason| reason.context(&format!("`{name}`")))?;
        let mut json = json!({"name": name, "type": ty});
        if let Some(default) = old_field.and_then(|(_, old)| old.default.clone()).filter(|old| !old.is_null())
        {
            // A default has the type of a union's first branch.
            if let Some(branches) = json["type"].as_array_mut() {
                branches.reverse();
            }
            json["default"] = default;
        } else if ty.is_array() || ty == "null" {
            json["default"] = Value::Null;
        }
        if let Some((_, old)) = old_field.filter(|(_, old)| !old.aliases.is_empty()) {
            json["aliases"] = json!(old.aliases);
        }
        fields.push(json);
    }
    let name = earlier.map_or("Row", |(_, name, _)| name);
    Ok(json!({"type": "record", "namespace": path, "name": name, "fields": fields}))
}
