//! Throttle times (KIP-219).
//!
//! A broker answers a client that has exceeded its quota at once, and then does not read from the connection for the
//! throttle time in the response. The connection sends nothing during that time, and the timeouts of its requests start
//! again at the end of it.

use std::any::Any;
use std::time::Duration;

use headwater_protocol::messages;

/// Returns how long the client must wait after `response`.
pub(super) fn throttle_time(response: &dyn Any, version: i16) -> Option<Duration> {
    macro_rules! since_versions {
        ($($name:ident $since:literal,)*) => {$(
            if let Some(response) = response.downcast_ref::<messages::$name>() {
                let ms = u64::try_from(response.throttle_time_ms).ok().filter(|ms| *ms > 0 && version >= $since);
                return ms.map(Duration::from_millis);
            }
        )*};
    }
    // The responses that the client uses, the most frequent first. In older versions, the broker has already waited.
    since_versions! {
        ProduceResponse 6,
        FetchResponse 8,
        HeartbeatResponse 2,
        OffsetCommitResponse 4,
        MetadataResponse 6,
        AddOffsetsToTxnResponse 1,
        AddPartitionsToTxnResponse 1,
        AlterClientQuotasResponse 0,
        AlterPartitionReassignmentsResponse 0,
        AlterUserScramCredentialsResponse 0,
        ApiVersionsResponse 2,
        CreateAclsResponse 1,
        CreatePartitionsResponse 1,
        CreateTopicsResponse 3,
        DeleteAclsResponse 1,
        DeleteGroupsResponse 1,
        DeleteRecordsResponse 1,
        DeleteTopicsResponse 2,
        DescribeAclsResponse 1,
        DescribeClientQuotasResponse 0,
        DescribeClusterResponse 0,
        DescribeConfigsResponse 2,
        DescribeGroupsResponse 2,
        DescribeUserScramCredentialsResponse 0,
        ElectLeadersResponse 0,
        EndTxnResponse 1,
        FindCoordinatorResponse 2,
        IncrementalAlterConfigsResponse 0,
        InitProducerIdResponse 1,
        JoinGroupResponse 3,
        LeaveGroupResponse 2,
        ListGroupsResponse 2,
        ListOffsetsResponse 3,
        ListPartitionReassignmentsResponse 0,
        OffsetDeleteResponse 0,
        OffsetFetchResponse 4,
        ShareAcknowledgeResponse 1,
        ShareFetchResponse 1,
        ShareGroupHeartbeatResponse 1,
        SyncGroupResponse 2,
        TxnOffsetCommitResponse 1,
        UnregisterBrokerResponse 0,
        UpdateFeaturesResponse 0,
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_positive_times_in_new_versions_count() {
        let of = |throttle_time_ms, version| {
            throttle_time(&messages::FetchResponse { throttle_time_ms, ..Default::default() }, version)
        };
        assert_eq!(of(250, 8), Some(Duration::from_millis(250)));
        assert_eq!([of(250, 7), of(0, 8), of(-1, 8)], [None; 3]);
    }
}
