//! The rows that inference decodes for the following scan, and their conversion to the final schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    Array, ArrayRef, BinaryArray, ListArray, MapArray, RecordBatch, RecordBatchOptions, StringArray,
    StructArray, new_null_array,
};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields};
use arrow_select::concat::concat;

use super::fields::row_state::width;
use super::inferred::Inferred;
use super::names::{ALL_FIELDS, column_of_field};
use super::options::TableOptions;
use super::projection::{Column, ColumnSource, Projection, optional_column};
use super::requested_types::cast_column;
use super::schema_rows::SubjectLineage;
use super::{BadRows, TypedValues};
use crate::formats::changes::Action;
use crate::formats::options::Part;
use crate::types::field_index::FieldIndex;
use crate::types::maps::find_maps;
use crate::types::shape::FieldShapes;

/// Rows with wider list elements are decoded again, because only the decoder checks the size of a row against its
/// record.
const ELEMENT_BYTES_MAX: usize = 4 << 10;
/// See [`CachedRows::are_thin`]. A reader needs some microseconds for each column of each batch.
const THIN_COLUMNS_MIN: usize = 64;
const THIN_ROWS_END: usize = 1024;

/// The columns that a reader will probably ask for. Their names may be unknown so far, and their case is ignored.
#[derive(Debug)]
pub(crate) struct Selection {
    /// In lower case; `None` for all fields.
    names: Option<BTreeSet<String>>,
    /// The columns that do not come from the value.
    pub(crate) records: Vec<(ColumnSource, Field)>,
}

impl Selection {
    /// Selects the columns with these names, or else those of `table`. `None` if inference cannot decode them.
    pub(crate) fn new(table: &TableOptions, names: Option<&[String]>) -> Option<Selection> {
        let is_omitted = |column: &Column| table.record.omits_metadata && Column::METADATA.contains(column);
        let defaults =
            Column::ALL.into_iter().filter(|column| *column != Column::Value && !is_omitted(column));
        let names: BTreeSet<String> = match names.or(table.columns.as_deref()) {
            Some(names) => names.iter().map(|name| name.to_lowercase()).collect(),
            None => defaults.map(Column::prefixed_name).chain([ALL_FIELDS]).map(str::to_owned).collect(),
        };
        let records = Vec::from_iter(names.iter().filter_map(|name| optional_column(name)));
        let needs_decoder = table.decoding.key.is_some()
            && names.iter().any(|name| table.part_of(name) == Some(Part::Key))
            || records
                .iter()
                .any(|(source, _)| matches!(source, ColumnSource::SchemaId | ColumnSource::Type));
        let names = (!names.contains(ALL_FIELDS)).then_some(names);
        (table.infers(Part::Value) && !needs_decoder).then_some(Selection { names, records })
    }

    /// Returns the columns of [`Selection::records`], in which these rows get other actions. They must be in order.
    pub(crate) fn with_actions(&self, columns: &[ArrayRef], actions: &[(usize, Action)]) -> Vec<ArrayRef> {
        let changed = |((source, _), column): (&(ColumnSource, Field), &ArrayRef)| -> ArrayRef {
            if *source != ColumnSource::Action || actions.is_empty() {
                return column.clone();
            }
            let mut actions = actions.iter().peekable();
            let names = column.as_string::<i32>().iter().enumerate().map(|(row, name)| {
                actions.next_if(|(own, _)| *own == row).map_or(name, |(_, action)| action.name())
            });
            Arc::new(StringArray::from_iter(names))
        };
        self.records.iter().zip(columns).map(changed).collect()
    }

    fn has_field(&self, field: &str) -> bool {
        let Some(names) = &self.names else { return true };
        let column = column_of_field(field).to_lowercase();
        // `/` follows `.`, so the range has the paths inside the column.
        names.contains(&column) || names.range(format!("{column}.")..format!("{column}/")).next().is_some()
    }

    /// Returns the selected fields, with the types that they would get if inference ended now.
    pub(crate) fn fields(&self, inferred: &Inferred) -> Fields {
        let published = inferred.published.as_ref().map(|[values, _]| &values.fields);
        self.fields_of(&inferred.fields, published.unwrap_or(&FieldShapes::default()))
    }

    pub(super) fn fields_of(&self, shapes: &FieldShapes, published: &FieldShapes) -> Fields {
        let selected = shapes.0.iter().filter(|(name, _)| self.has_field(name));
        let mut selected = FieldShapes(selected.map(|(name, shape)| (name.clone(), shape.clone())).collect());
        find_maps(&mut selected, published);
        selected.fields(&DataType::Null)
    }
}

