//! Reads JSON values in each way that the engine has, and compares the results with those of the simplest one.
//!
//! The fuzz target `fast_path` uses this file too.

use std::error::Error;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use bytes::Bytes;
use headwater_arrow::sources::{MemorySource, Source};
use headwater_arrow::{
    BadRows, CachePolicy, FieldSource, InferenceCache, InferenceScan, Inferred, Pool, ReadCache, Scan,
    ScanPlan, SourceId, TableOptions,
};
use headwater_record::{BatchBuilder, Compression};

/// A way to read a table. The default has one thread, and infers before it decodes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Engine<'a> {
    pub(crate) threads: usize,
    /// The memory for the rows that inference decodes.
    pub(crate) kept_bytes: usize,
    pub(crate) cache: Option<&'a InferenceCache>,
}

/// All that the user of a scan sees.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) schema: String,
    pub(crate) warnings: Vec<String>,
    /// The cells of each row, and the reason why it is bad.
    pub(crate) rows: Vec<(Vec<ArrayRef>, Option<String>)>,
    pub(crate) error: Option<String>,
}

/// Returns a topic with these values in each partition, in batches of three records.
pub(crate) fn topic(partitions: &[&[Vec<u8>]]) -> Source {
    let log = |values: &[Vec<u8>]| {
        let batches = values.chunks(3).zip((0..).step_by(3)).flat_map(|(values, offset)| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.set_base_offset(offset);
            values
                .iter()
                .for_each(|value| _ = builder.append(0, None, Some(value), &[]).expect("a small record"));
            builder.finish().expect("a batch")
        });
        Bytes::from_iter(batches)
    };
    Box::new(MemorySource::new("t", (0..).zip(partitions.iter().map(|values| log(values)))))
}

/// Returns the options for these fields, which are inferred if `schema` is empty; `None` if it is invalid.
pub(crate) fn options(schema: &str, columns: &[&str], bad_rows: Option<BadRows>) -> Option<TableOptions> {
    let inferred = FieldSource::Records { sample: None };
    let fields = Some(if schema.is_empty() { inferred } else { FieldSource::parse(schema).ok()? });
    let columns = Some(columns.iter().map(|name| name.to_string()).collect());
    Some(TableOptions { columns, fields, bad_rows, ..TableOptions::default() })
}

impl Engine<'_> {
    pub(crate) fn read(self, table: &TableOptions, source: Source) -> Outcome {
        // Each read has its own warnings.
        let mut table = table.clone();
        table.decoding.warnings = Default::default();
        let mut outcome = Outcome::default();
        outcome.error = self.fill(&table, source, &mut outcome).err().map(|error| plain(&error.to_string()));
        outcome.warnings.extend(table.decoding.warnings.take());
        outcome.warnings.iter_mut().for_each(|warning| *warning = plain(warning));
        outcome
    }

    fn fill(
        self,
        table: &TableOptions,
        mut source: Source,
        outcome: &mut Outcome,
    ) -> Result<(), Box<dyn Error>> {
        // Each batch of a short topic is a piece.
        let piece_bytes = if self.cache.is_some() { 64 << 10 } else { 1 };
        let plan = ScanPlan { pool: Pool::new(self.threads), piece_bytes, ..ScanPlan::default() };
        let mut inferred = Inferred::default();
        let mut read_cache = ReadCache::default();
        if table.known()?.is_none() {
            let cache_policy =
                CachePolicy { rows: self.kept_bytes > 0, columns: None, bytes_max: self.kept_bytes };
            let id = SourceId::default();
            let cache = self.cache.map(|cache| (cache, &id));
            InferenceScan { cache_policy, cache, ..InferenceScan::new(table, &plan) }.run(
                &mut inferred,
                &mut *source,
                &mut read_cache,
            )?;
        }
        outcome.schema = format!("{} records: {}", inferred.records, inferred.schema(table.coverage()));
        outcome.warnings = table.warnings("events", &inferred);
        let projection = table.inferred(&inferred, table.coverage())?;
        let mut scan = Scan::after(ScanPlan { projection, ..plan }, source, &read_cache)?;
        while let Some(batch) = scan.next_batch()? {
            let named = || batch.schema_ref().fields().iter().zip(batch.columns());
            let cells =
                || named().filter(|(field, _)| !["__value_raw", "__value_error"].contains(&&**field.name()));
            cells().for_each(|(_, column)| column.to_data().validate_full().expect("a valid column"));
            let errors = batch.column_by_name("__value_error").map(AsArray::as_string::<i32>);
            outcome.rows.extend((0..batch.num_rows()).map(|row| {
                let error =
                    errors.filter(|errors| errors.is_valid(row)).map(|errors| plain(errors.value(row)));
                (cells().map(|(_, column)| column.slice(row, 1)).collect(), error)
            }));
        }
        Ok(())
    }
}

/// Removes the positions from a message.
fn plain(message: &str) -> String {
    message.split("byte ").map(|part| part.trim_start_matches(|char: char| char.is_ascii_digit())).collect()
}

/// Checks that these engines read the values as one thread does without the fast path.
pub(crate) fn check_engines(table: &TableOptions, values: &[Vec<u8>], engines: &[Engine<'_>]) {
    // The fast path only takes a value that begins with its brace.
    let indented =
        |value: &Vec<u8>| if value.starts_with(b"{") { [b" ", &value[..]].concat() } else { value.clone() };
    let general = Vec::from_iter(values.iter().map(indented));
    let split = |values: &[Vec<u8>]| topic(&<[_; 2]>::from(values.split_at(values.len() * 2 / 3)));
    let expected = Engine::default().read(table, split(&general));
    for engine in engines {
        let Engine { threads, kept_bytes, .. } = engine;
        assert_eq!(engine.read(table, split(values)), expected, "{threads} threads, {kept_bytes} bytes kept");
    }
}
