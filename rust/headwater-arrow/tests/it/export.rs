//! The files of a table. Commits, kills and power failures are tested in `tests/lake`.

use std::path::Path;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch, RecordBatchReader, StringArray};
use bytes::Bytes;
use headwater_arrow::exports::*;
use headwater_arrow::*;
use headwater_env::sim::SimDisk;
use headwater_env::{Disk, crashsafe};
use headwater_record::Compression;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::Encoding;

use crate::model::*;
use crate::typed::{sources_of, values};

const FILE: &str = "/file";

pub(crate) fn no_columns() -> TableColumns {
    TableColumns::new(arrow_schema::Fields::empty())
}

fn records() -> (Scan, Vec<Row>) {
    let mut batches =
        vec![simple("v", 40, 1000, Compression::None), simple("v", 25, 2000, Compression::Zstd)];
    batches[0].records[3].1 = None;
    batches[0].records[4].2 = None;
    batches[1].records[0].3 = vec![("h".into(), Some(b"1".to_vec())), ("h".into(), None)];
    let (bytes, rows) = partition("t", 1, 7, &batches);
    (Scan::new(ScanPlan::default(), source("t", 1, &bytes)).unwrap(), rows)
}

fn write(disk: &Disk, scan: Scan, columns: &TableColumns) -> Result<u64, ExportError> {
    let mut file = TableFile::create(disk, Path::new(FILE), columns, 1, &Pool::new(2))?;
    for batch in scan {
        file.write(&columns.convert(&batch?, &mut Vec::new())?)?;
    }
    file.finish()
}

fn bytes_of(disk: &Disk) -> Bytes {
    crashsafe::read_file(disk, Path::new(FILE), 1 << 30).unwrap().into()
}

fn read(file: Bytes, columns: &TableColumns) -> Vec<RecordBatch> {
    let size = file.len() as u64;
    let read = move |range: std::ops::Range<u64>| Ok(file.slice(range.start as usize..range.end as usize));
    let mut rows = FileRows::open(size, Box::new(read), columns, 30, None).unwrap();
    std::iter::from_fn(|| rows.next_batch().unwrap()).collect()
}

#[test]
fn a_finished_file_is_durable_and_holds_every_row_with_statistics() {
    let disk = SimDisk::new(1);
    let (scan, expected) = records();
    let columns = TableColumns(scan.schema());
    let size = write(&disk, scan, &columns).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let file = bytes_of(&disk.crash());
    assert_eq!(file.len() as u64, size);
    let batches = read(file.clone(), &columns);
    assert_eq!(batches.len(), 3, "65 rows in batches of 30");
    assert_eq!(Vec::from_iter(batches.iter().flat_map(rows_of)), expected);
    for column in ParquetRecordBatchReaderBuilder::try_new(file).unwrap().metadata().row_group(0).columns() {
        let expected = ["partition", "offset", "timestamp"].contains(&column.column_path().string().as_str());
        assert_eq!(column.statistics().is_some(), expected, "{}", column.column_path());
    }
}

#[test]
fn each_column_of_a_large_group_is_stored_as_suits_its_values() {
    let rows = || 0..20_000i64;
    let scattered = |row: i64| row.wrapping_mul(0x2545_f491_4f6c_dd1d);
    let texts = |count: i64| StringArray::from_iter_values(rows().map(|row| format!("text-{}", row % count)));
    let columns: [(&str, ArrayRef, Encoding); 6] = [
        (
            "id",
            Arc::new(Int64Array::from_iter(rows().map(|row| (row % 7 > 0).then_some(row)))),
            Encoding::DELTA_BINARY_PACKED,
        ),
        ("hash", Arc::new(Int64Array::from_iter_values(rows().map(scattered))), Encoding::PLAIN),
        (
            "ratio",
            Arc::new(Float64Array::from_iter_values(rows().map(|row| row as f64 / 7.0))),
            Encoding::PLAIN,
        ),
        ("note", Arc::new(texts(20_000)), Encoding::PLAIN),
        ("city", Arc::new(texts(1500)), Encoding::RLE_DICTIONARY),
        ("empty", Arc::new(Int64Array::new_null(20_000)), Encoding::RLE_DICTIONARY),
    ];
    let batch =
        RecordBatch::try_from_iter(columns.iter().map(|(name, array, _)| (name, array.clone()))).unwrap();
    let disk = SimDisk::new(1);
    let mut file =
        TableFile::create(&disk, Path::new(FILE), &TableColumns(batch.schema()), 1, &Pool::new(2)).unwrap();
    for (start, length) in [(0, 5), (5, 12_000), (12_005, 7995)] {
        file.write(&batch.slice(start, length)).unwrap();
    }
    file.finish().unwrap();
    let reader = ParquetRecordBatchReaderBuilder::try_new(bytes_of(&disk)).unwrap();
    for (chunk, (name, _, expected)) in reader.metadata().row_group(0).columns().iter().zip(columns) {
        assert!(chunk.encodings().any(|encoding| encoding == expected), "{name}");
        assert_eq!(chunk.dictionary_page_offset().is_some(), expected == Encoding::RLE_DICTIONARY, "{name}");
    }
    assert_eq!(
        reader.with_batch_size(20_000).build().unwrap().next().unwrap().unwrap().columns(),
        batch.columns()
    );
}

#[test]
fn seconds_become_microseconds() {
    let schema = ValueSchema::parse("a timestamp[s], b array<struct<c: timestamp[s]>>").unwrap();
    let projection = Projection::with_values(None, &schema, BadRows::Fail, BytesLayout::Binary).unwrap();
    let disk = SimDisk::new(1);
    let columns = no_columns().widen(projection.schema()).unwrap();
    let sources = sources_of(&values(&[r#"{"a":"1970-01-01T00:00:05","b":[{"c":6}]}"#]), Compression::None);
    write(&disk, Scan::new(ScanPlan { projection, ..ScanPlan::default() }, sources).unwrap(), &columns)
        .unwrap();
    let batch = &read(bytes_of(&disk), &columns)[0];
    let times = [&batch["a"], batch["b"].as_list::<i32>().values().as_struct().column(0)];
    assert_eq!(
        times.map(|times| times.as_primitive::<TimestampMicrosecondType>().value(0)),
        [5_000_000, 6_000_000]
    );
}

#[test]
fn a_damaged_manifest_causes_no_panic() {
    let file = manifest_file(&TableColumns(records().0.schema()), "text".into()).unwrap();
    assert_eq!(manifest_text(file.clone()).as_deref(), Some("text"));
    for length in [0, 7, 8, 20, file.len() / 2] {
        assert_eq!(manifest_text(file[..length].to_vec()), None);
        assert_eq!(manifest_text(file[file.len() - length..].to_vec()), None);
    }
}

#[test]
fn a_full_disk_is_reported() {
    let disk = SimDisk::new(3);
    let scan = records().0;
    disk.set_capacity(1000);
    let columns = TableColumns(scan.schema());
    let error = write(&disk, scan, &columns).unwrap_err();
    assert!(
        matches!(&error, ExportError::Write { source, .. } if source.kind() == std::io::ErrorKind::StorageFull),
        "{error}"
    );
}
