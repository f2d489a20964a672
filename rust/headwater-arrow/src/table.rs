//! The options that choose the columns of a table. Scans, polls and exports share them.

use std::sync::Arc;

use crate::typed::{VALUE_ERROR, VALUE_RAW};
use crate::{BadRows, BytesLayout, Column, Coverage, Inferred, Projection, ProjectionError, ValueSchema};

/// The columns of a table. The default has all record columns, with the values as bytes.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// The names of the columns, in order (default: all).
    pub columns: Option<Vec<String>>,
    /// The fields of the JSON values (default: the values are not decoded).
    pub fields: Option<FieldSource>,
    /// How to handle bad values (default: [`BadRows::Column`] if inference has seen one, otherwise [`BadRows::Fail`]).
    pub bad_rows: Option<BadRows>,
}

/// Where the fields of the values come from.
#[derive(Clone, Debug)]
pub enum FieldSource {
    /// The user has chosen them. Other fields are ignored.
    Chosen(ValueSchema),
    /// They were inferred from other records. Values that do not fit are bad.
    Inferred(Arc<Inferred>),
    /// They must be inferred from the records.
    Records {
        /// The number of records to look at (default: all).
        sample: Option<usize>,
    },
}

impl TableOptions {
    /// Returns the columns; `None` if the fields must be inferred first.
    ///
    /// # Errors
    /// [`ProjectionError`].
    pub fn known(&self) -> Result<Option<Projection>, ProjectionError> {
        let projection = match (&self.fields, self.names()) {
            (None, None) => Projection::all(BytesLayout::Binary),
            (None, Some(names)) => Projection::from_names(names, BytesLayout::Binary)?,
            (Some(FieldSource::Chosen(schema)), _) => {
                self.typed(schema, self.bad_rows.unwrap_or_default())?
            }
            (Some(FieldSource::Inferred(inferred)), _) => self.inferred(inferred, Coverage::Sample)?,
            (_, Some(names)) if !names.iter().any(|name| is_decoded(name)) => {
                Projection::from_names(names, BytesLayout::Binary)?
            }
            (Some(FieldSource::Records { .. }), _) => return Ok(None),
        };
        Ok(Some(projection))
    }

    /// Returns the columns for inferred fields.
    ///
    /// # Errors
    /// [`ProjectionError`].
    pub fn inferred(&self, inferred: &Inferred, coverage: Coverage) -> Result<Projection, ProjectionError> {
        let by_records = if inferred.bad > 0 { BadRows::Column } else { BadRows::Fail };
        self.typed(&inferred.schema(coverage), self.bad_rows.unwrap_or(by_records))
    }

    /// Returns what the user must know about a table with inferred fields, as sentences.
    pub fn warnings(&self, inferred: &Inferred) -> Vec<String> {
        let bad = (inferred.bad > 0 && self.bad_rows.is_none()).then(|| {
            format!(
                "values that are not valid JSON objects: {}; the column `{VALUE_ERROR}` has the reason, and \
                 `{VALUE_RAW}` the value",
                inferred.bad
            )
        });
        bad.into_iter().chain(inferred.mixed_warning()).collect()
    }

    /// Returns the number of records to infer the fields from; `None` for all.
    pub fn sample(&self) -> Option<usize> {
        match self.fields {
            Some(FieldSource::Records { sample }) => sample,
            _ => None,
        }
    }

    /// Returns how inference with [`TableOptions::sample`] covers the records of a bounded read.
    pub fn coverage(&self) -> Coverage {
        if self.sample().is_some() { Coverage::Sample } else { Coverage::All }
    }

    fn names(&self) -> Option<Vec<&str>> {
        self.columns.as_ref().map(|columns| columns.iter().map(String::as_str).collect())
    }

    fn typed(&self, schema: &ValueSchema, bad_rows: BadRows) -> Result<Projection, ProjectionError> {
        let mut names = self.names();
        // A bad field is null, so a table that has fields must also show which rows are bad.
        if let Some(names) = &mut names
            && bad_rows == BadRows::Column
            && names.iter().any(|name| is_decoded(name))
            && !names.iter().any(|name| [Column::Value.name(), VALUE_ERROR, VALUE_RAW].contains(name))
        {
            names.extend([VALUE_ERROR, VALUE_RAW]);
        }
        Projection::with_values(names.as_deref(), schema, bad_rows, BytesLayout::Binary)
    }
}

/// Returns whether the column with this name comes from decoding the values.
fn is_decoded(name: &str) -> bool {
    Column::from_name(name).is_none_or(|column| column == Column::Value)
}
