//! Headwater's clients for a simulated cluster. Calls panic if they fail.

use headwater_client::admin::{ConfigChange, ConfigResource, NewTopic};
use headwater_client::{Admin, AdminConfig, ClientError, Consumer, ConsumerConfig};
use headwater_env::Env;

use super::*;

pub(super) struct Clients {
    pub(super) env: Env,
    pub(super) bootstrap: Bootstrap,
}

impl Clients {
    pub(super) fn of(env: &SimEnv, cluster: &Cluster) -> Clients {
        Clients { env: env.clone().into(), bootstrap: Bootstrap::parse(&cluster.addresses).unwrap() }
    }

    pub(super) fn admin(&self) -> Admin {
        Admin::new(self.env.clone(), self.bootstrap.clone(), AdminConfig::default()).unwrap()
    }

    pub(super) fn producer(&self, settings: &[(&str, &str)]) -> Producer {
        let config = ProducerConfig::from_pairs(settings.to_vec()).unwrap();
        Producer::new(self.env.clone(), self.bootstrap.clone(), config).unwrap()
    }

    /// Returns a producer with an open transaction.
    pub(super) async fn begin_transaction(&self, id: &str, timeout_ms: &str) -> Producer {
        let producer = self.producer(&[("transactional.id", id), ("transaction.timeout.ms", timeout_ms)]);
        producer.init_transactions(None).await.unwrap();
        producer.begin_transaction().unwrap();
        producer
    }

    pub(super) fn consumer(&self, group: &str, protocol: &str) -> Consumer {
        self.consumer_with(group, protocol, &[])
    }

    pub(super) fn consumer_with(&self, group: &str, protocol: &str, more: &[(&str, &str)]) -> Consumer {
        let settings = [("group.id", group), ("group.protocol", protocol), ("auto.offset.reset", "earliest")];
        let config = ConsumerConfig::from_pairs([&settings[..], more].concat()).unwrap();
        Consumer::new(self.env.clone(), self.bootstrap.clone(), config).unwrap()
    }

    pub(super) async fn create_topic(&self, name: &str, cleanup_policy: &str) {
        let configs = [("cleanup.policy".to_owned(), cleanup_policy.to_owned())].into();
        let topic = NewTopic { name: name.to_owned(), configs, ..NewTopic::default() };
        all_ok(self.admin().create_topics(&[topic], false).await);
    }

    pub(super) async fn set(&self, resource: ConfigResource, name: &str, value: &str) {
        let changes = BTreeMap::from([(resource, vec![ConfigChange::Set(name.into(), value.into())])]);
        all_ok(self.admin().alter_configs(&changes, false).await);
    }
}

#[track_caller]
pub(super) fn all_ok<K, T>(
    outcome: Result<impl IntoIterator<Item = (K, Result<T, ClientError>)>, ClientError>,
) {
    for (_, item) in outcome.unwrap() {
        item.unwrap();
    }
}

/// Writes a record and waits for it. Returns the text of the error, if any.
pub(super) async fn write(
    producer: &Producer,
    topic: &str,
    key: &str,
    value: Option<&[u8]>,
) -> Result<(), String> {
    let record = ProduceRecord { key: Some(key.as_bytes()), value, ..ProduceRecord::default() };
    let sent = producer.send(&producer.topic(topic).unwrap(), &record).await.unwrap();
    sent.wait().await.map(drop).map_err(|error| error.to_string())
}
