//! `RowDecoder`, which decodes the records that a sink has polled.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_arrow::{
    Cell, DecodeError, DecodedRow, ExistingColumns, Part, RowError, ScanError, SqlTypes, Warnings,
};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyArithmeticError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyBytes, PyDict, PyInt, PyList, PyString, PyTuple, PyType};

use crate::consumer::Consumer;
use crate::consumer::record::Record;
use crate::errors::{IntoPyErr, misuse};
use crate::tables::read_options::ReadOptions;
use crate::wait::without_gil;

/// The first bytes of the framings that can be compressed: AWS Glue's, and Avro's container files.
const COMPRESSED: [&[u8]; 2] = [b"\x03\x05", b"Obj\x01"];
/// About the memory of a Python object and the reference to it.
const VALUE_BYTES: usize = 50;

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
    names: Names,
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
            names: Names::default(),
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
        self.keys.one(record, warn)
    }

    fn value(&mut self, record: &Bound<'_, Record>, warn: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        self.values.one(record, warn)
    }

    fn other_keys<'py>(
        &mut self,
        records: &Bound<'py, PyList>,
        columns: Vec<(String, Bound<'py, PyList>)>,
        warn: &Bound<'py, PyAny>,
    ) -> PyResult<Vec<usize>> {
        let mut others = Vec::new();
        for (index, record) in records.iter().enumerate() {
            let mut fields = match self.keys.read(record.cast::<Record>()?.get(), warn)? {
                None => continue,
                Some(Ok(key)) => key.fields,
                Some(Err(_)) => Vec::new(),
            };
            let is_single = columns.len() == 1 && fields.iter().any(|(name, _)| name.is_empty());
            for (column, values) in &columns {
                let wanted = if is_single { "" } else { column };
                let cell =
                    fields.iter_mut().rfind(|(name, _)| name == wanted).map(|(_, cell)| std::mem::take(cell));
                if !spells(cell.unwrap_or_default(), &values.get_item(index)?) {
                    others.push(index);
                    break;
                }
            }
        }
        Ok(others)
    }

    fn values<'py>(
        &mut self,
        records: &Bound<'py, PyList>,
        warn: &Bound<'py, PyAny>,
        inflated_bytes_max: usize,
    ) -> PyResult<Batch<'py>> {
        self.values.many(records, warn, inflated_bytes_max)
    }
}

/// The attributes of a `Row` after its record.
type Attributes<'py> = [Bound<'py, PyAny>; 6];

/// A list for each of the [`Attributes`], the indexes of the null and bad records, and of those with headers.
type Batch<'py> = (Vec<Vec<Bound<'py, PyAny>>>, Vec<usize>, Vec<usize>);

enum Decoded<'py> {
    Null,
    Bad(String),
    /// The size is 0 unless the record was compressed.
    Row {
        attributes: Attributes<'py>,
        inflated_bytes: usize,
    },
}

impl PartDecoder {
    fn one(&mut self, record: &Bound<'_, Record>, warn: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        let py = record.py();
        match self.decode(record.get(), warn)? {
            Decoded::Null => Ok(py.None()),
            Decoded::Bad(reason) => reason.into_py_any(py),
            Decoded::Row { attributes, inflated_bytes } => {
                (PyTuple::new(py, attributes)?, inflated_bytes).into_py_any(py)
            }
        }
    }

