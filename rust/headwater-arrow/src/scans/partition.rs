//! Scan of one partition.

use std::ops::Range;

use arrow_array::RecordBatch;
use headwater_client::checkpoint::{Loss, LossKind, OnDataLoss};
use headwater_record::BatchError;

use super::error::ScanError;
use super::extent::accept;
use super::plan::ScanPlan;
use crate::sources::PartitionSource;
use crate::sources::error::{FilePosition, SourceError};
use crate::tables::decoder::{Decoder, Filled};
use crate::tables::error::DecodeError;
use crate::types::warnings::Warnings;

/// Reads one partition batch by batch.
pub(crate) struct PartitionScan {
    source: Box<dyn PartitionSource>,
    range: Range<i64>,
    next: i64,
    plan: ScanPlan,
    decoder: Decoder,
    // Whether the decoder is working on the last read; the next two fields describe that read.
    reading: bool,
    read_length: usize,
    file: Option<FilePosition>,
    warnings: Warnings,
}

impl PartitionScan {
    /// Creates a scan of the offsets in `range`. It adds the losses that the plan accepts to `warnings`.
    pub(crate) fn new(
        mut source: Box<dyn PartitionSource>,
        range: Range<i64>,
        plan: &ScanPlan,
        warnings: Warnings,
    ) -> PartitionScan {
        if !range.is_empty() {
            source.announce(range.clone());
            source.skip_after(*plan.times().end());
        }
        PartitionScan {
            source,
            next: range.start,
            range,
            plan: plan.clone(),
            decoder: Decoder::new(plan.projection.clone(), plan.limits).with_times(plan.times()),
            reading: false,
            read_length: 0,
            file: None,
            warnings,
        }
    }

    /// Makes the scan pass over records that are deleted while it runs, instead of failing.
    pub(crate) fn skip_deleted(&mut self) {
        self.plan.on_data_loss = OnDataLoss::WARN;
    }

    /// Returns the next batch, `None` at the end. Blocking. Must not be called again after an error.
    pub(crate) fn next_batch(&mut self) -> Result<Option<RecordBatch>, ScanError> {
        loop {
            self.plan.interrupt.check()?;
            if self.decoder.fill()? == Filled::Full {
                match self.decoder.take()? {
                    batch if batch.num_rows() > 0 => return Ok(Some(batch)),
                    _ => continue,
                }
            }
            if self.reading {
                self.note_progress()?;
            }
            if self.next >= self.range.end {
                let last = self.decoder.rows() > 0;
                return if last { Ok(Some(self.decoder.take()?)) } else { Ok(None) };
            }
            self.read()?;
        }
    }

    /// Advances past the last read. Fails if the source returned no whole batch that advances the position.
    fn note_progress(&mut self) -> Result<(), DecodeError> {
        self.reading = false;
        if self.decoder.position() > self.next {
            self.next = self.decoder.position();
            return Ok(());
        }
        let available = self.read_length;
        Err(DecodeError::Corrupt {
            topic: self.source.topic().clone(),
            partition: self.source.partition(),
            offset: self.next,
            file: self.file.take(),
            source: BatchError::Incomplete { needed: available + 1, available },
        })
    }

    /// Continues at `next`, if the plan accepts the loss.
    fn skip(&mut self, loss: Loss, next: i64) -> Result<(), ScanError> {
        let is_expected =
            loss.deleted.is_some() && self.plan.extent.as_ref().is_some_and(|extent| extent.skips_deleted);
        let on_data_loss = if is_expected { OnDataLoss::WARN } else { self.plan.on_data_loss };
        accept(&[loss], on_data_loss)?.into_iter().for_each(|warning| self.warnings.add(warning));
        self.next = next;
        Ok(())
    }

    fn read(&mut self) -> Result<(), ScanError> {
        let raw = match self.source.read(self.next, self.plan.read_size(), &*self.plan.interrupt) {
            Err(SourceError::OffsetOutOfRange { start, .. }) if start > self.next => {
                let loss = Loss::deleted(self.source.topic(), self.source.partition(), self.next..start);
                return self.skip(loss, start);
            }
            Err(SourceError::Gap(gap)) => {
                let (topic, partition) = (self.source.topic(), self.source.partition());
                let loss = Loss::of_offsets(
                    LossKind::NotCopied,
                    topic,
                    partition,
                    &gap,
                    "deleted before the backup",
                );
                return self.skip(loss, gap.end);
            }
            read => read.map_err(|error| ScanError::source(&*self.source, error))?,
        };
        if raw.bytes.is_empty() {
            let missing = SourceError::Missing { offset: self.next, end: self.range.end };
            let next = raw.end_offset.filter(|end| *end > self.next);
            self.next = next.ok_or_else(|| ScanError::source(&*self.source, missing))?;
            return Ok(());
        }
        self.reading = true;
        self.read_length = raw.bytes.len();
        self.file.clone_from(&raw.file);
        self.decoder.begin(self.source.topic(), self.source.partition(), raw, self.next..self.range.end);
        Ok(())
    }
}
