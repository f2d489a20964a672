//! Arbitrary requests to a group coordinator.

use bytes::Bytes;
use headwater_env::sim::SimEnv;
use headwater_protocol::ErrorCode;
use headwater_protocol::Str;
use headwater_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use headwater_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use headwater_protocol::messages::delete_groups::DeleteGroupsRequest;
use headwater_protocol::messages::describe_groups::DescribeGroupsRequest;
use headwater_protocol::messages::heartbeat::HeartbeatRequest;
use headwater_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use headwater_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use headwater_protocol::messages::list_groups::ListGroupsRequest;
use headwater_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use headwater_protocol::messages::offset_fetch::OffsetFetchRequest;
use headwater_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

use super::{NAME, Sender, TOPIC, Target};
use crate::clients::connection::commit;
use crate::milestones::Milestone;
use crate::pick;

const GROUP: Target = Target::Group(NAME);

pub(super) struct Member {
    pub(super) id: Str,
    /// Two senders may have the same one.
    pub(super) instance_id: Option<Str>,
    pub(super) generation: i32,
}

impl Member {
    pub(super) fn new(env: &SimEnv) -> Member {
        let instance_id = pick(env, &[None, None, Some("one"), Some("other")]).map(Str::from);
        Member { id: Str::default(), instance_id, generation: -1 }
    }
}

impl Sender {
    pub(super) async fn use_group(&mut self) -> Option<()> {
        let group_id = self.name(NAME);
        let member_id = self.name(&self.member.id);
        let generation_id = self.int(self.member.generation);
        let group_instance_id = self.member.instance_id.clone();
        match self.client.env.random_below(20) {
            0..=5 => self.join().await,
            6 | 7 => {
                let request = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id };
                self.call(GROUP, request).await.map(drop)
            }
            8 | 9 => {
                let members = self.list(MemberIdentity { member_id, group_instance_id, reason: None });
                self.member = Member::new(&self.client.env);
                self.call(GROUP, LeaveGroupRequest { group_id, members, ..Default::default() })
                    .await
                    .map(drop)
            }
            10 | 11 => self.commit_offset().await,
            12 => {
                let request = OffsetFetchRequest { group_id, topics: None, ..Default::default() };
                self.call(GROUP, request).await.map(drop)
            }
            13 => {
                let partitions = self.list(OffsetDeleteRequestPartition { partition_index: self.int(0) });
                let topics = self.list(OffsetDeleteRequestTopic { name: self.name(TOPIC), partitions });
                self.call(GROUP, OffsetDeleteRequest { group_id, topics }).await.map(drop)
            }
            14 => self.call(GROUP, DeleteGroupsRequest { groups_names: self.list(group_id) }).await.map(drop),
            15..=18 => self.consumer_heartbeat().await,
            _ => {
                let request = ConsumerGroupDescribeRequest {
                    group_ids: self.list(group_id.clone()),
                    ..Default::default()
                };
                self.call(GROUP, request).await?;
                self.call(GROUP, ListGroupsRequest::default()).await?;
                let request = DescribeGroupsRequest { groups: self.list(group_id), ..Default::default() };
                self.call(GROUP, request).await.map(drop)
            }
        }
    }

    /// Joins the group, and usually syncs.
    async fn join(&mut self) -> Option<()> {
        // A subscription, nothing, or the start of one with a forged length.
        let valid: &[u8] = b"\0\0\0\0\0\x01\0\x06events\xff\xff\xff\xff";
        let metadata = Bytes::from_static(self.pick(&[valid, valid, &[], &[0, 1, 0x7f, 0xff, 0xff, 0xff]]));
        let request = JoinGroupRequest {
            group_id: self.name(NAME),
            session_timeout_ms: self.int(self.pick(&[100, 2000, 2000, 10_000])),
            rebalance_timeout_ms: self.millis(),
            member_id: self.name(&self.member.id),
            group_instance_id: self.member.instance_id.clone(),
            protocol_type: self.name("consumer"),
            protocols: self.list(JoinGroupRequestProtocol { name: self.name("range"), metadata }),
            reason: None,
        };
        let joined = self.call(GROUP, request).await?;
        match ErrorCode::from_wire(joined.error_code) {
            ErrorCode::None | ErrorCode::MemberIdRequired => self.member.id = joined.member_id,
            _ => self.member.id = Str::default(),
        }
        self.member.generation = joined.generation_id;
        if joined.error_code != 0 || self.one_in(5) {
            return Some(());
        }
        let assign =
            |member_id| SyncGroupRequestAssignment { member_id, assignment: Bytes::from_static(b"x") };
        let request = SyncGroupRequest {
            group_id: NAME.into(),
            generation_id: self.int(joined.generation_id),
            member_id: self.member.id.clone(),
            group_instance_id: self.member.instance_id.clone(),
            assignments: joined
                .members
                .iter()
                .flat_map(|member| self.list(assign(self.name(&member.member_id))))
                .collect(),
            protocol_type: Some(self.name("consumer")),
            protocol_name: Some(self.name("range")),
        };
        if self.call(GROUP, request).await?.error_code == 0 && self.member.instance_id.is_some() {
            self.client.reach(Milestone::ArbitraryStaticMemberSynced);
        }
        Some(())
    }

    async fn consumer_heartbeat(&mut self) -> Option<()> {
        let owned = TopicPartitions { topic_id: self.topic_id, partitions: self.list(self.int(0)) };
        let joins = self.member.generation <= 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.name(NAME),
            member_id: self.name(&self.member.id),
            member_epoch: self.int(self.member.generation.max(0)),
            instance_id: self.member.instance_id.clone(),
            rack_id: None,
            rebalance_timeout_ms: self.int(3000),
            subscribed_topic_names: Some(self.list(self.name(TOPIC))),
            subscribed_topic_regex: self.mostly(None, &[Some(".*"), Some("("), Some("")]).map(Str::from),
            server_assignor: self.one_in(4).then(|| self.name("range")),
            topic_partitions: Some(if joins { Vec::new() } else { self.list(owned) }),
        };
        let response = self.call(GROUP, request).await?;
        self.member.id = response.member_id.unwrap_or_default();
        self.member.generation = response.member_epoch;
        Some(())
    }

    async fn commit_offset(&mut self) -> Option<()> {
        let mut request = commit(&self.name(NAME), &self.partition(), self.long(5));
        request.generation_id_or_member_epoch = self.int(self.member.generation);
        request.member_id = self.member.id.clone();
        request.retention_time_ms = self.long(self.pick(&[-1, 2000]));
        request.topics[0].topic_id = self.topic_id;
        request.topics[0].partitions[0].committed_leader_epoch = self.int(-1);
        request.topics[0].partitions[0].committed_metadata = Some(self.name(""));
        request.topics = self.list(request.topics[0].clone());
        self.call(GROUP, request).await.map(drop)
    }
}
