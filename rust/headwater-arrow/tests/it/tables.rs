//! Reads values into rows as `headwater.scan` does, for tables of cases.

use arrow_array::StructArray;
use headwater_arrow::*;
use headwater_record::Compression;
use serde_json::Value;

use crate::typed::{cell, sources_of};

pub(crate) const ALL_RECORDS: FieldSource = FieldSource::Records { sample: None };

/// The result of a scan.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Value>,
    /// The inferred schema as text.
    pub(crate) schema: String,
    /// One warning per line.
    pub(crate) warnings: String,
}

pub(crate) fn chosen(schema: &str) -> FieldSource {
    FieldSource::Chosen(ValueSchema::parse(schema).unwrap())
}

/// Returns the options for a table with only the fields of the values.
pub(crate) fn options(fields: FieldSource, bad_rows: Option<BadRows>) -> TableOptions {
    let columns = Some(vec!["__fields".into()]);
    TableOptions { columns, fields: Some(fields), bad_rows, ..TableOptions::default() }
}

/// Scans `values`, which start at offset 100 of `t-0`. The error is the message for the user.
pub(crate) fn scan(values: &[Option<Vec<u8>>], options: &TableOptions) -> Result<Table, String> {
    scan_until(ScanBound::LATEST, values, options)
}

/// Like [`scan`], but returns only the rows before `end`.
pub(crate) fn scan_until(
    end: ScanBound,
    values: &[Option<Vec<u8>>],
    options: &TableOptions,
) -> Result<Table, String> {
    let sources = || sources_of(values, Compression::None);
    let mut inferred = Inferred::default();
    if options.infers(Part::Value) {
        crate::typed::add_records(&mut inferred, options, sources()).unwrap();
    }
    let projection = options.inferred(&inferred, options.coverage()).unwrap();
    let mut scan = Scan::new(ScanPlan { projection, end, ..ScanPlan::default() }, sources()).unwrap();
    let mut rows = Vec::new();
    while let Some(batch) = scan.next_batch().map_err(|error| error.to_string())? {
        let count = batch.num_rows();
        let batch = StructArray::from(batch);
        rows.extend((0..count).map(|row| cell(&batch, row)));
    }
    let warnings = [options.warnings("events", &inferred), scan.take_warnings()].concat().join("\n");
    Ok(Table { rows, schema: inferred.schema(options.coverage()).to_string(), warnings })
}
