//! Tests of the requests; [`election`](super::super::election) tests that no committed record is lost.

use super::super::configs::AcceptAnyConfig;
use super::super::isr::{self, AlterPartition, IsrMember};
use super::super::testing::{cluster, replay, uuid, with_topic};
use super::*;
use crate::error::{
    INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR, NO_REASSIGNMENT_IN_PROGRESS,
    UNKNOWN_TOPIC_OR_PARTITION,
};

/// Returns a cluster of five brokers and a topic with one partition on brokers 1, 2 and 3.
fn fixture() -> MetadataImage {
    let mut image = cluster(5, &[]);
    with_topic(&mut image, "t", 1, 3);
    change(&mut image, &[1, 2, 3]).unwrap();
    join(&mut image, &[1, 2, 3]);
    assert_eq!(state(&image), (vec![1, 2, 3], vec![], vec![]));
    image
}

fn partition(image: &MetadataImage) -> &PartitionImage {
    image.topics.partition("t", 0).unwrap()
}

/// Returns all replicas, those that are being added, and those that are being removed.
fn state(image: &MetadataImage) -> (Vec<i32>, Vec<i32>, Vec<i32>) {
    let PartitionImage { replicas, adding, removing, .. } = partition(image).clone();
    (replicas, adding, removing)
}

fn request(image: &mut MetadataImage, target: ReplicaTarget) -> Result<(), TopicError> {
    let records = reassign(image, &AcceptAnyConfig, &Reassignment { topic: "t".to_owned(), target })?;
    replay(image, &records);
    Ok(())
}

fn change(image: &mut MetadataImage, replicas: &[i32]) -> Result<(), TopicError> {
    request(image, ReplicaTarget::Partition { index: 0, replicas: replicas.to_vec(), may_change_count: true })
}

/// The leader reports that these replicas are in sync.
fn join(image: &mut MetadataImage, isr: &[i32]) {
    let PartitionImage { leader, leader_epoch, partition_epoch, .. } = *partition(image);
    let epoch = |id: i32| image.brokers.get(id).unwrap().epoch;
    let request = AlterPartition {
        node_id: leader,
        broker_epoch: epoch(leader),
        topic_id: image.topics.by_name("t").unwrap().id,
        partition: 0,
        leader_epoch,
        partition_epoch,
        isr: isr.iter().map(|id| IsrMember { node_id: *id, broker_epoch: epoch(*id) }).collect(),
    };
    let record = isr::alter(image, &request).unwrap();
    replay(image, &record.into_iter().collect::<Vec<_>>());
}

#[test]
fn a_partition_moves_once_its_new_replicas_are_in_sync() {
    let mut image = fixture();
    let epoch = partition(&image).leader_epoch;
    change(&mut image, &[4, 5, 3]).unwrap();
    assert_eq!(state(&image), (vec![4, 5, 3, 1, 2], vec![4, 5], vec![1, 2]));
    assert_eq!(partition(&image).target(), [4, 5, 3]);
    assert!(partition(&image).leader_epoch > epoch, "earlier replicas on these brokers no longer count");
    join(&mut image, &[1, 2, 3, 4]);
    assert_eq!(partition(&image).replicas.len(), 5, "broker 5 is still copying");
    join(&mut image, &[1, 2, 3, 4, 5]);
    assert_eq!(state(&image), (vec![4, 5, 3], vec![], vec![]));
    let moved = partition(&image);
    assert!(moved.isr.len() == 3 && moved.replicas.contains(&moved.leader));
    for id in [3, 4, 5] {
        assert_eq!(moved.directory(id), Some(uuid(100 + id as u8)));
    }
}

#[test]
fn old_replicas_stay_while_too_few_others_are_in_sync() {
    let mut image = fixture();
    change(&mut image, &[4, 2, 3]).unwrap();
    join(&mut image, &[1, 4]);
    assert_eq!(state(&image), (vec![4, 2, 3, 1], vec![4], vec![1]));
    join(&mut image, &[1, 4, 2]);
    assert_eq!(state(&image), (vec![4, 2, 3], vec![], vec![]));
}

#[test]
fn a_partition_only_shrinks_to_replicas_that_are_in_sync() {
    for (target, caught_up) in [(&[1, 3][..], &[1, 2][..]), (&[4, 3], &[1, 2, 4])] {
        let mut image = fixture();
        join(&mut image, &[1, 2]);
        change(&mut image, target).unwrap();
        join(&mut image, caught_up);
        assert!(partition(&image).removing.contains(&2), "broker 3 is out of sync");
        join(&mut image, &[caught_up, &[3]].concat());
        assert_eq!(state(&image), (target.to_vec(), vec![], vec![]));
    }
    let mut image = fixture();
    join(&mut image, &[1, 2]);
    change(&mut image, &[1, 2]).unwrap();
    assert_eq!(
        state(&image),
        (vec![1, 2], vec![], vec![]),
        "a replica that is out of sync is removed at once"
    );
}