/// Rows that inference has decoded with the types that it knew at the time.
#[derive(Clone, Debug)]
pub(crate) struct CachedRows {
    pub(crate) selection: Arc<Selection>,
    pub(crate) rows: usize,
    /// The columns of [`Selection::records`].
    pub(crate) records: Vec<ArrayRef>,
    /// All selected fields that these rows have.
    pub(crate) fields: Fields,
    pub(crate) columns: Vec<ArrayRef>,
    /// In order. All other rows are valid.
    pub(crate) malformed: Vec<MalformedRow>,
    /// The lineage from which the rows got their names and defaults, if the records had a schema.
    pub(crate) lineage: Option<SubjectLineage>,
}

/// A bad row whose value is not a JSON object, so that all its fields are null.
#[derive(Clone, Debug)]
pub(crate) struct MalformedRow {
    pub(super) row: usize,
    pub(super) reason: String,
    pub(super) value: Vec<u8>,
}

impl CachedRows {
    pub(crate) fn bytes(&self) -> usize {
        let malformed =
            self.malformed.iter().map(|bad| size_of_val(bad) + bad.reason.len() + bad.value.len());
        self.records.iter().chain(&self.columns).map(Array::get_array_memory_size).chain(malformed).sum()
    }

    /// Returns whether the rows are so few that handling each of their many columns takes longer than copying them.
    pub(crate) fn are_thin(&self) -> bool {
        self.columns.len() >= THIN_COLUMNS_MIN && self.rows < THIN_ROWS_END && self.malformed.is_empty()
    }

    /// Returns whether they have the same columns as `other`.
    pub(crate) fn are_like(&self, other: &CachedRows) -> bool {
        Arc::ptr_eq(&self.selection, &other.selection)
            && self.fields == other.fields
            && self.lineage == other.lineage
    }

    /// Joins thin rows that are alike. There must be some.
    pub(crate) fn concat(all: &[&CachedRows]) -> Result<CachedRows, ArrowError> {
        let joined = |of: fn(&CachedRows) -> &[ArrayRef]| {
            let column = |at: usize| concat(&Vec::from_iter(all.iter().map(|rows| &*of(rows)[at])));
            (0..of(all[0]).len()).map(column).collect::<Result<_, _>>()
        };
        Ok(CachedRows {
            rows: all.iter().map(|rows| rows.rows).sum(),
            records: joined(|rows| &rows.records)?,
            columns: joined(|rows| &rows.columns)?,
            ..all[0].clone()
        })
    }

    /// Yields one item per row: its [`MalformedRow`], or `None` if it is valid.
    fn malformed_by_row(&self) -> impl Iterator<Item = Option<&MalformedRow>> {
        let mut malformed = self.malformed.iter().peekable();
        (0..self.rows).map(move |row| malformed.next_if(|bad| bad.row == row))
    }

    /// Returns whether [`CachedRows::to_batch`] gives what a decoder with this projection would.
    pub(crate) fn fit(&self, projection: &Projection) -> bool {
        let fits_limit = projection.typed(Part::Value).is_none_or(|typed| {
            self.rows * typed.fields.iter().map(width).sum::<usize>() <= typed.decoding.limit.columns()
        });
        let takes_bad_rows =
            |typed: &TypedValues| typed.bad_rows == BadRows::Column && !projection.has_actions();
        if !self.malformed.is_empty() && !projection.typed(Part::Value).is_some_and(takes_bad_rows) {
            return false;
        }
        // Converting zero rows checks the types without doing the work.
        let empty = |columns: &[ArrayRef]| columns.iter().map(|column| column.slice(0, 0)).collect();
        let no_rows = CachedRows {
            rows: 0,
            records: empty(&self.records),
            columns: empty(&self.columns),
            ..self.clone()
        };
        let has_same_lineage = match (self.lineage.as_deref(), projection.typed(Part::Value)) {
            (Some((subject, lineage)), Some(typed)) => {
                typed.lineages.as_ref().and_then(|lineages| lineages.get(subject)) == Some(lineage)
            }
            _ => true,
        };
        fits_limit
            && has_same_lineage
            && projection.typed(Part::Key).is_none()
            && no_rows.to_batch(projection).is_some()
    }

