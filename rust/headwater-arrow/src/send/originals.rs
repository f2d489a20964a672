//! Batches of undecoded records on their way to another topic, and what must be checked before they are sent.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, BinaryArray, BooleanArray, ListArray, RecordBatch};
use arrow_schema::ArrowError;
use headwater_client::partitioner::Partitioner;
use headwater_registry::SchemaId;

use crate::formats::framing::{SchemaHeader, plausible_schema_id};
use crate::formats::options::Part;
use crate::formats::schemas::{RegistryFailure, Schemas};
use crate::tables::error::DecodeError;
use crate::tables::projection::{BytesLayout, Projection};
use crate::tables::selector::{Header, Selector};

/// Records of one partition, with the columns `key`, `value`, `partition`, `offset`, `timestamp` and `headers` of a raw
/// scan.
pub struct Originals<'a> {
    batch: &'a RecordBatch,
    /// The keys and the values.
    parts: [&'a BinaryArray; 2],
    partitions: &'a [i32],
    offsets: &'a [i64],
    timestamps: &'a [i64],
    headers: &'a ListArray,
}

impl<'a> Originals<'a> {
    /// Finds the columns.
    ///
    /// # Errors
    /// A column is missing, or has another type than in a raw scan.
    pub fn new(batch: &'a RecordBatch) -> Result<Originals<'a>, ArrowError> {
        let raw = Projection::all(BytesLayout::Binary);
        let column = |name: &str| {
            let expected = raw.schema().field_with_name(name)?.data_type();
            let found = batch.column_by_name(name).filter(|column| column.data_type() == expected);
            found
                .ok_or_else(|| ArrowError::SchemaError(format!("expected the column `{name}` of a raw scan")))
        };
        Ok(Originals {
            batch,
            parts: [column("key")?.as_binary::<i32>(), column("value")?.as_binary::<i32>()],
            partitions: column("partition")?.as_primitive::<Int32Type>().values(),
            offsets: column("offset")?.as_primitive::<Int64Type>().values(),
            timestamps: column("timestamp")?.as_primitive::<TimestampMillisecondType>().values(),
            headers: column("headers")?.as_list::<i32>(),
        })
    }

    /// Returns the partition of the last record, and the offset after it.
    pub fn end(&self) -> Option<(i32, i64)> {
        Some((*self.partitions.last()?, *self.offsets.last()? + 1))
    }

    /// Returns the smallest timestamp, in ms.
    pub fn oldest_ms(&self) -> Option<i64> {
        self.timestamps.iter().copied().min()
    }

    /// Returns the bytes of keys, values and headers that each of `count` partitions (at least one) gets.
    ///
    /// Without a partitioner, the records keep their partitions. Those that any partition may get count evenly.
    pub fn bytes_by_partition(&self, partitioner: Option<Partitioner>, count: usize) -> Vec<usize> {
        let mut sizes = vec![0; count];
        let mut spread = 0;
        for (row, own) in self.partitions.iter().enumerate() {
            let [key, value] = self.parts.map(|column| bytes_at(column, row));
            let headers = headers_at(self.headers, row).flat_map(|(name, value)| [Some(name), value]);
            let size: usize = [key, value].into_iter().chain(headers).flatten().map(<[u8]>::len).sum();
            let partition = match partitioner {
                Some(partitioner) => key.and_then(|key| partitioner.partition(key, count)),
                None => Some(*own),
            };
            match partition.and_then(|partition| sizes.get_mut(partition as usize)) {
                Some(total) => *total += size,
                None => spread += size,
            }
        }
        sizes.into_iter().map(|size| size + spread / count).collect()
    }

    /// Merges batches by their timestamps until one of them ends, and keeps the order within each.
    ///
    /// Also returns how many records it has taken from each. Of equal timestamps, the earlier batch comes first.
    ///
    /// # Errors
    /// There is no batch, or their columns differ.
    pub fn merge(batches: &[Self]) -> Result<(RecordBatch, Vec<usize>), ArrowError> {
        if batches.is_empty() {
            return Err(ArrowError::InvalidArgumentError("expected a batch to merge".to_owned()));
        }
        let head =
            |index: usize, row: usize| batches[index].timestamps.get(row).map(|ms| Reverse((*ms, index)));
        let mut heads: BinaryHeap<_> = (0..batches.len()).filter_map(|index| head(index, 0)).collect();
        let mut taken = vec![0; batches.len()];
        let mut order = Vec::new();
        while let Some(Reverse((_, index))) = heads.pop() {
            order.push((index, taken[index]));
            taken[index] += 1;
            let Some(next) = head(index, taken[index]) else { break };
            heads.push(next);
        }
        let whole: Vec<&RecordBatch> = batches.iter().map(|records| records.batch).collect();
        Ok((arrow_select::interleave::interleave_record_batch(&whole, &order)?, taken))
    }

    /// Returns the records that a selector accepts. Blocking.
    ///
    /// # Errors
    /// The registry has failed, or lacks a schema.
    pub fn selected(&self, topic: &Arc<str>, selector: &Selector) -> Result<RecordBatch, DecodeError> {
        let mut matcher = selector.matcher();
        let mut matches = Vec::with_capacity(self.offsets.len());
        for row in 0..self.offsets.len() {
            let place = (topic, self.partitions[row], self.offsets[row]);
            let stored = self.parts.map(|column| bytes_at(column, row));
            matches.push(matcher.matches(place, stored, || headers_at(self.headers, row))?);
        }
        Ok(arrow_select::filter::filter_record_batch(self.batch, &BooleanArray::from(matches))?)
    }

    /// Returns the schema ids that the keys and the values name, each with its subject. Blocking.
    ///
    /// A number of 8 bytes looks like an id and a short record. It only counts if the subject of `topic` has that id.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn schema_ids(
        &self,
        topic: &str,
        registry: Option<&Schemas>,
    ) -> Result<Vec<(String, SchemaId)>, RegistryFailure> {
        let mut found = Vec::new();
        for (part, column) in [Part::Key, Part::Value].into_iter().zip(self.parts) {
            let subject = format!("{topic}-{}", part.name());
            let mut ids = BTreeSet::new();
            let mut of_numbers = BTreeSet::new();
            for row in 0..column.len() {
                let Some(bytes) = bytes_at(column, row) else { continue };
                let header = SchemaHeader::find(part, headers_at(self.headers, row));
                match plausible_schema_id(bytes, header) {
                    Some(SchemaId::Number(id)) if header.is_none() && bytes.len() == size_of::<i64>() => {
                        of_numbers.insert(id);
                    }
                    id => ids.extend(id),
                }
            }
            if let Some(registry) = registry.filter(|_| !of_numbers.is_empty()) {
                let registered = registry.ids_if_allowed(&subject)?;
                of_numbers.retain(|id| registered.contains(&i64::from(*id)));
                ids.extend(of_numbers.into_iter().map(SchemaId::Number));
            }
            found.extend(ids.into_iter().map(|id| (subject.clone(), id)));
        }
        Ok(found)
    }
}

