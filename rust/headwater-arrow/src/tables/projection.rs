//! The columns of a topic and their projection.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use headwater_error::{Explain, Explanation};

use super::names::{ALL_FIELDS, KEY_ERROR, KEY_RAW, VALUE_ERROR, VALUE_RAW, column_of_field};
use super::requested_types::as_requested;
use super::value_schema::ValueSchema;
use super::{BadRows, TypedValues};
use crate::formats::csv::Csv;
use crate::formats::decoding::Decoding;
use crate::formats::options::Part;
use crate::types::field_index::FieldIndex;

/// One column of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Column {
    /// `key`: binary or string, null for a record without a key.
    Key,
    /// `value`: binary or string, null for a tombstone.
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

    /// The columns that say where and when a record was stored.
    pub const METADATA: [Column; 5] =
        [Column::Topic, Column::Partition, Column::Offset, Column::Timestamp, Column::TimestampType];

    /// Returns the name in a raw table.
    pub fn name(self) -> &'static str {
        self.prefixed_name().trim_start_matches('_')
    }

    /// Returns the name in a table with decoded keys or values.
    pub const fn prefixed_name(self) -> &'static str {
        match self {
            Column::Key => "__key",
            Column::Value => "__value",
            Column::Topic => "__topic",
            Column::Partition => "__partition",
            Column::Offset => "__offset",
            Column::Timestamp => "__timestamp",
            Column::TimestampType => "__timestamp_type",
            Column::Headers => "__headers",
        }
    }

    /// Returns the column that has this name in a decoded table.
    pub(crate) fn from_prefixed_name(name: &str) -> Option<Column> {
        Column::ALL.into_iter().find(|column| column.prefixed_name() == name)
    }

    /// Returns the name in a table with this schema, which counts as decoded if it has a prefixed name.
    pub(crate) fn name_in(self, schema: &Schema) -> &'static str {
        let is_decoded =
            schema.fields().iter().any(|field| Column::from_prefixed_name(field.name()).is_some());
        if is_decoded { self.prefixed_name() } else { self.name() }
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

/// Where the values of an output column come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnSource {
    /// A column that every record has.
    Record(Column),
    /// A decoded field by index, and the indexes that lead to a field nested in it.
    Field(Part, usize, Vec<usize>),
    /// The errors of the fields in the row.
    Error(Part),
    /// The bytes of a key or value that has errors.
    Raw(Part),
    /// Whether the value is null, or decodes to null.
    Tombstone,
    /// What the record does to the table of its topic.
    Action,
    /// The id of the value's schema.
    SchemaId,
    /// The full name of the value's record type.
    Type,
}

pub(crate) const TYPE: &str = "__type";
pub(crate) const TOMBSTONE: &str = "__tombstone";
pub(crate) const ACTION: &str = "__action";
/// The bytes of the key, also if `__key` is decoded.
pub(crate) const KEY_BYTES: &str = "__key_bytes";

/// The columns that a table has only if they are selected by name.
static OPTIONAL_COLUMNS: [(&str, ColumnSource, DataType); 5] = [
    (KEY_BYTES, ColumnSource::Record(Column::Key), DataType::Binary),
    (TOMBSTONE, ColumnSource::Tombstone, DataType::Boolean),
    (ACTION, ColumnSource::Action, DataType::Utf8),
    ("__schema_id", ColumnSource::SchemaId, DataType::Int32),
    (TYPE, ColumnSource::Type, DataType::Utf8),
];

/// Returns a column that can be selected in any table: an optional one, or one of the record by its prefixed name.
pub(crate) fn optional_column(name: &str) -> Option<(ColumnSource, Field)> {
    if let Some(column) = Column::from_prefixed_name(name) {
        return Some((ColumnSource::Record(column), column.field(BytesLayout::Binary).with_name(name)));
    }
    let (_, source, data_type) = OPTIONAL_COLUMNS.iter().find(|(known, ..)| *known == name)?;
    Some((source.clone(), Field::new(name, data_type.clone(), *source != ColumnSource::Tombstone)))
}

