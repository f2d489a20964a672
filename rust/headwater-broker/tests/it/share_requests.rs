//! The requests of a member of a share group. The simulation of faults also uses them.

use headwater_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use headwater_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use headwater_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use headwater_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use headwater_record::Uuid;

pub(crate) const GROUP: &str = "queue";
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;

pub(crate) fn configure(settings: &[(&str, &str)]) -> IncrementalAlterConfigsRequest {
    let set = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    };
    let group = AlterConfigsResource {
        resource_type: 32,
        resource_name: GROUP.into(),
        configs: settings.iter().map(set).collect(),
    };
    IncrementalAlterConfigsRequest { resources: vec![group], validate_only: false }
}

pub(crate) fn heartbeat(member_epoch: i32, topic: &str) -> ShareGroupHeartbeatRequest {
    let subscribed_topic_names = Some(vec![topic.into()]);
    ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "member".into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names,
    }
}

pub(crate) fn describe_offsets() -> DescribeShareGroupOffsetsRequest {
    DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None }],
    }
}

/// Returns a request that acknowledges single offsets, and waits a second for at most `max_records`.
pub(crate) fn share_fetch(
    (member, share_session_epoch): (&str, i32),
    (topic_id, partition_index): (Uuid, i32),
    acknowledgements: &[(i64, i8)],
    max_records: i32,
) -> ShareFetchRequest {
    let batch = |&(offset, kind): &(i64, i8)| AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![kind],
    };
    let partition = FetchPartition {
        partition_index,
        acknowledgement_batches: acknowledgements.iter().map(batch).collect(),
    };
    ShareFetchRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(member.into()),
        share_session_epoch,
        max_wait_ms: 1000,
        max_records,
        share_acquire_mode: 1,
        topics: vec![FetchTopic { topic_id, partitions: vec![partition] }],
        ..ShareFetchRequest::default()
    }
}
