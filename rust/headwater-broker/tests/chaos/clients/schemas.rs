//! Schema registries that compete for ids and versions, like the HTTP ports of several nodes.

use std::time::Duration;

use headwater_client::admin::NewTopic;
use headwater_registry::{Candidate, Registry, Request, TOPIC};
use headwater_schema::Format;
use tokio::time::{sleep, timeout};

use super::{Client, Event};
use crate::milestones::Milestone;
use crate::{millis_below, one_in};

impl Client {
    pub(super) fn schemas_topic(&self) -> NewTopic {
        let configs =
            [("segment.ms", "3000"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
        NewTopic { partitions: Some(1), ..self.topic(TOPIC, &configs) }
    }

    /// Adds versions to one subject. Repeats each until it is acknowledged.
    pub(super) async fn register_schemas(self, writer: u32) {
        let mut registry = Registry::in_cluster(self.admin());
        let subject = "orders".parse().unwrap();
        for number in 0.. {
            let is_last = self.pause(2000).await;
            // Writers only race if they start at the same time.
            sleep(Duration::from_secs(1) - Duration::from_nanos(self.env.elapsed().subsec_nanos().into()))
                .await;
            let schema = format!(r#"{{"type":"int","writer":{writer},"number":{number}}}"#);
            let candidate = Candidate { format: Format::Avro, text: schema.clone(), ..Candidate::default() };
            let id = loop {
                // The registry may stop in the middle of a write.
                let lifetime = millis_below(&self.env, if one_in(&self.env, 5) { 100 } else { 100_000 });
                match timeout(lifetime, registry.register(&subject, &candidate)).await {
                    Ok(Ok(reply)) => break reply.value.id.into(),
                    Ok(Err(error)) => assert_eq!(error.status(), 500, "{error}"),
                    Err(_) => {}
                }
                self.reach(Milestone::RegistrationRepeated);
                self.pause(500).await;
                registry = Registry::in_cluster(self.admin());
            };
            self.record_event(Event::SchemaRegistered { id, schema });
            if is_last {
                return self.list_schemas().await;
            }
        }
    }

    /// Reads the topic from its start.
    async fn list_schemas(&self) {
        loop {
            if let Ok(all) = Registry::in_cluster(self.admin()).call(Request::at("GET", "/schemas")).await {
                let all = all.as_array().unwrap().iter();
                let all =
                    all.map(|one| (one["id"].as_i64().unwrap(), one["schema"].as_str().unwrap().into()));
                return self.record_event(Event::SchemasListed(all.collect()));
            }
            self.pause(500).await;
        }
    }
}
