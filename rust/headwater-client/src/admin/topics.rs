//! Creating, deleting, growing, listing and describing topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_macros::boxed;
use headwater_protocol::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use headwater_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreatableTopicResult,
    CreateTopicsRequest,
};
use headwater_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use headwater_protocol::{ErrorCode, Str};

use super::{
    Admin, ConfigEntry, CreatedTopic, ItemResults, NewPartitions, NewTopic, TopicDescription, TopicListing,
    fail_if_controller_moved,
};
use crate::client::Destination;
use crate::error::ClientError;
use crate::metadata::{Scope, TopicMetadata, read_topic};
use crate::net::Lane;

impl Admin {
    /// Creates topics, or only validates the request.
    #[boxed]
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<ItemResults<String, CreatedTopic>, ClientError> {
        let attempt = |topics| async move {
            let request =
                CreateTopicsRequest { topics, timeout_ms: self.request_timeout_ms(), validate_only };
            let answer = self.client.send(&Destination::Controller, request).await?;
            let outcomes = answer.topics.iter().map(|topic| (topic.name.to_string(), created(topic)));
            Ok((outcomes.collect(), answer.throttle_time_ms))
        };
        let topics = topics.iter().map(|topic| (topic.name.as_str(), creatable(topic))).collect();
        self.mutate("creating topics", topics, attempt).await
    }

    /// Deletes topics.
    #[boxed]
    pub async fn delete_topics(&self, topics: &[&str]) -> Result<ItemResults<String, ()>, ClientError> {
        let attempt = |names: Vec<Str>| async move {
            let build = |version: i16| {
                let mut request =
                    DeleteTopicsRequest { timeout_ms: self.request_timeout_ms(), ..Default::default() };
                if version >= 6 {
                    let state = |name| DeleteTopicState { name: Some(name), ..Default::default() };
                    request.topics = names.into_iter().map(state).collect();
                } else {
                    request.topic_names = names;
                }
                request
            };
            let timeout = self.client.config().request_timeout();
            let reply =
                self.client.call(&Destination::Controller, Lane::General, i16::MAX, timeout, build).await?;
            let outcomes = reply.body.responses.iter().map(|topic| {
                let name = topic.name.as_deref().unwrap_or_default().to_owned();
                let message = topic.error_message.as_deref();
                let outcome = ClientError::check_with(topic.error_code, message, || format!("topic {name}"));
                (name, outcome)
            });
            Ok((outcomes.collect(), reply.body.throttle_time_ms))
        };
        let topics = topics.iter().map(|name| (*name, Str::from(*name))).collect();
        self.mutate("deleting topics", topics, attempt).await
    }

    /// Increases the partition count of topics, or only validates the request.
    #[boxed]
    pub async fn create_partitions(
        &self,
        additions: &BTreeMap<String, NewPartitions>,
        validate_only: bool,
    ) -> Result<ItemResults<String, ()>, ClientError> {
        let attempt = |topics| async move {
            let request =
                CreatePartitionsRequest { topics, timeout_ms: self.request_timeout_ms(), validate_only };
            let answer = self.client.send(&Destination::Controller, request).await?;
            let outcomes = answer.results.iter().map(|topic| {
                let message = topic.error_message.as_deref();
                let outcome =
                    ClientError::check_with(topic.error_code, message, || format!("topic {}", topic.name));
                (topic.name.to_string(), outcome)
            });
            Ok((outcomes.collect(), answer.throttle_time_ms))
        };
        let topics = additions.iter().map(|addition| (addition.0.as_str(), growing(addition))).collect();
        self.mutate("creating partitions", topics, attempt).await
    }