/// Finds a key whose records a merge by timestamp would put into the wrong order.
///
/// That takes a key in several partitions, and timestamps that decrease within one. A first pass usually rules out one of
/// the two. Only otherwise does a second pass need memory for each key.
pub struct KeyOrder {
    /// The last timestamp of each partition.
    last_ms: Vec<i64>,
    is_sorted: bool,
    /// Those that would choose the partitions of all keys so far.
    partitioners: Vec<Partitioner>,
    /// The partition and the offset of the newest record of each key, and its timestamp, by the hash of the key.
    newest: HashMap<u64, (i32, i64, i64)>,
}

impl KeyOrder {
    /// Begins the check of a source with this number of partitions (at least one).
    pub fn new(partitions: usize) -> KeyOrder {
        KeyOrder {
            last_ms: vec![i64::MIN; partitions],
            is_sorted: true,
            partitioners: vec![Partitioner::Murmur2Random, Partitioner::ConsistentRandom],
            newest: HashMap::new(),
        }
    }

    /// Adds the next records of a partition in the first pass. Returns whether the second one is needed.
    pub fn is_at_risk(&mut self, records: &Originals<'_>) -> bool {
        let count = self.last_ms.len();
        for (row, (&partition, &ms)) in records.partitions.iter().zip(records.timestamps).enumerate() {
            if let Some(last_ms) = self.last_ms.get_mut(partition as usize) {
                self.is_sorted &= *last_ms <= ms;
                *last_ms = ms;
            }
            if let Some(key) = named_key(records, row) {
                self.partitioners.retain(|each| each.partition(key, count) == Some(partition));
            }
        }
        !self.is_sorted && self.partitioners.is_empty()
    }

    /// Adds merged records in the second pass.
    ///
    /// Returns the partitions and the offsets of two records of a key, if the newer one comes first.
    pub fn first_reversal(&mut self, records: &Originals<'_>) -> Option<[(i32, i64); 2]> {
        for (row, (&partition, &ms)) in records.partitions.iter().zip(records.timestamps).enumerate() {
            let Some(key) = named_key(records, row) else { continue };
            let offset = records.offsets[row];
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
            let newest = self.newest.entry(hash).or_insert((partition, offset, ms));
            let (newest_partition, newest_offset, newest_ms) = *newest;
            if ms >= newest_ms {
                *newest = (partition, offset, ms);
            } else if partition != newest_partition {
                return Some([(newest_partition, newest_offset), (partition, offset)]);
            }
        }
        None
    }
}

/// Returns the key of a record, unless it is null or empty. librdkafka spreads both over all partitions.
fn named_key<'a>(records: &Originals<'a>, row: usize) -> Option<&'a [u8]> {
    bytes_at(records.parts[0], row).filter(|key| !key.is_empty())
}

fn bytes_at(column: &BinaryArray, row: usize) -> Option<&[u8]> {
    column.is_valid(row).then(|| column.value(row))
}

fn headers_at(headers: &ListArray, row: usize) -> impl Iterator<Item = Header<'_>> {
    let offsets = headers.value_offsets();
    (offsets[row] as usize..offsets[row + 1] as usize).map(move |index| {
        let pairs = headers.values().as_struct();
        let name = pairs.column(0).as_string::<i32>().value(index);
        (name.as_bytes(), bytes_at(pairs.column(1).as_binary::<i32>(), index))
    })
}
