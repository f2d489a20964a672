//! The columns that inference decodes on its way, and how they become those of the final schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, StructArray, new_null_array};
use arrow_schema::{DataType, Field, Fields};

use super::fields::row_state::width;
use super::names::{ALL_FIELDS, column_of_field};
use super::options::TableOptions;
use super::projection::{Column, Projection, Slot, optional_column};
use super::requested_types::cast_column;
use crate::formats::options::Part;
use crate::types::shape::Objects;

/// The columns that a reader will probably ask for. Their names may be unknown so far, and their case is ignored.
#[derive(Debug)]
pub(crate) struct Selection {
    /// In lower case; `None` for all fields.
    names: Option<BTreeSet<String>>,
    /// The columns that do not come from the value.
    pub(crate) records: Vec<(Slot, Field)>,
}

impl Selection {
    /// Selects the columns with these names, or else those of `table`. `None` if inference cannot decode them.
    pub(crate) fn new(table: &TableOptions, names: Option<&[String]>) -> Option<Selection> {
        let defaults = Column::ALL.into_iter().filter(|column| *column != Column::Value);
        let names: BTreeSet<String> = match names.or(table.columns.as_deref()) {
            Some(names) => names.iter().map(|name| name.to_lowercase()).collect(),
            None => defaults.map(Column::prefixed_name).chain([ALL_FIELDS]).map(str::to_owned).collect(),
        };
        let records = Vec::from_iter(names.iter().filter_map(|name| optional_column(name)));
        let needs_decoder = table.decoding.key.is_some()
            && names.iter().any(|name| table.part_of(name) == Some(Part::Key))
            || records.iter().any(|(slot, _)| matches!(slot, Slot::SchemaId | Slot::Type));
        let names = (!names.contains(ALL_FIELDS)).then_some(names);
        (table.infers(Part::Value) && !needs_decoder).then_some(Selection { names, records })
    }

    fn has_field(&self, field: &str) -> bool {
        let Some(names) = &self.names else { return true };
        let column = column_of_field(field).to_lowercase();
        names.iter().any(|name| {
            name.strip_prefix(&column).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    }

    /// Returns the selected fields, with the types that `shapes` has so far.
    pub(crate) fn fields(&self, shapes: &Objects) -> Fields {
        shapes.fields(&DataType::Null).iter().filter(|field| self.has_field(field.name())).cloned().collect()
    }
}

/// Valid rows that inference has decoded with the types that it knew at the time.
#[derive(Clone, Debug)]
pub(crate) struct EarlyRows {
    pub(crate) selection: Arc<Selection>,
    pub(crate) rows: usize,
    /// The columns of [`Selection::records`].
    pub(crate) records: Vec<ArrayRef>,
    /// All selected fields that these rows have.
    pub(crate) fields: Fields,
    pub(crate) columns: Vec<ArrayRef>,
}

impl EarlyRows {
    pub(crate) fn bytes(&self) -> usize {
        self.records.iter().chain(&self.columns).map(Array::get_array_memory_size).sum()
    }

    /// Returns whether [`EarlyRows::to_batch`] gives what a decoder with this projection would.
    pub(crate) fn fit(&self, projection: &Projection) -> bool {
        let fits_limit = projection.typed(Part::Value).is_none_or(|typed| {
            self.rows * typed.fields.iter().map(width).sum::<usize>() <= typed.decoding.limit.columns()
        });
        let empty = |columns: &[ArrayRef]| columns.iter().map(|column| column.slice(0, 0)).collect();
        let sample = EarlyRows {
            rows: 0,
            records: empty(&self.records),
            columns: empty(&self.columns),
            ..self.clone()
        };
        fits_limit && projection.typed(Part::Key).is_none() && sample.to_batch(projection).is_some()
    }

    /// Returns the rows with the columns of `projection`; `None` if one is missing, or its type has widened.
    pub(crate) fn to_batch(&self, projection: &Projection) -> Option<RecordBatch> {
        let column = |(slot, field): (&Slot, &Arc<Field>)| match slot {
            Slot::Field(Part::Value, index, nested) => {
                let whole = &projection.typed(Part::Value)?.fields[*index];
                let is_known = self.selection.has_field(whole.name());
                let column = is_known.then(|| completed(&self.fields, &self.columns, whole, self.rows))??;
                let column = nested.iter().fold(&column, |column, index| column.as_struct().column(*index));
                cast_column(column.clone(), field.data_type()).ok()
            }
            Slot::Error(Part::Value) | Slot::Raw(Part::Value) => {
                Some(new_null_array(field.data_type(), self.rows))
            }
            other => {
                let index = self.selection.records.iter().position(|(slot, _)| slot == other)?;
                cast_column(self.records[index].clone(), field.data_type()).ok()
            }
        };
        let columns =
            projection.slots().iter().zip(projection.schema().fields()).map(column).collect::<Option<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        RecordBatch::try_new_with_options(projection.schema().clone(), columns, &options).ok()
    }
}

/// Returns the column of `wanted` among these, with nulls for the fields that had no values.
fn completed(fields: &Fields, columns: &[ArrayRef], wanted: &Field, rows: usize) -> Option<ArrayRef> {
    let Some((index, field)) = fields.find(wanted.name()).filter(|(_, field)| !field.data_type().is_null())
    else {
        return Some(new_null_array(wanted.data_type(), rows));
    };
    match (field.data_type(), wanted.data_type()) {
        _ if **field == *wanted => Some(columns[index].clone()),
        (DataType::Struct(own), DataType::Struct(all)) => {
            let structs = columns[index].as_struct();
            let inner = all
                .iter()
                .map(|field| completed(own, structs.columns(), field, rows))
                .collect::<Option<_>>()?;
            Some(Arc::new(StructArray::try_new(all.clone(), inner, structs.nulls().cloned()).ok()?))
        }
        _ => None,
    }
}
