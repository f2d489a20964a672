//! Looks up single batches, by which a reader recognizes the history that it has read.

use std::collections::BTreeMap;

use headwater_client::checkpoint::LastBatches;
use headwater_env::TimeRange;
use headwater_record::{BatchHeader, BatchId};

use super::error::ScanError;
use super::extent::Extent;
use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::topic_state::Needs;
use crate::sources::{Reading, TopicSource};

impl Extent {
    /// Returns the last batch before the end of each partition, for the checkpoint of a next scan. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn last_batches(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<LastBatches, ScanError> {
        self.check(source)?;
        let read = self.partitions.iter().filter(|part| part.end_offset > part.range.start);
        let lasts = BTreeMap::from_iter(read.map(|part| (part.partition, part.end_offset - 1)));
        let mut found = batches_at(source, &lasts, interrupt)?;
        found.retain(|partition, batch| batch.base_offset <= lasts[partition]);
        Ok(self.earlier_batches.clone().into_iter().chain(found).collect())
    }

    /// Returns whether the topic is compacted; false if the source does not tell. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn is_compacted(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<bool, ScanError> {
        let Some(cluster) = source.cluster() else { return Ok(false) };
        let first = self.partitions.first().map_or(0, |part| part.partition);
        let settings = cluster.compaction(&self.topic, Needs::State, interrupt);
        Ok(settings.map_err(|error| ScanError::source(&self.topic, (first, error)))?.is_some())
    }

    /// Returns the time according to the cluster, or else to the last records. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn time_of_source(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<TimeRange>, ScanError> {
        let first = self.partitions.first().map_or(0, |part| part.partition);
        let time = source.cluster().map(|cluster| cluster.time(interrupt)).transpose();
        if let Some(time) = time.map_err(|error| ScanError::source(&self.topic, (first, error)))?.flatten() {
            return Ok(Some(time));
        }
        let filled = self.partitions.iter().filter(|part| !part.range.is_empty());
        let headers = headers_at(
            source,
            &filled.map(|part| (part.partition, part.range.end - 1)).collect(),
            interrupt,
        )?;
        // The records only show that this time has passed.
        let newest_ms = headers.values().map(|header| header.max_timestamp).max();
        Ok(newest_ms.map(|earliest_ms| TimeRange { earliest_ms, latest_ms: i64::MAX }))
    }
}

/// Identifies the batch that contains or follows each of these offsets, which are below the ends of their partitions.
pub(super) fn batches_at(
    source: &mut dyn TopicSource,
    offsets: &BTreeMap<i32, i64>,
    interrupt: &dyn Interrupt,
) -> Result<LastBatches, ScanError> {
    let headers = headers_at(source, offsets, interrupt)?;
    Ok(headers.iter().filter_map(|(partition, header)| Some((*partition, BatchId::of(header)?))).collect())
}

fn headers_at(
    source: &mut dyn TopicSource,
    offsets: &BTreeMap<i32, i64>,
    interrupt: &dyn Interrupt,
) -> Result<BTreeMap<i32, BatchHeader>, ScanError> {
    let ranges = Vec::from_iter(offsets.iter().map(|(partition, offset)| (*partition, *offset..offset + 1)));
    if !ranges.is_empty() {
        source.announce(&Reading { ranges: ranges.clone(), ..Reading::default() });
    }
    let mut headers = BTreeMap::new();
    for (partition, offsets) in ranges {
        match source.read(partition, offsets, 1, interrupt).and_then(|stored| stored.load()) {
            Ok(raw) => headers.extend(BatchHeader::parse(&raw.bytes).ok().map(|header| (partition, header))),
            // The batch is gone, so there is nothing to compare.
            Err(SourceError::OffsetOutOfRange { .. } | SourceError::Missing { .. } | SourceError::Gap(_)) => {
            }
            Err(error) => return Err(ScanError::source(&source.topic().name, (partition, error))),
        }
    }
    Ok(headers)
}
