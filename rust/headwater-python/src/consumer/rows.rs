//! `RowDecoder`, which decodes the records that a sink has polled.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_arrow::{Cell, DecodeError, ExistingColumns, Part, RowError, ScanError, SqlTypes, Warnings};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyArithmeticError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyBytes, PyDict, PyTuple, PyType};

use crate::consumer::Consumer;
use crate::consumer::record::Record;
use crate::errors::{IntoPyErr, misuse};
use crate::tables::read_options::ReadOptions;
use crate::wait::without_gil;

/// Decodes keys and values to Python objects; see the stub.
#[pyclass(module = "headwater._headwater")]
pub(crate) struct RowDecoder {
    keys: PartDecoder,
    values: PartDecoder,
    decoding: headwater_arrow::Decoding,
    topic: String,
}

struct PartDecoder {
    part: Part,
    inner: headwater_arrow::RowDecoder,
    warnings: Warnings,
    /// The types of the last row, converted once for all rows that share them.
    types: Option<(SqlTypes, Py<PyDict>)>,
}

#[pymethods]
impl RowDecoder {
    #[new]
    fn new(consumer: &Consumer, topic: &str, options: &Bound<'_, PyAny>) -> PyResult<Self> {
        let registry = |given: Option<&Bound<'_, PyAny>>| {
            consumer.registry.get(given, consumer.inner.client()).map(Some)
        };
        let mut table = ReadOptions::read(options)?.table(false, registry)?;
        table.decoding.limit = consumer.limit();
        let decoder = |part| PartDecoder {
            part,
            inner: headwater_arrow::RowDecoder::new(&table.decoding, topic, part),
            warnings: table.decoding.warnings.clone(),
            types: None,
        };
        let [keys, values] = [Part::Key, Part::Value].map(decoder);
        Ok(Self { keys, values, decoding: table.decoding, topic: topic.to_owned() })
    }

    fn keep_encodings(&mut self) {
        self.decoding.keeps_encodings = true;
        for PartDecoder { part, inner, .. } in [&mut self.keys, &mut self.values] {
            *inner = headwater_arrow::RowDecoder::new(&self.decoding, &self.topic, *part);
        }
    }

    #[getter]
    fn lineages(&self) -> BTreeMap<&'static str, String> {
        [&self.keys, &self.values].map(|decoder| (decoder.part.name(), decoder.inner.lineage())).into()
    }

    fn defaults(&self, py: Python<'_>) -> PyResult<Vec<(Vec<String>, Py<PyAny>)>> {
        self.values.inner.defaults().into_iter().map(|(path, cell)| Ok((path, object(py, cell)?))).collect()
    }

    #[pyo3(signature = (lineages, columns, *, ignores_case))]
    fn resume(
        &mut self,
        py: Python<'_>,
        lineages: BTreeMap<String, String>,
        columns: Vec<String>,
        ignores_case: bool,
    ) -> PyResult<()> {
        for PartDecoder { part, inner, .. } in [&mut self.keys, &mut self.values] {
            let lineage = lineages.get(part.name()).map(String::as_str);
            if inner.resume(lineage, ExistingColumns::new(&columns, ignores_case)).is_err() {
                return Err(misuse(py, "the stored names of the columns are damaged, or of a newer version"));
            }
        }
        Ok(())
    }

    #[staticmethod]
    fn has_schema_id(record: &Bound<'_, Record>) -> PyResult<bool> {
        let value = record.get().bytes(record.py(), Part::Value)?;
        let header = record.get().schema_header(Part::Value);
        Ok(value.is_some_and(|value| headwater_arrow::has_schema_id(value, header)))
    }

    fn key(&mut self, record: &Bound<'_, Record>, warn: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        self.keys.decode(record.py(), record.get(), warn)
    }

    fn value(&mut self, record: &Bound<'_, Record>, warn: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        self.values.decode(record.py(), record.get(), warn)
    }
}

impl PartDecoder {
    fn decode(&mut self, py: Python<'_>, record: &Record, warn: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        let Some(bytes) = record.bytes(py, self.part)? else { return Ok(py.None()) };
        let header = record.schema_header(self.part);
        let mut decoded = self.inner.try_decode(bytes, header);
        let row = loop {
            match decoded {
                Ok(row) => break row,
                Err(RowError::Bad(reason)) => return reason.into_py_any(py),
                Err(RowError::Registry(reason)) => {
                    return Err(ScanError::from(DecodeError::Registry(reason)).into_py_err(py));
                }
                Err(RowError::WouldBlock) => {
                    decoded = without_gil(py, || self.inner.decode(bytes, header));
                    // Only a new schema causes warnings.
                    for warning in self.warnings.take() {
                        warn.call1((warning,))?;
                    }
                }
            }
        };
        let fields = match object(py, Cell::Object(row.fields)) {
            Err(error) if error.is_instance_of::<PyArithmeticError>(py) => {
                return "the exponent of a number is out of range".into_py_any(py);
            }
            fields => fields?,
        };
        let types = match self.types.take() {
            Some((last, types)) if Arc::ptr_eq(&last, &row.types) => types,
            _ => row.types.iter().cloned().into_py_dict(py)?.unbind(),
        };
        self.types = Some((row.types, types.clone_ref(py)));
        let unchanged = PyTuple::new(py, row.unchanged)?;
        (fields, types, row.operation, unchanged, row.record_type, row.source_ms).into_py_any(py)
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
            for (name, value) in fields {
                dict.set_item(name, object(py, value)?)?;
            }
            dict.into_py_any(py)
        }
    }
}
