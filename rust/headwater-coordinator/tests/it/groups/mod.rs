//! Tests of the group rules through the public API of a shard.

mod admin;
mod consumer;
mod expiry;
mod failures;
mod join;
mod membership;
mod offsets;
mod properties;
mod recovery;
mod share;
mod static_members;
mod sync;

use bytes::Bytes;
use headwater_coordinator::ReplyToken;
use headwater_coordinator::groups::*;
use headwater_record::Uuid;

use crate::driver::TestShard;

type Driver = crate::driver::Driver<GroupShard>;

impl TestShard for GroupShard {
    type Config = GroupConfig;

    fn empty(config: GroupConfig) -> Self {
        GroupShard::new(config)
    }

    fn check(&self) -> Result<(), String> {
        self.validate()
    }
}

/// Topics, and configs that apply to every group.
struct TestMetadata {
    version: u64,
    topics: Vec<Topic>,
    configs: Vec<(String, String)>,
}

impl Metadata for TestMetadata {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        self.topics.iter().find(|topic| *topic.name == *name).cloned()
    }

    fn topic_by_id(&self, id: Uuid) -> Option<Topic> {
        self.topics.iter().find(|topic| topic.id == id).cloned()
    }

    fn group_config(&self, _: &str, key: &str) -> Option<String> {
        self.configs.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone())
    }
}

/// The id of a topic contains its name.
fn topic_id(name: &str) -> Uuid {
    let mut bytes = [0; 16];
    bytes[..name.len()].copy_from_slice(name.as_bytes());
    Uuid::from_bytes(bytes)
}

impl Driver {
    fn set_topics(&mut self, topics: &[(&str, i32)]) {
        self.set_metadata(topics, &[]);
    }

    fn set_metadata(&mut self, topics: &[(&str, i32)], configs: &[(&str, &str)]) {
        let topic =
            |&(name, partitions): &(&str, i32)| Topic { name: name.into(), id: topic_id(name), partitions };
        self.config.catalog = Catalog::new(TestMetadata {
            version: self.config.catalog.version() + 1,
            topics: topics.iter().map(topic).collect(),
            configs: configs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect(),
        });
        self.send(GroupRequest::Metadata(self.config.catalog.clone()));
        self.advance(0);
    }

    fn joined(&mut self, token: ReplyToken) -> JoinReply {
        match self.outcome(token).expect("an answer") {
            Ok(GroupReply::Join(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn synced(&mut self, token: ReplyToken) -> SyncReply {
        match self.outcome(token).expect("an answer") {
            Ok(GroupReply::Sync(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn join(&mut self, request: JoinRequest) -> ReplyToken {
        self.send(GroupRequest::Join(request))
    }

    fn sync(&mut self, member: &str, generation: i32, assignments: &[(&str, &str)]) -> ReplyToken {
        self.send(GroupRequest::Sync(sync_request(member, generation, assignments)))
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            group_instance_id: None,
            generation_id: generation,
        };
        match self.request(GroupRequest::Heartbeat(request)) {
            GroupReply::Heartbeat(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn describe(&mut self) -> DescribedGroup {
        match self.request(GroupRequest::Describe(vec!["g".into()])) {
            GroupReply::Describe(mut groups) => groups.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> GroupState {
        self.describe().state
    }

    fn commit_offset(&mut self, request: CommitRequest) -> Result<Vec<TopicResults>, GroupError> {
        match self.request(GroupRequest::CommitOffsets(request)) {
            GroupReply::CommitOffsets(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the offset of partition 0 of topic `t` in group `g`; -1 when there is none.
    fn committed(&mut self) -> i64 {
        let request = FetchRequest {
            group_id: "g".into(),
            topics: Some(vec![("t".into(), vec![0])]),
            require_stable: false,
            member: None,
        };
        match self.request(GroupRequest::FetchOffsets(request)) {
            GroupReply::FetchOffsets(topics) => topics[0].partitions[0].offset,
            other => panic!("{other:?}"),
        }
    }

    /// Creates a stable group of `n` dynamic members of version 3 (no member id needed). The leader comes first.
    fn stable_group(&mut self, n: usize) -> Vec<Name> {
        let tokens: Vec<_> = (0..n)
            .map(|i| self.join(JoinRequest { requires_known_member_id: false, ..join_request(i as u128) }))
            .collect();
        self.advance(600_000.min(i64::from(self.config.initial_rebalance_delay_ms) * (n as i64 + 1)));
        let replies: Vec<JoinReply> = tokens.into_iter().map(|token| self.joined(token)).collect();
        let mut ids: Vec<Name> = replies.iter().map(|reply| reply.member_id.clone()).collect();
        let leader = replies[0].leader.clone();
        ids.sort_by_key(|id| *id != leader);
        let generation = replies[0].generation_id;
        self.finish_sync(&ids, generation);
        ids
    }

    /// Sends SyncGroup for all members; each is assigned its own id.
    fn finish_sync(&mut self, ids: &[Name], generation: i32) {
        let assignments: Vec<(&str, &str)> = ids.iter().map(|id| (&**id, &**id)).collect();
        let tokens: Vec<_> = ids.iter().rev().map(|id| self.sync(id, generation, &assignments)).collect();
        for (token, id) in tokens.into_iter().zip(ids.iter().rev()) {
            let reply = self.synced(token);
            assert_eq!(reply.error, None);
            assert_eq!(&reply.assignment[..], id.as_bytes());
        }
        assert_eq!(self.state(), GroupState::Stable);
    }
}

/// A new consumer with protocol `range`, session timeout 10 s and rebalance timeout 60 s, as sent by versions 4 to 8.
fn join_request(fresh_id: u128) -> JoinRequest {
    JoinRequest {
        group_id: "g".into(),
        member_id: "".into(),
        group_instance_id: None,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), subscription(&["t"]))],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        requires_known_member_id: true,
        supports_skipping_assignment: false,
        is_headwater: false,
        fresh_id,
    }
}

fn rejoin(member: &str) -> JoinRequest {
    JoinRequest { member_id: member.into(), ..join_request(0) }
}

fn sync_request(member: &str, generation: i32, assignments: &[(&str, &str)]) -> SyncRequest {
    let owned = |(id, bytes): &(&str, &str)| (Name::from(*id), Bytes::copy_from_slice(bytes.as_bytes()));
    SyncRequest {
        group_id: "g".into(),
        member_id: member.into(),
        group_instance_id: None,
        generation_id: generation,
        protocol_type: None,
        protocol_name: None,
        assignments: assignments.iter().map(owned).collect(),
    }
}

/// A commit of partition 0 of topic `t`.
fn commit_request(member: &str, generation: i32, offset: i64) -> CommitRequest {
    CommitRequest {
        group_id: "g".into(),
        member_id: member.into(),
        group_instance_id: None,
        generation_id: generation,
        retention_ms: None,
        understands_group_id_not_found: true,
        transaction: None,
        topics: vec![CommitTopic {
            topic: "t".into(),
            topic_id: Uuid::ZERO,
            partitions: vec![CommitPartition {
                partition: 0,
                offset,
                leader_epoch: 5,
                metadata: "note".into(),
            }],
        }],
    }
}

/// The metadata that a consumer sends: version 0, topics, no user data.
fn subscription(topics: &[&str]) -> Bytes {
    let mut out = vec![0, 0];
    out.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        out.extend((topic.len() as i16).to_be_bytes());
        out.extend(topic.as_bytes());
    }
    out.extend((-1i32).to_be_bytes());
    Bytes::from(out)
}
