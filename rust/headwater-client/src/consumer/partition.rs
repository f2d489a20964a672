//! The state of one assigned partition: its positions and its fetched data.
//!
//! ```text
//!  position ≤ fetch_offset: what a poll returns next, and what the next fetch requests
//!  committable: the position when the last poll began; all records before it count as processed
//! ```

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use headwater_record::{TopicPartition, Uuid};
use tokio::time::Instant;

use super::buffer::{Checksums, FetchBuffer, PollBudget};
use super::fetched::FetchedPartition;
use crate::error::ClientError;
use crate::offsets::OffsetAndMetadata;

/// A position as it is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OffsetAndEpoch {
    /// The offset of the next record.
    pub(super) offset: i64,
    /// Leader epoch of the last batch before it; `None` if no batch was read before it.
    pub(super) leader_epoch: Option<i32>,
}

impl From<OffsetAndEpoch> for OffsetAndMetadata {
    fn from(reached: OffsetAndEpoch) -> Self {
        Self { leader_epoch: reached.leader_epoch, ..Self::from(reached.offset) }
    }
}

/// Where a partition is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// Not known yet: use the committed offset, or else the reset policy.
    Unknown,
    /// To be looked up at the leader: [`EARLIEST`](crate::offsets::EARLIEST), [`LATEST`](crate::offsets::LATEST), or a
    /// timestamp.
    Reset(i64),
    /// The offset of the next record that a poll returns.
    At(i64),
}

pub(super) struct PartitionState {
    pub(super) position: Position,
    /// Leader epoch of the last batch before the position. Never a guess: a wrong epoch makes a broker report
    /// truncation.
    leader_epoch: Option<i32>,
    /// The last batch that a poll has returned or skipped, even in part, and the position after that poll. It
    /// holds a whole response in memory, so it is only kept on request, and only until its last record is identified.
    pub(super) last_batch: Option<(Bytes, i64)>,
    pub(super) committable: Option<OffsetAndEpoch>,
    pub(super) fetch_offset: i64,
    /// Leader epoch of the last batch before `fetch_offset`. With it, the broker detects that the log was truncated.
    pub(super) fetch_epoch: Option<i32>,
    /// Batches that begin at or after this offset are not fetched.
    pub(super) fetch_end: Option<i64>,
    /// The position that the leader did not have, while the oldest record is looked up.
    pub(super) out_of_range: Option<i64>,
    /// The offsets from the position to the oldest record. Only a poll skips them, so that no commit hides the loss
    /// before it is reported.
    pub(super) deleted: Option<Range<i64>>,
    pub(super) paused: bool,
    /// Being revoked: polls return no more records, because the next owner would return them again.
    pub(super) revoking: bool,
    /// Being revoked before a poll has announced it, so the application never sees it.
    pub(super) is_withdrawn: bool,
    /// The member epoch in which the group assigned the partition.
    pub(super) assignment_epoch: Option<i32>,
    pub(super) answers: VecDeque<FetchBuffer>,
    pub(super) queued_bytes: usize,
    /// A lookup of the position is in progress.
    pub(super) resolving: bool,
    /// Id of the topic, known since the first metadata response after the assignment.
    pub(super) topic_id: Option<Uuid>,
    /// The id before the topic was recreated. The application's offsets belong to it until it seeks or gets new records.
    pub(super) deleted_topic_id: Option<Uuid>,
    /// Changes with every seek and assignment; responses to requests of an older version are dropped.
    pub(super) version: u64,
    pub(super) high_watermark: Option<i64>,
    pub(super) end: Option<i64>,
    /// After a failure, no request is sent before this time.
    pub(super) not_before: Option<Instant>,
    pub(super) preferred: Option<(i32, Instant)>,
    /// Since when the metadata has named a leader that is older than the position.
    outdated_leader_since: Option<Instant>,
}

impl PartitionState {
    pub(super) fn new(position: Position, version: u64) -> Self {
        let fetch_offset = if let Position::At(offset) = position { offset } else { -1 };
        Self {
            position,
            leader_epoch: None,
            last_batch: None,
            committable: None,
            fetch_offset,
            fetch_epoch: None,
            fetch_end: None,
            out_of_range: None,
            deleted: None,
            paused: false,
            revoking: false,
            is_withdrawn: false,
            assignment_epoch: None,
            answers: VecDeque::new(),
            queued_bytes: 0,
            resolving: false,
            topic_id: None,
            deleted_topic_id: None,
            version,
            high_watermark: None,
            end: None,
            not_before: None,
            preferred: None,
            outdated_leader_since: None,
        }
    }

    /// Moves to another position, and drops data that was fetched for the old one.
    pub(super) fn go_to(&mut self, position: Position) {
        self.position = position;
        self.leader_epoch = None;
        self.last_batch = None;
        self.committable = None;
        if let Position::At(offset) = position {
            self.fetch_offset = offset;
        }
        self.fetch_epoch = None;
        self.fetch_end = None;
        self.out_of_range = None;
        self.deleted = None;
        self.answers.clear();
        self.queued_bytes = 0;
        self.resolving = false;
        self.not_before = None;
        self.outdated_leader_since = None;
        self.version += 1;
    }

