//! Decodes the records of a consumer's poll. A poll holds all its batches at once, so it ends early if they are large.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::RecordBatch;
use headwater_client::FetchedPartition;

use super::decoder::{BatchLimits, Decoder, Filled};
use super::error::DecodeError;
use super::projection::Projection;
use crate::sources::RawBatches;

/// A range of batches of one partition, as returned by a consumer's poll.
#[derive(Clone, Debug)]
pub struct RawRange {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The batches.
    pub raw: RawBatches,
    /// The requested offsets.
    pub range: Range<i64>,
}

impl From<FetchedPartition> for RawRange {
    fn from(fetched: FetchedPartition) -> RawRange {
        RawRange {
            topic: fetched.topic.clone(),
            partition: fetched.partition,
            range: fetched.start_offset..fetched.end_offset,
            raw: RawBatches::fetched(fetched),
        }
    }
}

/// Where decoding ended before the end of a poll. The caller must read the records from here on again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The index of a range. All later ones are unread too.
    pub index: usize,
    /// The first unread offset in it.
    pub offset: i64,
}

impl Unread {
    /// Removes the unread records from a poll, and returns them.
    pub fn split_off(self, fetched: &mut Vec<FetchedPartition>) -> Vec<FetchedPartition> {
        let mut unread = fetched[self.index..].to_vec();
        fetched.truncate(self.index + 1);
        fetched[self.index].end_offset = self.offset;
        unread[0].start_offset = self.offset;
        unread
    }
}

/// Decodes the result of a consumer's poll, with each partition's records in order. Usually returns one Arrow batch,
/// which can contain several partitions.
///
/// Ends early once the batches reach [`BatchLimits::decompressed`], and before records that exceed it.
///
/// # Errors
/// [`DecodeError`] of the first damaged batch; [`DecodeError::TooLarge`] only if no rows come before it.
pub fn decode_fetched(
    projection: &Projection,
    limits: BatchLimits,
    fetched: impl IntoIterator<Item: Into<RawRange>>,
) -> Result<(Vec<RecordBatch>, Option<Unread>), DecodeError> {
    let ranges = fetched.into_iter().map(Into::into).collect();
    let decoder = Decoder::new(projection.clone(), limits);
    let mut poll = Poll { ranges, decoder, batches: Vec::new(), bytes_left: limits.decompressed };
    let unread = poll.decode()?;
    Ok((poll.batches, unread))
}

struct Poll {
    ranges: Vec<RawRange>,
    decoder: Decoder,
    batches: Vec<RecordBatch>,
    bytes_left: usize,
}

impl Poll {
    fn decode(&mut self) -> Result<Option<Unread>, DecodeError> {
        for index in 0..self.ranges.len() {
            let RawRange { topic, partition, raw, range } = self.ranges[index].clone();
            self.decoder.begin(&topic, partition, raw, range);
            loop {
                match self.decoder.fill() {
                    Ok(Filled::UsedUp) => break,
                    Ok(Filled::Full) => {
                        if let Some(unread) = self.take()? {
                            return Ok(Some(unread));
                        }
                    }
                    Err(DecodeError::TooLarge(error))
                        if self.decoder.rows() > 0 || !self.batches.is_empty() =>
                    {
                        return Ok(self.take_rest()?.or(Some(Unread { index, offset: error.offsets.start })));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        self.take_rest()
    }

    fn take_rest(&mut self) -> Result<Option<Unread>, DecodeError> {
        let mut unread = None;
        while unread.is_none() && self.decoder.rows() > 0 {
            unread = self.take()?;
        }
        Ok(unread)
    }

    /// Takes one batch. Returns where the poll ends if its memory is used up.
    fn take(&mut self) -> Result<Option<Unread>, DecodeError> {
        let expanded = self.decoder.expanded();
        let batch = self.decoder.take()?;
        self.bytes_left = self.bytes_left.saturating_sub(expanded.max(batch.get_array_memory_size()));
        if batch.num_rows() > 0 {
            self.batches.push(batch);
        }
        if self.bytes_left > 0 {
            return Ok(None);
        }
        let Some((name, offset)) = self.decoder.first_untaken() else { return Ok(None) };
        let contains_offset = |fetched: &RawRange| {
            fetched.topic == name.topic && fetched.partition == name.partition && offset <= fetched.range.end
        };
        Ok(self.ranges.iter().position(contains_offset).map(|index| Unread { index, offset }))
    }
}