    fn many<'py>(
        &mut self,
        records: &Bound<'py, PyList>,
        warn: &Bound<'py, PyAny>,
        inflated_bytes_max: usize,
    ) -> PyResult<Batch<'py>> {
        let mut lists: [Vec<_>; 6] = std::array::from_fn(|_| Vec::with_capacity(records.len()));
        let mut without_row = Vec::new();
        let mut with_headers = Vec::new();
        let mut total_bytes = 0;
        for (index, record) in records.iter().enumerate() {
            let record = record.cast::<Record>()?.get();
            if record.has_headers() {
                with_headers.push(index);
            }
            let attributes = match self.decode(record, warn)? {
                Decoded::Row { attributes, inflated_bytes } => {
                    total_bytes += inflated_bytes;
                    attributes
                }
                Decoded::Null | Decoded::Bad(_) => {
                    without_row.push(index);
                    self.attributes(records.py(), DecodedRow::default())?
                }
            };
            for (list, attribute) in lists.iter_mut().zip(attributes) {
                list.push(attribute);
            }
            if total_bytes >= inflated_bytes_max {
                break;
            }
        }
        Ok((lists.into(), without_row, with_headers))
    }

    /// Returns the row or why the record is bad, or `None` for null.
    fn read(
        &mut self,
        record: &Record,
        warn: &Bound<'_, PyAny>,
    ) -> PyResult<Option<Result<DecodedRow, String>>> {
        let py = warn.py();
        let Some(bytes) = record.bytes(py, self.part)? else { return Ok(None) };
        let header = record.schema_header(self.part);
        let mut decoded = self.inner.try_decode(bytes, header);
        loop {
            match decoded {
                Ok(row) => return Ok(Some(Ok(row))),
                Err(RowError::Bad(reason)) => return Ok(Some(Err(reason))),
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
        }
    }

    fn decode<'py>(&mut self, record: &Record, warn: &Bound<'py, PyAny>) -> PyResult<Decoded<'py>> {
        let py = warn.py();
        let row = match self.read(record, warn)? {
            None => return Ok(Decoded::Null),
            Some(Err(reason)) => return Ok(Decoded::Bad(reason)),
            Some(Ok(row)) => row,
        };
        let bytes = record.bytes(py, self.part)?.unwrap_or_default();
        let is_compressed = COMPRESSED.iter().any(|start| bytes.starts_with(start));
        let inflated_bytes = if is_compressed { VALUE_BYTES + size_of_fields(&row.fields) } else { 0 };
        match self.attributes(py, row) {
            Err(error) if error.is_instance_of::<PyArithmeticError>(py) => {
                Ok(Decoded::Bad("the exponent of a number is out of range".to_owned()))
            }
            attributes => Ok(Decoded::Row { attributes: attributes?, inflated_bytes }),
        }
    }

    fn attributes<'py>(&mut self, py: Python<'py>, row: DecodedRow) -> PyResult<Attributes<'py>> {
        let fields = PyDict::new(py);
        for (index, (name, value)) in row.fields.into_iter().enumerate() {
            fields.set_item(self.names.get(py, index, name), object(py, value)?)?;
        }
        let types = match &self.types {
            Some((last, types)) if Arc::ptr_eq(last, &row.types) || *last == row.types => types,
            _ => {
                let types = row.types.iter().cloned().into_py_dict(py)?.unbind();
                &self.types.insert((row.types, types)).1
            }
        };
        Ok([
            fields.into_any(),
            types.bind(py).clone().into_any(),
            row.operation.into_bound_py_any(py)?,
            PyTuple::new(py, row.unchanged)?.into_any(),
            row.record_type.into_bound_py_any(py)?,
            row.source_ms.into_bound_py_any(py)?,
        ])
    }
}

/// The names of recent fields by their index, so that most rows need no new strings for them.
#[derive(Default)]
struct Names(Vec<(String, Py<PyString>)>);

impl Names {
    /// Indexes must be asked for in their order, from 0.
    fn get(&mut self, py: Python<'_>, index: usize, name: String) -> &Py<PyString> {
        if self.0.get(index).is_none_or(|(known, _)| *known != name) {
            let object = PyString::new(py, &name).unbind();
            self.0.truncate(index);
            self.0.push((name, object));
        }
        &self.0[index].1
    }
}

/// Returns whether a field of a key has the same text as a value.
fn spells(cell: Cell, value: &Bound<'_, PyAny>) -> bool {
    let py = value.py();
    let integer = value.is_exact_instance_of::<PyInt>().then(|| value.extract::<i64>().ok()).flatten();
    match (cell, integer) {
        (Cell::Null, _) => false,
        (Cell::Integer(given), Some(integer)) => given == integer,
        (Cell::Text(given), Some(integer)) => given == integer.to_string(),
        (Cell::Text(given), None) => value.str().is_ok_and(|text| text == given.as_str()),
        (cell, _) => {
            let is_same = || object(py, cell)?.bind(py).str()?.as_any().eq(value.str()?);
            is_same().unwrap_or(false)
        }
    }
}

fn size_of_fields(fields: &[(String, Cell)]) -> usize {
    fields.iter().map(|(name, cell)| name.len() + size_of_cell(cell)).sum()
}

/// Estimates the memory of the Python object.
fn size_of_cell(cell: &Cell) -> usize {
    let content = match cell {
        Cell::Text(text) | Cell::Decimal(text) => text.len(),
        Cell::Bytes(bytes) => bytes.len(),
        Cell::List(items) => items.iter().map(size_of_cell).sum(),
        Cell::Object(fields) => size_of_fields(fields),
        Cell::Null | Cell::Boolean(_) | Cell::Integer(_) | Cell::Double(_) => 0,
    };
    VALUE_BYTES + content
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
