//! `RowDecoder`, which decodes the records that a sink has polled.

use std::sync::Arc;

use headwater_arrow::{Cell, DecodeError, Part, ScanError, SqlTypes};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyArithmeticError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyBytes, PyDict, PyTuple, PyType};

use crate::consumer::Consumer;
use crate::consumer::record::Record;
use crate::errors::IntoPyErr;
use crate::tables::values::TableArguments;
use crate::wait::without_gil;

/// Decodes keys and values to Python objects; see the stub.
#[pyclass(module = "headwater._headwater")]
pub(crate) struct RowDecoder {
    keys: PartDecoder,
    values: PartDecoder,
}

struct PartDecoder {
    part: Part,
    inner: headwater_arrow::RowDecoder,
    /// The types and identities of the last row, converted once for all rows that share them.
    types: Option<(SqlTypes, Py<PyDict>, Py<PyAny>)>,
}

#[pymethods]
impl RowDecoder {
    #[new]
    fn new(
        consumer: &Bound<'_, Consumer>,
        value_format: &str,
        key_format: &str,
        envelope: Option<&str>,
        schema_registry: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Self> {
        let (py, consumer) = (consumer.py(), consumer.get());
        let (key, value) = ((Some(key_format), None), (Some(value_format), None));
        let table = TableArguments { value, key, envelope, schema_registry, ..TableArguments::default() };
        let mut table =
            table.read(py, |given| consumer.registry.get(given, consumer.inner.client()).map(Some))?;
        table.decoding.limit = consumer.limit();
        let decoder = |part| PartDecoder {
            part,
            inner: headwater_arrow::RowDecoder::new(&table.decoding, part),
            types: None,
        };
        Ok(Self { keys: decoder(Part::Key), values: decoder(Part::Value) })
    }

    fn key(&mut self, record: &Bound<'_, Record>) -> PyResult<Py<PyAny>> {
        self.keys.decode(record.py(), record.get())
    }

    fn value(&mut self, record: &Bound<'_, Record>) -> PyResult<Py<PyAny>> {
        self.values.decode(record.py(), record.get())
    }
}

impl PartDecoder {
    fn decode(&mut self, py: Python<'_>, record: &Record) -> PyResult<Py<PyAny>> {
        let Some(bytes) = record.bytes(py, self.part)? else { return Ok(py.None()) };
        let header = record.last_header(self.part.header());
        if self.inner.needs_schema(bytes, header) {
            without_gil(py, || self.inner.look_up(record.topic_name(), bytes, header))
                .map_err(|reason| ScanError::from(DecodeError::Registry(reason)).into_py_err(py))?;
        }
        let row = match self.inner.decode(bytes, header) {
            Ok(row) => row,
            Err(reason) => return reason.into_py_any(py),
        };
        let fields = match object(py, Cell::Object(row.fields)) {
            Err(error) if error.is_instance_of::<PyArithmeticError>(py) => {
                return "the exponent of a number is out of range".into_py_any(py);
            }
            fields => fields?,
        };
        let (types, identities) = match self.types.take() {
            Some((last, types, identities)) if Arc::ptr_eq(&last, &row.types) => (types, identities),
            _ => (
                row.types.iter().cloned().into_py_dict(py)?.unbind(),
                row.identities.as_deref().into_py_any(py)?,
            ),
        };
        self.types = Some((row.types, types.clone_ref(py), identities.clone_ref(py)));
        (fields, types, row.operation, PyTuple::new(py, row.unchanged)?, row.record_type, identities)
            .into_py_any(py)
    }
}

fn object(py: Python<'_>, cell: Cell) -> PyResult<Py<PyAny>> {
    static DECIMAL: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    match cell {
        Cell::Null => Ok(py.None()),
        Cell::Boolean(value) => value.into_py_any(py),
        Cell::Integer(value) => value.into_py_any(py),
        Cell::Double(value) => value.into_py_any(py),
        Cell::Decimal(digits) => {
            DECIMAL.import(py, "decimal", "Decimal")?.call1((digits,)).map(Bound::unbind)
        }
        Cell::Text(text) => text.into_py_any(py),
        Cell::Bytes(bytes) => PyBytes::new(py, &bytes).into_py_any(py),
        Cell::List(items) => {
            items.into_iter().map(|item| object(py, item)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
        }
        Cell::Object(fields) => {
            let dict = PyDict::new(py);
            fields.into_iter().try_for_each(|(name, value)| dict.set_item(name, object(py, value)?))?;
            dict.into_py_any(py)
        }
    }
}
