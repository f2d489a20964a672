//! Arrow's PyCapsule interface: exchanges streams, arrays and schemas with Python without pyarrow.

use arrow_array::cast::AsArray;
use arrow_array::ffi::{FFI_ArrowArray, FFI_ArrowSchema};
use arrow_array::ffi_stream::FFI_ArrowArrayStream;
use arrow_array::{Array, RecordBatch, RecordBatchIterator, RecordBatchReader, StructArray};
use arrow_schema::{ArrowError, DataType, Schema, SchemaRef};
use headwater_arrow::{ImportedStream, import_array};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyTuple};

use crate::errors::misuse;
use crate::wait::may_hold_gil;

const STREAM: &std::ffi::CStr = c"arrow_array_stream";
const ARRAY: &std::ffi::CStr = c"arrow_array";
const SCHEMA: &std::ffi::CStr = c"arrow_schema";

pub(crate) fn arrow_error(error: &ArrowError) -> PyErr {
    PyValueError::new_err(error.to_string())
}

/// Exports a schema as a capsule.
pub(crate) fn schema<'py>(py: Python<'py>, schema: &Schema) -> PyResult<Bound<'py, PyCapsule>> {
    let ffi = FFI_ArrowSchema::try_from(schema).map_err(|error| arrow_error(&error))?;
    PyCapsule::new_with_value(py, ffi, SCHEMA)
}

/// Reads the schema that the consumer of a capsule requested.
pub(crate) fn requested(capsule: Option<&Bound<'_, PyCapsule>>) -> PyResult<Option<Schema>> {
    capsule.map(|capsule| read_schema(capsule, |ffi| Schema::try_from(ffi))).transpose()
}

/// Reads the schema of any object with `__arrow_c_schema__`.
pub(crate) fn schema_of(given: &Bound<'_, PyAny>) -> PyResult<Schema> {
    read_schema(&given_capsule(given)?, |ffi| Schema::try_from(ffi))
}

/// Reads the data type of any object with `__arrow_c_schema__`.
pub(crate) fn data_type_of(given: &Bound<'_, PyAny>) -> PyResult<DataType> {
    read_schema(&given_capsule(given)?, |ffi| DataType::try_from(ffi))
}

fn given_capsule<'py>(given: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyCapsule>> {
    Ok(given.call_method0("__arrow_c_schema__")?.cast_into()?)
}

fn read_schema<T>(
    capsule: &Bound<'_, PyCapsule>,
    read: impl FnOnce(&FFI_ArrowSchema) -> Result<T, ArrowError>,
) -> PyResult<T> {
    let pointer = capsule.pointer_checked(Some(SCHEMA))?;
    // SAFETY: a capsule of this name holds an ArrowSchema that stays alive as long as the capsule.
    let ffi: &FFI_ArrowSchema = unsafe { pointer.cast().as_ref() };
    read(ffi).map_err(|error| arrow_error(&error))
}

/// Exports a reader as a capsule. Its `next` releases the GIL if the caller holds it.
pub(crate) fn stream<'py>(
    py: Python<'py>,
    reader: impl RecordBatchReader + Send + 'static,
) -> PyResult<Bound<'py, PyCapsule>> {
    PyCapsule::new_with_value(py, FFI_ArrowArrayStream::new(Box::new(WithoutGil(reader))), STREAM)
}

/// Exports a record batch as a pair of capsules.
pub(crate) fn array<'py>(py: Python<'py>, batch: &RecordBatch) -> PyResult<Bound<'py, PyTuple>> {
    let data = StructArray::from(batch.clone()).into_data();
    let schema = schema(py, &batch.schema())?;
    let array = PyCapsule::new_with_value(py, FFI_ArrowArray::new(&data), ARRAY)?;
    PyTuple::new(py, [schema, array])
}

/// Exports a column as a pair of capsules.
pub(crate) fn column<'py>(py: Python<'py>, column: &dyn Array) -> PyResult<Bound<'py, PyTuple>> {
    let data_type = FFI_ArrowSchema::try_from(column.data_type()).map_err(|error| arrow_error(&error))?;
    let schema = PyCapsule::new_with_value(py, data_type, SCHEMA)?;
    let array = PyCapsule::new_with_value(py, FFI_ArrowArray::new(&column.to_data()), ARRAY)?;
    PyTuple::new(py, [schema, array])
}

