//! Finds the coordinators of a cluster, and commits and fetches the offset of a group.

use std::time::Duration;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use headwater_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::{Cluster, TOPIC};

/// The pause between two attempts, and how many there are before a test fails.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
pub(crate) const ATTEMPTS_MAX: usize = 600;

pub(crate) fn find_group(group: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { key: group.into(), ..FindCoordinatorRequest::default() }
}

impl Cluster {
    pub(crate) async fn client(&self, index: usize) -> Client {
        Client::memory(self.broker(index)).await
    }

    /// Waits until broker `via` names a coordinator, and returns its machine.
    pub(crate) async fn coordinator(&self, via: usize, request: &FindCoordinatorRequest) -> usize {
        for _ in 0..ATTEMPTS_MAX {
            let found = self.client(via).await.call(request, 3).await;
            match ErrorCode::from_wire(found.error_code) {
                ErrorCode::None => {
                    let is_found = |index: &usize| self.broker(*index).node_id() == found.node_id;
                    return (0..self.machines.len()).find(is_found).expect("a broker of the cluster");
                }
                ErrorCode::CoordinatorNotAvailable => sleep(PAUSE).await,
                other => panic!("{other:?}: {:?}", found.error_message),
            }
        }
        panic!("broker {via} finds no coordinator");
    }

    /// Returns a group that is coordinated by the broker `target`.
    pub(crate) async fn group_at(&self, target: usize) -> String {
        for number in 0..ATTEMPTS_MAX {
            let group = format!("group-{number}");
            if self.coordinator(target, &find_group(&group)).await == target {
                return group;
            }
        }
        panic!("broker {target} coordinates no group");
    }
}

pub(crate) async fn commit(client: &mut Client, group: &str, offset: i64) -> ErrorCode {
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic =
        OffsetCommitRequestTopic { name: TOPIC.into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    ErrorCode::from_wire(client.call(&request, 8).await.topics[0].partitions[0].error_code)
}

pub(crate) async fn committed(client: &mut Client, group: &str) -> Result<i64, ErrorCode> {
    let topic = OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] };
    let request = OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let fetched = client.call(&request, 7).await;
    match ErrorCode::from_wire(fetched.error_code) {
        ErrorCode::None => Ok(fetched.topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}