    /// Sends `topics`, which are names with their parts of a request, to the controller. `attempt` returns their results
    /// and the throttle time. Topics that exceed the quota (KIP-599) are sent again after that time, unless it ends
    /// after the timeout.
    async fn mutate<I: Clone + Sync, T: Send, A>(
        &self,
        operation: &str,
        mut topics: Vec<(&str, I)>,
        attempt: impl Fn(Vec<I>) -> A + Sync,
    ) -> Result<ItemResults<String, T>, ClientError>
    where
        A: Future<Output = Result<(ItemResults<String, T>, i32), ClientError>> + Send,
    {
        let env = self.client.env();
        let operation = || operation.to_owned();
        let deadline = env.now() + self.limit();
        let mut outcomes = ItemResults::new();
        let mut limit = self.limit();
        loop {
            let items: Vec<I> = topics.iter().map(|(_, item)| item.clone()).collect();
            let round = self.client.retrying(limit, &operation, || {
                let answer = attempt(items.clone());
                async {
                    let (answered, throttle_time_ms) = answer.await?;
                    fail_if_controller_moved(answered.values())?;
                    Ok((answered, throttle_time_ms))
                }
            });
            let (answered, throttle_time_ms) = match round.await {
                Ok(answer) => answer,
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => {
                    outcomes.extend(topics.iter().map(|(name, _)| ((*name).to_owned(), Err(error.clone()))));
                    return Ok(outcomes);
                }
            };
            outcomes.extend(answered);
            let is_throttled = |error: &ClientError| error.is(ErrorCode::ThrottlingQuotaExceeded);
            topics.retain(|(name, _)| {
                outcomes.get(*name).is_some_and(|one| one.as_ref().is_err_and(is_throttled))
            });
            let throttle_time = Duration::from_millis(throttle_time_ms.try_into().unwrap_or(0));
            let pause = throttle_time.max(self.client.backoff().next(env));
            limit = deadline.saturating_duration_since(env.now() + pause);
            if topics.is_empty() || limit.is_zero() {
                return Ok(outcomes);
            }
            self.client.closed().run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    /// Returns all topics, sorted by name.
    #[boxed]
    pub async fn list_topics(&self, with_internal: bool) -> Result<Vec<TopicListing>, ClientError> {
        let operation = || "listing topics".to_owned();
        let answer = self
            .client
            .retrying(self.limit(), &operation, || self.client.request_metadata(&Scope::All, false))
            .await?;
        let mut topics: Vec<TopicListing> = answer
            .topics
            .iter()
            .filter(|topic| with_internal || !topic.is_internal)
            .filter_map(|topic| {
                let name = topic.name.as_deref()?.to_owned();
                Some(TopicListing { name, topic_id: topic.topic_id, internal: topic.is_internal })
            })
            .collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// Returns the partitions, leaders and replicas of topics.
    #[boxed]
    pub async fn describe_topics(
        &self,
        topics: &[&str],
    ) -> Result<ItemResults<String, TopicDescription>, ClientError> {
        self.look_up_topics(topics, false).await
    }

    /// Like [`describe_topics`](Self::describe_topics). With `allow_auto_creation`, a cluster with
    /// `auto.create.topics.enable` starts to create the missing ones, as it does for a producer.
    #[boxed]
    pub async fn look_up_topics(
        &self,
        topics: &[&str],
        allow_auto_creation: bool,
    ) -> Result<ItemResults<String, TopicDescription>, ClientError> {
        let scope = Scope::Topics(topics.iter().map(|topic| Arc::from(*topic)).collect());
        let operation = || "describing topics".to_owned();
        let answer = self
            .client
            .retrying(self.limit(), &operation, || self.client.request_metadata(&scope, allow_auto_creation))
            .await?;
        let describe = |topic: Arc<TopicMetadata>| TopicDescription {
            name: topic.name.to_string(),
            topic_id: topic.id,
            internal: topic.internal,
            partitions: topic.partitions.clone(),
        };
        let named = answer.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic)));
        Ok(named
            .map(|(name, topic)| (name.to_owned(), read_topic(name.into(), topic, None).map(describe)))
            .collect())
    }
}

fn creatable(topic: &NewTopic) -> CreatableTopic {
    CreatableTopic {
        name: Str::from(&topic.name),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        assignments: topic
            .assignment
            .iter()
            .map(|(partition_index, broker_ids)| CreatableReplicaAssignment {
                partition_index: *partition_index,
                broker_ids: broker_ids.clone(),
            })
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) })
            .collect(),
    }
}

fn growing((name, additions): (&String, &NewPartitions)) -> CreatePartitionsTopic {
    let replicas = |broker_ids: &Vec<i32>| CreatePartitionsAssignment { broker_ids: broker_ids.clone() };
    CreatePartitionsTopic {
        name: name.into(),
        count: additions.count,
        assignments: additions.assignment.as_ref().map(|all| all.iter().map(replicas).collect()),
    }
}

fn created(topic: &CreatableTopicResult) -> Result<CreatedTopic, ClientError> {
    let message = topic.error_message.as_deref();
    ClientError::check_with(topic.error_code, message, || format!("topic {}", topic.name))?;
    let config = |config: &headwater_protocol::messages::create_topics::CreatableTopicConfigs| ConfigEntry {
        name: config.name.to_string(),
        value: config.value.as_deref().map(str::to_owned),
        source: config.config_source,
        read_only: config.read_only,
        sensitive: config.is_sensitive,
        config_type: 0,
        documentation: None,
        synonyms: Vec::new(),
    };
    Ok(CreatedTopic {
        topic_id: topic.topic_id,
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        configs: topic.configs.iter().flatten().map(config).collect(),
    })
}