/// Reads a table from any Python object with `__arrow_c_stream__` or `__arrow_c_array__`. The reader may need the GIL
/// on another thread, so do not hold it while reading.
pub(crate) fn reader(data: &Bound<'_, PyAny>) -> PyResult<Box<dyn RecordBatchReader + Send>> {
    let py = data.py();
    if data.hasattr("read_next_batch")? && data.hasattr("schema")? {
        return batches_of(data);
    }
    if data.hasattr("__arrow_c_stream__")? {
        let capsule = data.call_method0("__arrow_c_stream__")?;
        let pointer = capsule.cast::<PyCapsule>()?.pointer_checked(Some(STREAM))?;
        // SAFETY: a capsule of this name holds an ArrowArrayStream; it is moved out, and a released one stays behind.
        let reader = unsafe { ImportedStream::new(FFI_ArrowArrayStream::from_raw(pointer.cast().as_ptr())) };
        let kind = data.get_type().name()?;
        let no_rows = |error| no_table(py, &format!("{kind} is not a stream of rows with columns ({error})"));
        return Ok(Box::new(reader.map_err(no_rows)?));
    }
    array_reader(data)
}

fn array_reader(data: &Bound<'_, PyAny>) -> PyResult<Box<dyn RecordBatchReader + Send>> {
    let py = data.py();
    if data.hasattr("__arrow_c_array__")? {
        let (schema, array): (Bound<'_, PyCapsule>, Bound<'_, PyCapsule>) =
            data.call_method0("__arrow_c_array__")?.extract()?;
        let data_type = read_schema(&schema, |ffi| DataType::try_from(ffi));
        let data_type = data_type.map_err(|error| no_table(py, &error.value(py).to_string()))?;
        let array = array.pointer_checked(Some(ARRAY))?;
        // SAFETY: a capsule of this name holds an ArrowArray, which is moved out, as from_raw leaves a released one
        // behind; both capsules describe the same data, as the interface demands.
        let imported = unsafe { import_array(FFI_ArrowArray::from_raw(array.cast().as_ptr()), &data_type) };
        let array = imported.map_err(|error| no_table(py, &error.to_string()))?;
        let Some(rows) = array.as_struct_opt().filter(|rows| rows.null_count() == 0) else {
            return Err(no_table(py, &format!("an array of {} has no columns", array.data_type())));
        };
        let batch = RecordBatch::from(rows.clone());
        let schema = batch.schema();
        return Ok(Box::new(RecordBatchIterator::new([Ok(batch)], schema)));
    }
    Err(no_table(py, &format!("{} has neither method", data.get_type().name()?)))
}

/// Reads a pyarrow `RecordBatchReader` through Python. It may run Python code, whose exceptions the C interface would
/// turn into text; here they become an `ArrowError::ExternalError` that holds the `PyErr`.
fn batches_of(data: &Bound<'_, PyAny>) -> PyResult<Box<dyn RecordBatchReader + Send>> {
    let schema = SchemaRef::new(schema_of(&data.getattr("schema")?)?);
    let batches = data.try_iter()?.unbind();
    let next = move || {
        Python::attach(|py| match batches.bind(py).clone().next()?.and_then(|batch| array_reader(&batch)) {
            Ok(mut one) => one.next(),
            Err(error) => Some(Err(ArrowError::ExternalError(Box::new(error)))),
        })
    };
    Ok(Box::new(RecordBatchIterator::new(std::iter::from_fn(next), schema)))
}

fn no_table(py: Python<'_>, reason: &str) -> PyErr {
    let expected =
        "data expects a table with __arrow_c_stream__ or __arrow_c_array__ (of pyarrow, Polars, pandas, …)";
    misuse(py, &format!("{expected}: {reason}"))
}

struct WithoutGil<R>(R);

impl<R: RecordBatchReader + Send> Iterator for WithoutGil<R> {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        if !may_hold_gil() {
            return self.0.next();
        }
        // Attach first, because only an attached thread can detach.
        let next = Python::try_attach(|py| py.detach(|| self.0.next()));
        next.unwrap_or_else(|| {
            Some(Err(ArrowError::IoError(
                "the interpreter is shutting down".into(),
                std::io::Error::from(std::io::ErrorKind::Interrupted),
            )))
        })
    }
}

impl<R> Drop for WithoutGil<R> {
    fn drop(&mut self) {
        // `pyarrow.table` releases the stream while its own error is on the way to the caller.
        crate::signals::replace_library_error();
    }
}

impl<R: RecordBatchReader + Send> RecordBatchReader for WithoutGil<R> {
    fn schema(&self) -> SchemaRef {
        self.0.schema()
    }
}