/// The selected columns, in order.
#[derive(Clone, Debug)]
pub struct Projection {
    sources: Arc<[ColumnSource]>,
    layout: BytesLayout,
    typed: Option<Arc<TypedValues>>,
    key: Option<Arc<TypedValues>>,
    /// The format of values that are CSV. Their header is no row, whichever columns are selected.
    pub(super) csv: Option<Arc<Csv>>,
    schema: SchemaRef,
    /// The default columns that are left out because a survey has found them empty.
    pub(super) unused: Arc<[Column]>,
    /// Whether a tombstone is an error, because it would look like a value whose fields are null.
    pub(super) rejects_tombstones: bool,
}

impl Projection {
    /// Selects all columns.
    pub fn all(layout: BytesLayout) -> Projection {
        Projection::of_records(&Column::ALL, layout)
    }

    /// Selects distinct columns.
    pub(crate) fn of_records(columns: &[Column], layout: BytesLayout) -> Projection {
        let schema = Schema::empty().into();
        let empty = Projection {
            sources: [].into(),
            layout,
            typed: None,
            key: None,
            csv: None,
            schema,
            unused: [].into(),
            rejects_tombstones: false,
        };
        empty.with_sources(columns.iter().map(|column| (ColumnSource::Record(*column), column.field(layout))))
    }

