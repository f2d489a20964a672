//! Members of a consumer group (KIP-848) that report exactly when they use which partitions.

use std::time::Duration;

use headwater_coordinator::groups::{Partitions, by_topic};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use tokio::time::sleep;

use super::connection::Target;
use super::{COMPACTED, Client, EVENTS, Event, PAYMENTS};
use crate::milestones::Milestone;
use crate::one_in;

const GROUP: &str = "members";
/// The topics of the group.
pub(crate) const MEMBER_TOPICS: [&str; 3] = [EVENTS, PAYMENTS, COMPACTED];
/// How long after sending a successful heartbeat a member can be sure of its partitions. It is less than the session
/// timeout, because a coordinator that is cut off answers for a while.
const LEASE: Duration = Duration::from_secs(5);

/// The partitions that a member uses from now on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    pub(crate) member: usize,
    pub(crate) epoch: i32,
    pub(crate) partitions: Partitions,
    pub(crate) from: Duration,
    pub(crate) until: Duration,
}

impl Client {
    /// Runs the processes of one member. Member 0 is static, and member 1 subscribes with a pattern.
    pub(super) async fn be_member(self, member: usize) {
        for process in 0..i32::MAX {
            self.record_event(Event::Owns(Ownership { member, ..Ownership::default() }));
            self.pause(3000).await;
            let request = ConsumerGroupHeartbeatRequest {
                group_id: GROUP.into(),
                member_id: format!("{member}-{process}").into(),
                instance_id: (member == 0).then(|| "static".into()),
                rebalance_timeout_ms: 600_000,
                subscribed_topic_names: (member != 1)
                    .then(|| MEMBER_TOPICS.into_iter().map(Into::into).collect()),
                subscribed_topic_regex: (member == 1).then(|| MEMBER_TOPICS.join("|").into()),
                ..Default::default()
            };
            self.stay(member, request).await;
        }
    }

    /// Sends heartbeats until the process leaves, crashes or is fenced.
    async fn stay(&self, member: usize, mut request: ConsumerGroupHeartbeatRequest) {
        let mut owned = Ownership { member, ..Ownership::default() };
        let mut connection = None;
        loop {
            request.member_epoch = owned.epoch;
            if !self.finishing.is_cancelled() && one_in(&self.env, 25) {
                if one_in(&self.env, 4) {
                    return;
                }
                owned.partitions = Partitions::new();
                request.member_epoch = if member == 0 { -2 } else { -1 };
            }
            self.record_event(Event::Owns(Ownership { from: self.env.elapsed(), ..owned.clone() }));
            let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
            request.topic_partitions = Some(by_topic(&owned.partitions).into_iter().map(topic).collect());
            if connection.is_none() {
                connection = self.connect(&Target::Group(GROUP)).await;
            }
            let sent = self.env.elapsed();
            let response = match &mut connection {
                Some(connection) => connection.call(&request, 1).await,
                None => None,
            };
            let code = response
                .as_ref()
                .map_or(ErrorCode::NotCoordinator, |one| ErrorCode::from_wire(one.error_code));
            match (code, response) {
                _ if request.member_epoch < 0 => return,
                (ErrorCode::None, Some(response)) => {
                    let topics = response.assignment.expect("the request has all fields").topic_partitions;
                    let assigned = topics
                        .iter()
                        .flat_map(|one| one.partitions.iter().map(|index| (one.topic_id, *index)));
                    let assigned: Partitions = assigned.collect();
                    owned.partitions.extend(&assigned);
                    owned.epoch = response.member_epoch;
                    owned.from = self.env.elapsed();
                    owned.until = sent + LEASE;
                    self.record_event(Event::Owns(owned.clone()));
                    sleep(Duration::from_millis(response.heartbeat_interval_ms as u64)).await;
                    if owned.partitions != assigned && one_in(&self.env, 2) {
                        self.reach(Milestone::PartitionReleased);
                        owned.partitions = assigned;
                    }
                }
                (
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress,
                    _,
                ) => {
                    connection = None;
                    self.pause(1000).await;
                }
                (ErrorCode::UnreleasedInstanceId, _) => return,
                _ => return assert!(self.env.elapsed() > owned.until, "a live member has got {code:?}"),
            }
        }
    }
}
