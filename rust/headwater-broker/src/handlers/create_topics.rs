//! CreateTopics: responds once this broker serves the partitions, so that clients can use the topic at once.

use std::collections::BTreeMap;

use headwater_controller::{
    Controller, MetadataImage, NewTopic, PartitionAssignment, TopicError, TopicSummary, check_topic_name,
};
use headwater_log::OpenError;
use headwater_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::budgets::TopicLedger;
use crate::config::{BrokerConfig, topic_keys};
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize_creation, is_allowed};
use crate::request::call::Call;
use crate::server::quotas::QuotaUsage;

/// From this version on a topic can be rejected because of a quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 6;

/// Handles a CreateTopics request.
pub(crate) async fn handle(
    mut call: Call,
    request: CreateTopicsRequest,
    config: &BrokerConfig,
    controller: &Controller,
    partitions: &LocalPartitions,
    quotas: &QuotaUsage,
    topic_ledger: &TopicLedger,
) -> HandlerResult {
    let wanted =
        request.topics.iter().map(|topic| (&*topic.name, new_topic(config, topic).partition_count()));
    let taken = TakenNames::find(controller, partitions, wanted.collect()).await;
    let mut occurrences = Occurrences::of(request.topics.iter().map(|topic| &topic.name));
    let mut results = Vec::with_capacity(request.topics.len());
    let mut accepted = Vec::new();
    let mut mutations = quotas.mutations(&call.context, call.version() >= QUOTA_ERROR_SINCE);
    for topic in &request.topics {
        match occurrences.next(&&topic.name) {
            Occurrence::Only if authorize_creation(&call.context, &topic.name) => {
                let new = new_topic(config, topic);
                if !mutations.admit(new.partition_count()) {
                    results.push(rejected(&topic.name, ErrorCode::ThrottlingQuotaExceeded, None));
                } else if controller.image().topics.by_name(&new.name).is_none()
                    && let Some(reason) = taken.conflict(&new.name)
                {
                    mutations.refund(new.partition_count());
                    results.push(rejected(&topic.name, ErrorCode::PolicyViolation, Some(reason)));
                } else if !request.validate_only
                    && controller.image().topics.by_name(&new.name).is_none()
                    && let Err(error) = topic_ledger.pay_topic(call.user(), &new)
                {
                    mutations.refund(new.partition_count());
                    results.push(rejected(&topic.name, ErrorCode::PolicyViolation, Some(error.to_string())));
                } else {
                    accepted.push(new);
                }
            }
            Occurrence::Only => {
                results.push(rejected(&topic.name, ErrorCode::TopicAuthorizationFailed, None))
            }
            Occurrence::First => {
                let message = "duplicate topic in the request".to_owned();
                results.push(rejected(&topic.name, ErrorCode::InvalidRequest, Some(message)));
            }
            Occurrence::Repeated => {}
        }
    }
    let names: Vec<String> = accepted.iter().map(|topic| topic.name.clone()).collect();
    let requested = accepted.clone();
    let created = controller.create_topics(accepted, request.validate_only).await;
    if !request.validate_only {
        partitions.caught_up_or_demoted().await;
    }
    let image = controller.image();
    for ((name, requested), outcome) in names.iter().zip(&requested).zip(created) {
        if outcome.is_err() || request.validate_only {
            mutations.refund(requested.partition_count());
        }
        results.push(match outcome {
            Ok(topic) if !is_allowed(&call.context, Operation::DescribeConfigs, Resource::Topic(name)) => {
                CreatableTopicResult {
                    topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    num_partitions: -1,
                    replication_factor: -1,
                    configs: Some(Vec::new()),
                    ..created_result(config, &image, &topic, requested, request.validate_only)
                }
            }
            Ok(topic) => created_result(config, &image, &topic, requested, request.validate_only),
            Err(error) => failed(name, &error),
        });
    }
    call.throttle(mutations.finish());
    call.reply(&CreateTopicsResponse { throttle_time_ms: call.throttle_ms(), topics: results })
}

/// The partitions that a single node cannot create, because files or folders of the user have their names.
///
/// In a cluster, the partitions may get other nodes. A node that cannot create its replica reports that as a problem.
#[derive(Default)]
pub(super) struct TakenNames(Vec<(TopicPartition, OpenError)>);