#[test]
fn cancelling_does_not_give_up_a_good_copy_for_a_missing_one() {
    let mut image = fixture();
    change(&mut image, &[1, 4, 5]).unwrap();
    join(&mut image, &[1, 2, 4]);
    let error = request(&mut image, ReplicaTarget::Cancel { index: 0 }).unwrap_err();
    assert!(error.to_string().contains("too few other replicas are in sync"), "{error}");
    join(&mut image, &[1, 2, 3, 4]);
    request(&mut image, ReplicaTarget::Cancel { index: 0 }).unwrap();
    assert_eq!(state(&image), (vec![1, 2, 3], vec![], vec![]));
}

#[test]
fn replicas_can_be_added_and_removed() {
    let mut image = fixture();
    change(&mut image, &[2]).unwrap();
    assert_eq!(state(&image), (vec![2], vec![], vec![]), "nothing must be copied");
    assert_eq!(partition(&image).leader, 2);
    request(&mut image, ReplicaTarget::Factor(3)).unwrap();
    assert_eq!((partition(&image).replicas.len(), partition(&image).adding.len()), (3, 2));
    request(&mut image, ReplicaTarget::Factor(1)).unwrap();
    assert_eq!(partition(&image).replicas.len(), 3, "a replication factor never removes replicas");
}

#[test]
fn a_reassignment_can_be_cancelled_or_replaced() {
    let mut image = fixture();
    let cancel = || ReplicaTarget::Cancel { index: 0 };
    change(&mut image, &[4, 5]).unwrap();
    join(&mut image, &[1, 2, 3, 4]);
    request(&mut image, cancel()).unwrap();
    assert_eq!(state(&image), (vec![1, 2, 3], vec![], vec![]));
    assert_eq!(request(&mut image, cancel()).unwrap_err().kafka_code(), NO_REASSIGNMENT_IN_PROGRESS);

    change(&mut image, &[4, 2, 3]).unwrap();
    change(&mut image, &[5, 2, 3]).unwrap();
    assert_eq!(state(&image), (vec![5, 2, 3, 1], vec![5], vec![1]));
    change(&mut image, &[4, 2, 3]).unwrap();
    join(&mut image, &[1, 4]);
    assert_eq!(change(&mut image, &[1, 2, 3]).unwrap_err().kafka_code(), INVALID_REPLICA_ASSIGNMENT);
}

#[test]
fn a_new_replica_that_never_was_in_sync_can_always_be_given_up() {
    let mut image = fixture();
    join(&mut image, &[1]);
    change(&mut image, &[1, 2, 4]).unwrap();
    change(&mut image, &[1, 2, 5]).unwrap();
    assert_eq!(state(&image), (vec![1, 2, 5, 3], vec![5], vec![3]));
    request(&mut image, ReplicaTarget::Cancel { index: 0 }).unwrap();
    assert_eq!((state(&image).1, state(&image).2), (vec![], vec![]));
    assert_eq!(partition(&image).elr, [2, 3], "they still have all committed records");
}

#[test]
fn a_lower_minimum_completes_a_waiting_reassignment() {
    let mut image = fixture();
    change(&mut image, &[4, 2, 3]).unwrap();
    join(&mut image, &[1, 4]);
    assert_eq!(state(&image), (vec![4, 2, 3, 1], vec![4], vec![1]));
    let topic_id = image.topics.by_name("t").unwrap().id;
    let lower = MinInsyncRecord { topic_id, min_insync_replicas: 1 };
    replay(&mut image, &[MetadataRecord::MinInsync(lower)]);
    let records = complete_waiting(&image);
    replay(&mut image, &records);
    assert_eq!(state(&image), (vec![4, 2, 3], vec![], vec![]));
}

#[test]
fn impossible_requests_are_rejected() {
    let mut image = fixture();
    for (index, replicas, may_change_count, code) in [
        (0, &[][..], true, INVALID_REPLICA_ASSIGNMENT),
        (0, &[1, 1, 2][..], true, INVALID_REPLICA_ASSIGNMENT),
        (0, &[1, 2, 99][..], true, INVALID_REPLICA_ASSIGNMENT),
        (0, &[1, 2][..], false, INVALID_REPLICATION_FACTOR),
        (1, &[1, 2, 3][..], true, UNKNOWN_TOPIC_OR_PARTITION),
        (-1, &[1, 2, 3][..], true, UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        let target = ReplicaTarget::Partition { index, replicas: replicas.to_vec(), may_change_count };
        assert_eq!(request(&mut image, target).unwrap_err().kafka_code(), code, "{index}: {replicas:?}");
    }
    let before = partition(&image).clone();
    change(&mut image, &[1, 2, 3]).unwrap();
    assert_eq!(*partition(&image), before, "the replicas are there already");
}
