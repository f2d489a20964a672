//! The main loop of `consume`: poll, print, flush and commit until the end offsets are reached.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::RangeInclusive;
use std::time::Duration;

use headwater_client::{
    Consumer, FetchedPartition, OffsetAndMetadata, PollLimits, Polled, RebalanceEvent, RebalanceKind,
};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::{Consume, Decoders};
use crate::failure::{Failure, print_to_stderr};
use crate::output::Output;
use crate::record_text::LocatedRecord;
use crate::session::Session;

/// Limits of one poll, small enough to react to signals and to print steadily.
const LIMITS: PollLimits = PollLimits { records: 10_000, bytes: 4 << 20 };
/// How long a poll waits for records before the positions are checked again.
const POLL_WAIT: Duration = Duration::from_millis(250);
/// How often positions are committed while records flow.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the main loop.
pub(super) struct Reading<'a> {
    command: &'a Consume,
    consumer: &'a Consumer,
    decoders: Decoders,
    /// Where each partition ends, unless the command follows the topic.
    ends: BTreeMap<TopicPartition, i64>,
    /// The timestamps of the records to print.
    times: RangeInclusive<i64>,
    /// Assigned partitions whose end is not reached yet, with the next offset to read.
    open: BTreeMap<TopicPartition, i64>,
    /// Whether stdout is a terminal.
    to_terminal: bool,
    /// Whether partitions are assigned. In a group this takes a rebalance.
    assigned: bool,
    /// How many records may still be printed.
    left: u64,
    /// Positions after the last printed or skipped records, not committed yet.
    uncommitted: BTreeMap<TopicPartition, i64>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(
        command: &'a Consume,
        consumer: &'a Consumer,
        decoders: Decoders,
        ends: BTreeMap<TopicPartition, i64>,
        times: RangeInclusive<i64>,
    ) -> Self {
        Self {
            command,
            consumer,
            decoders,
            ends,
            times,
            open: BTreeMap::new(),
            to_terminal: std::io::stdout().is_terminal(),
            assigned: command.group.is_none(),
            left: command.count.unwrap_or(u64::MAX),
            uncommitted: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        let mut committed_at = session.env.now();
        let outcome = loop {
            if self.left == 0 || (self.assigned && self.open.is_empty() && !self.command.follow) {
                break Ok(());
            }
            let polled = tokio::select! {
                biased;
                () = session.interrupt.cancelled() => break Err(Failure::Interrupted),
                polled = self.consumer.poll(LIMITS, POLL_WAIT) => polled,
            };
            if let Err(failure) = self.take(session, output, polled?, &mut committed_at).await {
                break Err(failure);
            }
        };
        if matches!(outcome, Err(Failure::OutputClosed)) {
            return outcome;
        }
        self.commit(output).await?;
        outcome
    }

    async fn take(
        &mut self,
        session: &Session,
        output: &mut Output,
        polled: Polled,
        committed_at: &mut Instant,
    ) -> Result<(), Failure> {
        if let Some(loss) = &polled.loss {
            print_to_stderr(&format!("warning: {loss}"));
        }
        for event in &polled.events {
            self.rebalance(output, event).await?;
        }
        let idle = polled.partitions.is_empty();
        for fetched in &polled.partitions {
            self.print(session, output, fetched).await?;
            if self.left == 0 {
                return Ok(());
            }
        }
        if idle {
            self.refresh_positions().await?;
        } else {
            output.flush().await?;
        }
        let now = session.env.now();
        if now.duration_since(*committed_at) >= COMMIT_INTERVAL {
            *committed_at = now;
            self.commit(output).await?;
        }
        Ok(())
    }

    async fn print(
        &mut self,
        session: &Session,
        output: &mut Output,
        fetched: &FetchedPartition,
    ) -> Result<(), Failure> {
        let partition = TopicPartition::new(fetched.topic.clone(), fetched.partition);
        let end =
            if self.command.follow { i64::MAX } else { self.ends.get(&partition).copied().unwrap_or(0) };
        let mut position = fetched.end_offset;
        let mut cursor = fetched.records();
        while let Some(record) = cursor.next_record()? {
            if record.offset >= end || self.left == 0 || session.interrupt.is_cancelled() {
                position = record.offset;
                break;
            }
            if !self.times.contains(&record.timestamp) {
                continue;
            }
            self.left -= 1;
            let mut located = LocatedRecord { topic: &fetched.topic, partition: fetched.partition, record };
            let [key, value] = self.decoders.decode(&located).await?;
            located.record.key = key.as_deref().or(located.record.key);
            located.record.value = value.as_deref().or(located.record.value);
            self.command.print(output.buffer(), &located, self.to_terminal);
            output.write_if_full().await?;
        }
        self.mark_as_read(&partition, position);
        Ok(())
    }

    /// Advances to a position, and includes it in the next commit.
    fn mark_as_read(&mut self, partition: &TopicPartition, position: i64) {
        if self.command.group.is_some() {
            self.uncommitted.insert(partition.clone(), position);
        }
        self.advance(partition, position);
    }

    /// Records how far a partition has been read, and pauses it at its end.
    pub(super) fn advance(&mut self, partition: &TopicPartition, position: i64) {
        if position < self.ends.get(partition).copied().unwrap_or(0) || self.command.follow {
            self.open.insert(partition.clone(), position);
            return;
        }
        self.open.remove(partition);
        // Newer records would be discarded. Pausing fails only if the partition was revoked, which is fine.
        if let Err(error) = self.consumer.pause(std::slice::from_ref(partition)) {
            tracing::debug!(%partition, %error, "could not pause partition");
        }
    }

    async fn rebalance(&mut self, output: &mut Output, event: &RebalanceEvent) -> Result<(), Failure> {
        tracing::info!(kind = ?event.kind, partitions = ?event.partitions, "partition assignment changed");
        match event.kind {
            RebalanceKind::Assigned => {
                self.assigned = true;
                for partition in &event.partitions {
                    let position = self.consumer.position(partition).await?;
                    self.advance(partition, position);
                }
            }
            RebalanceKind::Revoked => {
                self.commit(output).await?;
                self.forget(&event.partitions);
            }
            RebalanceKind::Lost => self.forget(&event.partitions),
        }
        Ok(())
    }

    fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.open.remove(partition);
            self.uncommitted.remove(partition);
        }
    }

    /// Updates the positions after an empty poll: they also move past transaction markers, aborted and deleted records.
    async fn refresh_positions(&mut self) -> Result<(), Failure> {
        for (partition, before) in self.open.clone() {
            // Only `position` can time out. With `--follow`, an unknown position must not end the command.
            let position = if self.command.follow {
                self.consumer.known_position(&partition).unwrap_or(before)
            } else {
                self.consumer.position(&partition).await?
            };
            if position != before {
                self.mark_as_read(&partition, position);
            }
        }
        Ok(())
    }

    /// Flushes the output, then commits the offsets of the printed records.
    async fn commit(&mut self, output: &mut Output) -> Result<(), Failure> {
        output.flush().await?;
        if self.uncommitted.is_empty() {
            return Ok(());
        }
        let offsets = std::mem::take(&mut self.uncommitted).into_iter();
        let offsets = offsets.map(|(partition, offset)| {
            (partition, OffsetAndMetadata { offset, leader_epoch: None, metadata: String::new() })
        });
        Ok(self.consumer.commit_offsets(&offsets.collect()).await?)
    }
}