    /// Continues at a known offset: the result of a position lookup, or the target of a seek.
    pub(super) fn found(&mut self, found: OffsetAndEpoch) {
        // After a forward seek, the application may still be processing earlier records. They only become committable
        // with the next poll.
        let before = self.committable.filter(|committable| committable.offset < found.offset);
        self.go_to(Position::At(found.offset));
        self.leader_epoch = found.leader_epoch;
        self.fetch_epoch = found.leader_epoch;
        self.committable = before.or(Some(found));
    }

    /// Moves to the position that the application has requested.
    pub(super) fn seek(&mut self, position: Position) {
        self.deleted_topic_id = None;
        if let Position::At(offset) = position {
            return self.found(OffsetAndEpoch { offset, leader_epoch: None });
        }
        // Keep `committable`: `found` needs it if the lookup returns a later offset.
        let committable = self.committable;
        self.go_to(position);
        self.committable = committable;
    }

    /// Records that the application has committed `committed`, so that auto-commit does not go back before it.
    pub(super) fn mark_committed(&mut self, committed: OffsetAndEpoch) {
        let is_later = self.committable.is_some_and(|committable| committable.offset < committed.offset);
        // A commit beyond the position was made before a seek back.
        if is_later && self.offset().is_none_or(|position| committed.offset <= position) {
            self.committable = Some(committed);
        }
    }

    /// Drops the fetched data, because the log diverges after `end`. Caps the offset and epoch of each position at
    /// `end`; with a later epoch, the broker would report the divergence again.
    pub(super) fn truncate(&mut self, end: OffsetAndEpoch) {
        let back = |reached: OffsetAndEpoch| OffsetAndEpoch {
            offset: reached.offset.min(end.offset),
            leader_epoch: reached.leader_epoch.min(end.leader_epoch),
        };
        let committable = self.committable.map(back);
        if let Some(position) = self.reached().map(back) {
            self.found(position);
            self.committable = committable;
        }
    }

    /// Returns whether polls may return records.
    pub(super) fn should_fetch(&self) -> bool {
        !self.paused && !self.revoking
    }

    /// Returns whether to fetch more, judging by the partition alone.
    pub(super) fn is_fetchable(&self) -> bool {
        self.should_fetch()
            && self.offset().is_some()
            && self.deleted.is_none()
            && self.fetch_end.is_none_or(|end| self.fetch_offset < end)
    }

    /// Returns until when to wait for newer metadata instead of fetching from the leader of `leader_epoch`.
    ///
    /// A position from a later epoch shows that this leader was replaced (KIP-320). It does not have the later records,
    /// so it would report the position as truncated or out of range. The wait ends after `limit`, because the position
    /// can also come from a deleted topic or another cluster.
    pub(super) fn wait_for_newer_leader(
        &mut self,
        name: &TopicPartition,
        leader_epoch: i32,
        now: Instant,
        limit: Duration,
    ) -> Option<Instant> {
        if leader_epoch < 0 || self.fetch_epoch <= Some(leader_epoch) {
            self.outdated_leader_since = None;
            return None;
        }
        let since = self.outdated_leader_since.get_or_insert_with(|| {
            let position_epoch = self.fetch_epoch;
            tracing::warn!(%name, leader_epoch, position_epoch, ?limit, "waiting for metadata with a newer leader");
            now
        });
        let until = *since + limit;
        (now < until).then_some(until)
    }

    pub(super) fn offset(&self) -> Option<i64> {
        if let Position::At(offset) = self.position { Some(offset) } else { None }
    }

    /// Returns the position and the leader epoch of the batch before it.
    pub(super) fn reached(&self) -> Option<OffsetAndEpoch> {
        self.offset().map(|offset| OffsetAndEpoch { offset, leader_epoch: self.leader_epoch })
    }

    pub(super) fn push(&mut self, answer: FetchBuffer, end: OffsetAndEpoch) {
        self.queued_bytes += answer.size();
        self.fetch_offset = end.offset;
        self.fetch_epoch = end.leader_epoch;
        self.answers.push_back(answer);
    }

    /// Returns fetched records within the budget `left`, and advances the position.
    pub(super) fn take(
        &mut self,
        name: &TopicPartition,
        left: &mut PollBudget,
        checksums: Checksums,
        keeps_last_batch: bool,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let mut taken: Vec<FetchedPartition> = Vec::new();
        while let (Some(answer), Position::At(offset)) = (self.answers.front_mut(), self.position) {
            let part = match answer.take(name, offset, *left, checksums) {
                Ok(part) => part,
                Err(error) if taken.is_empty() => return Err(error),
                Err(_) => break,
            };
            self.position = Position::At(part.next_offset);
            if part.next_offset > offset {
                self.leader_epoch = part.leader_epoch;
                if keeps_last_batch && let Some(batch) = part.last_batch {
                    self.last_batch = Some((batch, part.next_offset));
                }
            }
            if part.finished {
                self.queued_bytes -= answer.size();
                self.answers.pop_front();
            }
            left.records = left.records.saturating_sub(part.records);
            let bytes = part.fetched.as_ref().map_or(0, |fetched| fetched.bytes.len());
            left.bytes = left.bytes.saturating_sub(bytes);
            taken.extend(part.fetched);
            if !part.finished || left.records == 0 || left.bytes == 0 {
                break;
            }
        }
        if !taken.is_empty() {
            self.deleted_topic_id = None;
        }
        Ok(taken)
    }
}
