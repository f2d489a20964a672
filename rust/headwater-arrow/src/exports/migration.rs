//! Brings exported rows up to date when their schema gets a new version.
//!
//! The topic may no longer have their records. So a [`Migration`] compares the inference before and after the new
//! version, and adds what a scan would now return: defaults, record types, and the list around a Protobuf field that
//! has become repeated. Defaults go through the decoder's own columns, so both have the same conversions.
//!
//! Deliberately absent: other changes of type, which only [widen](super::widening) a column.

use std::iter::repeat_n;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    Array, ArrayRef, BooleanArray, ListArray, MapArray, RecordBatch, StringArray, StructArray,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{DataType, Field, FieldRef, Fields};
use arrow_select::filter::filter;
use arrow_select::zip::zip;
use indexmap::IndexMap;

use super::ExportError;
use super::columns::TableColumns;
use crate::formats::changes::Action;
use crate::formats::conversion::Constant;
use crate::formats::lineage::{Family, Lineage, Node};
use crate::formats::options::Part;
use crate::tables::fields;
use crate::tables::fields::row_state::RowState;
use crate::tables::inferred::Inferred;
use crate::tables::names::{VALUE_ERROR, column_of_field};
use crate::tables::projection::{ACTION, Column, TOMBSTONE, TYPE};
use crate::values::datum::Datum;

/// What new schema versions change in the rows that were decoded before them.
pub struct Migration {
    before: Arc<Inferred>,
    key: Changes,
    value: Changes,
    /// Whether a second record type has appeared, so that rows need their type.
    adds_type: bool,
}

/// The fields of a struct that change, by the name of their column.
type Changes = IndexMap<String, FieldChange>;

struct FieldChange {
    change: Option<Change>,
    /// For each record type that has gained the field, the value of its older rows.
    defaults: Vec<(Family, Constant)>,
    /// A row with a value in one of these columns is another branch of a union, and gets no default.
    branches: Vec<String>,
    field: FieldRef,
}

enum Change {
    Fields(Changes),
    /// Changes the elements of a list, or the values of a map.
    Items(Box<Change>),
    /// Makes a single Protobuf value a list, and then changes its element.
    Repeat(Option<Box<Change>>),
}

/// The same position in the old and the new lineage. JSON has none.
type Nodes<'a> = [Option<&'a Node>; 2];

impl Migration {
    /// Compares an inference with the one that continues it.
    pub fn new(before: &Arc<Inferred>, after: &Inferred) -> Migration {
        let changes = |part| {
            let Some(lineage) = after.lineage(part) else { return Changes::new() };
            let [mut old, new] = [&**before, after]
                .map(|inferred| if part == Part::Key { &inferred.key } else { &inferred.fields }.clone());
            // Another chosen type is not a new version.
            old.choose(&new, false);
            let [old, new] = [old, new].map(|fields| fields.fields(&DataType::Null));
            let names = match part {
                Part::Key => vec![Column::Key.prefixed_name().to_owned()],
                Part::Value => new.iter().map(|field| column_of_field(field.name())).collect(),
            };
            let known = before.lineage(part);
            let families = known.map(Lineage::families).unwrap_or_default();
            compare_fields(&old, &new, names, [known.map(Lineage::root), Some(lineage.root())], &families)
        };
        Migration {
            before: before.clone(),
            key: changes(Part::Key),
            value: changes(Part::Value),
            adds_type: before.record_types.len() == 1 && after.record_types.len() > 1,
        }
    }

    /// Returns whether old rows change in any of these columns.
    pub fn affects(&self, columns: &TableColumns) -> bool {
        columns.0.fields().iter().map(|field| field.name()).any(|name| {
            self.adds_type && name == TYPE || find(&self.key, name).or(find(&self.value, name)).is_some()
        })
    }

    /// Returns the same columns with their new types.
    ///
    /// # Errors
    /// [`ExportError`].
    pub fn columns(&self, columns: &TableColumns) -> Result<TableColumns, ExportError> {
        let rows = self.rows(&RecordBatch::new_empty(columns.0.clone()), &mut Vec::new())?;
        TableColumns::new(Fields::empty()).widen(rows.schema_ref())
    }

