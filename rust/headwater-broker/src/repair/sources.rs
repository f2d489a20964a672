//! Asks the other replicas for intact records. Any replica can answer, whatever its role, even if its log is damaged
//! elsewhere and cannot be opened.

use std::ops::Range;
use std::time::Duration;

use headwater_log::{SegmentRebuild, StorageError};

use super::Repair;
use crate::peers::{Kind, Purpose, RecordsRequest, RecordsResponse, decode, encode};

/// How long an answer may take. The other node may have to read a whole segment for it.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Repair<'_> {
    /// Fills the holes of a segment, as far as the other replicas have their records.
    pub(super) async fn fill(&self, mut segment: SegmentRebuild) -> Result<SegmentRebuild, StorageError> {
        loop {
            let before = segment.missing();
            for node_id in self.sources() {
                let mut cursor = 0;
                while let Some(offsets) = segment.missing()
                    && let Some(answer) = self.ask(node_id, offsets.clone(), cursor, true).await
                    && answer.next_offset > offsets.start
                {
                    cursor = answer.cursor;
                    let add =
                        move || segment.fill(&answer.bytes, answer.next_offset).map(|fits| (segment, fits));
                    let fits;
                    (segment, fits) = self.context.env.blocking(add).await?;
                    if !fits {
                        break;
                    }
                }
            }
            if segment.missing().is_none_or(|missing| Some(missing) == before) {
                return Ok(segment);
            }
        }
    }

    /// Returns whether another replica has the first of these offsets, or the leader has none of them.
    pub(super) async fn is_obtainable(&self, offsets: &Range<i64>) -> bool {
        let offset = offsets.start;
        let leader = self.assignment().map(|assignment| assignment.leader);
        for node_id in self.sources() {
            let Some(answer) = self.ask(node_id, offset..offset + 1, 0, false).await else { continue };
            let is_obsolete = Some(node_id) == leader && answer.is_open && !answer.offsets.contains(&offset);
            if answer.next_offset > offset || is_obsolete {
                return true;
            }
        }
        false
    }

    /// Returns whether another node leads the partition, and can read all of its records.
    pub(super) async fn is_leader_intact(&self) -> bool {
        let leader = self.assignment().map(|assignment| assignment.leader);
        let Some(leader) = leader.filter(|leader| self.sources().contains(leader)) else { return false };
        let first = self.ask(leader, 0..0, 0, false).await;
        let Some(RecordsResponse { mut offsets, is_open: true, .. }) = first else { return false };
        let mut cursor = 0;
        while !offsets.is_empty() {
            let Some(answer) = self.ask(leader, offsets.clone(), cursor, false).await else { return false };
            // Retention may have deleted records meanwhile.
            let next = answer.next_offset.max(answer.offsets.start);
            if next <= offsets.start {
                return false;
            }
            offsets.start = next;
            cursor = answer.cursor;
        }
        self.assignment().is_some_and(|assignment| assignment.leader == leader)
    }

    /// Returns the other running nodes with a replica, the leader first.
    fn sources(&self) -> Vec<i32> {
        let cluster = &self.context.cluster;
        let Some(assignment) = self.assignment() else { return Vec::new() };
        let image = cluster.controller.image();
        let mut nodes = assignment.replicas.clone();
        nodes.retain(|id| *id != cluster.node_id && image.brokers.is_unfenced(*id));
        nodes.sort_by_key(|id| *id != assignment.leader);
        nodes
    }

    async fn ask(
        &self,
        node_id: i32,
        offsets: Range<i64>,
        cursor: u64,
        wants_bytes: bool,
    ) -> Option<RecordsResponse> {
        let cluster = &self.context.cluster;
        let request = RecordsRequest {
            topic_id: self.topic_id,
            partition: self.id.partition,
            offsets,
            cursor,
            wants_bytes,
        };
        let peer = cluster.peer(node_id)?;
        let message = (Kind::Records, encode(&request));
        match cluster.peers.send_to_peer(&peer, Purpose::Repair, message, TIMEOUT).await {
            Ok(answer) => decode::<Option<RecordsResponse>>(&answer).flatten(),
            Err(error) => {
                tracing::debug!(%error, "cannot ask for records");
                None
            }
        }
    }
}
