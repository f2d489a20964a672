//! Handles the responses that the fetch task receives: committed offsets, looked-up offsets, records and errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::{EpochEndOffset, FetchResponse, PartitionData};
use headwater_record::{AbortedTransaction, TopicPartition};
use tokio::time::Instant;

use super::{Event, FetchParameters, Fetcher, Versions};
use crate::config::{AutoOffsetReset, IsolationLevel};
use crate::consumer::buffer::{FetchBuffer, LogOffsets, end_of};
use crate::consumer::partition::{OffsetAndEpoch, PartitionState, Position};
use crate::consumer::state::State;
use crate::error::ClientError;
use crate::leaders::Outcomes;
use crate::offsets::{self, OffsetAndMetadata, OffsetAndTimestamp};

/// How long to read from a preferred replica before asking the leader again (KIP-392).
const PREFERRED_REPLICA: Duration = Duration::from_secs(300);
/// How long to read from the leaders after a fetch from a preferred replica has failed. A replica that only this client
/// cannot reach stays in sync, so its leader would name it again at once.
const AFTER_FAILED_REPLICA: Duration = Duration::from_secs(60);

impl Fetcher {
    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Fetched { node, requested, outcome } => self.fetched(node, &requested, outcome),
            Event::Cancelled => return,
            Event::Committed { requested, outcome } => self.committed(&requested, outcome),
            Event::Listed { requested, outcome } => self.listed(&requested, outcome),
        }
        self.shared.changed.notify_waiters();
    }

    fn pause(&self) -> Instant {
        self.now() + self.shared.client.backoff().next(self.shared.client.env())
    }

    fn committed(
        &mut self,
        requested: &Versions,
        outcome: Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError>,
    ) {
        let pause = self.pause();
        let now_ms = self.shared.client.env().wall_ms();
        let mut state = self.shared.state();
        if let Err(error) = &outcome {
            if !error.retriable() {
                state.fail(error.clone());
            }
            tracing::debug!(%error, "reading committed offsets failed");
        }
        let mut without = Vec::new();
        for (name, version) in requested {
            let Some(partition) = current(&mut state, name, *version) else { continue };
            partition.resolving = false;
            match &outcome {
                Err(_) => partition.not_before = Some(pause),
                Ok(found) => match found.get(name) {
                    Some(committed) => partition.found(OffsetAndEpoch {
                        offset: committed.offset,
                        leader_epoch: committed.leader_epoch,
                    }),
                    None => match State::reset_position(self.shared.config.auto_offset_reset, now_ms) {
                        Some(position) => partition.position = position,
                        None => {
                            // Report the error once: no new lookup until a seek.
                            partition.resolving = true;
                            without.push(name.clone());
                        }
                    },
                },
            }
        }
        for name in without {
            state.fail(ClientError::NoOffset { topic: name.topic, partition: name.partition });
        }
    }

    fn listed(
        &mut self,
        requested: &Versions,
        outcome: Result<Outcomes<Option<OffsetAndTimestamp>>, ClientError>,
    ) {
        let pause = self.pause();
        let outcomes = outcome.unwrap_or_default();
        let mut state = self.shared.state();
        for (name, version) in requested {
            let Some(partition) = current(&mut state, name, *version) else { continue };
            partition.resolving = false;
            match outcomes.get(name) {
                Some(Ok(Some(found))) => match partition.out_of_range.filter(|&offset| offset < found.offset)
                {
                    Some(offset) => {
                        partition.go_to(Position::At(offset));
                        partition.deleted = Some(offset..found.offset);
                        state.has_deleted = true;
                    }
                    None => partition.found(OffsetAndEpoch { offset: found.offset, leader_epoch: None }),
                },
                // No record is that recent: start after the last one.
                Some(Ok(None)) => partition.position = Position::Reset(offsets::LATEST),
                Some(Err(error)) if error.is_denial() => {
                    partition.not_before = Some(pause);
                    state.fail(error.clone());
                }
                Some(Err(error)) if !error.retriable() => {
                    partition.resolving = true;
                    state.fail(error.clone());
                }
                _ => partition.not_before = Some(pause),
            }
        }
    }

    fn fetched(
        &mut self,
        node: i32,
        requested: &BTreeMap<TopicPartition, (FetchParameters, u64)>,
        outcome: Result<FetchResponse, ClientError>,
    ) {
        let pause = self.pause();
        let now = self.now();
        let state = self.nodes.entry(node).or_default();
        state.in_flight = None;
        let checked = outcome.and_then(|answer| {
            ClientError::check(answer.error_code, || format!("fetch from broker {node}"))?;
            Ok(answer)
        });
        let answer = match checked {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(node, %error, "fetch failed");
                if error.is(ErrorCode::FetchSessionIdNotFound) {
                    state.session.unknown();
                    return;
                }
                state.session.reset();
                if error.is(ErrorCode::InvalidFetchSessionEpoch) {
                    return;
                }
                state.not_before = Some(pause);
                self.shared.client.request_refresh();
                if !self.return_to_leaders(node, requested.keys()) && !error.retriable() {
                    self.shared.state().fail(error);
                }
                return;
            }
        };
        state.session.answered(answer.session_id);
        state.not_before = None;
        let mut stale = false;
        let mut state = self.shared.state();
        for topic in answer.responses {
            for data in topic.partitions {
                let name = TopicPartition::new(&*topic.topic, data.partition_index);
                // In a session, a response may contain partitions of an earlier request.
                let Some((parameters, version)) = requested.get(&name) else { continue };
                stale |= self.fetched_partition(&mut state, &name, *parameters, *version, data, now, pause);
            }
        }
        drop(state);
        if stale {
            self.shared.client.request_refresh();
        }
    }

    /// Stops reading these partitions from the preferred replica `node`. Returns whether it was that for any of them.
    fn return_to_leaders<'a>(&mut self, node: i32, names: impl Iterator<Item = &'a TopicPartition>) -> bool {
        let mut was_preferred = false;
        let mut state = self.shared.state();
        for name in names {
            let Some(partition) = state.partitions.get_mut(name) else { continue };
            was_preferred |= partition.preferred.take_if(|(replica, _)| *replica == node).is_some();
        }
        drop(state);
        if was_preferred {
            self.without_rack_until = Some(self.now() + AFTER_FAILED_REPLICA);
        }
        was_preferred
    }

    /// Processes one partition of a response. Returns whether the metadata seems to be stale.
    #[expect(clippy::too_many_arguments, reason = "one response and its request")]
    fn fetched_partition(
        &self,
        state: &mut State,
        name: &TopicPartition,
        parameters: FetchParameters,
        version: u64,
        data: PartitionData,
        now: Instant,
        pause: Instant,
    ) -> bool {
        let Some(partition) = current(state, name, version) else { return false };
        let code = ErrorCode::from_wire(data.error_code);
        if code != ErrorCode::None {
            return self.partition_failed(state, name, parameters, code, pause);
        }
        if data.diverging_epoch.end_offset >= 0 {
            self.diverged(state, name, &data.diverging_epoch, pause);
            // The topic may have been recreated, which the metadata shows.
            return true;
        }
        partition.high_watermark = Some(data.high_watermark);
        partition.end = Some(match self.shared.config.isolation_level {
            IsolationLevel::ReadCommitted => data.last_stable_offset,
            IsolationLevel::ReadUncommitted => data.high_watermark,
        });
        if data.preferred_read_replica >= 0 {
            partition.preferred = Some((data.preferred_read_replica, now + PREFERRED_REPLICA));
            // If the preferred replica is not in the metadata yet, pause and refresh it. Fetching at once would only
            // get the same answer from the leader.
            let is_unknown = !self.shared.client.metadata().nodes.contains_key(&data.preferred_read_replica);
            partition.not_before = is_unknown.then_some(pause);
            return is_unknown;
        }
        let bytes = data.records.unwrap_or_default();
        if bytes.is_empty() || partition.fetch_offset != parameters.offset {
            return false;
        }
        let Some(end) = end_of(&bytes) else {
            let reason = "the response contains no complete batch".to_owned();
            let topic = Arc::clone(&name.topic);
            let number = name.partition;
            partition.not_before = Some(pause);
            state.fail(ClientError::CorruptBatch {
                topic,
                partition: number,
                offset: parameters.offset,
                reason,
            });
            return false;
        };
        let log_offsets = LogOffsets {
            high_watermark: data.high_watermark,
            last_stable_offset: data.last_stable_offset,
            log_start_offset: data.log_start_offset,
        };
        let aborted = (self.shared.config.isolation_level == IsolationLevel::ReadCommitted).then(|| {
            let aborted = data.aborted_transactions.into_iter().flatten();
            let aborted = aborted.map(|transaction| AbortedTransaction {
                producer_id: transaction.producer_id,
                first_offset: transaction.first_offset,
            });
            aborted.collect()
        });
        let end = OffsetAndEpoch { offset: end.offset.max(parameters.offset), ..end };
        let decoded_bytes_max = self.shared.config.client.headwater_decoded_bytes_max;
        partition.push(FetchBuffer::new(bytes, log_offsets, aborted, decoded_bytes_max), end);
        false
    }

    /// Handles a log that an unclean leader election has truncated: continues at the offset where it diverges from the
    /// fetched records (KIP-320).
    fn diverged(&self, state: &mut State, name: &TopicPartition, common: &EpochEndOffset, pause: Instant) {
        let Some(partition) = state.partitions.get_mut(name) else { return };
        // A follower may lag behind: ask the leader.
        if partition.preferred.take().is_some() {
            return;
        }
        let end = OffsetAndEpoch { offset: common.end_offset, leader_epoch: Some(common.epoch) };
        let offset = partition.offset().unwrap_or_default();
        let is_lost = offset > end.offset;
        if is_lost && self.shared.config.auto_offset_reset == AutoOffsetReset::None {
            partition.not_before = Some(pause);
            let topic = Arc::clone(&name.topic);
            let partition = name.partition;
            return state.fail(ClientError::OffsetOutOfRange { topic, partition, offset });
        }
        if is_lost {
            tracing::warn!(%name, offset, end = end.offset, "the log was truncated, continuing where it diverges");
        }
        partition.truncate(end);
    }

    fn partition_failed(
        &self,
        state: &mut State,
        name: &TopicPartition,
        parameters: FetchParameters,
        code: ErrorCode,
        pause: Instant,
    ) -> bool {
        let Some(partition) = state.partitions.get_mut(name) else { return false };
        tracing::debug!(%name, %code, "partition fetch failed");
        let at_replica = partition.preferred.take().is_some();
        match code {
            // A follower may lag behind: ask the leader.
            ErrorCode::OffsetOutOfRange if at_replica => false,
            ErrorCode::OffsetOutOfRange if partition.answers.is_empty() => {
                let policy = self.shared.config.auto_offset_reset;
                match State::reset_position(policy, self.shared.client.env().wall_ms()) {
                    Some(position) => {
                        partition.go_to(position);
                        // The other policies also skip records that exist, as the application has chosen.
                        partition.out_of_range =
                            (policy == AutoOffsetReset::Earliest).then_some(parameters.offset);
                    }
                    None => {
                        partition.not_before = Some(pause);
                        let topic = Arc::clone(&name.topic);
                        let number = name.partition;
                        state.fail(ClientError::OffsetOutOfRange {
                            topic,
                            partition: number,
                            offset: parameters.offset,
                        });
                    }
                }
                // The topic may have been recreated, which the metadata shows.
                true
            }
            // Let the polls consume the data that was fetched earlier first.
            ErrorCode::OffsetOutOfRange => {
                partition.not_before = Some(pause);
                false
            }
            ErrorCode::CorruptMessage => {
                partition.not_before = Some(pause);
                // Let the polls consume the records before the damage first.
                if partition.answers.is_empty() {
                    let reason = "the broker cannot read it and has no intact copy".to_owned();
                    let topic = Arc::clone(&name.topic);
                    let partition = name.partition;
                    state.fail_once(ClientError::CorruptBatch {
                        topic,
                        partition,
                        offset: parameters.offset,
                        reason,
                    });
                }
                true
            }
            code if code.is_retriable() => {
                partition.not_before = Some(pause);
                true
            }
            code => {
                partition.not_before = Some(pause);
                state.fail(ClientError::rejected(code, name.to_string()));
                false
            }
        }
    }
}

/// Returns the partition, if its position still has this version.
fn current<'a>(state: &'a mut State, name: &TopicPartition, version: u64) -> Option<&'a mut PartitionState> {
    state.partitions.get_mut(name).filter(|partition| partition.version == version)
}