    /// Changes rows that have all their stored columns, and adds to `warnings`. Rows that another writer has already
    /// changed stay as they are.
    ///
    /// # Errors
    /// [`ExportError::Incompatible`].
    pub fn rows(&self, rows: &RecordBatch, warnings: &mut Vec<String>) -> Result<RecordBatch, ExportError> {
        let has_value = self.has_value(rows);
        let types = rows.column_by_name(TYPE).and_then(|types| types.as_string_opt::<i32>());
        let lineage = self.before.lineage(Part::Value);
        let is_typed = !self.before.has_untyped;
        let only = lineage.and_then(Lineage::only_family).filter(|_| is_typed);
        let families = Vec::from_iter((0..rows.num_rows()).map(|row| match types {
            Some(types) => lineage?.family_of(types.is_valid(row).then(|| types.value(row))?),
            None => only.filter(|_| has_value[row]),
        }));
        let key_families =
            vec![self.before.lineage(Part::Key).and_then(Lineage::only_family); rows.num_rows()];
        let all = StructArray::from(rows.clone());
        let mut columns = children(&all);
        change_fields(&self.key, &mut columns, &key_families, "", warnings)?;
        change_fields(&self.value, &mut columns, &families, "", warnings)?;
        if types.is_none() && has_value.contains(&true) {
            if self.adds_type && is_typed {
                let names = has_value.iter().map(|has| self.before.record_types.first().filter(|_| *has));
                columns.insert(TYPE.to_owned(), Arc::new(names.collect::<StringArray>()));
            }
            if self.adds_type && !is_typed || only.is_none() && has_defaults(&self.value) {
                warnings.push(format!(
                    "new columns stay null in earlier rows, because the table mixes record types without the column \
                     `{TYPE}`"
                ));
            }
        }
        let marks_tombstones = [TOMBSTONE, ACTION].iter().any(|name| rows.column_by_name(name).is_some());
        let may_hide_values = self.before.has_tombstones && !marks_tombstones && types.is_none();
        if may_hide_values && has_value.contains(&false) && has_defaults(&self.value) {
            warnings.push(format!(
                "earlier rows whose fields are all null get no defaults, because the table lacks the column \
                 `{ACTION}` that tells them from tombstones"
            ));
        }
        Ok(struct_of(columns, &all)?.into())
    }

    /// Returns which rows are neither tombstones nor undecodable.
    fn has_value(&self, rows: &RecordBatch) -> Vec<bool> {
        let names = self.before.fields.0.keys().map(|name| column_of_field(name));
        let fields = Vec::from_iter(names.filter_map(|name| rows.column_by_name(&name)));
        let tombstones = rows.column_by_name(TOMBSTONE).and_then(|column| column.as_boolean_opt());
        let actions = rows.column_by_name(ACTION).and_then(|column| column.as_string_opt::<i32>());
        let errors = rows.column_by_name(VALUE_ERROR);
        Vec::from_iter((0..rows.num_rows()).map(|row| {
            let action = actions.filter(|column| column.is_valid(row)).map(|column| column.value(row));
            let flag = tombstones.filter(|column| column.is_valid(row)).map(|column| column.value(row));
            let stored = flag.or(action.map(|action| Some(action) == Action::Tombstone.name()));
            let may_lack_value = stored.unwrap_or(self.before.has_tombstones)
                || errors.is_some_and(|errors| errors.is_valid(row));
            !may_lack_value || fields.iter().any(|field| field.is_valid(row))
        }))
    }
}

/// Compares two versions of a struct. `names` are the columns of `new`, and `families` the record types of old rows.
fn compare_fields(
    old: &Fields,
    new: &Fields,
    names: Vec<String>,
    nodes: Nodes<'_>,
    families: &[Family],
) -> Changes {
    let changes = new.iter().zip(names).filter_map(|(field, name)| {
        let [before, after] = nodes.map(|node| node?.member(field.name()));
        // The old rows may have had values in a field that their table has left out.
        let may_be_left_out = before.is_none() && nodes[0].is_some_and(|node| node.is_partial);
        let gained = families.iter().filter(|family| {
            !may_be_left_out && before.and_then(|old| old.first_default(**family)).is_none()
        });
        let defaults = gained.filter_map(|family| Some((*family, after?.first_default(*family)?.clone())));
        let defaults = Vec::from_iter(defaults.filter(|(_, default)| *default != Constant::Null));
        let inner = [before, after].map(|member| Some(&member?.node));
        let change = old
            .find(field.name())
            .and_then(|(_, old)| compare(old.data_type(), field.data_type(), inner, families));
        (change.is_some() || !defaults.is_empty()).then(|| {
            let branches = nodes[0].map(Node::branches).unwrap_or_default();
            (name, FieldChange { change, defaults, branches, field: field.clone() })
        })
    });
    changes.collect()
}

