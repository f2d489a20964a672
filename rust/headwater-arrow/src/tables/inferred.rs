//! The result of inference, and the schema that follows from it. [`crate::types::shape`] has the rules for the types.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::DataType;

use super::error::DecodeError;
use super::names::{ALL_FIELDS, column_of_field};
use super::projection::Column;
use super::survey::Survey;
use super::value_schema::ValueSchema;
use crate::formats::lineage::{Lineage, Lineages};
use crate::formats::options::Part;
use crate::formats::recognize::Recognizer;
use crate::types::guard::Guard;
use crate::types::maps::{find_maps, has_data_keys};
use crate::types::shape::{FIELDS_MAX, FieldShapes, Shape};
use crate::types::warnings::listed;
use crate::types::widening::Published;

/// The maximum number of paths in [`Inferred::misfits`].
const MISFITS_MAX: usize = 8;

/// The shapes and the counts that inference has collected from a set of records. The default has seen no records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inferred {
    pub(crate) fields: FieldShapes,
    /// Number of records seen.
    pub records: u64,
    /// Number of these whose value or key cannot be decoded; tombstones do not count.
    pub bad: u64,
    /// The one field `key`, if keys are decoded.
    pub(crate) key: FieldShapes,
    /// Describes the first bad record, for the warning.
    pub(crate) first_bad: String,
    /// The full names of the values' record types, up to a limit.
    pub record_types: BTreeSet<String>,
    /// Which fields of the schemas fill which columns.
    pub(super) lineages: Lineages,
    /// Whether a record had no value. Otherwise a row of nulls is a value whose fields are null.
    pub has_tombstones: bool,
    /// Whether the records have keys and headers, and whether they are text.
    pub survey: Survey,
    /// Whether a valid value had no record type, as in plain JSON.
    pub(crate) has_untyped: bool,
    /// Whether values that are not objects were read as the field `value`.
    pub(super) wraps_values: bool,
    /// The paths of the first fields with values that the columns of a table cannot take, see [`Inferred::publish`].
    pub misfits: BTreeSet<String>,
    /// The fields of the values and of the keys that an exported table has already stored.
    pub(super) published: Option<[Published; 2]>,
}

/// How the records that a schema was inferred from relate to those that it will decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// Inference has seen all records. A field that was always null is a `string`, as in Spark.
    All,
    /// Inference has seen all records so far, and later batches will get a wider schema. A field that was always null
    /// has Arrow's null type, which other libraries combine with any type.
    SoFar,
    /// Other records may follow. A value that would have changed the schema is a bad value.
    Sample,
}

impl Inferred {
    /// Marks the fields that a table has stored in these `columns`. From now on, they only get types that keep the
    /// stored values, and the numbers in the `fixed` columns keep theirs. Other values are [`Inferred::misfits`].
    pub fn publish(&mut self, columns: &[String], fixed: &[String]) {
        self.published = Some([
            Published::new(&self.fields, &column_of_field, columns, fixed),
            Published::new(&self.key, &|_| Column::Key.prefixed_name().to_owned(), columns, fixed),
        ]);
    }

    /// Adds the fields of a record, and notes its misfits.
    pub(super) fn merge_record(&mut self, part: Part, fields: FieldShapes) -> Result<(), DecodeError> {
        for path in self.merge(part, fields)? {
            if self.misfits.len() < MISFITS_MAX {
                self.misfits.insert(if part == Part::Key { format!("__{path}") } else { path });
            }
        }
        Ok(())
    }

    /// Adds fields, and returns the paths of those that a table cannot take.
    pub(super) fn merge(&mut self, part: Part, fields: FieldShapes) -> Result<Vec<String>, DecodeError> {
        let (known, published) = self.with_published(part);
        if let Some(published) = published {
            return Ok(published.merge(known, fields));
        }
        known.merge(fields);
        if known.count() <= FIELDS_MAX {
            return Ok(Vec::new());
        }
        find_maps(known, &FieldShapes::default());
        if known.count() > FIELDS_MAX { Err(DecodeError::TooManyFields) } else { Ok(Vec::new()) }
    }

    pub(super) fn of(&mut self, part: Part) -> &mut FieldShapes {
        self.with_published(part).0
    }

    pub(super) fn with_published(&mut self, part: Part) -> (&mut FieldShapes, Option<&mut Published>) {
        let published = self.published.as_mut().map(|both| &mut both[usize::from(part == Part::Key)]);
        (if part == Part::Key { &mut self.key } else { &mut self.fields }, published)
    }

