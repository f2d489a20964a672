//! The columns of a topic and their projection.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};

use crate::requested_types::as_requested;
use crate::retype::map_types;
use crate::typed::{BadRows, TypedValues, VALUE_ERROR, VALUE_RAW, ValueSchema, output_names, output_type};

/// One column of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Column {
    /// `key`: binary, null for a record without a key.
    Key,
    /// `value`: binary, null for a tombstone.
    Value,
    /// `topic`: string.
    Topic,
    /// `partition`: int32.
    Partition,
    /// `offset`: int64.
    Offset,
    /// `timestamp`: timestamp(ms, UTC), or in microseconds if requested. A record without a timestamp has -1 ms, as in
    /// Kafka.
    Timestamp,
    /// `timestamp_type`: int32, 0 for CreateTime and 1 for LogAppendTime.
    TimestampType,
    /// `headers`: list of (`key` string, `value` binary), with order and duplicates preserved; empty, not null, without
    /// headers. Invalid UTF-8 in a key is replaced.
    Headers,
}

impl Column {
    /// Every column, in the order of the full schema.
    pub const ALL: [Column; 8] = [
        Column::Key,
        Column::Value,
        Column::Topic,
        Column::Partition,
        Column::Offset,
        Column::Timestamp,
        Column::TimestampType,
        Column::Headers,
    ];

    /// Returns the column name in the schema.
    pub const fn name(self) -> &'static str {
        match self {
            Column::Key => "key",
            Column::Value => "value",
            Column::Topic => "topic",
            Column::Partition => "partition",
            Column::Offset => "offset",
            Column::Timestamp => "timestamp",
            Column::TimestampType => "timestamp_type",
            Column::Headers => "headers",
        }
    }

    /// Returns the column with this name.
    pub fn from_name(name: &str) -> Option<Column> {
        Column::ALL.into_iter().find(|column| column.name() == name)
    }

    fn field(self, layout: BytesLayout) -> Field {
        let (data_type, nullable) = match self {
            Column::Key | Column::Value => (layout.data_type(), true),
            Column::Topic => (DataType::Utf8, false),
            Column::Partition | Column::TimestampType => (DataType::Int32, false),
            Column::Offset => (DataType::Int64, false),
            Column::Timestamp => (DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())), false),
            Column::Headers => (DataType::List(Arc::new(header_field())), false),
        };
        Field::new(self.name(), data_type, nullable)
    }
}

/// Returns the element field of the header list. It has Parquet's standard name, so exported files need no renaming.
pub(crate) fn header_field() -> Field {
    Field::new("element", DataType::Struct(header_fields()), false)
}

pub(crate) fn header_fields() -> Fields {
    Fields::from(vec![Field::new("key", DataType::Utf8, false), Field::new("value", DataType::Binary, true)])
}

/// The memory layout of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BytesLayout {
    /// `Binary`: copied into one buffer; supported by all readers.
    #[default]
    Binary,
    /// `BinaryView`: points into the fetched or mapped bytes, which stay in memory as long as the array does.
    View,
}

impl BytesLayout {
    fn data_type(self) -> DataType {
        match self {
            BytesLayout::Binary => DataType::Binary,
            BytesLayout::View => DataType::BinaryView,
        }
    }
}

/// One column of the batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// A column that every record has.
    Record(Column),
    /// A decoded field of the value, by index.
    Field(usize),
    /// The errors of the fields in the row.
    ValueError,
    /// The bytes of a value that has errors.
    ValueRaw,
}

/// The selected columns, in order.
#[derive(Clone, Debug)]
pub struct Projection {
    slots: Arc<[Slot]>,
    layout: BytesLayout,
    typed: Option<Arc<TypedValues>>,
    schema: SchemaRef,
}

impl Projection {
    /// Selects all columns.
    pub fn all(layout: BytesLayout) -> Projection {
        let slots = Column::ALL.map(|column| (Slot::Record(column), column.field(layout)));
        Projection::build(slots.to_vec(), layout, None)
    }

    /// Selects only the bytes of the values.
    pub(crate) fn value() -> Projection {
        let layout = BytesLayout::Binary;
        Projection::build(vec![(Slot::Record(Column::Value), Column::Value.field(layout))], layout, None)
    }