    /// Selects views of the columns `viewed`, and then `others`. Unlike with [`BytesLayout::View`], no file is mapped.
    pub(crate) fn viewing(
        viewed: &[Column],
        others: impl IntoIterator<Item = (ColumnSource, Field)>,
    ) -> Projection {
        let views =
            viewed.iter().map(|column| (ColumnSource::Record(*column), column.field(BytesLayout::View)));
        Projection::of_records(&[], BytesLayout::Binary).with_sources(views.chain(others))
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

    /// Selects columns of a decoded table (default: all). `__fields` stands for one column per field of `values` and,
    /// for [`BadRows::Column`], `__value_error` and `__value_raw` after them. Only selected fields are decoded, except
    /// that those two columns alone cover all fields.
    ///
    /// # Errors
    /// [`ProjectionError`] with the column name.
    pub fn with_values(
        names: Option<&[&str]>,
        values: &ValueSchema,
        bad_rows: BadRows,
        layout: BytesLayout,
    ) -> Result<Projection, ProjectionError> {
        Projection::decoded(
            names,
            None,
            Some(TypedValues::new(values, bad_rows, Decoding::default())),
            &[],
            layout,
        )
    }

    /// Like [`Projection::with_values`], but the keys may be decoded too. The undecoded columns in `texts` are strings.
    pub(crate) fn decoded(
        names: Option<&[&str]>,
        key: Option<TypedValues>,
        values: Option<TypedValues>,
        texts: &[Column],
        layout: BytesLayout,
    ) -> Result<Projection, ProjectionError> {
        let field_of = |column: Column| match texts.contains(&column) {
            true => column.field(layout).with_data_type(DataType::Utf8),
            false => column.field(layout),
        };
        let sources_of = |column| match (column, &key, &values) {
            (Column::Key, Some(typed), _) => decoded_sources(Part::Key, typed),
            (Column::Value, _, Some(typed)) => decoded_sources(Part::Value, typed),
            (_, None, None) => vec![(ColumnSource::Record(column), field_of(column))],
            _ => vec![(ColumnSource::Record(column), field_of(column).with_name(column.prefixed_name()))],
        };
        let mut value_columns = sources_of(Column::Value);
        // The columns that come with the fields may also be named, and then stand in that place.
        value_columns.retain(|(source, field)| {
            let is_added =
                matches!(source, ColumnSource::Type | ColumnSource::Error(_) | ColumnSource::Raw(_));
            !(is_added && names.is_some_and(|names| names.contains(&field.name().as_str())))
        });
        let mut columns = Column::ALL;
        // The user's fields come first.
        columns.sort_by_key(|column| values.is_none() || *column != Column::Value);
        let all = Projection::all(layout).with_sources(columns.into_iter().flat_map(sources_of));
        let csv = values.as_ref().and_then(|values| values.decoding.csv.clone());
        let all = Projection { key: key.map(Arc::new), typed: values.map(Arc::new), csv, ..all };
        let Some(names) = names else { return Ok(all) };
        let chosen = all.choose(names.iter().copied(), |name| match name {
            ALL_FIELDS => value_columns.iter().map(|(_, field)| field.name().as_str()).collect(),
            _ => vec![name],
        })?;
        Ok(if names.contains(&ALL_FIELDS) { chosen } else { chosen.without_unused_fields() })
    }

    /// Returns the column with this name, or the nested field with this path, such as `address.city`.
    fn find(&self, columns: &FieldIndex<'_>, name: &str) -> Option<(ColumnSource, Field)> {
        let column = columns.find(name).map(|(index, field)| (vec![index], field.as_ref()));
        let Some((path, field)) = column.or_else(|| find_nested(self.schema.fields(), name)) else {
            return self.find_optional(name);
        };
        let mut source = self.sources[path[0]].clone();
        if let ColumnSource::Field(_, _, nested) = &mut source {
            nested.extend(&path[1..]);
        }
        Some((source, field.clone().with_name(name)))
    }

    /// Returns a column that any table has on request. In a raw table, `__key` and `__value` have the types of `key` and
    /// `value`.
    fn find_optional(&self, name: &str) -> Option<(ColumnSource, Field)> {
        let (source, field) = optional_column(name)?;
        match self.sources.iter().position(|own| *own == source).filter(|_| name != KEY_BYTES) {
            Some(index) => Some((source, self.schema.field(index).clone().with_name(name))),
            None => Some((source, field)),
        }
    }

    /// Selects columns of this projection by name. `expand` maps a name to the columns it stands for.
    fn choose<'a>(
        &self,
        names: impl IntoIterator<Item = &'a str>,
        expand: impl Fn(&'a str) -> Vec<&'a str>,
    ) -> Result<Projection, ProjectionError> {
        let mut chosen = Vec::new();
        let mut seen = HashSet::new();
        let columns = FieldIndex::new(self.schema.fields());
        for name in names.into_iter().flat_map(expand) {
            let Some(found) = self.find(&columns, name) else {
                let expected: Vec<&str> = self.names().collect();
                return Err(ProjectionError::Unknown {
                    name: name.to_owned(),
                    expected: expected.join(", "),
                });
            };
            if !seen.insert(name) {
                return Err(ProjectionError::Twice { name: name.to_owned() });
            }
            if matches!(found.0, ColumnSource::SchemaId | ColumnSource::Type) && self.typed.is_none() {
                return Err(ProjectionError::NeedsFormat { name: name.to_owned() });
            }
            chosen.push(found);
        }
        Ok(self.with_sources(chosen).with_layout(self.layout))
    }

    /// Removes the fields that no column contains, unless only their errors are selected.
    fn without_unused_fields(self) -> Projection {
        let Some(typed) = &self.typed else { return self };
        let shown = |source: &ColumnSource| matches!(source, ColumnSource::Field(Part::Value, ..));
        let has_errors = self.sources.iter().any(|source| {
            matches!(source, ColumnSource::Error(Part::Value) | ColumnSource::Raw(Part::Value))
        });
        if !self.sources.iter().any(shown) {
            if has_errors {
                return self;
            }
            // Without fields, a bad value is no reason to fail, unless it hides its action.
            let bad_rows = if self.has_actions() { typed.bad_rows } else { BadRows::Column };
            let needs_decoder =
                self.names_schemas() || self.has_actions() || self.sources.contains(&ColumnSource::Tombstone);
            let typed = needs_decoder.then(|| {
                let fields = Fields::empty();
                Arc::new(TypedValues { fields, bad_rows, guard: None, ..TypedValues::clone(typed) })
            });
            return Projection { typed, ..self };
        }
        let mut sources = self.sources.to_vec();
        let mut used = indexmap::IndexSet::new();
        for source in &mut sources {
            if let ColumnSource::Field(Part::Value, index, _) = source {
                *index = used.insert_full(*index).0;
            }
        }
        let fields: Fields = used.into_iter().map(|index| typed.fields[index].clone()).collect();
        let guard = typed.guard.as_ref().map(|guard| guard.only(&fields));
        let typed = TypedValues { fields, guard, ..TypedValues::clone(typed) };
        Projection { sources: sources.into(), typed: Some(Arc::new(typed)), ..self }
    }

    /// Returns this projection with the types of `requested`: views if its key or value is a `BinaryView`, then the
    /// types that [`as_requested`](crate::tables::requested_types::as_requested) supports.
    pub fn with_requested(&self, requested: &Schema) -> Projection {
        let wants_views = |field: &FieldRef| {
            field.data_type() == &DataType::BinaryView
                && self.schema.fields().find(field.name()).is_some_and(|(index, _)| {
                    matches!(self.sources[index], ColumnSource::Record(Column::Key | Column::Value))
                })
        };
        let views = requested.fields().iter().any(wants_views);
        let layout = if views { BytesLayout::View } else { BytesLayout::Binary };
        let natural = self.with_layout(layout);
        Projection { schema: as_requested(&natural.schema, requested), ..natural }
    }

    /// Returns the same columns in another layout.
    fn with_layout(&self, layout: BytesLayout) -> Projection {
        let sources = self.sources.iter().zip(self.schema.fields()).map(|(source, field)| match source {
            ColumnSource::Record(column) if *field.data_type() != DataType::Utf8 => {
                (source.clone(), column.field(layout).with_name(field.name()))
            }
            _ => (source.clone(), field.as_ref().clone()),
        });
        Projection { layout, ..self.with_sources(sources) }
    }

    /// Adds the columns from which a record can be copied, under their prefixed names.
    pub fn with_records(&self) -> Projection {
        let names = [KEY_BYTES, "__value", "__partition", "__offset", "__timestamp", "__headers"].into_iter();
        let added =
            names.filter(|name| self.schema.fields().find(name).is_none()).filter_map(optional_column);
        let own =
            self.sources.iter().cloned().zip(self.schema.fields().iter().map(|field| Field::clone(field)));
        Projection { rejects_tombstones: false, ..self.with_sources(own.chain(added)) }
    }

    fn with_sources(&self, sources: impl IntoIterator<Item = (ColumnSource, Field)>) -> Projection {
        let (sources, fields): (Vec<ColumnSource>, Vec<Field>) = sources.into_iter().unzip();
        Projection { sources: sources.into(), schema: Arc::new(Schema::new(fields)), ..self.clone() }
    }

    /// Returns these columns for a reader that cannot know whether tombstones will come. The default columns of decoded
    /// values get `__tombstone`. Columns that the user has named stay as they are, and must show a tombstone if one comes.
    #[must_use]
    pub fn expecting_tombstones(self, are_named: bool) -> Projection {
        match &self.typed {
            None => self,
            Some(_) if are_named => self.rejecting_tombstones(),
            Some(_) => self.with_tombstones(),
        }
    }

    /// Returns a projection that fails at a tombstone, if it has fields and no column that shows one.
    #[must_use]
    pub(crate) fn rejecting_tombstones(self) -> Projection {
        let has_fields =
            self.sources.iter().any(|source| matches!(source, ColumnSource::Field(Part::Value, ..)));
        let shows_tombstones = self.sources.contains(&ColumnSource::Tombstone)
            || self.has_actions()
            || self.contains(Column::Value);
        Projection { rejects_tombstones: has_fields && !shows_tombstones, ..self }
    }

    /// Returns these columns, followed by `__tombstone` unless they have it.
    pub(super) fn with_tombstones(&self) -> Projection {
        if self.sources.contains(&ColumnSource::Tombstone) {
            return self.clone();
        }
        let fields = self.schema.fields().iter().map(|field| Field::clone(field));
        self.with_sources(self.sources.iter().cloned().zip(fields).chain(optional_column(TOMBSTONE)))
    }

    /// Returns these columns without some of the record's own.
    pub(super) fn without(&self, columns: &[Column]) -> Projection {
        let fields = self.schema.fields().iter().map(|field| Field::clone(field));
        let is_kept =
            |source: &ColumnSource| !matches!(source, ColumnSource::Record(own) if columns.contains(own));
        self.with_sources(self.sources.iter().cloned().zip(fields).filter(|(source, _)| is_kept(source)))
    }

    /// Returns the column names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.schema.fields().iter().map(|field| field.name().as_str())
    }