impl TakenNames {
    /// Checks the partitions of `topics`, which has their names and numbers of partitions.
    pub(super) async fn find(
        controller: &Controller,
        partitions: &LocalPartitions,
        topics: Vec<(&str, usize)>,
    ) -> Self {
        if controller.image().brokers.len() > 1 {
            return Self::default();
        }
        // An invalid name can be a path that leads out of the data directory.
        let valid = topics.into_iter().filter(|(name, _)| check_topic_name(name).is_ok());
        let valid = valid.map(|(name, count)| (name.to_owned(), count)).collect();
        let mut taken = partitions.log_dir.taken_names(valid).await;
        // Another request may have created the partition meanwhile, and its unfinished folder looks like one of the
        // user. A partition is in the metadata before it gets a folder, so the metadata must be read after the folders.
        let image = controller.image();
        let exists = |name: &TopicPartition| {
            image.topics.by_name(&name.topic).and_then(|topic| topic.partition(name.partition)).is_some()
        };
        taken.retain(|(name, _)| !exists(name));
        Self(taken)
    }

    /// Returns why `topic` cannot get its new partitions.
    pub(super) fn conflict(&self, topic: &str) -> Option<String> {
        self.0.iter().find(|(taken, _)| &*taken.topic == topic).map(|(_, error)| error.to_string())
    }
}

/// Converts a requested topic, filling in the broker's defaults.
fn new_topic(config: &BrokerConfig, topic: &CreatableTopic) -> NewTopic {
    let by_hand = !topic.assignments.is_empty();
    let partitions = match topic.num_partitions {
        -1 if !by_hand => config.int("num.partitions"),
        count => count,
    };
    let replication_factor = match topic.replication_factor {
        -1 if !by_hand => i16::try_from(config.int("default.replication.factor")).unwrap_or(i16::MAX),
        count => count,
    };
    NewTopic {
        name: topic.name.to_string(),
        partitions,
        replication_factor,
        assignment: topic
            .assignments
            .iter()
            .map(|one| PartitionAssignment {
                partition: one.partition_index,
                replicas: one.broker_ids.clone(),
            })
            .collect(),
        configs: configs_last_wins(topic),
    }
}

/// Returns the configs of the request. If a key occurs twice, the last value wins.
fn configs_last_wins(topic: &CreatableTopic) -> Vec<(String, Option<String>)> {
    let value = |config: &CreatableTopicConfig| config.value.as_ref().map(ToString::to_string);
    let configs: BTreeMap<String, Option<String>> =
        topic.configs.iter().map(|config| (config.name.to_string(), value(config))).collect();
    configs.into_iter().collect()
}

fn rejected(name: &str, code: ErrorCode, message: Option<String>) -> CreatableTopicResult {
    CreatableTopicResult {
        name: Str::from(name),
        error_code: code.code(),
        error_message: Some(Str::from(message.unwrap_or_else(|| code.message().to_owned()))),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

fn failed(name: &str, error: &TopicError) -> CreatableTopicResult {
    rejected(name, ErrorCode::from_wire(error.kafka_code()), Some(error.to_string()))
}

fn created_result(
    config: &BrokerConfig,
    image: &MetadataImage,
    topic: &TopicSummary,
    requested: &NewTopic,
    validate_only: bool,
) -> CreatableTopicResult {
    CreatableTopicResult {
        name: Str::from(&*topic.name),
        error_message: None,
        topic_id: if validate_only { headwater_record::Uuid::ZERO } else { topic.id },
        num_partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(topic.replication_factor).unwrap_or(i16::MAX),
        configs: Some(configs(config, image, requested, topic.min_insync_replicas)),
        ..CreatableTopicResult::default()
    }
}

/// Returns all configs of the new topic, including the defaults.
fn configs(
    config: &BrokerConfig,
    image: &MetadataImage,
    requested: &NewTopic,
    min_insync_replicas: i32,
) -> Vec<CreatableTopicConfigs> {
    let set: BTreeMap<String, String> =
        requested.configs.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect();
    let layers = config.layers_in(image);
    topic_keys()
        .iter()
        .map(|key| {
            let resolved = layers.value_in_topic(key, &requested.name, Some(&set), min_insync_replicas);
            CreatableTopicConfigs {
                name: Str::from(key.name),
                value: resolved.value.map(Str::from),
                read_only: false,
                config_source: resolved.source as i8,
                is_sensitive: key.is_sensitive(),
            }
        })
        .collect()
}
