//! Scans over several partitions: bounds, order, interruption, and the C stream.

use std::sync::Arc;

use arrow_array::ffi_stream::{FFI_ArrowArrayStream, RecordBatchStreamReader};
use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::ArrowError;
use bytes::Bytes;
use headwater_arrow::sources::{Bounds, MemorySource, RawBatches, Source, Stored, Topic, TopicSource};
use headwater_arrow::*;
use headwater_record::Compression;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::model::*;

/// Three partitions of 30 records in batches of 10; each timestamp is ten times the offset.
fn sources() -> Source {
    let batches: Vec<_> = Compression::ALL[..3]
        .iter()
        .enumerate()
        .map(|(index, codec)| {
            let mut batch = simple("v", 10, 0, *codec);
            for (at, record) in batch.records.iter_mut().enumerate() {
                record.0 = (index * 10 + at) as i64 * 10;
            }
            batch
        })
        .collect();
    Box::new(MemorySource::new("t", (0..3).map(|number| (number, partition("t", number, 0, &batches).0))))
}

fn found(plan: ScanPlan) -> Vec<(i32, i64)> {
    let scan = Scan::new(plan, sources()).unwrap();
    scan.flat_map(|batch| rows_of(&batch.unwrap()))
        .map(|row| (row.partition.unwrap(), row.offset.unwrap()))
        .collect()
}

fn expected(partitions: &[i32], offsets: std::ops::Range<i64>) -> Vec<(i32, i64)> {
    partitions.iter().flat_map(|number| offsets.clone().map(move |offset| (*number, offset))).collect()
}

#[test]
fn everything_by_default() {
    assert_eq!(found(ScanPlan::default()), expected(&[0, 1, 2], 0..30));
    let small = BatchLimits { rows: 7, ..BatchLimits::default() };
    assert_eq!(
        found(ScanPlan { limits: small, piece_bytes: 1, ..ScanPlan::default() }),
        expected(&[0, 1, 2], 0..30)
    );
}

#[test]
fn bounds_by_offset_and_time() {
    let bound = |text: &str| if text.is_empty() { ScanBound::default() } else { text.parse().unwrap() };
    let plan = |start, end| ScanPlan {
        start: bound(start),
        end: bound(end),
        partitions: Some(vec![2, 0]),
        ..ScanPlan::default()
    };
    assert_eq!(found(plan("5", "25")), expected(&[2, 0], 5..25));
    assert_eq!(found(plan("0", "1000")), expected(&[2, 0], 0..30));
    assert_eq!(found(plan("@95", "@200")), expected(&[2, 0], 10..20));
    assert_eq!(found(plan("@10000", "")), []);
    assert_eq!(found(plan("@-5", "@10000")), expected(&[2, 0], 0..30));
    assert_eq!(found(plan("0:28", "")), [expected(&[2], 0..30), expected(&[0], 28..30)].concat());
    assert!(matches!(Scan::new(plan("20", "10"), sources()), Err(ScanError::Reversed)));
    assert!(matches!(Scan::new(plan("0:31", ""), sources()), Err(ScanError::DataLoss { .. })));
}

