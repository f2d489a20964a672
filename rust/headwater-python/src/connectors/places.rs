//! The rows of `headwater_keys`, in which a SQL sink stores the partition and the times of each key.

use headwater_arrow::send::spelling;
use headwater_client::RecordFormat;
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::consumer::record::Record;

type Texts<'py> = Vec<Bound<'py, PyString>>;

#[pyfunction]
pub(crate) fn last_places<'py>(
    py: Python<'py>,
    names: Texts<'py>,
    records: Vec<Py<Record>>,
    source_ms: Vec<Option<i64>>,
    ops: Vec<Option<Bound<'py, PyString>>>,
) -> PyResult<(Texts<'py>, Texts<'py>, usize, bool)> {
    let mut changes = Vec::with_capacity(names.len());
    for (((name, record), source_ms), op) in names.iter().zip(&records).zip(source_ms).zip(ops) {
        let timestamp = record.get().timestamp;
        let partition = Record::partition(record).partition;
        let is_deletion = op.is_some_and(|op| op == "d");
        let place = [source_ms.unwrap_or(timestamp), timestamp, partition.into(), is_deletion.into()];
        changes.push((name, place));
    }
    // The first bytes decide most comparisons without a visit to the string.
    let mut order = Vec::with_capacity(changes.len());
    for (index, (name, _)) in changes.iter().enumerate() {
        let text = name.to_str()?;
        let mut start = [0; 16];
        start.iter_mut().zip(text.bytes()).for_each(|(byte, of_text)| *byte = of_text);
        order.push((u128::from_be_bytes(start), text, index));
    }
    order.sort_unstable();

    let mut keys = Vec::new();
    let mut places = Vec::new();
    let mut deletions = 0;
    let mut has_moved = false;
    let mut out = Vec::new();
    for of_key in order.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
        let Some(&(.., last)) = of_key.last() else { continue };
        let (name, place @ [_, _, partition, is_deletion]) = changes[last];
        has_moved |= of_key.iter().any(|&(.., index)| changes[index].1[2] != partition);
        deletions += usize::from(is_deletion != 0);
        out.clear();
        for number in place {
            out.push(if out.is_empty() { b'[' } else { b',' });
            spelling::integer(&mut out, number);
        }
        out.push(b']');
        keys.push(name.clone());
        places.push(PyString::from_bytes(py, &out)?);
    }
    Ok((keys, places, deletions, has_moved))
}
