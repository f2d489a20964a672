//! A scan as a stream of Arrow batches.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};

use super::error::ScanError;
use super::extent::Extent;
use super::partition::PartitionScan;
use super::plan::ScanPlan;
use crate::formats::options::Part;
use crate::sources::Sources;
use crate::types::warnings::Warnings;

/// Reads one partition after the other; each batch contains records of one partition.
///
/// Ends after the first error. Can be passed to `FFI_ArrowArrayStream::new(Box::new(scan))`.
pub struct Scan {
    schema: SchemaRef,
    extent: Arc<Extent>,
    partitions: VecDeque<PartitionScan>,
    warnings: Option<Warnings>,
    losses: Warnings,
}

impl Scan {
    /// Begins a scan of `sources`, the partitions of one topic, and fixes its extent. Blocking.
    ///
    /// # Errors
    /// Those of [`Extent::of`].
    pub fn new(plan: ScanPlan, mut sources: Sources) -> Result<Scan, ScanError> {
        let extent = match &plan.extent {
            Some(extent) => extent.clone(),
            None => Arc::new(Extent::of(&plan, &mut sources)?),
        };
        let indexes = extent.indexes_in(&sources)?;
        let plan = ScanPlan { extent: Some(extent.clone()), ..plan };
        let mut sources = Vec::from_iter(sources.into_iter().map(Some));
        let (mut partitions, losses) = (VecDeque::new(), Warnings::default());
        for (part, source) in
            extent.partitions.iter().zip(indexes.into_iter().filter_map(|at| sources[at].take()))
        {
            partitions.push_back(PartitionScan::new(source, part.range.clone(), &plan, losses.clone()));
        }
        let typed = plan.projection.typed(Part::Value).or(plan.projection.typed(Part::Key));
        let warnings = typed.map(|typed| typed.decoding.warnings.clone());
        Ok(Scan { schema: plan.projection.schema().clone(), extent, partitions, warnings, losses })
    }

    /// Returns the offsets that the scan reads.
    pub fn extent(&self) -> &Arc<Extent> {
        &self.extent
    }

    /// Returns the warnings that decoding has found since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        self.warnings.as_ref().map(Warnings::take).unwrap_or_default()
    }

    /// Returns the warnings about the records that were skipped since the last call.
    pub fn take_losses(&self) -> Vec<String> {
        self.losses.take()
    }

    /// Returns the next batch, `None` at the end. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, ScanError> {
        while let Some(current) = self.partitions.front_mut() {
            match current.next_batch() {
                Ok(None) => {}
                Ok(batch) => return Ok(batch),
                Err(error) => {
                    self.partitions.clear();
                    return Err(error);
                }
            }
            self.partitions.pop_front();
        }
        Ok(None)
    }

    /// Makes the scan pass over records that are deleted while it runs, instead of failing.
    pub(crate) fn skip_deleted(&mut self) {
        self.partitions.iter_mut().for_each(PartitionScan::skip_deleted);
    }
}

impl Iterator for Scan {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        self.next_batch().map_err(ArrowError::from).transpose()
    }
}

impl RecordBatchReader for Scan {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}
