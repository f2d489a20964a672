//! A share group that reads [`EVENTS`]. Its workers accept most records, release or reject some, and sometimes crash.

use std::time::Duration;

use headwater_record::{DecompressBuffer, TopicPartition, Uuid, batches};
use tokio::time::sleep;

use super::connection::Target;
use super::{Client, DEAD_LETTERS, EVENTS, Event, Record};
use crate::milestones::Milestone;
use crate::share_requests::*;
use crate::{one_in, pick};

pub(crate) const DELIVERIES_MAX: i16 = 3;

/// What the share group has observed. Times are those since the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QueueEvent {
    Started,
    Delivered {
        record: Record,
        count: i16,
        requested_at: Duration,
    },
    /// A worker sends an acknowledgement of this type.
    Acknowledging(Record, i8),
    /// The broker has confirmed an acceptance or a rejection.
    Finished(Record, Duration),
    StartOffset(i32, i64),
}

impl Client {
    /// Configures the group, keeps one member in it, and starts two workers for each partition.
    pub(super) async fn run_queue(self) {
        self.record_event(Event::Queue(QueueEvent::Started));
        while self.configure_queue().await != Some(0) {
            self.pause(1000).await;
        }
        let mut has_workers = false;
        loop {
            self.watch_queue(&mut has_workers).await;
            self.pause(1000).await;
        }
    }

    async fn configure_queue(&self) -> Option<i16> {
        let request = configure(&[
            ("share.auto.offset.reset", "earliest"),
            ("share.record.lock.duration.ms", "15000"),
            ("share.delivery.count.limit", &DELIVERIES_MAX.to_string()),
            ("headwater.retry.backoff.ms", pick(&self.env, &["0", "300"])),
            ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ]);
        Some(self.connect(&Target::Any).await?.call(&request, 1).await?.responses[0].error_code)
    }

    /// Sends heartbeats and reads the start offsets, until a request fails.
    async fn watch_queue(&self, has_workers: &mut bool) -> Option<()> {
        let mut connection = self.connect(&Target::Group(GROUP)).await?;
        let mut epoch = 0;
        loop {
            let joined = connection.call(&heartbeat(epoch, EVENTS), 1).await?;
            epoch = joined.member_epoch;
            let assigned = joined.assignment?.topic_partitions.pop()?;
            if !std::mem::replace(has_workers, true) {
                for (number, index) in assigned.partitions.repeat(2).into_iter().enumerate() {
                    self.env.spawn(
                        "queue worker",
                        self.clone().work(number.to_string(), (assigned.topic_id, index)),
                    );
                }
            }
            for partition in
                connection.call(&describe_offsets(), 1).await?.groups.pop()?.topics.pop()?.partitions
            {
                self.record_event(Event::Queue(QueueEvent::StartOffset(
                    partition.partition_index,
                    partition.start_offset,
                )));
            }
            sleep(Duration::from_secs(3)).await;
        }
    }

    async fn work(self, member: String, id: (Uuid, i32)) {
        loop {
            self.work_in_session(&member, id).await;
            self.pause(1000).await;
        }
    }

    /// Stays with one node until that reports an error, even if it no longer leads.
    async fn work_in_session(&self, member: &str, id: (Uuid, i32)) -> Option<()> {
        let env = &self.env;
        let partition = TopicPartition::new(EVENTS, id.1);
        let report = |event| self.record_event(Event::Queue(event));
        let mut connection = self.connect(&Target::Leader(partition.clone())).await?;
        let mut held: Vec<(Record, i8)> = Vec::new();
        for epoch in 0.. {
            held.iter().for_each(|(record, kind)| report(QueueEvent::Acknowledging(record.clone(), *kind)));
            let acknowledgements: Vec<_> = held.iter().map(|(record, kind)| (record.offset, *kind)).collect();
            let mut request =
                share_fetch((member, epoch), id, &acknowledgements, pick(env, &[0, 1, 3, 50, 50]));
            request.share_acquire_mode = pick(env, &[0, 1]);
            request.max_wait_ms = 4000;
            let requested_at = env.elapsed();
            let data = connection.call(&request, 2).await?.responses.pop()?.partitions.pop()?;
            for (record, kind) in held.drain(..) {
                if kind != RELEASE && data.acknowledge_error_code == 0 {
                    report(QueueEvent::Finished(record, env.elapsed()));
                }
            }
            for range in &data.acquired_records {
                if range.delivery_count == DELIVERIES_MAX {
                    self.reach(Milestone::LastDelivery);
                }
                for offset in range.first_offset..=range.last_offset {
                    let record = Record {
                        partition: partition.clone(),
                        offset,
                        value: value_at(&data.records, offset)?,
                    };
                    report(QueueEvent::Delivered {
                        record: record.clone(),
                        count: range.delivery_count,
                        requested_at,
                    });
                    held.push((
                        record,
                        if one_in(env, 4) { pick(env, &[RELEASE, RELEASE, RELEASE, REJECT]) } else { ACCEPT },
                    ));
                }
            }
            if data.error_code != 0 || (!held.is_empty() && one_in(env, 20)) {
                break;
            }
            self.pause(if one_in(env, 100) { 20_000 } else { 600 }).await;
        }
        None
    }
}

/// Returns `None` if the disk has damaged the batch.
fn value_at(bytes: &[u8], offset: i64) -> Option<String> {
    for batch in batches(bytes) {
        let batch = batch.ok().filter(|batch| batch.verify_crc().is_ok())?;
        let mut buffer = DecompressBuffer::new();
        let mut records = batch.records(&mut buffer, 1 << 24).unwrap().map(Result::unwrap);
        if let Some(record) = records.find(|record| record.offset == offset) {
            return Some(record.value.unwrap().escape_ascii().to_string());
        }
    }
    panic!("the response lacks the acquired record at offset {offset}");
}
