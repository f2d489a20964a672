//! `Consumer.poll_arrow`, and the batches that it returns.

use arrow_array::{RecordBatch, RecordBatchIterator};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{Schema, SchemaRef};
use headwater_arrow::{
    BatchLimits, Coverage, Projection, ScanError, TableOptions, Unread, as_requested, cast_batch,
    decode_fetched,
};
use headwater_client::{FetchedPartition, FirstOffsets, PollLimits};
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyTuple, PyType};

use crate::consumer::Consumer;
use crate::convert::duration::Timeout;
use crate::errors::{IntoPyErr, misuse};
use crate::tables::capsule;
use crate::tables::scan::ROWS;
use crate::tables::values;
use crate::wait::without_gil;

/// Maximum bytes of record batches that one `poll_arrow` takes from the fetch buffers.
const POLL_BYTES: usize = 32 << 20;

/// Records as Arrow batches with the columns of a scan.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct ArrowBatch {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
}

#[pymethods]
impl ArrowBatch {
    #[getter]
    fn num_rows(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }

    fn __len__(&self) -> usize {
        self.num_rows()
    }

    #[pyo3(signature = (requested_schema=None))]
    fn __arrow_c_stream__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
    ) -> PyResult<Bound<'py, PyCapsule>> {
        let converted = self.converted(requested_schema)?;
        let batches = converted.batches.into_iter().map(Ok);
        capsule::stream(py, RecordBatchIterator::new(batches, converted.schema))
    }

    #[pyo3(signature = (requested_schema=None))]
    fn __arrow_c_array__<'py>(
        &self,
        py: Python<'py>,
        requested_schema: Option<&Bound<'py, PyCapsule>>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        let converted = self.converted(requested_schema)?;
        match converted.batches.as_slice() {
            [] => capsule::array(py, &RecordBatch::new_empty(converted.schema)),
            [batch] => capsule::array(py, batch),
            more => {
                let message = format!("{} batches do not fit one array; read the stream", more.len());
                Err(misuse(py, &message))
            }
        }
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        capsule::schema(py, &self.schema)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (Vec<u8>,))> {
        let encode = || {
            let mut writer = StreamWriter::try_new(Vec::new(), &self.schema)?;
            self.batches.iter().try_for_each(|batch| writer.write(batch))?;
            writer.into_inner()
        };
        let encoded = encode().map_err(|error| capsule::arrow_error(&error))?;
        Ok((py.get_type::<Self>().getattr("_restore")?, (encoded,)))
    }

    #[classmethod]
    fn _restore(_: &Bound<'_, PyType>, encoded: &[u8]) -> PyResult<Self> {
        let decode = || {
            let reader = StreamReader::try_new(encoded, None)?;
            Ok(Self { schema: reader.schema(), batches: reader.collect::<Result<_, _>>()? })
        };
        decode().map_err(|error| capsule::arrow_error(&error))
    }

    fn __repr__(&self) -> String {
        format!("ArrowBatch({} rows)", self.num_rows())
    }
}

impl ArrowBatch {
    /// Casts the batches to the requested types where the conversion is cheap.
    fn converted(&self, requested: Option<&Bound<'_, PyCapsule>>) -> PyResult<ArrowBatch> {
        let schema = match capsule::requested(requested)? {
            Some(requested) => as_requested(&self.schema, &requested),
            None => self.schema.clone(),
        };
        let batches = self.batches.iter().map(|batch| cast_batch(batch, &schema)).collect::<Result<_, _>>();
        let batches = batches.map_err(|error| capsule::arrow_error(&error))?;
        Ok(ArrowBatch { schema, batches })
    }
}

/// Implements `Consumer.poll_arrow`.
pub(crate) fn poll_arrow(
    consumer: &Consumer,
    py: Python<'_>,
    max_records: Option<usize>,
    timeout: Option<Timeout>,
    table: &TableOptions,
) -> PyResult<ArrowBatch> {
    let max_records = max_records.unwrap_or(ROWS);
    if max_records == 0 || max_records > ROWS {
        return Err(misuse(py, &format!("max_records expects a number from 1 to {ROWS}, got {max_records}")));
    }
    let known = table.known().map_err(|error| error.into_py_err(py))?;
    consumer.rewind_unread(py)?;
    let limits = PollLimits { records: max_records, bytes: POLL_BYTES.min(table.decoding.limit.0 / 4) };
    let mut fetched = consumer.poll_fetched(py, limits, timeout.map(Into::into))?;
    let starts = FirstOffsets::of_poll(&fetched);
    let mut schema = SchemaRef::new(Schema::empty());
    // Inference and decoding can each end early, if the records are large.
    let mut unread = Vec::new();
    let decode = || {
        let (projection, end) =
            known.map_or_else(|| infer(py, consumer, &fetched, table), |known| Ok((known, None)))?;
        unread.extend(end.into_iter().flat_map(|end| end.split_off(&mut fetched)));
        let limits =
            BatchLimits { rows: max_records, decompressed: table.decoding.limit.0, ..BatchLimits::default() };
        let decoded = without_gil(py, || decode_fetched(&projection, limits, fetched.iter().cloned()));
        schema = projection.schema().clone();
        values::warn(py, &table.decoding.warnings.take())?;
        let (batches, end) = decoded.map_err(|error| ScanError::from(error).into_py_err(py))?;
        unread.splice(..0, end.into_iter().flat_map(|end| end.split_off(&mut fetched)));
        PyResult::Ok(batches)
    };
    let batches = consumer.ahead.while_decoding(starts, decode).map_err(|error| error.into_py_err(py))??;
    if batches.is_some() {
        consumer.ahead.rewind(&FirstOffsets::of_poll(&unread)).map_err(|error| error.into_py_err(py))?;
    }
    Ok(ArrowBatch { schema, batches: batches.unwrap_or_default() })
}

/// Widens the consumer's inferred schema for the records of this poll, and reports what has changed.
fn infer(
    py: Python<'_>,
    consumer: &Consumer,
    fetched: &[FetchedPartition],
    table: &TableOptions,
) -> PyResult<(Projection, Option<Unread>)> {
    let mut before = consumer.inferred();
    let Some(first) = fetched.first() else {
        before.add_fetched(table, fetched.iter().cloned()).map_err(|error| error.into_py_err(py))?;
        // Selected fields may only be unknown because no record has arrived yet.
        let all = TableOptions { columns: None, ..table.clone() };
        let projection =
            table.inferred(&before, Coverage::SoFar).or_else(|_| all.inferred(&before, Coverage::SoFar));
        return Ok((projection.map_err(|error| error.into_py_err(py))?, None));
    };
    let mut after = before.clone();
    let unread = without_gil(py, || after.add_fetched(table, fetched.iter().cloned()))
        .map_err(|error| error.into_py_err(py))?;
    let projection = table.inferred(&after, Coverage::SoFar).map_err(|error| error.into_py_err(py))?;
    if after.schema(Coverage::SoFar).fields() != before.schema(Coverage::SoFar).fields() {
        values::print_schema(py, &first.topic, &after, Coverage::SoFar)?;
    }
    let (issued, mut warnings) = (table.warnings(&before), table.warnings(&after));
    warnings.retain(|warning| !issued.contains(warning));
    values::warn(py, &warnings)?;
    consumer.keep_inferred(after);
    Ok((projection, unread))
}
