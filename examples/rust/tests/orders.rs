//! Each test has its own broker.

use headwater::Broker;
use rskafka::client::ClientBuilder;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::record::Record;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

async fn orders(broker: &Broker) -> Result<PartitionClient> {
    let client = ClientBuilder::new(vec![broker.bootstrap_servers()]).build().await?;
    Ok(client.partition_client("orders", 0, UnknownTopicHandling::Error).await?)
}

fn order(text: &str) -> Record {
    let timestamp = "2026-07-01T10:15:00Z".parse().unwrap();
    Record { key: None, value: Some(text.into()), headers: Default::default(), timestamp }
}

#[tokio::test]
async fn an_order_arrives() -> Result {
    let broker = Broker::temporary().topic("orders", 1).start().await?;
    let orders = orders(&broker).await?;

    orders.produce(vec![order("tea")], Compression::NoCompression).await?;

    let (records, _) = orders.fetch_records(0, 1..1_000_000, 1_000).await?;
    assert_eq!(records[0].record, order("tea"));
    Ok(())
}

#[tokio::test]
async fn an_order_survives_a_restart() -> Result {
    let data = tempfile::tempdir()?;
    let settings = Broker::durable(data.path()).topic("orders", 1);

    let broker = settings.clone().start().await?;
    orders(&broker).await?.produce(vec![order("tea")], Compression::NoCompression).await?;
    broker.stop().await?;

    let broker = settings.start().await?;
    let (records, _) = orders(&broker).await?.fetch_records(0, 1..1_000_000, 1_000).await?;
    assert_eq!(records[0].record, order("tea"));
    Ok(())
}
