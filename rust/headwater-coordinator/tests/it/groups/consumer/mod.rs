//! Tests of consumer groups (KIP-848). A number such as KAFKA-19862 names a bug that Apache Kafka had.

mod assignors;
mod heartbeats;
mod migration;
mod offsets;
mod properties;
mod recovery;

use headwater_coordinator::Shard;
use headwater_coordinator::groups::*;

use super::{Driver, topic_id};

/// Returns a coordinator that knows the topics `t` and `u`, with six partitions each.
fn driver() -> Driver {
    driver_with(ConsumerConfig::default())
}

fn driver_with(consumer: ConsumerConfig) -> Driver {
    let mut driver =
        Driver::with(GroupConfig { consumer, initial_rebalance_delay_ms: 0, ..GroupConfig::default() });
    driver.set_topics(&[("t", 6), ("u", 6)]);
    driver
}

/// A member of the group `g`, as its next heartbeat with all fields.
type Member = ConsumerHeartbeat;

fn member(id: &str) -> Member {
    Member {
        group_id: "g".into(),
        member_id: id.into(),
        rebalance_timeout_ms: Some(20_000),
        topics: Some(vec!["t".into()]),
        owned: Some(Vec::new()),
        ..Member::default()
    }
}

fn static_member(id: &str, instance_id: &str) -> Member {
    Member { instance_id: Some(instance_id.into()), ..member(id) }
}

fn owned(member: &Member) -> &[Partition] {
    member.owned.as_deref().unwrap()
}

fn of_t(indexes: &[i32]) -> Vec<Partition> {
    indexes.iter().map(|index| (topic_id("t"), *index)).collect()
}

fn request(member: &Member) -> GroupRequest {
    GroupRequest::ConsumerHeartbeat(Box::new(member.clone()))
}

/// Sends a heartbeat whose response the member does not see.
fn send(driver: &mut Driver, member: &Member) -> Result<ConsumerHeartbeatReply, GroupError> {
    let token = driver.send(request(&Member { catalog: driver.config.catalog.clone(), ..member.clone() }));
    driver.advance(0);
    match driver.outcome(token).expect("an answer")? {
        GroupReply::ConsumerHeartbeat(reply) => Ok(reply),
        GroupReply::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Sends a heartbeat, and lets the member follow the response. Returns the heartbeat interval.
fn beat(driver: &mut Driver, member: &mut Member) -> i32 {
    let reply = send(driver, member).unwrap();
    member.member_epoch = reply.member_epoch;
    member.owned = reply.assignment;
    reply.interval_ms
}

fn leave(driver: &mut Driver, member: &Member, member_epoch: i32) {
    assert_eq!(send(driver, &Member { member_epoch, ..member.clone() }).unwrap().member_epoch, member_epoch);
}

/// Sends heartbeats until all members have their targets.
fn stable<M: AsMut<[Member]>>(driver: &mut Driver, mut members: M) -> M {
    for _ in 0..4 {
        for member in members.as_mut() {
            beat(driver, member);
        }
    }
    assert_eq!(described(driver).state, GroupState::Stable);
    members
}

fn find(driver: &mut Driver) -> Result<DescribedConsumerGroup, GroupError> {
    match driver.request(GroupRequest::DescribeConsumers(vec!["g".into()])) {
        GroupReply::DescribeConsumers(mut groups) => groups.remove(0),
        other => panic!("{other:?}"),
    }
}

fn described(driver: &mut Driver) -> DescribedConsumerGroup {
    find(driver).unwrap()
}

/// Loads a log that has only the last record of each key, and no tombstones.
fn restart_compacted(driver: &mut Driver, is_reversed: bool) {
    driver.log = driver.shard.snapshot(None, usize::MAX).records;
    if is_reversed {
        driver.log.reverse();
    }
    driver.restart();
    driver.advance(0);
}
