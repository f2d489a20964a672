//! The rows of CSV as DuckDB has split them, and which of them are empty, damaged, or the header again.

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch, StringArray};
use headwater_error::{Explain, Explanation};

use crate::values::json::{Value, shown};

/// The layout of one file. Its batches have a column for each name, and may have more; null marks a missing field.
#[derive(Clone, Debug)]
pub struct Header {
    /// The names of the columns, which are all different.
    pub names: Vec<String>,
    /// Whether the file has the name. A column without one is left out if it is empty.
    pub is_named: Vec<bool>,
    /// The character between fields.
    pub separator: String,
    /// Whether spaces follow the separators.
    pub is_spaced: bool,
    /// The fields of the header as the file has them. Empty if a row of data could have the same ones.
    pub line: Vec<String>,
}

/// The fields of a batch.
pub(super) struct Rows<'a> {
    pub(super) columns: Vec<&'a StringArray>,
    /// A row needs the fields up to the last one that has a name.
    fields_min: usize,
    fields_max: usize,
    line: &'a [String],
}

impl<'a> Rows<'a> {
    pub(super) fn new(header: &'a Header, batch: &'a RecordBatch) -> Result<Self, Explanation> {
        let columns: Option<Vec<&StringArray>> =
            batch.columns().iter().map(|column| column.as_string_opt::<i32>()).collect();
        let fields_max = header.names.len();
        let columns = columns.filter(|columns| columns.len() >= fields_max.max(1));
        let columns =
            columns.ok_or_else(|| Explanation::from("expected a column of strings for each name"))?;
        let fields_min =
            header.is_named.iter().take(fields_max).rposition(|is_named| *is_named).unwrap_or(0) + 1;
        Ok(Self { columns, fields_min, fields_max, line: &header.line })
    }

    #[inline]
    pub(super) fn field(&self, column: usize, row: usize) -> &'a str {
        let column: &'a StringArray = self.columns[column];
        if column.is_valid(row) { column.value(row) } else { "" }
    }

    pub(super) fn fields(&self, row: usize) -> Vec<&'a str> {
        let present = (0..self.columns.len()).filter(|column| self.columns[*column].is_valid(row));
        present.map(|column| self.field(column, row)).collect()
    }

    #[inline]
    fn is_empty_from(&self, column: usize, row: usize) -> bool {
        (column..self.columns.len()).all(|column| self.field(column, row).trim_ascii().is_empty())
    }

    #[inline]
    pub(super) fn is_empty(&self, row: usize) -> bool {
        self.is_empty_from(0, row)
    }

    /// Returns a field as a name. After the byte order mark of a joined file, DuckDB keeps the quotes.
    #[inline]
    fn name(&self, column: usize, row: usize) -> &'a str {
        let field = if column < self.columns.len() { self.field(column, row) } else { "" };
        field.strip_prefix('\u{feff}').map_or(field, |rest| rest.trim_matches('"')).trim_ascii()
    }

    /// Returns whether a row is the header again, as in files that were joined.
    #[inline]
    pub(super) fn repeats_header(&self, row: usize) -> bool {
        !self.line.is_empty()
            && self.line.iter().enumerate().all(|(column, name)| self.name(column, row) == name)
            && self.is_empty_from(self.line.len(), row)
    }

    /// Fails for a row with all names of the header, which the caller has not found to repeat it.
    #[inline]
    pub(super) fn check_order(&self, row: usize) -> Result<(), Explanation> {
        let names = || (0..self.line.len()).map(|column| self.name(column, row));
        let is_reordered = names().all(|found| self.line.iter().any(|name| name == found))
            && self.line.iter().all(|name| names().any(|found| name == found))
            && names().zip(self.line).any(|(found, name)| found != name);
        if !is_reordered {
            return Ok(());
        }
        let found = shown(&Value::Word(Vec::from_iter(names()).join(",").as_bytes()));
        Err(format!("a later header has the columns in another order: `{found}`")
            .with_hint("if files were joined, send them separately"))
    }

    #[inline]
    pub(super) fn check(&self, row: usize) -> Result<(), Explanation> {
        if self.columns[self.fields_min - 1].is_valid(row) && self.is_empty_from(self.fields_max, row) {
            return Ok(());
        }
        let fields = self.fields(row);
        let found = shown(&Value::Word(serde_json::Value::from(fields.clone()).to_string().as_bytes()));
        Err(format!("expected {} fields, found {}: {found}", self.fields_max, fields.len()).into())
    }
}
