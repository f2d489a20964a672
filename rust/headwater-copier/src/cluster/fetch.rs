//! Fetches raw batches from one leader, and finds out what its errors and empty answers mean.
//!
//! Each fetch names the topic by its id (KIP-516) and has the epoch of the last copied batch (KIP-320), so the source
//! itself reports that it was recreated or truncated. A source that was rolled back to a snapshot of its disk repeats
//! its epochs, so the last copied record is compared too. That is needed once per connection, because a rollback takes a
//! restart. If compaction has removed that record, a [`Search`] examines the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use headwater_client::admin::OffsetSpec;
use headwater_client::checkpoint::{Outcome, Search};
use headwater_client::{ClientError, ConnectionId, ErrorCode, IsolationLevel};
use headwater_error::Explain;
use headwater_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use headwater_record::{RecordId, TopicPartition, batches};
use tokio::time::Instant;

use super::{ClusterSource, METADATA_WAIT};
use crate::error::{Cause, Error, Result};
use crate::source::{Each, Fetched, Position, ReadRequest};

const EPOCHS_SINCE: i16 = 12;
const TOPIC_IDS_SINCE: i16 = 13;
/// How often a fetch below the high watermark must be empty to prove that no batch is left.
const EMPTY_FETCHES: usize = 3;
const EMPTY_FETCH_WAIT: Duration = Duration::from_millis(100);
/// The bytes per partition of a fetch that only compares a record. A larger batch takes a separate fetch.
const COMPARED_BYTES: usize = 64 << 10;
/// The bytes of one fetch of a [`Search`].
const SEARCHED_BYTES: usize = 1 << 20;

/// A rollback in one partition is taken to affect those that could not be compared within this time.
const DOUBT_TIME: Duration = Duration::from_secs(300);

/// The partitions whose last copied record compaction has removed. That is harmless, unless the source was rolled back.
#[derive(Default)]
pub(super) struct Doubts {
    /// When each could not be compared, and the offsets from its record on.
    partitions: BTreeMap<TopicPartition, (Instant, Range<i64>)>,
    /// When another partition last showed a rollback.
    rollback: Option<Instant>,
}

impl Doubts {
    /// Returns the offsets of a partition that are in doubt, if another one has shown a rollback at about that time.
    fn of(&self, name: &TopicPartition) -> Option<Range<i64>> {
        let rollback = self.rollback?;
        let (since, offsets) = self.partitions.get(name)?;
        let distance = rollback.max(*since) - rollback.min(*since);
        (distance < DOUBT_TIME).then(|| offsets.clone())
    }
}

