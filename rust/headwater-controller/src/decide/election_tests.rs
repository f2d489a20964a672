//! Tests of the rules of KIP-966, and of invariants that hold after any sequence of events.

use std::collections::BTreeSet;

use headwater_record::Uuid;
use proptest::prelude::*;

use super::*;
use crate::decide::configs::AcceptAnyConfig;
use crate::decide::reassign::retarget;
use crate::decide::testing::{broker, cluster, replay, with_topic};
use crate::records::{BrokerRecord, BrokerState, ConfigRecord, ConfigResource};

fn topic(min_insync_replicas: i32) -> TopicImage {
    TopicImage { name: "a".into(), id: Uuid::from_bytes([1; 16]), min_insync_replicas, partitions: vec![] }
}

fn partition(leader: i32, isr: &[i32], elr: &[i32]) -> PartitionImage {
    PartitionImage {
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        elr: elr.to_vec(),
        last_known_elr: vec![],
        unclean_epoch: None,
        adding: vec![],
        removing: vec![],
        leader,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![Uuid::ZERO; 3],
    }
}

/// Applies a change as replay does.
fn after(partition: &PartitionImage, change: Option<PartitionChangeRecord>) -> PartitionImage {
    let Some(change) = change else { return partition.clone() };
    let before = partition.clone();
    PartitionImage {
        replicas: change.replicas.unwrap_or(before.replicas),
        isr: change.isr.unwrap_or(before.isr),
        elr: change.elr.unwrap_or(before.elr),
        last_known_elr: change.last_known_elr.unwrap_or(before.last_known_elr),
        unclean_epoch: change.unclean_epoch.or(before.unclean_epoch),
        adding: change.adding.unwrap_or(before.adding),
        removing: change.removing.unwrap_or(before.removing),
        leader_epoch: before.leader_epoch + i32::from(change.leader.is_some()),
        leader: change.leader.unwrap_or(before.leader),
        directories: change.directories.unwrap_or(before.directories),
        partition_epoch: before.partition_epoch + 1,
    }
}

fn leave(
    topic: &TopicImage,
    partition: &PartitionImage,
    node: i32,
    loss: Loss,
    active: &[i32],
) -> PartitionImage {
    let event = Event {
        isr: partition.isr.iter().copied().filter(|id| *id != node).collect(),
        lost: Some((node, loss)),
        can_lead: &|id| id != node && active.contains(&id),
        demoted: &[],
        can_stay: &|_| false,
        unclean: false,
    };
    after(partition, decide_change(topic, 0, partition, event))
}

fn arrive(topic: &TopicImage, partition: &PartitionImage, active: &[i32]) -> PartitionImage {
    let event = Event {
        isr: partition.isr.clone(),
        lost: None,
        can_lead: &|id| active.contains(&id),
        demoted: &[],
        can_stay: &|_| false,
        unclean: false,
    };
    after(partition, decide_change(topic, 0, partition, event))
}

#[test]
fn the_last_replicas_stay_eligible() {
    let topic = topic(2);
    let all = partition(1, &[1, 2, 3], &[]);
    let two = leave(&topic, &all, 1, Loss::Nothing, &[2, 3]);
    assert_eq!((two.leader, &two.isr[..], &two.elr[..]), (2, &[2, 3][..], &[][..]));
    let one = leave(&topic, &two, 2, Loss::Nothing, &[3]);
    assert_eq!((one.leader, &one.isr[..], &one.elr[..]), (3, &[3][..], &[2][..]));
    let none = leave(&topic, &one, 3, Loss::Nothing, &[]);
    assert_eq!((none.leader, &none.isr[..], &none.elr[..]), (NO_LEADER, &[][..], &[2, 3][..]));
    assert_eq!(arrive(&topic, &none, &[1]).leader, NO_LEADER, "replica 1 lacks committed records");
    let back = arrive(&topic, &none, &[1, 2]);
    assert_eq!((back.leader, &back.isr[..], &back.elr[..]), (2, &[2][..], &[3][..]));
}

#[test]
fn a_replaced_disk_never_leads_and_a_lost_tail_only_if_nothing_else_is_left() {
    let topic = topic(1);
    let lone = partition(1, &[1], &[]);
    let wiped = leave(&topic, &lone, 1, Loss::All, &[]);
    assert_eq!((&wiped.isr[..], &wiped.elr[..], &wiped.last_known_elr[..]), (&[][..], &[][..], &[][..]));
    assert_eq!(arrive(&topic, &wiped, &[1, 2, 3]).leader, NO_LEADER);
    let torn = leave(&topic, &lone, 1, Loss::Tail, &[]);
    assert_eq!(torn.last_known_elr, [1]);
    assert_eq!(arrive(&topic, &torn, &[2, 3]).leader, NO_LEADER);
    assert_eq!(arrive(&topic, &torn, &[1, 2, 3]).leader, 1);
}

#[test]
fn a_stopping_leader_keeps_what_no_other_can_lead() {
    let lone = partition(1, &[1], &[]);
    let event = Event {
        isr: vec![],
        lost: Some((1, Loss::Nothing)),
        can_lead: &|id| id == 2,
        demoted: &[],
        can_stay: &|id| id == 1,
        unclean: false,
    };
    assert_eq!(decide_change(&topic(1), 0, &lone, event), None);
}