    /// Selects these columns.
    ///
    /// # Errors
    /// [`ProjectionError::Twice`] for a duplicate column. An empty selection is allowed: its batches only have a row
    /// count.
    pub fn new(columns: &[Column], layout: BytesLayout) -> Result<Projection, ProjectionError> {
        Projection::from_names(columns.iter().map(|column| column.name()), layout)
    }

    /// Selects the columns with these names.
    ///
    /// # Errors
    /// [`ProjectionError`] with the column name.
    pub fn from_names<'a>(
        names: impl IntoIterator<Item = &'a str>,
        layout: BytesLayout,
    ) -> Result<Projection, ProjectionError> {
        let known = Projection::all(layout);
        known.choose(names, |name| vec![name])
    }

    /// Selects the columns with these names (default: all), with `value` replaced by one column per field of `values`
    /// and, for [`BadRows::Column`], by `value_error` and `value_raw` after them. Only selected fields are decoded,
    /// except that those two columns alone cover all fields.
    ///
    /// # Errors
    /// [`ProjectionError`] with the column name.
    pub fn with_values(
        names: Option<&[&str]>,
        values: &ValueSchema,
        bad_rows: BadRows,
        layout: BytesLayout,
    ) -> Result<Projection, ProjectionError> {
        let output = output_names(values.fields());
        let mut slots = Vec::new();
        for column in Column::ALL {
            if column != Column::Value {
                slots.push((Slot::Record(column), column.field(layout)));
                continue;
            }
            for (index, (field, name)) in values.fields().iter().zip(&output).enumerate() {
                let data_type = output_type(field.data_type());
                let field = field.as_ref().clone().with_name(name).with_data_type(data_type);
                slots.push((Slot::Field(index), field));
            }
            if bad_rows == BadRows::Column {
                slots.push((Slot::ValueError, Field::new(VALUE_ERROR, DataType::Utf8, true)));
                slots.push((Slot::ValueRaw, Field::new(VALUE_RAW, DataType::Binary, true)));
            }
        }
        let typed = TypedValues { fields: values.fields().clone(), bad_rows, guard: values.guard.clone() };
        let all = Projection::build(slots, layout, Some(typed));
        let Some(names) = names else { return Ok(all) };
        let mut in_place: Vec<&str> = output.iter().map(String::as_str).collect();
        if bad_rows == BadRows::Column {
            in_place.extend([VALUE_ERROR, VALUE_RAW]);
        }
        let chosen = all.choose(names.iter().copied(), |name| match Column::from_name(name) {
            Some(Column::Value) => in_place.clone(),
            _ => vec![name],
        })?;
        Ok(if names.contains(&Column::Value.name()) { chosen } else { chosen.without_unused_fields() })
    }

    /// Selects columns of this projection by name. `meaning` maps a name to the columns it stands for.
    fn choose<'a>(
        &self,
        names: impl IntoIterator<Item = &'a str>,
        meaning: impl Fn(&'a str) -> Vec<&'a str>,
    ) -> Result<Projection, ProjectionError> {
        let mut chosen = Vec::new();
        let mut seen = HashSet::new();
        for name in names.into_iter().flat_map(meaning) {
            let Ok(index) = self.schema.index_of(name) else {
                let expected: Vec<&str> = self.names().collect();
                return Err(ProjectionError::Unknown {
                    name: name.to_owned(),
                    expected: expected.join(", "),
                });
            };
            if !seen.insert(index) {
                return Err(ProjectionError::Twice { name: name.to_owned() });
            }
            chosen.push((self.slots[index], self.schema.field(index).clone()));
        }
        let typed = self.typed.as_deref().cloned();
        Ok(Projection::build(chosen, self.layout, typed))
    }

    /// Removes the fields that no column contains, unless only their errors are selected.
    fn without_unused_fields(self) -> Projection {
        let Some(typed) = &self.typed else { return self };
        let shown = |slot: &Slot| matches!(slot, Slot::Field(_));
        let has_errors = self.slots.iter().any(|slot| matches!(slot, Slot::ValueError | Slot::ValueRaw));
        if !self.slots.iter().any(shown) {
            return if has_errors { self } else { Projection { typed: None, ..self } };
        }
        let mut fields: Vec<FieldRef> = Vec::new();
        let slots = self.slots.iter().zip(self.schema.fields()).map(|(slot, field)| {
            let slot = match slot {
                Slot::Field(index) => {
                    fields.push(typed.fields[*index].clone());
                    Slot::Field(fields.len() - 1)
                }
                other => *other,
            };
            (slot, field.as_ref().clone())
        });
        let slots = slots.collect();
        let fields = Fields::from(fields);
        let guard = typed.guard.as_ref().map(|guard| guard.only(&fields));
        let typed = TypedValues { fields, bad_rows: typed.bad_rows, guard };
        Projection::build(slots, self.layout, Some(typed))
    }

    /// Returns this projection with the types of `requested`: views if its `key` or `value` is a `BinaryView`, then the
    /// types that [`as_requested`](crate::as_requested) supports.
    pub fn with_requested(&self, requested: &Schema) -> Projection {
        let wants_views = |field: &FieldRef| {
            matches!(Column::from_name(field.name()), Some(Column::Key | Column::Value))
                && field.data_type() == &DataType::BinaryView
        };
        let views = requested.fields().iter().any(wants_views);
        let layout = if views { BytesLayout::View } else { BytesLayout::Binary };
        let natural = self.laid_out(layout);
        Projection { schema: as_requested(&natural.schema, requested), ..natural }
    }

    /// Returns the same columns in another layout.
    fn laid_out(&self, layout: BytesLayout) -> Projection {
        let slots = self.slots.iter().zip(self.schema.fields()).map(|(slot, field)| match slot {
            Slot::Record(column) => (*slot, column.field(layout)),
            _ => (*slot, field.as_ref().clone()),
        });
        Projection::build(slots.collect(), layout, self.typed.as_deref().cloned())
    }

    /// Returns the columns of an exported file: without `partition`, in the `Binary` layout, and with timestamps in
    /// milliseconds instead of seconds, which Parquet does not have.
    pub(crate) fn for_parquet(&self) -> Projection {
        let in_millis = |data_type| match data_type {
            DataType::Timestamp(TimeUnit::Second, zone) => DataType::Timestamp(TimeUnit::Millisecond, zone),
            other => other,
        };
        let field = |field: &FieldRef| {
            let data_type = map_types(field.data_type(), &in_millis);
            field.as_ref().clone().with_data_type(data_type)
        };
        let all = self.slots.iter().zip(self.schema.fields());
        let kept = all.filter(|(slot, _)| **slot != Slot::Record(Column::Partition));
        let kept = kept.map(|(slot, column)| (*slot, field(column))).collect();
        let typed = self
            .typed
            .as_deref()
            .map(|typed| TypedValues { fields: typed.fields.iter().map(field).collect(), ..typed.clone() });
        Projection::build(kept, self.layout, typed).laid_out(BytesLayout::Binary)
    }

    fn build(slots: Vec<(Slot, Field)>, layout: BytesLayout, typed: Option<TypedValues>) -> Projection {
        let (slots, fields): (Vec<Slot>, Vec<Field>) = slots.into_iter().unzip();
        let schema = Arc::new(Schema::new(fields));
        Projection { slots: slots.into(), layout, typed: typed.map(Arc::new), schema }
    }

    /// Returns the column names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.schema.fields().iter().map(|field| field.name().as_str())
    }

    pub(crate) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Returns whether `column` is selected as it is in the record.
    pub fn contains(&self, column: Column) -> bool {
        self.slots.contains(&Slot::Record(column))
    }

    /// Returns how to decode the values, if a column needs it.
    pub(crate) fn typed(&self) -> Option<&TypedValues> {
        self.typed.as_deref()
    }

    /// Returns the maximum number of rows per batch. Each typed column takes space in every row, even for nulls, so
    /// many columns allow fewer rows.
    pub(crate) fn rows_max(&self) -> usize {
        const CELLS_MAX: usize = 8 << 20;
        let fields = self.typed().map_or(0, |typed| typed.fields.len());
        (CELLS_MAX / fields.max(1)).max(1)
    }

    /// Returns the layout of keys and values.
    pub fn layout(&self) -> BytesLayout {
        self.layout
    }

    /// Returns the schema of the batches.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }
}

/// Why a selection of columns is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// There is no such column.
    #[error("unknown column `{name}`; available columns: {expected}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The available names.
        expected: String,
    },
    /// The column is selected more than once.
    #[error("column `{name}` is named twice")]
    Twice {
        /// Its name.
        name: String,
    },
}