    /// Returns the lineage of the keys or values of a single topic; `None` if they had no schemas.
    pub(crate) fn lineage(&self, part: Part) -> Option<&Lineage> {
        self.lineages.iter().find(|(subject, _)| subject.ends_with(part.name())).map(|(_, lineage)| lineage)
    }

    /// Returns whether any key or value had a schema.
    pub fn has_schemas(&self) -> bool {
        !self.lineages.is_empty()
    }

    /// Returns whether the keys or values have a schema. Otherwise their types come from plain JSON.
    pub fn is_declared(&self, part: Part) -> bool {
        self.lineage(part).is_some()
    }

    /// Returns the paths of the fields whose types the user has fixed, such as `address.zip`.
    pub fn chosen_fields(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.fields.find_paths("", |shape| matches!(shape, Shape::Chosen(_)), &mut paths);
        paths
    }

    /// Returns whether the top-level keys of plain JSON look like data, and are approaching the limit of fields.
    pub fn has_data_keys(&self) -> bool {
        self.has_untyped && has_data_keys(&self.fields)
    }

    /// Limits the timestamps of plain JSON to microseconds, for a target without nanoseconds. The decoder reports lost
    /// digits.
    pub fn avoid_nanoseconds(&mut self) {
        for part in [Part::Value, Part::Key] {
            self.of(part).visit(&|shape| {
                if let Shape::Time(times) = shape {
                    times.allows_nanos = false;
                }
            });
        }
    }

    /// Returns what is known about the keys. Its schema has the one field `key`.
    pub fn of_keys(&self) -> Inferred {
        let mut fields = self.key.clone();
        fields.0.entry(Part::Key.name().to_owned()).or_insert(Shape::Null);
        Inferred { fields, record_types: BTreeSet::new(), ..self.clone() }
    }

    /// Returns the schema, which has no fields if no value had any.
    pub fn schema(&self, coverage: Coverage) -> ValueSchema {
        let null = if coverage == Coverage::SoFar { DataType::Null } else { DataType::Utf8 };
        let has_seen_bad = self.bad > 0 || !self.misfits.is_empty();
        // Only the guard reports a misfit, or a field whose name is invalid.
        let is_guarded = coverage == Coverage::Sample || has_seen_bad;
        let guard = is_guarded.then(|| {
            let mut guard = Guard::new(self.fields.clone());
            guard.is_table = !self.misfits.is_empty();
            guard
        });
        let mut inferred_texts = Vec::new();
        self.fields.find_paths("", |shape| *shape == Shape::Text, &mut inferred_texts);
        ValueSchema {
            fields: self.fields.fields(&null),
            guard,
            inferred_texts: inferred_texts.into(),
            lineages: Some(Arc::new(self.lineages.clone())),
            has_seen_bad,
        }
    }

    /// Returns a copy whose chosen timestamps have `zone` instead of UTC, and so read times without a zone in it.
    #[must_use]
    pub fn in_zone(&self, zone: &str) -> Inferred {
        let mut copy = self.clone();
        copy.fields.move_to_zone(zone);
        copy
    }

    /// Returns a copy whose fields are sorted by name at every level, so that their order does not depend on the records.
    #[must_use]
    pub fn sorted(&self) -> Inferred {
        let mut copy = self.clone();
        for fields in [&mut copy.fields, &mut copy.key] {
            fields.0.sort_unstable_keys();
            fields.visit(&|shape| {
                if let Shape::Undeclared(objects) = shape {
                    objects.fields.0.sort_unstable_keys();
                } else if let Shape::Object(fields) = shape {
                    fields.0.sort_unstable_keys();
                }
            });
        }
        copy
    }

    /// Returns a copy that only knows the fields in these `columns`, such as `id`, `address.zip` or `__key.id`. The names
    /// of other fields can be data, such as email addresses, so a table must not store them.
    #[must_use]
    pub fn only_of(&self, columns: &[String]) -> Inferred {
        let mut copy = self.clone();
        if !columns.iter().any(|column| column == ALL_FIELDS) {
            copy.keep_selected(Part::Value, &column_of_field, columns);
        }
        // Without a column for the keys, a current state still compares all of their fields.
        let key = Column::Key.prefixed_name();
        if columns.iter().any(|column| column.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'))) {
            copy.keep_selected(Part::Key, &|_| key.to_owned(), columns);
        }
        copy
    }

