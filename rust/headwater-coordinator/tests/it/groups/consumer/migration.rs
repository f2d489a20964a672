//! Groups with members of both protocols.

use bytes::Bytes;
use headwater_coordinator::ReplyToken;
use headwater_protocol::records::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use headwater_protocol::{decode_versioned, encode_versioned};

use super::*;
use crate::groups::{commit_request, join_request, subscription, sync_request};

/// A classic consumer of `t` that gives up all partitions before it joins.
pub(super) struct Classic {
    pub(super) join: JoinRequest,
    pub(super) generation: i32,
    pub(super) owned: Vec<Partition>,
    is_synced: bool,
    waiting: Option<ReplyToken>,
}

impl Classic {
    pub(super) fn new(number: u128) -> Self {
        Classic {
            join: join_request(number << 32),
            generation: -1,
            owned: Vec::new(),
            is_synced: false,
            waiting: None,
        }
    }

    /// Handles a response, or sends the next request.
    pub(super) fn step(&mut self, d: &mut Driver) {
        match self.waiting.take().map(|token| (token, d.outcome(token))) {
            Some((token, None)) => self.waiting = Some(token),
            Some((_, Some(Ok(GroupReply::Join(reply))))) => self.joined(d, reply),
            Some((_, Some(Ok(GroupReply::Sync(reply))))) if reply.error.is_none() => {
                self.owned = assigned(reply.assignment);
                self.is_synced = true;
            }
            None if self.is_synced && d.heartbeat(&self.join.member_id, self.generation).is_ok() => {}
            _ => {
                self.owned = Vec::new();
                self.is_synced = false;
                self.join.fresh_id += 1;
                self.waiting = Some(d.join(self.join.clone()));
            }
        }
        d.advance(0);
    }

    fn joined(&mut self, d: &mut Driver, reply: JoinReply) {
        match reply.error {
            Some(GroupError::MemberIdRequired) => self.join.member_id = reply.member_id,
            Some(GroupError::UnknownMemberId) => self.join.member_id = Name::default(),
            Some(_) => {}
            None => {
                let mut sync = sync_request(&reply.member_id, reply.generation_id, &[]);
                for (first, one) in (0..).zip(&reply.members) {
                    sync.assignments.push((
                        one.member_id.clone(),
                        assignment((first..6).step_by(reply.members.len()).collect(), None),
                    ));
                }
                self.join.member_id = reply.member_id;
                self.generation = reply.generation_id;
                self.waiting = Some(d.send(GroupRequest::Sync(sync)));
            }
        }
    }

    pub(super) fn leave(&mut self, d: &mut Driver) {
        let members = vec![LeavingMember {
            member_id: std::mem::take(&mut self.join.member_id),
            group_instance_id: None,
        }];
        self.owned = Vec::new();
        self.is_synced = false;
        self.waiting = None;
        d.send(GroupRequest::Leave(LeaveRequest { group_id: "g".into(), members }));
        d.advance(0);
    }
}

fn assignment(partitions: Vec<i32>, user_data: Option<Bytes>) -> Bytes {
    let assigned_partitions = vec![TopicPartition { topic: "t".into(), partitions }];
    encode_versioned(&ConsumerProtocolAssignment { assigned_partitions, user_data }, 0).unwrap()
}

fn assigned(bytes: Bytes) -> Vec<Partition> {
    let topics = decode_versioned::<ConsumerProtocolAssignment>(bytes).unwrap().1.assigned_partitions;
    topics.iter().flat_map(|one| one.partitions.iter().map(|index| (topic_id(&one.topic), *index))).collect()
}

pub(super) fn classic_group<const N: usize>(d: &mut Driver, mut members: [Classic; N]) -> [Classic; N] {
    run(d, &mut members, &mut []);
    assert_eq!(d.state(), GroupState::Stable);
    members
}

fn run(d: &mut Driver, old: &mut [Classic], new: &mut [Member]) {
    for _ in 0..20 {
        old.iter_mut().for_each(|one| one.step(d));
        for one in &mut *new {
            beat(d, one);
        }
    }
}

/// Sends the JoinGroup request of a cooperative member that uses `partitions`.
fn join_with(d: &mut Driver, member: &Classic, partitions: Vec<i32>) -> JoinReply {
    let owned_partitions = vec![TopicPartition { topic: "t".into(), partitions }];
    let metadata =
        ConsumerProtocolSubscription { topics: vec!["t".into()], owned_partitions, ..Default::default() };
    let protocols = vec![("range".into(), encode_versioned(&metadata, 3).unwrap())];
    let token = d.join(JoinRequest { protocols, ..member.join.clone() });
    d.advance(0);
    d.joined(token)
}

