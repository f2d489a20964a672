//! The life of a broker. `examples/rust` tests it with a client from crates.io.

use std::io::{Read, Write};
use std::net::TcpStream;

use headwater::Broker;

/// Asks for all topics with a blocking Metadata request of version 1.
fn has_topic(broker: &Broker, name: &str) -> bool {
    let mut socket = TcpStream::connect(broker.bootstrap_servers()).unwrap();
    socket.write_all(&[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 7, 0, 0, 255, 255, 255, 255]).unwrap();
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response).unwrap();
    String::from_utf8_lossy(&response).contains(name)
}

#[tokio::test]
async fn temporary_brokers_are_separate_and_leave_nothing() {
    let first = Broker::temporary().topic("orders", 2).topic("payments", 1).start().await.unwrap();
    let second = Broker::temporary().start().await.unwrap();
    assert!(has_topic(&first, "orders") && has_topic(&first, "payments") && !has_topic(&second, "orders"));
    let directories = [first.data_dir().to_owned(), second.data_dir().to_owned()];
    assert!(directories.iter().all(|directory| directory.exists()));
    drop(first);
    second.stop().await.unwrap();
    assert!(!directories.iter().any(|directory| directory.exists()));
}

#[tokio::test]
async fn a_durable_broker_holds_its_directory_until_it_is_dropped() {
    let data = tempfile::tempdir().unwrap();
    let first = Broker::durable(data.path()).topic("orders", 1).start().await.unwrap();
    let error = Broker::durable(data.path()).start().await.unwrap_err();
    assert!(error.to_string().contains("cannot open the data directory"), "{error}");
    drop(first);
    assert!(has_topic(&Broker::durable(data.path()).start().await.unwrap(), "orders"));
}

#[tokio::test]
async fn mistakes_in_settings_are_errors() {
    let error = Broker::temporary().config("num.partition", 3).start().await.unwrap_err();
    assert_eq!(error.to_string(), "unknown setting `num.partition`");
    for (topics, expected) in [
        ("a:0", "expected NAME"),
        ("a:1:1:1", "expected NAME"),
        ("a:1:1:compact", "expected NAME"),
        ("a b", "invalid topic `a b`"),
        ("a,a:2", "listed twice"),
        ("__consumer_offsets", "internal"),
        ("a:retention=1", "did you mean retention.ms"),
        ("a:retention.ms=soon", "invalid value `soon`"),
        ("a:cleanup.policy=compact,delete", "a comma starts the next topic"),
        ("a:cleanup.policy=[compact,b", "invalid value"),
    ] {
        let error = Broker::temporary().config("headwater.initial.topics", topics).start().await.unwrap_err();
        assert!(error.to_string().contains(expected), "{topics}: {error}");
    }
}
