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

use super::repeats::Attempts;
use super::{
    Admin, ConfigEntry, CreatedTopic, ItemResults, NewPartitions, NewTopic, TopicDescription, TopicListing,
    fail_if_controller_moved,
};
use crate::client::Destination;
use crate::error::ClientError;
use crate::metadata::{Scope, TopicMetadata, read_topic};
use crate::net::Lane;

/// The partition counts of topics, 0 for a missing one. Topics that the user may not describe are absent.
type Sizes = BTreeMap<String, usize>;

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
        let items = topics.iter().map(|topic| (topic.name.as_str(), creatable(topic))).collect();
        let attempts = Attempts::new();
        let mut outcomes = self.mutate("creating topics", items, &attempts, attempt).await?;
        for topic in topics.iter().filter(|_| !validate_only) {
            let was_missing = |before: &Sizes| before.get(&topic.name).map(|size| *size == 0);
            if let Some(outcome) = outcomes.get_mut(&topic.name)
                && attempts.explain(outcome, ErrorCode::TopicAlreadyExists, was_missing)
                && let Some(found) = self.find_as_requested(topic).await.transpose()
            {
                *outcome = found;
            }
        }
        Ok(outcomes)
    }

    /// Describes a topic that exists; `None` if it differs from `topic`, and so is that of another client.
    #[boxed]
    async fn find_as_requested(&self, topic: &NewTopic) -> Result<Option<CreatedTopic>, ClientError> {
        let operation = || format!("describing topic {}", topic.name);
        let attempt = || async {
            let found = self.topic_at_controller(&topic.name).await?;
            let configs = self.topic_settings(&topic.name).await?.0;
            Ok(CreatedTopic {
                topic_id: found.id,
                partitions: found.partitions.len() as i32,
                replication_factor: found.partitions.first().map_or(0, |first| first.replicas.len() as i16),
                configs,
            })
        };
        let found = self.client.retrying(self.limit(), &operation, attempt).await?;
        Ok(Some(found).filter(|found| is_as_requested(found, topic)))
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
        let attempts = Attempts::new();
        let mut outcomes = self.mutate("deleting topics", topics, &attempts, attempt).await?;
        for (name, outcome) in &mut outcomes {
            let existed = |before: &Sizes| before.get(name).map(|size| *size > 0);
            if attempts.explain(outcome, ErrorCode::UnknownTopicOrPartition, existed) {
                *outcome = Ok(());
            }
        }
        Ok(outcomes)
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
        let attempts = Attempts::new();
        let mut outcomes = self.mutate("creating partitions", topics, &attempts, attempt).await?;
        for (name, addition) in additions.iter().filter(|_| !validate_only) {
            let count = usize::try_from(addition.count).unwrap_or(0);
            let was_smaller = |before: &Sizes| before.get(name).map(|size| *size < count);
            if let Some(outcome) = outcomes.get_mut(name)
                && attempts.explain(outcome, ErrorCode::InvalidPartitions, was_smaller)
            {
                let operation = || format!("describing topic {name}");
                let found = self.client.retrying(self.limit(), &operation, || self.topic_at_controller(name));
                if found.await?.partitions.len() == count {
                    *outcome = Ok(());
                }
            }
        }
        Ok(outcomes)
    }

    /// Makes one attempt to describe topics at the node that gets the changes. Another one may not know the latest yet.
    #[boxed]
    async fn topics_at_controller(
        &self,
        names: &[&str],
    ) -> Result<ItemResults<String, Arc<TopicMetadata>>, ClientError> {
        let scope = Scope::Topics(names.iter().map(|name| Arc::from(*name)).collect());
        let timeout = self.client.config().request_timeout();
        let build = |version| scope.request(version, false);
        let (_, answer) =
            self.client.send_versioned(&Destination::Controller, i16::MAX, timeout, build).await?;
        let named = answer.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic)));
        Ok(named.map(|(name, topic)| (name.to_owned(), read_topic(name.into(), topic, None))).collect())
    }

    pub(super) async fn topic_at_controller(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        let unknown = || ClientError::rejected(ErrorCode::UnknownTopicOrPartition, format!("topic {name}"));
        self.topics_at_controller(&[name]).await?.remove(name).ok_or_else(unknown)?
    }

    async fn sizes(&self, names: &[&str]) -> Result<Sizes, ClientError> {
        let mut sizes = Sizes::new();
        for (name, found) in self.topics_at_controller(names).await? {
            let size = match found {
                Ok(topic) => topic.partitions.len(),
                Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) => 0,
                Err(_) => continue,
            };
            sizes.insert(name, size);
        }
        Ok(sizes)
    }

    /// Sends `topics`, which are names with their parts of a request, to the controller. `attempt` returns their results
    /// and the throttle time. Topics that exceed the quota (KIP-599) are sent again after that time, unless it ends
    /// after the timeout.
    async fn mutate<I: Clone + Sync, T: Send, A>(
        &self,
        operation: &str,
        mut topics: Vec<(&str, I)>,
        attempts: &Attempts<Sizes>,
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
        let names = Vec::from_iter(topics.iter().map(|(name, _)| *name));
        loop {
            let items: Vec<I> = topics.iter().map(|(_, item)| item.clone()).collect();
            let round = self.client.retrying(limit, &operation, || {
                let answer = attempt(items.clone());
                attempts.run(self.sizes(&names), async {
                    let (answered, throttle_time_ms) = answer.await?;
                    fail_if_controller_moved(answered.values())?;
                    Ok((answered, throttle_time_ms))
                })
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

fn is_as_requested(found: &CreatedTopic, topic: &NewTopic) -> bool {
    let assigned = Some(topic.assignment.len() as i32).filter(|count| *count > 0);
    let partitions = assigned.or(topic.partitions).filter(|count| *count > 0);
    let replication_factor = topic.replication_factor.filter(|count| *count > 0);
    let has_requested_value = |entry: &ConfigEntry| {
        topic.configs.get(&entry.name).is_none_or(|value| entry.value.as_ref() == Some(value))
    };
    partitions.is_none_or(|count| count == found.partitions)
        && replication_factor.is_none_or(|count| count == found.replication_factor)
        && found.configs.iter().all(has_requested_value)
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
