//! Encodes the typed rows of a Parquet file with the code of `send_arrow`, so both give the same bytes.

use std::convert::Infallible;
use std::sync::Arc;

use arrow_array::{Array, ArrayRef, RecordBatch, RecordBatchIterator, StructArray};
use arrow_schema::{ArrowError, Field, Schema};
use headwater_client::ProduceRecord;
use headwater_error::{Explain, Explanation};

use super::records::{Key, RecordFields, Records, RecordsBuilder};
use crate::send::{RecordSink, SendColumns, SendError, send};

/// The name under which pandas stores an index that has none.
const UNNAMED_INDEX: &str = "__index_level_0__";

struct Collector<'a> {
    records: RecordsBuilder<'a>,
    row: u64,
}

impl RecordSink for Collector<'_> {
    type Topic = ();
    type Error = Infallible;

    fn topic(&mut self, _: &str) -> Result<(), Infallible> {
        Ok(())
    }

    fn send(&mut self, (): &(), record: &ProduceRecord<'_>) -> Result<(), Infallible> {
        self.row += 1;
        self.records.out.extend_from_slice(record.value.unwrap_or_default());
        self.records.end_row(self.row, record.key);
        Ok(())
    }

    fn check(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Returns one record for each row, with all columns as fields. The file has `rows_before` rows before these.
///
/// # Errors
/// JSON has no form for a type or a value.
pub fn encode_typed(
    rows: &RecordBatch,
    rows_before: u64,
    fields: &RecordFields,
) -> Result<Records, Explanation> {
    // The text of a key is not its JSON if it is bytes.
    let key = match &fields.key {
        Key::Field(name) => rows.schema_ref().fields().find(name),
        _ => None,
    };
    let key = key.map(|(index, field)| (Field::clone(field).with_name("key"), rows.column(index).clone()));
    let key = key.filter(|(field, _)| !field.data_type().is_nested());
    let fields =
        RecordFields { key: if key.is_some() { Key::None } else { fields.key.clone() }, ..fields.clone() };
    let columns = SendColumns {
        topic: Some(String::new()),
        key: key.as_ref().map(|_| "key".to_owned()),
        value: Some("row".to_owned()),
        ..SendColumns::default()
    };
    let batch = with_value(rows, key).map_err(|error| Explanation::from(error.to_string()))?;
    let schema = batch.schema();
    let records = RecordsBuilder::new(&fields, 2 * rows.get_array_memory_size());
    let mut collector = Collector { records, row: rows_before };
    match send(RecordBatchIterator::new([Ok(batch)], schema), &columns, &mut collector) {
        Ok(_) => Ok(collector.records.finish()),
        Err(SendError::Row { row, problem, .. }) => {
            Err(problem.context(&format!("row {}", rows_before + row + 1)))
        }
        Err(error) => Err(error.explain()),
    }
}

/// Returns the column `row` with all columns except the row numbers of pandas, and `key`.
fn with_value(rows: &RecordBatch, key: Option<(Field, ArrayRef)>) -> Result<RecordBatch, ArrowError> {
    let columns = rows.schema_ref().fields().iter().zip(rows.columns());
    let columns = columns.filter_map(|(field, column)| match field.name().as_str() {
        UNNAMED_INDEX if field.data_type().is_integer() => None,
        UNNAMED_INDEX => Some((Field::clone(field).with_name("index"), column.clone())),
        _ => Some((Field::clone(field), column.clone())),
    });
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.unzip();
    let value: ArrayRef =
        Arc::new(StructArray::try_new_with_length(fields.into(), arrays, None, rows.num_rows())?);
    let value = (Field::new("row", value.data_type().clone(), false), value);
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = std::iter::once(value).chain(key).unzip();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)
}
