//! Converts the rows of an earlier export to a wider inferred schema, without changing a value.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, RecordBatch, StructArray, new_null_array};
use arrow_cast::{CastOptions, cast, cast_with_options};
use arrow_schema::{DataType, Field, Fields, Schema};

use super::properties::Inference;
use crate::Projection;
use crate::typed::{Objects, Shape, output_names, output_type};

/// The columns of a new export, which earlier ones must match.
pub(super) struct Target<'a> {
    pub(super) inference: &'a Inference,
    pub(super) projection: &'a Projection,
}

impl Target<'_> {
    /// Converts a batch whose columns were inferred as `from`. If both exports select the same columns, it also gets
    /// those that it lacks, filled with nulls.
    ///
    /// # Errors
    /// The name of a column whose values the new type cannot hold as they are.
    pub(super) fn widen(&self, batch: &RecordBatch, from: &Inference) -> Result<RecordBatch, String> {
        let (old, new) = (&from.inferred.fields, &self.inference.inferred.fields);
        let new_fields = new.fields(&DataType::Utf8);
        let (old_names, new_names) = (output_names(&old.fields(&DataType::Utf8)), output_names(&new_fields));
        let mut columns: Vec<(Field, ArrayRef)> = Vec::new();
        for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let key = |inference: &Inference| inference.inferred.key.0.get(field.name()).cloned();
            if let (Some(from), Some(to), Ok(new)) =
                (key(from), key(self.inference), self.projection.schema().field_with_name(field.name()))
            {
                columns.push((new.clone(), widen(array, &from, &to, new.data_type()).ok_or("key")?));
                continue;
            }
            let index = old_names.iter().position(|name| name == field.name());
            let Some((name, from)) = index.and_then(|index| old.0.get_index(index)) else {
                columns.push((field.as_ref().clone(), array.clone()));
                continue;
            };
            let widened = new.0.get_full(name).and_then(|(index, _, to)| {
                let array = widen(array, from, to, &output_type(new_fields[index].data_type()))?;
                Some((Field::new(&new_names[index], array.data_type().clone(), true), array))
            });
            columns.push(widened.ok_or_else(|| field.name().clone())?);
        }
        if from.columns == self.inference.columns {
            let schema = self.projection.schema();
            for field in schema.fields() {
                if !columns.iter().any(|(known, _)| known.name() == field.name()) {
                    columns
                        .push((field.as_ref().clone(), new_null_array(field.data_type(), batch.num_rows())));
                }
            }
            columns.sort_by_cached_key(|(field, _)| schema.index_of(field.name()).unwrap_or(usize::MAX));
        }
        let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.into_iter().unzip();
        RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(|error| error.to_string())
    }
}

/// Converts values of the shape `from` to the shape `to`, whose type is `data_type`; `None` if a value would change.
fn widen(array: &ArrayRef, from: &Shape, to: &Shape, data_type: &DataType) -> Option<ArrayRef> {
    match (from, to, data_type) {
        (Shape::Null, _, _) => Some(new_null_array(data_type, array.len())),
        (Shape::List(from), Shape::List(to), DataType::List(item)) => {
            let (_, offsets, values, nulls) = array.as_list_opt::<i32>()?.clone().into_parts();
            let values = widen(&values, from, to, item.data_type())?;
            Some(Arc::new(ListArray::try_new(item.clone(), offsets, values, nulls).ok()?))
        }
        (Shape::Object(from), Shape::Object(to), DataType::Struct(fields)) => {
            widen_struct(array, from, to, fields)
        }
        _ if array.data_type() == data_type => Some(array.clone()),
        (Shape::Map(from), Shape::Map(to), DataType::Map(field, _)) => {
            let (maps, DataType::Struct(pair)) = (array.as_map_opt()?, field.data_type()) else {
                return None;
            };
            let columns = vec![maps.keys().clone(), widen(maps.values(), from, to, pair[1].data_type())?];
            let entries = StructArray::try_new(pair.clone(), columns, None).ok()?;
            Some(Arc::new(
                MapArray::try_new(
                    field.clone(),
                    maps.offsets().clone(),
                    entries,
                    maps.nulls().cloned(),
                    false,
                )
                .ok()?,
            ))
        }
        (Shape::Declared(_) | Shape::Number(_), Shape::Declared(_), _) => {
            cast_with_options(array, data_type, &CastOptions { safe: false, ..CastOptions::default() }).ok()
        }
        // The shape is only a `double` or a `decimal` if that type holds all digits of the earlier numbers.
        (Shape::Number(_), Shape::Number(_), DataType::Float64 | DataType::Decimal128(..)) => {
            // Through text, because a direct cast can change the last digits.
            let text = cast(array, &DataType::Utf8).ok()?;
            cast_with_options(&text, data_type, &CastOptions { safe: false, ..CastOptions::default() }).ok()
        }
        _ => None,
    }
}

fn widen_struct(array: &ArrayRef, from: &Objects, to: &Objects, fields: &Fields) -> Option<ArrayRef> {
    if from.0.keys().any(|name| !to.0.contains_key(name)) {
        return None;
    }
    let child = |((name, to), field): ((&String, &Shape), &Arc<Field>)| match from.0.get_full(name) {
        Some((index, _, from)) => {
            widen(array.as_struct_opt()?.columns().get(index)?, from, to, field.data_type())
        }
        None => Some(new_null_array(field.data_type(), array.len())),
    };
    let children = to.0.iter().zip(fields).map(child).collect::<Option<_>>()?;
    Some(Arc::new(StructArray::try_new(fields.clone(), children, array.nulls().cloned()).ok()?))
}