fn compare(old: &DataType, new: &DataType, nodes: Nodes<'_>, families: &[Family]) -> Option<Change> {
    use DataType::{List, Map, Null, Struct};
    let inside =
        |old, new| compare(old, new, nodes.map(|node| node.map(Node::elements)), families).map(Box::new);
    match (old, new) {
        (Null, _) => None,
        (Struct(old), Struct(fields)) => {
            let names = fields.iter().map(|field| field.name().clone()).collect();
            let changes = compare_fields(old, fields, names, nodes, families);
            (!changes.is_empty()).then_some(Change::Fields(changes))
        }
        // A record without fields was a map.
        (Map(..), Struct(_)) => compare(&Struct(Fields::empty()), new, nodes, families),
        (List(_), List(_)) | (Map(..), Map(..)) => inside(item_type(old), item_type(new)).map(Change::Items),
        (_, List(item)) => Some(Change::Repeat(inside(old, item.data_type()))),
        _ => None,
    }
}

/// Returns the type of a list's elements or a map's values, and any other type unchanged.
fn item_type(data_type: &DataType) -> &DataType {
    match data_type {
        DataType::List(item) => item.data_type(),
        DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => pair[1].data_type(),
        other => other,
    }
}

/// Returns the change of a column, which can be a selected nested field such as `address.city`.
fn find<'a>(changes: &'a Changes, path: &str) -> Option<&'a FieldChange> {
    changes.get(path).or_else(|| {
        let (name, rest) = path.split_once('.')?;
        let Some(Change::Fields(inside)) = &changes.get(name)?.change else { return None };
        find(inside, rest)
    })
}

fn has_defaults(changes: &Changes) -> bool {
    changes
        .values()
        .any(|field| !field.defaults.is_empty() || field.change.as_ref().is_some_and(Change::has_defaults))
}

/// Changes the columns of a struct. `families` has the record type of each row that can get defaults.
fn change_fields(
    changes: &Changes,
    columns: &mut IndexMap<String, ArrayRef>,
    families: &[Option<Family>],
    parent: &str,
    warnings: &mut Vec<String>,
) -> Result<(), ExportError> {
    for (name, column) in columns.iter_mut() {
        if let Some(change) = find(changes, name).and_then(|field| field.change.as_ref()) {
            *column = change.apply(column, families, &format!("{parent}{name}"), warnings)?;
        }
    }
    for (name, FieldChange { defaults, branches, field, .. }) in changes {
        let is_own =
            |row| branches.iter().filter_map(|branch| columns.get(branch)).all(|other| other.is_null(row));
        let families =
            Vec::from_iter(families.iter().enumerate().map(|(row, own)| own.filter(|_| is_own(row))));
        let default = |own: &Option<Family>| defaults.iter().find(|(family, _)| Some(*family) == *own);
        if !families.iter().any(|own| default(own).is_some()) {
            continue;
        }
        let values = families.iter().map(|own| default(own).map_or(Datum::Null, |(_, value)| value.datum()));
        let mut filled = build(values, field, &format!("{parent}{name}"), warnings)?;
        // Another record type may already have values in this column.
        if let Some(others) = columns.get(name) {
            let is_filled = BooleanArray::from_iter(families.iter().map(|own| Some(default(own).is_some())));
            let [own, others] =
                [&filled, others].map(|array| RecordBatch::try_from_iter([(name, array.clone())]));
            let own = own?;
            let others = others?;
            let stored = TableColumns::new(Fields::empty()).widen(own.schema_ref())?;
            let own = stored.convert(&own, warnings)?;
            let others = stored.convert(&others, warnings)?;
            filled = zip(&is_filled, own.column(0), others.column(0))?;
        }
        columns.insert(name.clone(), filled);
    }
    Ok(())
}

impl Change {
    fn has_defaults(&self) -> bool {
        match self {
            Change::Fields(changes) => has_defaults(changes),
            Change::Items(item) | Change::Repeat(Some(item)) => item.has_defaults(),
            _ => false,
        }
    }