    pub(crate) fn sources(&self) -> &[ColumnSource] {
        &self.sources
    }

    /// Returns whether `column` is selected as it is in the record.
    pub fn contains(&self, column: Column) -> bool {
        self.sources.contains(&ColumnSource::Record(column))
    }

    /// Returns whether undecoded keys or values are selected as strings.
    pub(super) fn has_text(&self) -> bool {
        self.sources.iter().zip(self.schema.fields()).any(|(source, field)| {
            matches!(source, ColumnSource::Record(Column::Key | Column::Value))
                && field.data_type().is_string()
        })
    }

    /// Returns whether `__schema_id` or `__type` is selected.
    pub(crate) fn names_schemas(&self) -> bool {
        self.sources.iter().any(|source| matches!(source, ColumnSource::SchemaId | ColumnSource::Type))
    }

    /// Returns whether `__action` is selected.
    pub(crate) fn has_actions(&self) -> bool {
        self.sources.contains(&ColumnSource::Action)
    }

    /// Returns how to decode the keys or values, if a column needs it.
    pub(crate) fn typed(&self, part: Part) -> Option<&TypedValues> {
        if part == Part::Key { self.key.as_deref() } else { self.typed.as_deref() }
    }

    /// Returns the layout of keys and values.
    pub fn layout(&self) -> BytesLayout {
        self.layout
    }