proptest! {
    #[test]
    fn a_time_range_has_exactly_its_records(
        times in vec(vec(0i64..50, 1..6), 1..12),
        append_time in option::of(0i64..50),
        (start, length) in (0i64..50, 0i64..30),
        rows in 1usize..8,
    ) {
        let batch = |(index, times): (usize, &Vec<i64>)| Batch {
            codec: Compression::ALL[index % 3],
            append_time: append_time.filter(|_| index == 1),
            gap: 0,
            records: times.iter().map(|time| (*time, None, None, vec![])).collect(),
        };
        let (bytes, mut expected) = partition("t", 0, 0, &times.iter().enumerate().map(batch).collect::<Vec<_>>());
        expected.retain(|row| (start..start + length).contains(&row.timestamp.unwrap()));
        let plan = ScanPlan {
            start: ScanBound::time(start),
            end: ScanBound::time(start + length),
            limits: BatchLimits { rows, ..BatchLimits::default() },
            piece_bytes: 200,
            ..ScanPlan::default()
        };
        let scan = Scan::new(plan, source("t", 0, &bytes)).unwrap();
        prop_assert_eq!(scan.flat_map(|batch| rows_of(&batch.unwrap())).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn unknown_partitions_are_reported() {
    let plan = ScanPlan { partitions: Some(vec![1, 9, 7]), ..ScanPlan::default() };
    let Err(error) = Scan::new(plan, sources()) else { panic!("partitions 9 and 7 do not exist") };
    assert_eq!(error.to_string(), "topic t does not have the requested partitions [7, 9]");
}

/// A source whose reads are changed by a function.
struct Faulty(Source, fn(RawBatches) -> Result<RawBatches, SourceError>);

impl TopicSource for Faulty {
    fn topic(&self) -> &Topic {
        self.0.topic()
    }

    fn bounds(
        &mut self,
        partitions: &[i32],
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Bounds>, PartitionError> {
        self.0.bounds(partitions, interrupt)
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        self.0.offsets_for_time(partitions, time_ms, interrupt)
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: std::ops::Range<i64>,
        bytes_max: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        (self.1)(self.0.read(partition, offsets, bytes_max, interrupt)?.load()?).map(Stored::Loaded)
    }
}

#[test]
fn nothing_is_read_before_the_first_batch() {
    let deleted = Faulty(sources(), |_| Err(SourceError::OffsetOutOfRange { offset: 1, start: 2, end: 30 }));
    let plan = ScanPlan { start: ScanBound::offset(1), ..ScanPlan::default() };
    let mut scan = Scan::new(plan, Box::new(deleted)).unwrap();
    assert_eq!(scan.schema(), *Projection::all(BytesLayout::Binary).schema());
    let error = scan.next().unwrap().unwrap_err();
    assert!(error.to_string().contains("t-0: offset 1 was deleted, the partition starts at 2"), "{error}");
    assert!(scan.next().is_none(), "ends after an error");
}

#[test]
fn interruption_ends_a_scan_between_batches() {
    let flag = CancelFlag::new();
    let limits = BatchLimits { rows: 10, ..BatchLimits::default() };
    let plan = ScanPlan { interrupt: Arc::new(flag.clone()), limits, ..ScanPlan::default() };
    let mut scan = Scan::new(plan, sources()).unwrap();
    assert_eq!(scan.next().unwrap().unwrap().num_rows(), 10);
    flag.cancel();
    let ArrowError::ExternalError(error) = scan.next().unwrap().unwrap_err() else { panic!() };
    let error = error.downcast::<ScanError>().unwrap();
    assert!(matches!(*error, ScanError::Interrupted(Interruption::Cancelled)));
    assert!(scan.next().is_none());
}

#[test]
fn a_source_without_progress_is_an_error() {
    let whole = partition("t", 0, 0, &[simple("v", 10, 0, Compression::None)]).0;
    let cut = Faulty(source("t", 0, &whole), |raw| {
        Ok(RawBatches { bytes: raw.bytes.slice(..raw.bytes.len() - 1), ..raw })
    });
    let mut scan = Scan::new(ScanPlan::default(), Box::new(cut)).unwrap();
    let error = scan.next().unwrap().unwrap_err().to_string();
    assert!(error.contains("t-0: the batch at offset 0 is damaged"), "{error}");
}

#[test]
fn empty_partitions() {
    let scan = Scan::new(ScanPlan::default(), source("t", 0, &Bytes::new())).unwrap();
    assert_eq!(scan.count(), 0);
    assert_eq!(Scan::new(ScanPlan::default(), Box::new(MemorySource::new("t", []))).unwrap().count(), 0);
}

#[test]
fn the_c_stream_supports_both_layouts() {
    for layout in [BytesLayout::Binary, BytesLayout::View] {
        let plan = ScanPlan { projection: Projection::all(layout), ..ScanPlan::default() };
        let direct: Vec<RecordBatch> =
            Scan::new(plan.clone(), sources()).unwrap().collect::<Result<_, _>>().unwrap();
        let stream = FFI_ArrowArrayStream::new(Box::new(Scan::new(plan, sources()).unwrap()));
        let reader = RecordBatchStreamReader::try_new(stream).unwrap();
        assert_eq!(reader.schema(), *Projection::all(layout).schema());
        assert_eq!(reader.collect::<Result<Vec<_>, _>>().unwrap(), direct);
    }
}
