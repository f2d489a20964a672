//! Hashes the rows that a SQL source has read. `connect/_sql/fingerprint.py` describes the stored format.

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest};
use headwater_record::crc32;
use headwater_security::sha256;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList, PyString};

use crate::connectors::spelling::{repr, tuple_repr};

#[pyfunction]
pub(crate) fn sqlite_fingerprints<'py>(
    increasing: &Bound<'py, PyList>,
    key: Vec<Bound<'py, PyList>>,
    columns: Vec<Bound<'py, PyList>>,
) -> PyResult<Vec<Bound<'py, PyBytes>>> {
    let mut fingerprints = Vec::with_capacity(increasing.len());
    let mut values = Vec::new();
    let mut text = Vec::new();
    let mut fingerprint = Vec::new();
    for (row, value) in increasing.iter().enumerate() {
        fingerprint.clear();
        read_row(&key, row, &mut values)?;
        text.clear();
        tuple_repr(&mut text, &values)?;
        fingerprint.extend_from_slice(&Blake2b::<U8>::digest(&text));

        text.clear();
        repr(&mut text, &value)?;
        fingerprint.extend(crc32(&text).to_be_bytes());

        read_row(&columns, row, &mut values)?;
        while values.pop_if(|last| last.is_none()).is_some() {}
        text.clear();
        tuple_repr(&mut text, &values)?;
        fingerprint.extend(crc32(&text).to_be_bytes());
        fingerprints.push(PyBytes::new(increasing.py(), &fingerprint));
    }
    Ok(fingerprints)
}

fn read_row<'py>(
    columns: &[Bound<'py, PyList>],
    row: usize,
    values: &mut Vec<Bound<'py, PyAny>>,
) -> PyResult<()> {
    values.clear();
    for column in columns {
        values.push(column.get_item(row)?);
    }
    Ok(())
}

#[pyfunction]
pub(crate) fn sha256_prefixes<'py>(
    py: Python<'py>,
    parts: Vec<(Bound<'py, PyList>, usize)>,
) -> PyResult<Vec<Bound<'py, PyBytes>>> {
    let count = parts.first().map_or(0, |(texts, _)| texts.len());
    let mut prefixes = Vec::new();
    let of_row = |row| {
        prefixes.clear();
        for (texts, length) in &parts {
            let text = texts.get_item(row)?.cast_into::<PyString>()?;
            prefixes.extend(sha256(text.to_str()?.as_bytes()).as_ref().iter().take(*length));
        }
        Ok(PyBytes::new(py, &prefixes))
    };
    (0..count).map(of_row).collect()
}
