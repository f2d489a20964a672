//! Operations and their effect on the image.

use headwater_controller::{
    AlterPartition, BrokerError, BrokerRegistration, BrokerState, ConfigChange, ConfigOperation,
    ConfigOperationKind, ConfigResource, ConfigResourceKind, IsrMember, NewPartitions, PartitionError,
    TopicError, TopicRef,
};
use headwater_env::sim;

use super::{open, register, registration, topic};

#[test]
fn a_change_is_in_the_image_when_the_operation_returns() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        let mut watch = controller.watch();
        let epoch = register(&controller, 1).await;
        assert_eq!(controller.image().brokers.get(1).unwrap().epoch, epoch);
        assert!(epoch.unsigned_abs() <= controller.image().index);

        let created = controller.create_topics(vec![topic("flights")], false).await.remove(0).unwrap();
        let image = controller.image();
        assert_eq!(image.topics.by_name("flights").unwrap().id, created.id);
        assert_eq!(image.topics.partition("flights", 0).unwrap().leader, 1);
        assert!(watch.has_changed().unwrap());
        assert_eq!(*watch.borrow_and_update(), image);

        let change = ConfigChange {
            resource: ConfigResource::topic("flights"),
            operations: vec![ConfigOperation {
                key: "retention.ms".into(),
                kind: ConfigOperationKind::Set,
                value: Some("-1".into()),
            }],
        };
        controller.alter_configs(vec![change], false).await.remove(0).unwrap();
        let image = controller.image();
        assert_eq!(image.configs.value(ConfigResourceKind::Topic, "flights", "retention.ms"), Some("-1"));

        let grown = NewPartitions { topic: "flights".into(), count: 5, assignment: None };
        let grown = controller.create_partitions(vec![grown], false).await.remove(0).unwrap();
        assert_eq!(
            (grown.partitions, controller.image().topics.by_name("flights").unwrap().partitions.len()),
            (5, 5)
        );

        let deleted = controller.delete_topics(vec![TopicRef::Id(created.id)]).await.remove(0).unwrap();
        assert_eq!(deleted.name, "flights");
        assert!(controller.image().topics.is_empty());
    });
}

#[test]
fn a_thousand_topics_are_one_entry() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        let before = controller.status();
        let names = (0..1000).map(|number| topic(format!("t{number}"))).collect();
        let created = controller.create_topics(names, false).await;
        assert!(created.iter().all(Result::is_ok));
        assert_eq!(controller.status().last_index, before.last_index + 1);
        assert_eq!(controller.image().topics.len(), 1000);
    });
}

#[test]
fn concurrent_operations_share_an_entry() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        let before = controller.status();
        let operations = (0..100).map(|number| {
            let controller = controller.clone();
            async move { controller.create_topics(vec![topic(format!("t{number}"))], false).await.remove(0) }
        });
        let created = futures_util::future::join_all(operations).await;
        assert!(created.iter().all(Result::is_ok));
        assert_eq!(controller.image().topics.len(), 100);
        let after = controller.status();
        assert!(after.syncs - before.syncs < 20, "{} syncs", after.syncs - before.syncs);
    });
}

#[test]
fn an_invalid_topic_does_not_affect_the_others() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        let requests = vec![topic("a"), topic("a"), topic("a b"), topic("b")];
        let answers = controller.create_topics(requests, false).await;
        assert!(answers[0].is_ok() && answers[3].is_ok());
        assert!(matches!(answers[1], Err(TopicError::AlreadyExists(_))));
        assert!(matches!(answers[2], Err(TopicError::InvalidName(_))));
        assert_eq!(controller.image().topics.len(), 2);
        let too_many = vec![headwater_controller::NewTopic::new("c", 9_999, 1), topic("d")];
        let answers = controller.create_topics(too_many, false).await;
        assert!(answers.iter().all(|answer| matches!(answer, Err(TopicError::TooMany(_)))));
    });
}

#[test]
fn validating_changes_nothing() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        let before = controller.image();
        let answers = controller.create_topics(vec![topic("a"), topic("a"), topic("b")], true).await;
        assert!(answers[0].is_ok() && answers[1].is_err() && answers[2].is_ok());
        assert_eq!(controller.image(), before);
    });
}

#[test]
fn producer_ids_are_given_out_once() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        let epoch = register(&controller, 1).await;
        assert_eq!(controller.allocate_producer_ids(1, epoch).await.unwrap(), 0..1000);
        controller.shutdown().await;
        let controller = open(&env).await;
        assert_eq!(controller.allocate_producer_ids(1, epoch).await.unwrap(), 1000..2000);
        let newer = register(&controller, 2).await;
        assert!(newer > epoch);
        let stale = BrokerError::StaleEpoch { node_id: 1, current: newer, given: epoch };
        assert_eq!(controller.allocate_producer_ids(1, epoch).await, Err(stale.into()));
        let unknown = BrokerError::NotRegistered(2);
        assert_eq!(controller.allocate_producer_ids(2, epoch).await, Err(unknown.into()));
    });
}

#[test]
fn a_leader_can_request_an_isr_change() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        let broker_epoch = register(&controller, 1).await;
        let topic_id = controller.create_topics(vec![topic("a")], false).await.remove(0).unwrap().id;
        let request = AlterPartition {
            node_id: 1,
            broker_epoch,
            topic_id,
            partition: 0,
            leader_epoch: 0,
            partition_epoch: 0,
            isr: vec![IsrMember { node_id: 1, broker_epoch }],
        };
        let stale = AlterPartition { leader_epoch: -1, ..request.clone() };
        let answers = controller.alter_partitions(vec![request, stale]).await;
        assert_eq!(answers[0], Ok(()));
        assert!(matches!(answers[1], Err(PartitionError::FencedLeaderEpoch { given: -1, .. })));
    });
}

#[test]
fn fencing_takes_leadership_away_and_the_only_copy_is_not_removed() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        let epoch = register(&controller, 1).await;
        controller.create_topics(vec![topic("a")], false).await.remove(0).unwrap();
        controller.set_broker_state(1, epoch, BrokerState::Fenced).await.unwrap();
        let leader = || controller.image().topics.partition("a", 0).unwrap().leader;
        assert_eq!(leader(), headwater_controller::NO_LEADER);
        controller.set_broker_state(1, epoch, BrokerState::Active).await.unwrap();
        assert_eq!(leader(), 1);
        assert_eq!(controller.unregister_broker(1).await, Err(BrokerError::Last(1)));
        let second = BrokerRegistration { node_id: 2, raft_id: 2, ..registration(2) };
        let epoch = controller.register_broker(second).await.unwrap();
        controller.set_broker_state(2, epoch, BrokerState::Active).await.unwrap();
        assert!(matches!(controller.unregister_broker(1).await, Err(BrokerError::OnlyCopy { .. })));
        assert_eq!(leader(), 1);
    });
}