impl ClusterSource {
    pub(super) async fn fetch(&self, request: &ReadRequest) -> Result<Each<Fetched>> {
        let mut outcomes = match self.fetch_once(request).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                request.positions.iter().map(|(name, _)| (name.clone(), Err(error.clone()))).collect()
            }
        };
        if outcomes.values().any(Result::is_err) {
            self.check_topics(request, &mut outcomes).await?;
            self.check_ranges(request, &mut outcomes).await?;
        }
        // The first partition that is behind always gets a batch (KIP-74), unless it has none.
        let first_behind = request.positions.iter().find_map(|(name, position)| {
            let fetched = outcomes.get(name)?.as_ref().ok()?;
            (position.offset < fetched.log.end).then_some((name, *position, fetched))
        });
        if let Some((name, position, fetched)) = first_behind
            && batches(&fetched.bytes).next().is_none()
        {
            let alone =
                ReadRequest { positions: vec![(name.clone(), position)], wait: EMPTY_FETCH_WAIT, ..*request };
            if let Some(outcome) = self.fetch_alone(&alone, name, position.offset).await.transpose() {
                outcomes.insert(name.clone(), outcome);
            }
        }
        Ok(outcomes)
    }

    /// Compaction in some versions of Kafka removes the last batch (KAFKA-17076). A fetch is then empty, but so is one
    /// from tiered storage that takes too long. Mistaking the second for the first would skip records.
    async fn fetch_alone(
        &self,
        request: &ReadRequest,
        name: &TopicPartition,
        offset: i64,
    ) -> Result<Option<Fetched>> {
        let mut first = None;
        for _ in 0..EMPTY_FETCHES {
            match self.fetch_once(request).await?.remove(name) {
                Some(Ok(fetched)) if fetched.bytes.is_empty() => first = first.or(Some(fetched)),
                outcome => return Ok(outcome.and_then(Result::ok)),
            }
        }
        let specs = BTreeMap::from([(name.clone(), OffsetSpec::EarliestLocal)]);
        let found = self.admin.list_offsets(&specs, IsolationLevel::ReadUncommitted).await;
        let is_exhausted = match found.map_err(Error::Source)?.remove(name) {
            Some(Ok(Some(local))) => local.offset <= offset,
            Some(Err(error)) if error.code() != Some(ErrorCode::UnsupportedVersion) => {
                return Err(Error::Source(error));
            }
            _ => true,
        };
        Ok(first.map(|first| Fetched { is_exhausted, ..first }))
    }

    async fn fetch_once(&self, request: &ReadRequest) -> Result<Each<Fetched>> {
        if request.queue < 0 {
            let leaderless = |name: &TopicPartition| Err(rejected(ErrorCode::LeaderNotAvailable, name));
            return Ok(request.positions.iter().map(|(name, _)| (name.clone(), leaderless(name))).collect());
        }
        let (mut outcomes, connection) = self.send_fetch(request, request.bytes_max).await?;
        let mut unchecked = Vec::new();
        for (name, position) in &request.positions {
            let Some(Ok(fetched)) = outcomes.get(name) else { continue };
            if self.checked.lock().get(name) == Some(&connection) {
                continue;
            }
            self.doubts.lock().partitions.remove(name);
            if let Some(last) = position.last_record
                && (fetched.log.start..position.offset).contains(&last.offset)
            {
                unchecked.push((name.clone(), *position, last));
            } else {
                self.checked.lock().insert(name.clone(), connection.clone());
            }
        }
        while !unchecked.is_empty() {
            let errors = Box::pin(self.compare_last_records(request, &mut unchecked, &connection)).await?;
            outcomes.extend(errors);
        }
        let doubts = self.doubts.lock();
        for (name, outcome) in &mut outcomes {
            if let Some(offsets) = doubts.of(name) {
                *outcome = Err(Error::stopped(name, offsets, Cause::Doubtful));
            }
        }
        Ok(outcomes)
    }

    /// Compares the last copied records of at least the first of these partitions, and removes those from the list.
    /// Returns the errors.
    async fn compare_last_records(
        &self,
        request: &ReadRequest,
        unchecked: &mut Vec<(TopicPartition, Position, RecordId)>,
        connection: &ConnectionId,
    ) -> Result<Each<Fetched>> {
        let earlier = unchecked.iter().map(|(name, position, last)| {
            (name.clone(), Position { offset: last.offset, epoch: None, ..*position })
        });
        let request = ReadRequest { positions: earlier.collect(), wait: Duration::ZERO, ..*request };
        let (found, answering) = self.send_fetch(&request, COMPARED_BYTES).await?;
        let mut errors = Each::new();
        let mut missing = Vec::new();
        for (index, (name, position, last)) in std::mem::take(unchecked).into_iter().enumerate() {
            let Fetched { bytes, log, .. } = match found.get(&name) {
                Some(Ok(fetched)) if answering == *connection => fetched,
                // The next fetch finds out what has happened.
                _ => {
                    errors.insert(name.clone(), Err(rejected(ErrorCode::OffsetNotAvailable, &name)));
                    continue;
                }
            };
            // Only the first partition of a fetch gets a batch that exceeds the limit, so the others are asked again.
            if index > 0 && batches(bytes).next().is_none() {
                unchecked.push((name, position, last));
                continue;
            }
            let now = self.job.env().now();
            let mut doubts = self.doubts.lock();
            let offsets = last.offset..position.offset;
            match RecordId::last_before(bytes, last.offset + 1) {
                Some(found) if last.is_replaced_by(found) => {
                    errors.insert(name.clone(), Err(Error::stopped(&name, offsets, Cause::Replaced)));
                    doubts.rollback = Some(now);
                }
                Some(found) if found.offset == last.offset => {
                    self.checked.lock().insert(name.clone(), connection.clone());
                }
                _ => {
                    doubts.partitions.insert(name.clone(), (now, offsets));
                    missing.push((name, position, Search::new(last, log.start), log.end));
                }
            }
        }
        for (name, position, search, log_end) in missing {
            if self.warn_of_rollback(&request, (&name, position), search, log_end).await? {
                self.checked.lock().insert(name, connection.clone());
            } else {
                errors.insert(name.clone(), Err(rejected(ErrorCode::OffsetNotAvailable, &name)));
            }
        }
        Ok(errors)
    }

    /// Runs a search, and reports its result. Returns `false` if the partition has not answered.
    async fn warn_of_rollback(
        &self,
        request: &ReadRequest,
        (name, position): (&TopicPartition, Position),
        mut search: Search,
        mut log_end: i64,
    ) -> Result<bool> {
        while let Some(offset) = search.next_offset(log_end) {
            let positions = vec![(name.clone(), Position { offset, epoch: None, ..position })];
            let (mut found, _) =
                self.send_fetch(&ReadRequest { positions, ..*request }, SEARCHED_BYTES).await?;
            let Some(Ok(fetched)) = found.remove(name) else { return Ok(false) };
            search.add(&fetched.bytes, None);
            log_end = fetched.log.end;
        }
        match search.outcome(&name.topic, name.partition) {
            Some(Outcome::Warning(loss)) => {
                let hint = "if it was, the copy differs from its source: copy the topic again";
                self.job.warn(loss.message.with_hint(hint));
            }
            Some(Outcome::Assumption(text)) => {
                let hint = "if the source was restored from an older state, copy the topic again";
                self.job.warn(text.with_hint(hint));
            }
            None => {}
        }
        Ok(true)
    }

    async fn send_fetch(
        &self,
        request: &ReadRequest,
        partition_bytes: usize,
    ) -> Result<(Each<Fetched>, ConnectionId)> {
        let is_headwater = self.is_headwater().await?;
        let has_ids = request.positions.iter().all(|(_, position)| !position.topic_id.is_zero());
        let newest = if has_ids { TOPIC_IDS_SINCE } else { EPOCHS_SINCE };
        let build = |version| self.fetch_request(request, partition_bytes, version);
        let answer = self.admin.client().fetch(request.queue, newest, request.wait, &build).await;
        let (version, response, connection) = answer.map_err(Error::Source)?;
        ClientError::check(response.error_code, || format!("broker {}", request.queue))
            .map_err(Error::Source)?;

        let positions =
            BTreeMap::from_iter(request.positions.iter().map(|(name, position)| (name, position)));
        let names =
            BTreeMap::from_iter(positions.iter().map(|(name, position)| (position.topic_id, &name.topic)));
        let mut outcomes = Each::new();
        for topic in response.responses {
            let topic_name = match names.get(&topic.topic_id) {
                Some(&name) if version >= TOPIC_IDS_SINCE => name.clone(),
                _ => (&*topic.topic).into(),
            };
            for data in topic.partitions {
                let name = TopicPartition { topic: topic_name.clone(), partition: data.partition_index };
                if let Some(position) = positions.get(&name) {
                    let outcome = fetched(&name, position.offset, data, is_headwater);
                    outcomes.insert(name, outcome);
                }
            }
        }
        if !has_ids {
            self.job.warn(
                "the source has no topic ids, so a recreated or truncated topic may go unnoticed"
                    .with_hint("Kafka has them since 2.8"),
            );
        } else if version < TOPIC_IDS_SINCE {
            self.check_topics(request, &mut outcomes).await?;
        }
        Ok((outcomes, connection))
    }

    fn fetch_request(&self, request: &ReadRequest, partition_bytes: usize, version: i16) -> FetchRequest {
        let image = self.admin.client().metadata();
        let max_bytes = request.bytes_max as i32;
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (name, position) in &request.positions {
            let known = image.partition(&name.topic, name.partition);
            let last_fetched_epoch = if version >= EPOCHS_SINCE { position.epoch } else { None };
            let partition = FetchPartition {
                partition: name.partition,
                current_leader_epoch: known.map_or(-1, |known| known.leader_epoch),
                fetch_offset: position.offset,
                last_fetched_epoch: last_fetched_epoch.unwrap_or(-1),
                partition_max_bytes: partition_bytes as i32,
                ..Default::default()
            };
            match topics.last_mut() {
                Some(last) if *last.topic == *name.topic => last.partitions.push(partition),
                _ => topics.push(FetchTopic {
                    topic: (&*name.topic).into(),
                    topic_id: position.topic_id,
                    partitions: vec![partition],
                }),
            }
        }
        let max_wait_ms = request.wait.as_millis() as i32;
        FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, topics, ..Default::default() }
    }

    /// Refreshes the leaders, and replaces the outcomes of topics that were deleted or recreated.
    async fn check_topics(&self, request: &ReadRequest, outcomes: &mut Each<Fetched>) -> Result<()> {
        let topics =
            Vec::from_iter(BTreeSet::from_iter(request.positions.iter().map(|(name, _)| &*name.topic)));
        let image =
            self.admin.client().refresh_metadata(&topics, METADATA_WAIT).await.map_err(Error::Source)?;
        for (name, position) in &request.positions {
            let has_id = !position.topic_id.is_zero();
            let cause = match image.topics.get(&name.topic) {
                Some(Ok(topic)) if has_id && topic.id != position.topic_id => Cause::Recreated,
                Some(Err(error)) if error.is(ErrorCode::UnknownTopicOrPartition) => Cause::Deleted,
                Some(Err(error)) => {
                    outcomes.insert(name.clone(), Err(Error::Source(error.clone())));
                    continue;
                }
                _ => continue,
            };
            outcomes.insert(name.clone(), Err(Error::stopped(name, position.offset..position.offset, cause)));
        }
        Ok(())
    }

    /// Replaces OFFSET_OUT_OF_RANGE by its cause.
    async fn check_ranges(&self, request: &ReadRequest, outcomes: &mut Each<Fetched>) -> Result<()> {
        let is_outside = |outcome: &Result<Fetched>| matches!(outcome, Err(Error::Source(error)) if error.is(ErrorCode::OffsetOutOfRange));
        let outside =
            Vec::from_iter(outcomes.iter().filter(|(_, one)| is_outside(one)).map(|(name, _)| name.clone()));
        let mut ranges = self.admin.log_ranges(&outside).await.map_err(Error::Source)?;
        let image = self.admin.client().metadata();
        for (name, Position { offset, epoch, .. }) in &request.positions {
            let leader = image.partition(&name.topic, name.partition);
            let lacks_epoch =
                leader.is_some_and(|leader| (0..epoch.unwrap_or(0)).contains(&leader.leader_epoch));
            let error = match ranges.remove(name) {
                None => continue,
                Some(Err(error)) => Error::Source(error),
                Some(Ok(log)) if *offset < log.start => {
                    Error::stopped(name, *offset..log.start, Cause::Removed)
                }
                Some(Ok(log)) if *offset > log.end || lacks_epoch => {
                    Error::stopped(name, log.end.min(*offset)..*offset, Cause::Truncated)
                }
                Some(Ok(_)) => rejected(ErrorCode::OffsetNotAvailable, name),
            };
            outcomes.insert(name.clone(), Err(error));
        }
        Ok(())
    }
}

fn rejected(code: ErrorCode, name: &TopicPartition) -> Error {
    Error::Source(ClientError::Rejected { code, subject: name.to_string(), message: None })
}

fn fetched(name: &TopicPartition, offset: i64, data: PartitionData, is_headwater: bool) -> Result<Fetched> {
    match ErrorCode::from_wire(data.error_code) {
        ErrorCode::None if data.diverging_epoch.end_offset >= 0 => {
            Err(Error::stopped(name, data.diverging_epoch.end_offset.min(offset)..offset, Cause::Truncated))
        }
        ErrorCode::None => Ok(Fetched {
            bytes: data.records.unwrap_or_default(),
            log: data.log_start_offset.max(0)..data.high_watermark.max(0),
            is_exhausted: false,
            forgotten: is_headwater.then_some(data.forgotten_offset),
        }),
        ErrorCode::CorruptMessage => {
            Err(Error::stopped(name, offset..offset, Cause::Unreadable("the source's log is damaged".into())))
        }
        code => Err(rejected(code, name)),
    }
}