    /// Returns the rows with the columns of `projection`; `None` if one is missing, or its type has widened.
    pub(crate) fn to_batch(&self, projection: &Projection) -> Option<RecordBatch> {
        let limit = projection.typed(Part::Value).map_or(0, |typed| typed.decoding.limit.columns());
        let mut padding = NullPadding { element_bytes_left: limit / 2 };
        let cached = FieldIndex::new(&self.fields);
        let column = |(source, field): (&ColumnSource, &Arc<Field>)| match source {
            ColumnSource::Field(Part::Value, index, nested) => {
                let whole = &projection.typed(Part::Value)?.fields[*index];
                if !self.selection.has_field(whole.name()) {
                    return None;
                }
                let column = padding.field(&cached, &self.columns, whole, self.rows)?;
                let column = nested.iter().fold(&column, |column, index| column.as_struct().column(*index));
                cast_column(column.clone(), field.data_type()).ok()
            }
            ColumnSource::Error(Part::Value) | ColumnSource::Raw(Part::Value)
                if self.malformed.is_empty() =>
            {
                Some(new_null_array(field.data_type(), self.rows))
            }
            ColumnSource::Error(Part::Value) => {
                let reasons = StringArray::from_iter(self.malformed_by_row().map(|bad| Some(&bad?.reason)));
                cast_column(Arc::new(reasons), field.data_type()).ok()
            }
            ColumnSource::Raw(Part::Value) => {
                let values = BinaryArray::from_iter(self.malformed_by_row().map(|bad| Some(&bad?.value)));
                cast_column(Arc::new(values), field.data_type()).ok()
            }
            other => {
                let index = self.selection.records.iter().position(|(source, _)| source == other)?;
                cast_column(self.records[index].clone(), field.data_type()).ok()
            }
        };
        let columns = projection
            .sources()
            .iter()
            .zip(projection.schema().fields())
            .map(column)
            .collect::<Option<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        RecordBatch::try_new_with_options(projection.schema().clone(), columns, &options).ok()
    }
}

/// Extends cached columns to their final types, with nulls for the fields that appeared later.
struct NullPadding {
    /// The memory for the elements of the lists and maps that change.
    element_bytes_left: usize,
}

impl NullPadding {
    /// Returns the column of `wanted` among these, with nulls for the fields that had no values.
    fn field(
        &mut self,
        fields: &FieldIndex<'_>,
        columns: &[ArrayRef],
        wanted: &Field,
        rows: usize,
    ) -> Option<ArrayRef> {
        match fields.find(wanted.name()) {
            Some((index, field)) => self.column(field, &columns[index], wanted),
            None => Some(new_null_array(wanted.data_type(), rows)),
        }
    }

    fn column(&mut self, field: &Field, column: &ArrayRef, wanted: &Field) -> Option<ArrayRef> {
        let rows = column.len();
        let nulls = column.nulls().cloned();
        Some(match (field.data_type(), wanted.data_type()) {
            _ if field == wanted => column.clone(),
            (DataType::Null, data_type) => new_null_array(data_type, rows),
            (DataType::Struct(cached), DataType::Struct(all)) => {
                let cached = FieldIndex::new(cached);
                let inner =
                    all.iter().map(|field| self.field(&cached, column.as_struct().columns(), field, rows));
                Arc::new(StructArray::try_new(all.clone(), inner.collect::<Option<_>>()?, nulls).ok()?)
            }
            // So far there was only `{}`.
            (DataType::Map(..), DataType::Struct(all)) if column.as_map().entries().is_empty() => {
                let inner = all.iter().map(|field| new_null_array(field.data_type(), rows));
                Arc::new(StructArray::try_new(all.clone(), inner.collect(), nulls).ok()?)
            }
            (DataType::List(cached), DataType::List(item)) => {
                let lists = column.as_list::<i32>();
                let elements = self.elements(cached, lists.values(), item)?;
                Arc::new(ListArray::try_new(item.clone(), lists.offsets().clone(), elements, nulls).ok()?)
            }
            (DataType::Map(cached, _), DataType::Map(pair, _)) => {
                let maps = column.as_map();
                let offsets = column.as_map().offsets().clone();
                let entries = self.elements(cached, &(Arc::new(maps.entries().clone()) as ArrayRef), pair)?;
                Arc::new(
                    MapArray::try_new(pair.clone(), offsets, entries.as_struct().clone(), nulls, false)
                        .ok()?,
                )
            }
            _ => return None,
        })
    }

    fn elements(&mut self, field: &Field, elements: &ArrayRef, wanted: &FieldRef) -> Option<ArrayRef> {
        let width = Some(width(wanted)).filter(|width| *width <= ELEMENT_BYTES_MAX)?;
        self.element_bytes_left = self.element_bytes_left.checked_sub(elements.len() * width)?;
        self.column(field, elements, wanted)
    }
}
