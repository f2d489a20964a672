//! What share groups need from the leaders of other partitions, on this node or through `Peer`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_coordinator::groups::{
    GroupReply, GroupRequest, ShareReply, ShareRequest, StateChange, StateReply, StateRequest,
};
use headwater_protocol::ErrorCode;
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::starts::{Start, Starts};
use super::{Failure, PartitionId, Queue, Shares, isolation};
use crate::coordinator::OFFSETS;
use crate::peers::{Kind, Purpose, decode, encode};
use crate::request::context::Order;

/// How long another node may take to answer. More than the time that it waits for a commit by default.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);

/// A message of [`Kind::Share`]. Released variants never change.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// To the coordinator of a group.
    State { group_id: String, topic_id: Uuid, partition: i32, claim: u64, change: StateChange },
    /// To the leader of partitions.
    LogRanges(Vec<PartitionId>),
    /// To the leader of a partition of a dead-letter topic.
    DeadLetters { id: PartitionId, batch: Vec<u8> },
    /// To the leader of partitions in which a group has not started yet.
    Starts { group_id: String, ids: Vec<PartitionId>, start: Start, is_read_committed: bool },
}

/// The answer to a [`Message`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Failed(i16, String),
    State(StateReply),
    LogRanges(Vec<(PartitionId, Range<i64>)>),
    Committed,
    Starts(Starts),
}

impl Shares {
    /// Claims or writes the stored state of a queue.
    pub(super) async fn change_state(
        &self,
        queue: &Queue,
        claim: u64,
        change: StateChange,
    ) -> Result<StateReply, Failure> {
        let coordinator = {
            let image = self.context.cluster.controller.image();
            // Without the topic, there are no groups.
            let Some(index) = self.groups.partition_of(&image, &queue.group_id) else {
                return Ok(StateReply::NotSubscribed);
            };
            image.topics.partition(OFFSETS.name, index).map_or(-1, |found| found.leader)
        };
        let group_id = queue.group_id.to_string();
        let (topic_id, partition) = queue.id();
        let message = Message::State { group_id, topic_id, partition, claim, change };
        match self.send(coordinator, Purpose::ShareState, message).await {
            Answer::State(reply) => Ok(reply),
            Answer::Failed(code, reason) => Err((ErrorCode::from_wire(code), Some(reason))),
            _ => Err((ErrorCode::UnknownServerError, None)),
        }
    }

    /// Groups the partitions that exist by their leaders.
    pub(super) fn by_leader(&self, partitions: Vec<PartitionId>) -> BTreeMap<i32, Vec<PartitionId>> {
        let image = self.context.cluster.controller.image();
        let mut by_leader: BTreeMap<i32, Vec<PartitionId>> = BTreeMap::new();
        for id in partitions {
            if let Some(found) = image.topics.by_id(id.0).and_then(|topic| topic.partition(id.1)) {
                by_leader.entry(found.leader).or_default().push(id);
            }
        }
        by_leader
    }

    /// Returns the first offsets and the high watermarks of those partitions whose leaders answer.
    pub(crate) async fn log_ranges(&self, partitions: Vec<PartitionId>) -> BTreeMap<PartitionId, Range<i64>> {
        let ask = |(leader, ids)| self.send(leader, Purpose::LogEnds, Message::LogRanges(ids));
        let mut all = BTreeMap::new();
        for answer in join_all(self.by_leader(partitions).into_iter().map(ask)).await {
            if let Answer::LogRanges(found) = answer {
                all.extend(found);
            }
        }
        all
    }

    /// Sends a message to a node, which may be this one.
    pub(super) async fn send(&self, node_id: i32, purpose: Purpose, message: Message) -> Answer {
        let cluster = &self.context.cluster;
        if node_id == cluster.node_id {
            return self.answer(message).await;
        }
        let failed = |reason: String| Answer::Failed(ErrorCode::CoordinatorNotAvailable.code(), reason);
        let Some(peer) = cluster.peer(node_id) else {
            return failed("the partition has no leader".to_owned());
        };
        let message = (Kind::Share, encode(&message));
        match Box::pin(cluster.peers.send_to_peer(&peer, purpose, message, ANSWER_TIMEOUT)).await {
            Ok(answer) => {
                decode(&answer).unwrap_or_else(|| failed(format!("malformed answer from node {node_id}")))
            }
            Err(error) => failed(error.to_string()),
        }
    }

    /// Handles a message from a node.
    pub(crate) async fn answer(&self, message: Message) -> Answer {
        let failed = |reason: String| Answer::Failed(ErrorCode::UnknownServerError.code(), reason);
        match message {
            Message::State { group_id, topic_id, partition, claim, change } => {
                let request = StateRequest { partition: (topic_id, partition), claim, change };
                let request = GroupRequest::Share(group_id.as_str().into(), ShareRequest::State(request));
                match self.groups.request(&group_id, request, &Order::default()).await {
                    Ok(GroupReply::Share(ShareReply::State(reply))) => Answer::State(reply),
                    Ok(other) => failed(format!("unexpected reply {other:?}")),
                    Err(rejection) => Answer::Failed(rejection.code().code(), rejection.to_string()),
                }
            }
            Message::LogRanges(ids) => {
                let table = self.context.partitions.table();
                let find = |id: PartitionId| {
                    let log = table.topic_by_id(id.0)?.partition(id.1).ok()?.log().progress();
                    Some((id, log.log_start..log.high_watermark))
                };
                Answer::LogRanges(ids.into_iter().filter_map(find).collect())
            }
            Message::Starts { group_id, ids, start, is_read_committed } => {
                let mut starts = Starts::new();
                for id in ids {
                    let found =
                        Box::pin(self.start_in(&group_id, id, start, isolation(is_read_committed))).await;
                    starts.extend(found.map(|progress| (id, progress)));
                }
                Answer::Starts(starts)
            }
            Message::DeadLetters { id, batch } => match Box::pin(self.append_dead_letters(id, batch)).await {
                Ok(()) => Answer::Committed,
                Err(reason) => failed(reason),
            },
        }
    }
}