    /// Returns how to collect the keys or the values. Bytes that are only decoded are not copied.
    pub(crate) fn layout_of(&self, column: Column) -> BytesLayout {
        let mut own = self
            .sources
            .iter()
            .zip(self.schema.fields())
            .filter(|(source, _)| **source == ColumnSource::Record(column));
        if own.all(|(_, field)| *field.data_type() == DataType::BinaryView) {
            BytesLayout::View
        } else {
            self.layout
        }
    }

    /// Returns the schema of the batches.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }
}

/// Returns the columns that replace the bytes of the keys or values.
fn decoded_sources(part: Part, typed: &TypedValues) -> Vec<(ColumnSource, Field)> {
    let (names, error, raw) = match part {
        Part::Key => (vec![Column::Key.prefixed_name().to_owned()], KEY_ERROR, KEY_RAW),
        Part::Value => {
            (typed.fields.iter().map(|field| column_of_field(field.name())).collect(), VALUE_ERROR, VALUE_RAW)
        }
    };
    let mut sources = Vec::new();
    for (index, (field, name)) in typed.fields.iter().zip(names).enumerate() {
        let field = Field::clone(field).with_name(name);
        sources.push((ColumnSource::Field(part, index, Vec::new()), field));
    }
    if typed.has_several_types {
        sources.extend(optional_column(TYPE));
    }
    if typed.bad_rows == BadRows::Column {
        sources.push((ColumnSource::Error(part), Field::new(error, DataType::Utf8, true)));
        sources.push((ColumnSource::Raw(part), Field::new(raw, DataType::Binary, true)));
    }
    sources
}

/// Returns the field at `path` and the indexes that lead to it. A name that contains a dot wins over a nested field.
fn find_nested<'a>(fields: &'a Fields, path: &str) -> Option<(Vec<usize>, &'a Field)> {
    if let Some((index, field)) = fields.find(path) {
        return Some((vec![index], field));
    }
    fields.iter().enumerate().find_map(|(index, field)| {
        let DataType::Struct(inside) = field.data_type() else { return None };
        let (rest, found) = find_nested(inside, path.strip_prefix(field.name())?.strip_prefix('.')?)?;
        Some(([vec![index], rest].concat(), found))
    })
}

/// Why a selection of columns is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// There is no such column.
    #[error("{}", self.explain())]
    Unknown {
        /// The requested name.
        name: String,
        /// The available names.
        expected: String,
    },
    /// The column exists only if the values are decoded.
    #[error("{}", self.explain())]
    NeedsFormat {
        /// Its name.
        name: String,
    },
    /// The column is selected more than once.
    #[error("column `{name}` is named twice")]
    Twice {
        /// Its name.
        name: String,
    },
}

impl Explain for ProjectionError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Unknown { name, expected } if expected.split(", ").any(|own| own == format!("__{name}")) => {
                format!("unknown column `{name}`").with_hint(&format!(
                    "beside decoded values, the record's own column is `__{name}`; available columns: {expected}"
                ))
            }
            Self::Unknown { name, expected } => {
                format!("unknown column `{name}`").with_hint(&format!("available columns: {expected}"))
            }
            Self::NeedsFormat { name } => format!("column `{name}` needs decoded values")
                .with_hint("name their format as `value_format`")
                .mentions("value_format", None),
            _ => self.to_string().into(),
        }
    }
}
