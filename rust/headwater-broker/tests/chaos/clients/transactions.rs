//! Transactional producers, their zombies, and an exactly-once job.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use headwater_client::{ClientError, Consumer, ErrorCode, Producer};
use headwater_record::TopicPartition;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::consumers::{poll, records_of};
use super::producers::send;
use super::{COPIES, Client, EVENTS, Event, PAYMENTS, Record};
use crate::milestones::Milestone;
use crate::{one_in, pick};

/// What a program with one transactional id remembers across its restarts.
struct Payer {
    id: &'static str,
    /// The number of the last transaction.
    number: i64,
    /// Cancelled once the next producer has fenced the earlier ones.
    fenced: CancellationToken,
}

impl Client {
    fn transactional_producer(&self, id: &str) -> Producer {
        let timeout_ms = pick(&self.env, &["3000", "15000", "15000"]);
        self.producer(&[("transactional.id", id), ("transaction.timeout.ms", timeout_ms)])
    }

    /// Runs transactions. After an error, a new producer continues, as if the program was restarted.
    pub(super) async fn transact(self, id: &'static str) {
        let mut payer = Payer { id, number: 0, fenced: CancellationToken::new() };
        while let Err(error) = self.transact_with_one_producer(&mut payer).await {
            tracing::info!(id, %error, "restarting a transactional producer");
            self.pause(1000).await;
        }
    }

    /// Each transaction writes one record to each partition, and commits its number as an offset.
    async fn transact_with_one_producer(&self, payer: &mut Payer) -> Result<(), ClientError> {
        let id = payer.id;
        let producer = self.transactional_producer(id);
        let consumer = self.consumer(id, &[]);
        producer.init_transactions(None).await?;
        std::mem::take(&mut payer.fenced).cancel();
        loop {
            let is_last = self.pause(1200).await;
            self.fetch_offset(&consumer, id).await?;
            payer.number += 1;
            let value = format!("{id}/{:06}", payer.number);
            producer.begin_transaction()?;
            for partition in 0..self.plan.partitions {
                send(&producer, PAYMENTS, partition, &value).await?;
                self.pause(400 / self.plan.partitions as u64).await;
            }
            let offsets = BTreeMap::from([(TopicPartition::new(EVENTS, 0), payer.number.into())]);
            producer.send_offsets_to_transaction(&offsets, &consumer.group_metadata()?, None).await?;
            match self.env.random_below(12) {
                // The program crashes.
                0 => return Err(ClientError::Closed),
                // It only seems to have crashed.
                1 => {
                    self.env.spawn("zombie", self.clone().haunt(producer, value, payer.fenced.clone()));
                    return Err(ClientError::Closed);
                }
                2..=4 => producer.abort_transaction(None).await?,
                _ => {
                    self.record_event(Event::Committing(value.clone()));
                    producer.commit_transaction(None).await?;
                    self.record_event(Event::Committed(value));
                    self.record_event(Event::OffsetCommitted { group: id, offset: payer.number });
                    if is_last {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Continues an open transaction while its successor starts, or afterwards. In the second case it must fail.
    async fn haunt(self, zombie: Producer, value: String, fenced: CancellationToken) {
        self.pause(2000).await;
        let is_fenced = fenced.is_cancelled();
        if !is_fenced {
            self.record_event(Event::Committing(value.clone()));
        } else if one_in(&self.env, 2) {
            drop(send(&zombie, PAYMENTS, self.any_partition(PAYMENTS).partition, "zombie/000000").await);
        }
        match zombie.commit_transaction(None).await {
            Ok(()) => self.record_event(Event::Committed(value)),
            Err(_) if is_fenced => self.reach(Milestone::ZombieFenced),
            Err(_) => {}
        }
        drop(zombie.abort_transaction(None).await);
    }

    /// Copies [`EVENTS`] to [`COPIES`] exactly once, as one of several workers.
    pub(super) async fn copy(self, id: &'static str) {
        let mut settings = vec![
            ("enable.auto.commit", "false"),
            ("heartbeat.interval.ms", "1000"),
            ("max.poll.interval.ms", "6000"),
            ("partition.assignment.strategy", "range,cooperative-sticky"),
        ];
        settings.extend(one_in(&self.env, 3).then_some(("group.instance.id", id)));
        loop {
            let Err(error) = self.copy_with_one_producer(id, &self.consumer("workers", &settings)).await;
            tracing::info!(id, %error, "restarting a worker");
            self.pause(1000).await;
        }
    }

    async fn copy_with_one_producer(&self, id: &str, consumer: &Consumer) -> Result<Infallible, ClientError> {
        let producer = self.transactional_producer(id);
        producer.init_transactions(None).await?;
        consumer.subscribe(&[EVENTS])?;
        loop {
            let is_finishing = self.pause(1500).await;
            let records = match poll(consumer).await {
                Err(ClientError::PolledTooLate(_)) => continue,
                polled => records_of(&polled?),
            };
            if records.is_empty() {
                continue;
            }
            if !is_finishing && one_in(&self.env, 6) {
                // The other worker takes over meanwhile, and only the group's generation fences this one.
                sleep(Duration::from_secs(pick(&self.env, &[8, 20]))).await;
            }
            producer.begin_transaction()?;
            let written = self.write_copies(&producer, consumer, &records).await;
            match written.as_ref().map_err(ClientError::code) {
                Ok(()) if is_finishing || !one_in(&self.env, 5) => {
                    producer.commit_transaction(None).await?;
                    continue;
                }
                // The program crashes.
                Ok(()) if one_in(&self.env, 4) => return Err(ClientError::Closed),
                Err(Some(ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId)) => {
                    self.reach(Milestone::WorkerFenced);
                }
                _ => {}
            }
            producer.abort_transaction(None).await?;
            // The last seek of each partition is to its first record.
            records.iter().rev().try_for_each(|record| consumer.seek(&record.partition, record.offset))?;
        }
    }

    async fn write_copies(
        &self,
        producer: &Producer,
        consumer: &Consumer,
        records: &[Record],
    ) -> Result<(), ClientError> {
        for record in records {
            send(producer, COPIES, record.partition.partition, &record.value).await?;
        }
        self.pause(100).await;
        producer.send_offsets_to_transaction(&consumer.positions(), &consumer.group_metadata()?, None).await
    }
}
