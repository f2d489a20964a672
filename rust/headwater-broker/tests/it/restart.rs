//! What a restart keeps, and how it treats missing and unknown folders.

use headwater_protocol::ErrorCode;

use crate::client::Client;
use crate::support::*;

#[tokio::test]
async fn topics_records_and_producers_survive_a_restart() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 3, &[("retention.ms", "-1")]).await;
    let init = init_producer();
    let id = client.call(&init, 4).await.producer_id;
    produce_ok(&mut client, "t", 2, sequenced(id, 0, &["a", "b"])).await;
    produce_ok(&mut client, "t", 2, sequenced(id, 2, &["c"])).await;
    let cluster = server.broker.cluster_id();
    let epoch = client.call(&all_topics(), 12).await.topics[0].partitions[2].leader_epoch;

    let server = server.restart().await;
    let mut client = server.tcp().await;
    assert_eq!(server.broker.cluster_id(), cluster);
    let metadata = client.call(&all_topics(), 12).await;
    assert_eq!(metadata.topics[0].partitions.len(), 3);
    assert!(metadata.topics[0].partitions[2].leader_epoch > epoch, "each start begins a new leader epoch");
    let records = read_all(&mut client, "t", 2).await;
    assert_eq!(records.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
    assert_eq!(
        produce_ok(&mut client, "t", 2, sequenced(id, 2, &["c"])).await,
        2,
        "a retried batch is stored once"
    );
    assert_eq!(produce_ok(&mut client, "t", 2, sequenced(id, 3, &["d"])).await, 3);
    let next = client.call(&init, 4).await.producer_id;
    assert!(next > id, "no producer id is assigned twice");
}

#[tokio::test]
async fn a_partition_with_a_missing_folder_is_offline() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 2, &[]).await;
    produce_ok(&mut client, "t", 0, batch(&["lost"])).await;
    produce_ok(&mut client, "t", 1, batch(&["kept"])).await;
    server.broker.stop().await.unwrap();
    let folder = server.directory.path().join("t-0");
    headwater_env::Disk::REAL.remove_dir_all(&folder).unwrap();
    let broker = start_in(&server.directory, &[]).await;
    let mut client = Client::memory(&broker).await;
    let rejected = produce(&mut client, "t", 0, batch(&["x"])).await;
    assert_eq!(ErrorCode::from_wire(rejected.error_code), ErrorCode::KafkaStorageError);
    let metadata = client.call(&all_topics(), 12).await;
    let lost = &metadata.topics[0].partitions[0];
    assert_eq!((lost.leader_id, &lost.offline_replicas[..]), (-1, &[1][..]));
    assert_eq!(read_all(&mut client, "t", 1).await, [(0, "kept".to_owned())]);
    broker.stop().await.unwrap();
    let again = start_in(&server.directory, &[]).await;
    let rejected = produce(&mut Client::memory(&again).await, "t", 0, batch(&["x"])).await;
    assert_eq!(ErrorCode::from_wire(rejected.error_code), ErrorCode::KafkaStorageError, "it stays offline");
    again.stop().await.unwrap();
}

#[tokio::test]
async fn a_folder_of_the_user_stays_and_prevents_a_partition_with_its_name() {
    let server = Server::start().await;
    server.broker.stop().await.unwrap();
    let disk = headwater_env::Disk::REAL;
    let folder = server.directory.path().join("week-1");
    disk.create_dir_all(&folder.join("exercises")).unwrap();
    let broker = start_in(&server.directory, &[]).await;
    let mut client = Client::memory(&broker).await;
    let refused = client.call(&topic_request("week", 2, &[]), 7).await.topics.remove(0);
    assert!(
        refused.error_message.unwrap().contains("week-1 already exists, and this broker has not created it")
    );
    create_topic(&mut client, "week", 1, &[]).await;
    broker.stop().await.unwrap();
    assert_eq!(disk.read_dir(&folder).unwrap().len(), 1);
}
