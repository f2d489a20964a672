//! The expired records on this node that wait for groups, as [`retention`](crate::retention) has last found them.

use headwater_client::admin::RetentionHold;
use headwater_record::TopicPartition;

/// What the groups in `retention.groups` hold in the replicas of this node.
#[derive(Default)]
pub(crate) struct Holds {
    /// An entry for each replica and each group that holds any of its records.
    pub(crate) of_replicas: Vec<(TopicPartition, RetentionHold)>,
    /// The total of the group that holds the most.
    pub(crate) largest: Option<RetentionHold>,
}

impl Holds {
    pub(crate) fn new(of_replicas: Vec<(TopicPartition, RetentionHold)>) -> Holds {
        let totals =
            RetentionHold::totals(of_replicas.iter().map(|(_, hold)| (hold.group.as_str(), hold.bytes)));
        Holds { of_replicas, largest: totals.into_iter().next() }
    }
}