    fn apply(
        &self,
        array: &ArrayRef,
        families: &[Option<Family>],
        name: &str,
        warnings: &mut Vec<String>,
    ) -> Result<ArrayRef, ExportError> {
        let nulls = array.nulls().cloned();
        let mut items = |change: &Change, values: &ArrayRef, offsets: &OffsetBuffer<i32>| {
            let mut inner = vec![None; offsets[0] as usize];
            inner.extend(
                families.iter().zip(offsets.lengths()).flat_map(|(own, count)| repeat_n(*own, count)),
            );
            inner.resize(values.len(), None);
            change.apply(values, &inner, name, warnings)
        };
        Ok(match (self, array.data_type()) {
            (Change::Items(item), DataType::List(_)) => {
                let values = array.as_list::<i32>().values();
                let offsets = array.as_list::<i32>().offsets();
                let values = items(item, values, offsets)?;
                Arc::new(ListArray::try_new(field_of("element", &values), offsets.clone(), values, nulls)?)
            }
            (Change::Items(item), DataType::Map(field, _)) => {
                let maps = array.as_map();
                let values = items(item, maps.values(), maps.offsets())?;
                let pair = vec![maps.entries().fields()[0].clone(), field_of("value", &values)];
                let entries = StructArray::try_new(pair.into(), vec![maps.keys().clone(), values], None)?;
                let field = Field::clone(field).with_data_type(entries.data_type().clone());
                Arc::new(MapArray::try_new(field.into(), maps.offsets().clone(), entries, nulls, false)?)
            }
            (Change::Repeat(_), DataType::List(_)) => array.clone(),
            (Change::Repeat(item), _) => {
                let is_kept = Vec::from_iter((0..array.len()).map(|row| is_element(array, row)));
                let offsets = OffsetBuffer::from_lengths(is_kept.iter().map(|is_kept| usize::from(*is_kept)));
                let mut values = filter(array, &is_kept.into())?;
                if let Some(item) = item {
                    values = items(item, &values, &offsets)?;
                }
                Arc::new(ListArray::try_new(field_of("element", &values), offsets, values, nulls)?)
            }
            (Change::Fields(_), DataType::Map(..)) => {
                let empty: ArrayRef = Arc::new(StructArray::new_empty_fields(array.len(), nulls));
                self.apply(&empty, families, name, warnings)?
            }
            (Change::Fields(changes), DataType::Struct(_)) => {
                let mut columns = children(array.as_struct());
                change_fields(changes, &mut columns, families, &format!("{name}."), warnings)?;
                Arc::new(struct_of(columns, array.as_struct())?)
            }
            _ => array.clone(),
        })
    }
}

fn field_of(name: &str, array: &ArrayRef) -> FieldRef {
    Arc::new(Field::new(name, array.data_type().clone(), true))
}

fn children(array: &StructArray) -> IndexMap<String, ArrayRef> {
    array.fields().iter().map(|field| field.name().clone()).zip(array.columns().iter().cloned()).collect()
}

/// Returns a struct with the length and the nulls of `like`. Unchanged fields keep their metadata, which marks JSON
/// and durations.
fn struct_of(columns: IndexMap<String, ArrayRef>, like: &StructArray) -> Result<StructArray, ExportError> {
    let known: IndexMap<_, _> = like.fields().iter().map(|field| (field.name(), field)).collect();
    let field = |(name, column): (&String, &ArrayRef)| match known.get(name) {
        Some(&field) if field.data_type() == column.data_type() => field.clone(),
        _ => field_of(name, column),
    };
    let fields = columns.iter().map(field).collect();
    Ok(StructArray::try_new_with_length(
        fields,
        columns.into_values().collect(),
        like.nulls().cloned(),
        like.len(),
    )?)
}

/// Puts defaults into a column, as the decoder does.
fn build<'a>(
    defaults: impl Iterator<Item = Datum<'a>>,
    field: &Field,
    name: &str,
    warnings: &mut Vec<String>,
) -> Result<ArrayRef, ExportError> {
    let mut column = fields::Column::new(field)?;
    let mut state = RowState::unlimited();
    let mut has_misfit = false;
    for (row, default) in defaults.enumerate() {
        if column.put(&default, &mut state).is_err() {
            column.truncate(row);
            column.null();
            has_misfit = true;
        }
    }
    if has_misfit || !state.problems.is_empty() {
        warnings.push(format!(
            "`{name}` stays null in earlier rows, because its default does not fit the column"
        ));
    }
    Ok(column.finish()?)
}

/// Like [`Datum::is_element`], for a stored value.
fn is_element(array: &ArrayRef, row: usize) -> bool {
    match array.data_type() {
        _ if array.is_null(row) => false,
        DataType::Utf8 => array.as_string::<i32>().value_length(row) > 0,
        DataType::Binary => array.as_binary::<i32>().value_length(row) > 0,
        _ => true,
    }
}