    fn keep_selected(&mut self, part: Part, path_of: &dyn Fn(&str) -> String, columns: &[String]) {
        keep_selected(self.of(part), path_of, columns);
        for (subject, lineage) in &mut self.lineages {
            if subject.ends_with(part.name()) {
                lineage.keep_selected(path_of, columns);
            }
        }
    }

    /// Returns a copy without the fields at these paths, which begin with a column.
    #[must_use]
    pub fn without(&self, paths: &[Vec<String>]) -> Inferred {
        let mut copy = self.clone();
        for path in paths {
            remove(&mut copy.fields, &column_of_field, path);
            remove(&mut copy.key, &|_| Column::Key.prefixed_name().to_owned(), path);
        }
        copy
    }

    /// Returns whether a record had a value with a field, or a bad one.
    pub fn has_values(&self) -> bool {
        !self.fields.0.is_empty() || self.bad > 0
    }

    /// Passes the fields of a topic without values to `recognizer`. They can come from its subject.
    pub fn show_to(&self, recognizer: &mut Recognizer) {
        recognizer.add_fields(&self.fields, self.bad > 0);
    }

    /// Returns a sentence for each chosen field that the records lack.
    pub(crate) fn absent_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.records > 0 {
            self.fields.find_absent("", &mut warnings);
        }
        warnings
    }

    /// Returns the sentences for the user about the fields whose values no type holds.
    pub(crate) fn mixed_warnings(&self, topic: &str) -> impl Iterator<Item = String> {
        let quoted =
            |paths: &[String]| listed(&Vec::from_iter(paths.iter().map(|path| format!("`{path}`"))), ", ");
        let warning = |wanted: fn(&Shape) -> bool, consequence: &str| {
            let mut paths = Vec::new();
            self.fields.find_paths("", wanted, &mut paths);
            self.key.find_paths("", wanted, &mut paths);
            let fields = quoted(&paths);
            (!paths.is_empty())
                .then(|| format!("no type holds all values of {fields} in `{topic}`, so {consequence}"))
        };
        let text = warning(
            |shape| shape.is_mixed() && *shape != Shape::Json,
            "they are read as text; the type `variant` keeps them as they are",
        );
        let json = warning(|shape| *shape == Shape::Json, "they are read as JSON");
        let rounded =
            warning(Shape::is_rounded, "they are rounded to `double`; the type `variant` keeps their digits");
        let mut paths = Vec::new();
        self.fields.find_paths("", Shape::is_encoded_decimal, &mut paths);
        let encoded = (!paths.is_empty()).then(|| {
            format!(
                "the values of {} look like Debezium's decimals without their schema, and are read as structs; \
                 to get numbers, choose a type such as `decimal(38, 9)`",
                quoted(&paths)
            )
        });
        let too_many_fields = self.has_data_keys().then(|| {
            format!(
                "the values have over {} different fields, and a table has at most {FIELDS_MAX}; if their keys \
                 are data, name the real fields in `value_schema`, and add `__value` to `columns` for the others",
                FIELDS_MAX / 4
            )
        });
        [text, json, rounded, encoded, too_many_fields].into_iter().flatten()
    }
}

/// Removes the field at `path`, and the objects that have had no other. `name_of` returns a name on this level.
fn remove(fields: &mut FieldShapes, name_of: &dyn Fn(&str) -> String, path: &[String]) {
    let Some((first, below)) = path.split_first() else { return };
    fields.0.retain(|name, shape| {
        if name_of(name) != *first {
            return true;
        }
        match shape.inner_mut() {
            _ if below.is_empty() => false,
            Some(inner) if !inner.0.is_empty() => {
                remove(inner, &|name| name.to_owned(), below);
                !inner.0.is_empty()
            }
            _ => true,
        }
    });
}

/// Removes the fields that no path in `columns` selects. `path_of` returns the path of a field on this level.
fn keep_selected(fields: &mut FieldShapes, path_of: &dyn Fn(&str) -> String, columns: &[String]) {
    fields.0.retain(|name, shape| {
        let path = path_of(name);
        if columns.contains(&path) {
            return true;
        }
        let parent = format!("{path}.");
        let has_selected = columns.iter().any(|column| column.starts_with(&parent));
        if has_selected && let Some(inner) = shape.inner_mut() {
            keep_selected(inner, &|name| format!("{parent}{name}"), columns);
        }
        has_selected
    });
}
