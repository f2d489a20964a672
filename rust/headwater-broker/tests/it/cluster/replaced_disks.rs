//! A machine that is started with its usual command, but has lost its data.

use headwater_broker::StartError;
use headwater_env::TaskHandle;

use super::*;

/// Cuts the power of a machine, moves its data directory away, and starts it again.
async fn start_without_data(
    cluster: &mut Cluster,
    index: usize,
) -> TaskHandle<Result<BrokerHandle, StartError>> {
    cluster.cut_power(index).await;
    let env = &cluster.machines[index].env;
    env.disk().rename(Path::new("/data"), Path::new("/old")).unwrap();
    env.spawn("starts a broker", Broker::start(env.clone().into(), cluster.config(index), None))
}

#[test]
fn the_machine_returns_as_the_same_node_and_copies_its_replicas() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        let node_id = cluster.broker(2).node_id();
        let broker = start_without_data(&mut cluster, 2).await.await.unwrap().unwrap();
        assert_eq!(broker.node_id(), node_id);
        cluster.machines[2].broker = Some(broker);
        wait_for_full_isrs(&cluster).await;
        assert_eq!(cluster.stop_and_compare().await[&0].len(), 1);
    });
}

#[test]
fn a_node_with_the_only_copy_of_a_partition_is_not_replaced() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        assert_eq!(cluster.reassign(0, Some(cluster.node_ids([2]))).await, ErrorCode::None);
        let producer = cluster.producer(&env.new_machine());
        produce_soon(&producer, 0).await;
        let error = start_without_data(&mut cluster, 2).await.await.unwrap().err().expect("it is rejected");
        assert!(error.to_string().contains("the only complete copy of `t-0`"), "{error}");

        cluster.kill(2).await;
        let disk = cluster.machines[2].env.disk();
        disk.with_patience(headwater_env::LONG_PATIENCE).remove_dir_all(Path::new("/data")).unwrap();
        disk.rename(Path::new("/old"), Path::new("/data")).unwrap();
        cluster.start(&[2]).await;
        assert_eq!(produce_soon(&producer, 0).await, 1);
    });
}

#[test]
fn the_first_node_does_not_create_a_second_cluster_while_the_others_have_no_quorum() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        env.network().cut_both(cluster.machines[1].env.ip(), cluster.machines[2].env.ip());
        let starting = start_without_data(&mut cluster, 0).await;
        sleep(Duration::from_secs(60)).await;
        env.network().heal_all();
        assert_eq!(starting.await.unwrap().unwrap().cluster_id(), cluster.broker(1).cluster_id());
    });
}

#[test]
fn partitions_without_metadata_neither_create_nor_join_a_cluster() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        cluster.kill(0).await;
        let joining = cluster.config(0);
        cluster.addresses.clear();
        let machine = &cluster.machines[0].env;
        machine
            .disk()
            .with_patience(headwater_env::LONG_PATIENCE)
            .remove_dir_all(Path::new("/data/__cluster_metadata"))
            .unwrap();
        for config in [joining, cluster.config(0)] {
            let started = Broker::start(machine.clone().into(), config, None).await;
            assert!(matches!(started, Err(StartError::NoMetadata { .. })), "{:?}", started.err());
        }
        assert!(machine.disk().exists(Path::new("/data/t-0")).unwrap());
    });
}

/// The leader of the quorum sends the messages for the old and the new disk over the same connections.
#[test]
fn messages_for_the_old_disk_do_not_close_connections() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        // With a slow disk, both stay in the quorum for a few seconds.
        cluster.machines[2].env.set_blocking_delay_max(1000);
        let broker = start_without_data(&mut cluster, 2).await.await.unwrap().unwrap();
        let metrics = broker.metrics().encode();
        assert!(metrics.contains("connections_failed_total 0\n"), "{metrics}");
    });
}

#[test]
fn a_configured_node_id_does_not_confirm_the_loss_of_the_only_copy() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        assert_eq!(cluster.reassign(0, Some(cluster.node_ids([2]))).await, ErrorCode::None);
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        let node_id = cluster.broker(2).node_id();
        cluster.machines[2].node_id = Some(node_id);
        let error = start_without_data(&mut cluster, 2).await.await.unwrap().err().expect("it is rejected");
        assert!(error.to_string().contains("headwater.accept.data.loss=true"), "{error}");

        cluster.kill(2).await;
        cluster.settings = &[("headwater.accept.data.loss", "true")];
        cluster.start(&[2]).await;
        assert_eq!(cluster.broker(2).node_id(), node_id);
    });
}
