//! A broker whose disk is full, fails or hangs.

use super::*;

/// Makes blocking work take so long that it practically never ends.
const HUNG_MS: u64 = 1 << 36;

#[test]
fn a_replica_that_cannot_be_opened_does_not_lead() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            produce_soon(&cluster.producer(&env.new_machine()), 0).await;
            for index in 0..3 {
                cluster.cut_power(index).await;
            }
            let fault = Fault::new(Operation::Open, ErrorKind::Other).on("/t-").lasting();
            cluster.machines[0].env.disk().fail(fault);
            cluster.start(&[0, 1, 2]).await;
            let producer = cluster.producer(&env.new_machine());
            for partition in 0..PARTITIONS {
                produce_soon(&producer, partition).await;
            }
        });
    }
}

#[test]
fn others_lead_while_a_log_cannot_be_created() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        // The disk is full after the folder was created.
        let full = Fault::new(Operation::Create, ErrorKind::StorageFull).on("/t-").lasting();
        cluster.machines[0].env.disk().fail(full);
        // Each broker is the preferred leader of one partition.
        cluster.create_topic_with(3).await;
        let producer = cluster.producer(&env.new_machine());
        for partition in 0..3 {
            produce_soon(&producer, partition).await;
        }
        cluster.machines[0].env.disk().clear_faults();
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn a_follower_that_cannot_flush_leaves_the_isr_and_returns() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let leader = cluster.wait_for_leader(0).await;
        let follower = &cluster.machines[(leader + 1) % 3].env;
        // Records fit into the log, but not into the journal. Without that, the first one also needs this file.
        follower.disk().fail(Fault::new(Operation::Write, ErrorKind::StorageFull).on(".journal").lasting());
        let full =
            Fault::new(Operation::Create, ErrorKind::StorageFull).on("leader-epoch-checkpoint").lasting();
        follower.disk().fail(full);
        let producer = cluster.producer(&env.new_machine());
        produce_soon(&producer, 0).await;
        follower.disk().clear_faults();
        produce_soon(&producer, 0).await;
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn a_leader_whose_disk_is_full_hands_over() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let producer = cluster.producer(&env.new_machine());
        produce_soon(&producer, 0).await;
        let leader = cluster.wait_for_leader(0).await;
        let full = Fault::new(Operation::Write, ErrorKind::StorageFull).on("/t-").lasting();
        cluster.machines[leader].env.disk().fail(full);
        produce_soon(&producer, 0).await;
        assert_ne!(cluster.wait_for_leader(0).await, leader);
        cluster.machines[leader].env.disk().clear_faults();
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    // Each broker leads one partition, and one of them leads the metadata quorum as well.
    for partition in 0..3 {
        sim::run(1, |env| async move {
            let cluster = Cluster::with(&env, 3, &[("replica.lag.time.max.ms", "10000")]).await;
            cluster.create_topic_with(3).await;
            let producer = cluster.producer(&env.new_machine());
            produce_soon(&producer, partition).await;
            let leader = cluster.wait_for_leader(partition).await;
            cluster.machines[leader].env.set_blocking_delay_max(HUNG_MS);
            let topic = producer.topic(TOPIC).unwrap();
            let record =
                ProduceRecord { value: Some(b"b"), partition: Some(partition), ..Default::default() };
            let sent = producer.send(&topic, &record).await.unwrap();
            let delivered = timeout(Duration::from_secs(120), sent.wait()).await;
            assert_eq!(
                delivered.unwrap_or_else(|_| panic!("no new leader of {partition}")).unwrap().offset,
                1
            );
        });
    }
}

/// Work outside the blocking pool takes no simulated time, so a hung disk would not delay it.
#[test]
fn a_follower_writes_its_log_start_on_the_blocking_pool() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        let leader = cluster.wait_for_leader(0).await;
        sleep(Duration::from_secs(2)).await;
        let follower = &cluster.machines[(leader + 1) % 3].env;
        follower.set_blocking_delay_max(HUNG_MS);
        let before = follower.disk().counters().calls(Operation::Sync);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
        let topics = vec![DeleteRecordsTopic { name: Str::from(TOPIC), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 3_000 };
        let response = Client::memory(cluster.broker(leader)).await.call(&request, 2).await;
        assert_eq!(follower.disk().counters().calls(Operation::Sync), before);
        let code = ErrorCode::from_wire(response.topics[0].partitions[0].error_code);
        assert_eq!(code, ErrorCode::RequestTimedOut, "the follower reports only a durable log start");
    });
}

#[test]
fn a_follower_restarts_in_the_middle_of_a_batch_on_the_blocking_pool() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let leader = cluster.wait_for_leader(0).await;
        let follower = (leader + 1) % 3;
        cluster.kill(follower).await;
        let mut client = Client::memory(cluster.broker(leader)).await;
        let mut request = produce_request(TOPIC, 0, batch(&["a", "b", "c"]), -1);
        request.timeout_ms = 60_000;
        assert_eq!(client.call(&request, PRODUCE).await.responses[0].partition_responses[0].error_code, 0);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
        let topics = vec![DeleteRecordsTopic { name: Str::from(TOPIC), partitions }];
        let response = client.call(&DeleteRecordsRequest { topics, timeout_ms: 60_000 }, 2).await;
        assert_eq!(response.topics[0].partitions[0].low_watermark, 2);
        cluster.start(&[follower]).await;
        wait_for_full_isrs(&cluster).await;
        assert_eq!(cluster.machines[follower].env.disk().counters().synced_by_task, None);
    });
}
