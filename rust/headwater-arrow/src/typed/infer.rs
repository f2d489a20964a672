//! Infers a value schema from records. [`super::shape`] has the rules for the types.

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_schema::DataType;
use serde::{Deserialize, Serialize};

use super::ValueSchema;
use super::json::Json;
use super::shape::{Comparison, Guard, Objects};
use crate::extent::listed;
use crate::source::Sources;
use crate::{BatchLimits, Projection, RawRange, Scan, ScanError, ScanPlan, decode_fetched};

/// The maximum number of fields, including nested ones: more indicate objects that are used as maps.
const FIELDS_MAX: usize = 4096;
/// Maximum size of the values that are examined between two checks of the interrupt.
const BATCH_BYTES: usize = 4 << 20;

/// What a set of records has shown about their values. The default has seen no records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inferred {
    pub(crate) fields: Objects,
    /// Number of records seen.
    pub records: u64,
    /// Number of these whose value is not a valid JSON object; tombstones do not count.
    pub bad: u64,
}

/// How the records that a schema was inferred from relate to those that it will decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// They include all of them. A field that was always null is a `string`, as in Spark.
    All,
    /// They include all of them, and later batches will get a wider schema. A field that was always null has Arrow's
    /// null type, which other libraries combine with any type.
    SoFar,
    /// Other records may follow. A value that would have changed the schema is a bad value.
    Sample,
}

/// Why no schema could be inferred.
#[derive(Debug, thiserror::Error)]
pub enum InferError {
    /// The records could not be read.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// The objects have too many fields.
    #[error(
        "no schema can be inferred: the values have more than {FIELDS_MAX} different fields; specify a value schema, \
         with `map<string, …>` for objects with arbitrary keys"
    )]
    TooMany,
}

impl Inferred {
    /// Adds the records that `plan` reads from `sources`, or only the first `sample` of them, and calls `progress` with
    /// the offsets done and their total. Records that retention deletes meanwhile are passed over. Blocking.
    ///
    /// # Errors
    /// [`InferError`].
    pub fn add_scan(
        &mut self,
        plan: &ScanPlan,
        sources: Sources,
        sample: Option<usize>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), InferError> {
        let mut left = sample.unwrap_or(usize::MAX);
        let defaults = BatchLimits::default();
        let limits = BatchLimits { rows: left.min(defaults.rows), bytes: BATCH_BYTES, ..defaults };
        let mut scan =
            Scan::new(ScanPlan { projection: Projection::value(), limits, ..plan.clone() }, sources)?;
        scan.skip_deleted();
        while left > 0
            && let Some(batch) = scan.next_batch()?
        {
            let rows = batch.num_rows().min(left);
            self.add_batch(&batch.slice(0, rows))?;
            left -= rows;
            progress(scan.offsets_done(), scan.extent().offsets());
        }
        Ok(())
    }

    /// Adds the records of a consumer's poll.
    ///
    /// # Errors
    /// [`InferError`].
    pub fn add_fetched(
        &mut self,
        fetched: impl IntoIterator<Item: Into<RawRange>>,
    ) -> Result<(), InferError> {
        let batches = decode_fetched(&Projection::value(), BatchLimits::default(), fetched);
        batches.map_err(ScanError::from)?.iter().try_for_each(|batch| self.add_batch(batch))
    }

    fn add_batch(&mut self, batch: &RecordBatch) -> Result<(), InferError> {
        self.records += batch.num_rows() as u64;
        let mut comparison = Comparison::default();
        for value in batch.column(0).as_binary::<i32>().iter().flatten() {
            self.fields.compare_value(value, true, &mut comparison);
            if !comparison.is_new {
                continue;
            }
            let (mut json, mut is_bad) = (Json::new(value), false);
            match Objects::read(&mut json, 0, &mut is_bad).and_then(|fields| json.end().map(|()| fields)) {
                Ok(fields) => self.fields.merge(fields),
                Err(_) => is_bad = true,
            }
            self.bad += u64::from(is_bad);
            if self.fields.count() > FIELDS_MAX {
                return Err(InferError::TooMany);
            }
        }
        Ok(())
    }

    /// Adds the fields of `other`, but not its counts.
    pub(crate) fn add_fields(&mut self, other: &Inferred) {
        self.fields.merge(other.fields.clone());
    }

    /// Returns the schema, which has no fields if no value had any.
    pub fn schema(&self, coverage: Coverage) -> ValueSchema {
        let null = if coverage == Coverage::SoFar { DataType::Null } else { DataType::Utf8 };
        // Only the guard reports a field whose name is invalid.
        let is_guarded = coverage == Coverage::Sample || self.bad > 0;
        ValueSchema::inferred(self.fields.fields(&null), is_guarded.then(|| Guard::new(self.fields.clone())))
    }

    /// Returns the number of records and the schema, for a message.
    pub fn summary(&self, coverage: Coverage) -> String {
        let schema = Some(self.schema(coverage).to_string()).filter(|fields| !fields.is_empty());
        let plural = if self.records == 1 { "" } else { "s" };
        format!("from {} record{plural}: {}", self.records, schema.as_deref().unwrap_or("no fields"))
    }

    /// Returns the sentence for the user about the fields whose values become text, if there are any.
    pub(crate) fn mixed_warning(&self) -> Option<String> {
        let mut paths = Vec::new();
        self.fields.find_mixed("", &mut paths);
        let fields = listed(&paths, ", ");
        (!paths.is_empty()).then(|| format!("no type holds all values of {fields}, so they are read as text"))
    }

    /// Returns the text form, which [`Inferred::from_json`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Reads the result of [`Inferred::to_json`]; `None` if the text is something else.
    pub fn from_json(text: &str) -> Option<Inferred> {
        serde_json::from_str(text).ok()
    }
}