#[test]
fn an_unclean_election_happens_only_where_it_is_allowed() {
    let alone = partition(1, &[1], &[]);
    for (unclean, leader) in [(false, NO_LEADER), (true, 2)] {
        let event = Event {
            isr: vec![],
            lost: Some((1, Loss::Nothing)),
            can_lead: &|id| id != 1,
            demoted: &[],
            can_stay: &|_| false,
            unclean,
        };
        assert_eq!(after(&alone, decide_change(&topic(1), 0, &alone, event)).leader, leader);
    }
}

#[test]
fn a_partition_without_a_leader_gets_one_when_unclean_elections_are_allowed() {
    let mut image = cluster(2, &[]);
    let topic_id = with_topic(&mut image, "a", 1, 2);
    let only_first = PartitionChangeRecord {
        leader: Some(NO_LEADER),
        isr: Some(vec![1]),
        ..PartitionChangeRecord::of(topic_id, 0)
    };
    let stopped = BrokerRecord { state: BrokerState::Fenced, ..broker(1, 1) };
    replay(&mut image, &[MetadataRecord::PartitionChange(only_first), MetadataRecord::Broker(stopped)]);
    assert_eq!(prefer(&image, &AcceptAnyConfig, 9), []);
    let allowed = ConfigRecord {
        resource: ConfigResource::topic("a"),
        key: UNCLEAN_ELECTION.to_owned(),
        value: Some("true".to_owned()),
    };
    replay(&mut image, &[MetadataRecord::Config(allowed)]);
    let elected = prefer(&image, &AcceptAnyConfig, 9);
    replay(&mut image, &elected);
    assert_eq!(image.topics.partition("a", 0).unwrap().leader, 2);
}

#[test]
fn an_unclean_election_prefers_replicas_that_are_not_new() {
    let moving = PartitionImage { adding: vec![1], ..partition(2, &[2], &[]) };
    let event = Event {
        isr: vec![],
        lost: Some((2, Loss::Nothing)),
        can_lead: &|id| id != 2,
        demoted: &[],
        can_stay: &|_| false,
        unclean: true,
    };
    assert_eq!(after(&moving, decide_change(&topic(1), 0, &moving, event)).leader, 3);
}

#[test]
fn new_replicas_only_count_while_they_are_in_sync() {
    let mut partition = partition(1, &[1], &[]);
    partition.adding = vec![2, 3];
    assert_eq!(partition.needed_in_sync(2), 1);
    let event = Event {
        isr: vec![1, 3],
        lost: None,
        can_lead: &|_| true,
        demoted: &[],
        can_stay: &|_| false,
        unclean: false,
    };
    let grown = after(&partition, decide_change(&topic(2), 0, &partition, event));
    assert_eq!((&grown.adding[..], grown.needed_in_sync(2)), (&[2, 3][..], 2));
    let wiped = leave(&topic(2), &partition, 2, Loss::All, &[1, 3]);
    assert_eq!((&wiped.adding[..], wiped.needed_in_sync(2)), (&[2, 3][..], 1));
}

proptest! {
    /// Replicas come, go and move in any order; a record is committed when the whole ISR has it and the ISR is large
    /// enough. The leader has every committed record.
    #[test]
    fn a_leader_has_everything_committed(
        min in 1..4_i32,
        steps in prop::collection::vec((0..5_u8, 1..6_i32, 1..32_i32), 1..80),
    ) {
        let topic = topic(min);
        let mut partition = partition(1, &[1, 2, 3], &[]);
        let mut active = BTreeSet::from([1, 2, 3, 4, 5]);
        // How many records each replica has, and how many are committed.
        let mut logs = [0; 6];
        let mut committed = 0;
        for (kind, node, nodes) in steps {
            let alive: Vec<i32> = active.iter().copied().collect();
            match kind {
                0 if active.remove(&node) => {
                    partition = leave(&topic, &partition, node, Loss::Nothing, &alive);
                }
                1 => {
                    active.insert(node);
                    let alive: Vec<i32> = active.iter().copied().collect();
                    partition = arrive(&topic, &partition, &alive);
                }
                // A follower catches up and joins.
                2 if partition.leader != NO_LEADER
                    && active.contains(&node)
                    && partition.replicas.contains(&node)
                    && !partition.isr.contains(&node) =>
                {
                    logs[node as usize] = logs[partition.leader as usize];
                    let mut isr = partition.isr.clone();
                    isr.push(node);
                    let event = Event { isr, lost: None, can_lead: &|id| active.contains(&id), demoted: &[], can_stay: &|_| false, unclean: false };
                    partition = after(&partition, decide_change(&topic, 0, &partition, event));
                }
                3 => {
                    let target: Vec<i32> = (1..6).filter(|id| nodes & (1 << (id - 1)) != 0).collect();
                    let next = retarget(&partition, &target, min, &|_| Uuid::ZERO, &|id| active.contains(&id));
                    partition = next.unwrap_or(partition);
                }
                _ if partition.leader != NO_LEADER => {
                    // The leader appends, the ISR follows.
                    logs[partition.leader as usize] += 1;
                    let end = logs[partition.leader as usize];
                    partition.isr.iter().for_each(|id| logs[*id as usize] = end);
                    if partition.has_enough_in_sync(min) {
                        committed = committed.max(end);
                    }
                }
                _ => {}
            }
            // Brokers delete the logs of removed replicas.
            (1..6).filter(|id| !partition.replicas.contains(id)).for_each(|id| logs[id as usize] = 0);
            if partition.leader != NO_LEADER {
                prop_assert!(logs[partition.leader as usize] >= committed, "{partition:?} {logs:?} {committed}");
                prop_assert!(partition.isr.contains(&partition.leader));
            }
        }
    }
}
