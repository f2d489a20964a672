//! The order of changes in several partitions, for tables of any Arrow library, and for lists. The stub documents the
//! functions.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, BooleanArray, Int64Array, LargeBinaryArray, RecordBatch};
use headwater_arrow::ordering::{self, Times, Truncation, Verdict};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyDict, PyList, PyTuple};

use crate::tables::capsule::{self, arrow_error};
use crate::tables::export::TableRows;
use crate::wait::without_gil;

/// The index of a change, the two partitions, and the verdict.
type Move = (usize, i32, i32, &'static str);

/// A column of booleans or integers, without nulls.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct PlainColumn(ArrayRef);

#[pymethods]
impl PlainColumn {
    fn to_list<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        match self.0.as_boolean_opt() {
            Some(flags) => PyList::new(py, flags.values()),
            None => PyList::new(py, self.0.as_primitive::<Int64Type>().values().iter()),
        }
    }

    #[pyo3(signature = (_requested_schema=None, /))]
    fn __arrow_c_array__<'py>(
        &self,
        py: Python<'py>,
        _requested_schema: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        capsule::column(py, &self.0)
    }
}

#[pyfunction]
pub(crate) fn survive_truncations(
    changes: &Bound<'_, PyAny>,
    truncations: Vec<(i32, i64, i64, i64)>,
) -> PyResult<(PlainColumn, Option<usize>)> {
    let rows = table_of(changes)?;
    let truncations = Vec::from_iter(truncations.into_iter().map(|(partition, offset, time, timestamp)| {
        Truncation { partition, offset, times: Times { time, timestamp } }
    }));
    let found = without_gil(changes.py(), || {
        let found = ordering::survivors(&ordering::read_changes(&rows)?, &truncations);
        Ok((PlainColumn(Arc::new(BooleanArray::from(found.survives))), found.tie))
    });
    found.map_err(|error| arrow_error(&error))
}

#[pyfunction]
pub(crate) fn order_changes(
    changes: &Bound<'_, PyAny>,
    partition_count: u32,
) -> PyResult<(PlainColumn, Option<Move>)> {
    let rows = table_of(changes)?;
    let found = without_gil(changes.py(), || {
        let found = ordering::sequence(&ordering::read_keyed_changes(&rows)?, partition_count);
        let indexes = Int64Array::from_iter_values(found.indexes.iter().map(|&index| index as i64));
        let doubtful = found.most_doubtful.map(|key| (key.index, key.from, key.to, name_of(key.verdict)));
        Ok((PlainColumn(Arc::new(indexes)), doubtful))
    });
    found.map_err(|error| arrow_error(&error))
}

fn name_of(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ordered => "ordered",
        Verdict::Backward => "backward",
        Verdict::Tie => "tie",
    }
}

/// A column of a caller that has no Arrow library. Python's booleans are integers.
#[derive(FromPyObject)]
enum List {
    Integers(Vec<Option<i64>>),
    Bytes(Vec<Option<PyBackedBytes>>),
}

/// Reads a table, or a dict of lists.
fn table_of(given: &Bound<'_, PyAny>) -> PyResult<RecordBatch> {
    let Ok(lists) = given.cast::<PyDict>() else { return Ok(TableRows::new(given)?.0) };
    let mut columns = Vec::new();
    for (name, list) in lists {
        let column: ArrayRef = match list.extract()? {
            List::Integers(integers) => Arc::new(Int64Array::from(integers)),
            List::Bytes(bytes) => Arc::new(LargeBinaryArray::from_iter(bytes)),
        };
        columns.push((name.extract::<String>()?, column));
    }
    RecordBatch::try_from_iter(columns).map_err(|error| arrow_error(&error))
}
