//! Checks that a schema from a sample is also the schema of the records that it decodes.
//!
//! All fields are checked, not only the selected ones: an engine drops a condition that the type of its field already
//! decides, and then does not ask for that field. The check finds the selected values, so a record is split only once.

use arrow_schema::{DataType, Fields};

use super::fields::row::{Row, RowState};
use crate::types::comparison::Comparison;
use crate::types::shape::{Objects, Survey};
use crate::values::json::Json;
use crate::values::limit::DecodeLimit;

/// Reads JSON objects, and rejects each one that would have changed the result of inference.
pub(crate) struct SampleCheck {
    /// Grows with the records, but keeps its types.
    fields: Objects,
    /// The column of each field, if it is selected.
    columns: Vec<Option<usize>>,
    comparison: Comparison,
    limit: DecodeLimit,
}

impl SampleCheck {
    pub(crate) fn new(fields: &Objects, selected: &Fields, limit: DecodeLimit) -> SampleCheck {
        let columns = fields.0.keys().map(|name| Some(selected.find(name)?.0)).collect();
        SampleCheck { fields: fields.clone(), columns, comparison: Comparison::default(), limit }
    }

    /// Adds an object to `row`. After an error no row is added.
    pub(crate) fn read(&mut self, text: &[u8], row: &mut Row, state: &mut RowState) -> Result<(), String> {
        self.fields.compare_value(text, false, &mut self.comparison);
        if !self.comparison.problems.is_empty() {
            return Err(self.comparison.problems.to_string());
        }
        if self.comparison.is_new || self.comparison.has_invalid_time {
            self.learn(text)?;
        }
        let selected =
            self.comparison.found.iter().filter_map(|&(field, at)| Some((self.columns[field]?, at)));
        Ok(row.read_at(selected, &mut Json::new(text), state)?)
    }

    #[cold]
    fn learn(&mut self, text: &[u8]) -> Result<(), String> {
        let (mut json, mut survey, mut wider) =
            (Json::new(text), Survey::new(self.limit), self.fields.clone());
        wider.merge(Objects::read(&mut json, 0, &mut survey)?);
        json.end()?;
        if survey.is_bad || self.comparison.has_invalid_time {
            return Err("a field is invalid".to_owned());
        }
        if wider.fields(&DataType::Null) != self.fields.fields(&DataType::Null) {
            return Err("it changes the inferred schema".to_owned());
        }
        self.fields = wider;
        Ok(())
    }
}