#[test]
fn a_running_group_is_upgraded_and_downgraded() {
    let d = &mut driver();
    let mut old = classic_group(d, [1, 2].map(Classic::new));
    let mut new = [member("a")];
    run(d, &mut old, &mut new);
    assert_eq!((described(d).state, old[0].owned.len(), owned(&new[0]).len()), (GroupState::Stable, 2, 2));
    let commit = |generation| commit_request(&old[0].join.member_id, generation, 42);
    assert_eq!(d.commit_offset(commit(99)), Err(GroupError::IllegalGeneration));
    leave(d, &new[0], -1);
    assert_eq!(find(d), Err(GroupError::WrongType(GroupType::Classic)));
    assert_eq!(send(d, &new[0]), Err(GroupError::UnknownMemberId));
    d.restart();
    d.commit_offset(commit(old[0].generation)).unwrap();
    assert_eq!(classic_group(d, old).map(|one| one.owned.len()), [3, 3]);
}

/// KAFKA-17733, with a member that still uses partitions from the generation before.
#[test]
fn a_member_that_has_not_synced_is_converted_and_gives_up_partitions_cooperatively() {
    let d = &mut driver();
    let mut old = Classic::new(1);
    old.join.requires_known_member_id = false;
    old.join.member_id = join_with(d, &old, (0..6).collect()).member_id;
    let mut a = member("a");
    for (used, generation) in [(0..6, 1), (0..3, 2)] {
        beat(d, &mut a);
        assert!(owned(&a).is_empty());
        assert_eq!(d.heartbeat(&old.join.member_id, 1), Err(GroupError::RebalanceInProgress));
        assert_eq!(join_with(d, &old, used.collect()).generation_id, generation);
        let token = d.sync(&old.join.member_id, generation, &[]);
        assert_eq!(assigned(d.synced(token).assignment), of_t(&[0, 1, 2]));
    }
    assert_eq!(owned(&stable(d, [a])[0]), of_t(&[3, 4, 5]));
}

#[test]
fn waiting_classic_members_must_join_again_in_time() {
    let d = &mut driver();
    let mut old = [1, 2].map(Classic::new);
    old[1].join.rebalance_timeout_ms = 500;
    let [leader, slow] = classic_group(d, old);
    let token = d.join(leader.join);
    send(d, &member("a")).unwrap();
    assert_eq!(d.joined(token).error, Some(GroupError::RebalanceInProgress));
    assert_eq!(d.heartbeat(&slow.join.member_id, slow.generation), Err(GroupError::RebalanceInProgress));
    d.advance(500);
    assert_eq!(d.heartbeat(&slow.join.member_id, slow.generation), Err(GroupError::UnknownMemberId));
}

/// KAFKA-19546.
#[test]
fn a_classic_static_member_with_other_topics_replaces_the_last_new_member() {
    let d = &mut driver();
    let [a] = stable(d, [static_member("a", "one")]);
    leave(d, &a, -2);
    let protocols = vec![("range".into(), subscription(&["u"]))];
    let token = d.join(JoinRequest { group_instance_id: Some("one".into()), protocols, ..join_request(1) });
    d.advance(0);
    let joined = d.joined(token);
    assert_eq!(d.heartbeat(&joined.member_id, joined.generation_id), Err(GroupError::RebalanceInProgress));
    assert_eq!((d.state(), d.describe().members.len()), (GroupState::PreparingRebalance, 1));
}

#[test]
fn assignments_with_user_data_prevent_an_upgrade() {
    let d = &mut driver();
    let [old] = classic_group(d, [Classic::new(1)]);
    let mut sync = sync_request(&old.join.member_id, join_with(d, &old, Vec::new()).generation_id, &[]);
    sync.assignments.push((old.join.member_id, assignment(vec![0], Some(Bytes::from_static(b"tasks")))));
    d.send(GroupRequest::Sync(sync));
    assert!(matches!(send(d, &member("a")), Err(GroupError::CannotUpgrade(_))));
    assert_eq!(d.state(), GroupState::Stable);
}

#[test]
fn the_policy_applies_only_to_groups_with_members() {
    let d = &mut driver_with(ConsumerConfig {
        may_upgrade: false,
        may_downgrade: false,
        ..ConsumerConfig::default()
    });
    d.commit_offset(commit_request("", -1, 42)).unwrap();
    for number in 1..3 {
        let [mut old] = classic_group(d, [Classic::new(number)]);
        assert!(matches!(send(d, &member("a")), Err(GroupError::CannotUpgrade(_))));
        old.leave(d);
        let [a] = stable(d, [member("a")]);
        assert_eq!(join_with(d, &old, Vec::new()).error, Some(GroupError::InconsistentGroupProtocol));
        leave(d, &a, -1);
    }
    assert_eq!(d.committed(), 42);
}

#[test]
fn a_migration_pays_for_the_partitions_of_the_classic_members() {
    let d = &mut driver();
    d.set_topics(&[("t", 1_000)]);
    classic_group(d, [Classic::new(1)]);
    let idle = Member { topics: Some(Vec::new()), catalog: d.config.catalog.clone(), ..member("a") };
    let paid = d.shard.sizes()[0].1 + d.shard.growth(&request(&idle)).unwrap().1;
    send(d, &idle).unwrap();
    assert!(d.shard.sizes()[0].1 <= paid, "{paid} {:?}", d.shard.sizes());
}
