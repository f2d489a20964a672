//! DescribeTopicPartitions (KIP-966): the partitions of topics in detail, split into pages.

use std::sync::Arc;

use headwater_controller::{MetadataImage, PartitionImage, TopicImage, check_topic_name};
use headwater_protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use headwater_protocol::{ErrorCode, Str};

use super::metadata::offline_replicas;
use super::{HandlerResult, is_internal};
use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize, authorized_operations, is_allowed};
use crate::request::call::Call;
use crate::request::context::RequestContext;
use crate::request::reply::HandlerError;

/// Handles a DescribeTopicPartitions request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeTopicPartitionsRequest,
    config: &BrokerConfig,
    cluster: &Cluster,
    partitions: &LocalPartitions,
) -> HandlerResult {
    let image = cluster.controller.image();
    if request.cursor.as_ref().is_some_and(|cursor| cursor.partition_index < 0) {
        return Err(HandlerError::Disconnect("negative partition in the cursor"));
    }
    let limit = request.response_partition_limit.min(config.int("max.request.partition.size.limit"));
    let mut left = usize::try_from(limit).unwrap_or(0).max(1);
    let mut response = DescribeTopicPartitionsResponse {
        throttle_time_ms: call.throttle_ms(),
        ..DescribeTopicPartitionsResponse::default()
    };
    for name in names(&call.context, &image, &request) {
        let first = match &request.cursor {
            Some(cursor) if *cursor.topic_name == *name => cursor.partition_index,
            _ => 0,
        };
        if left == 0 {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index: first });
            break;
        }
        let (topic, next) = describe(&call, cluster, partitions, &image, &name, first, &mut left);
        response.topics.push(topic);
        if let Some(partition_index) = next {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index });
            break;
        }
    }
    call.reply(&response)
}

/// Returns the names of the requested topics (or of all topics), sorted and starting at the cursor.
fn names(
    context: &RequestContext,
    image: &MetadataImage,
    request: &DescribeTopicPartitionsRequest,
) -> Vec<Str> {
    let mut names: Vec<Str> = if request.topics.is_empty() {
        let visible =
            |topic: &&Arc<TopicImage>| is_allowed(context, Operation::Describe, Resource::Topic(&topic.name));
        image.topics.iter().filter(visible).map(|topic| Str::from(&*topic.name)).collect()
    } else {
        request.topics.iter().map(|topic| topic.name.clone()).collect()
    };
    names.sort();
    names.dedup();
    if let Some(cursor) = &request.cursor {
        names.retain(|name| *name >= cursor.topic_name);
    }
    names
}

/// Describes a topic from partition `first` on. Also returns the next partition if the page is full.
fn describe(
    call: &Call,
    cluster: &Cluster,
    partitions: &LocalPartitions,
    image: &MetadataImage,
    name: &Str,
    first: i32,
    left: &mut usize,
) -> (DescribeTopicPartitionsResponseTopic, Option<i32>) {
    let mut described = DescribeTopicPartitionsResponseTopic {
        name: Some(name.clone()),
        ..DescribeTopicPartitionsResponseTopic::default()
    };
    if !authorize(&call.context, Operation::Describe, Resource::Topic(name)) {
        described.error_code = ErrorCode::TopicAuthorizationFailed.code();
        return (described, None);
    }
    described.topic_authorized_operations = authorized_operations(&call.context, Resource::Topic(name));
    let Some(topic) = image.topics.by_name(name) else {
        let code = match check_topic_name(name) {
            Ok(()) => ErrorCode::UnknownTopicOrPartition,
            Err(_) => ErrorCode::InvalidTopicException,
        };
        described.error_code = code.code();
        return (described, None);
    };
    described.topic_id = topic.id;
    described.is_internal = is_internal(name);
    let mut next = None;
    for (index, partition_image) in (0..).zip(&topic.partitions).skip(usize::try_from(first).unwrap_or(0)) {
        if *left == 0 {
            next = Some(index);
            break;
        }
        *left -= 1;
        described.partitions.push(partition(cluster, partitions, topic, index, partition_image));
    }
    (described, next)
}

fn partition(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    topic: &TopicImage,
    index: i32,
    image: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let offline_replicas = offline_replicas(cluster, partitions, topic, index, image);
    let leader_id = if offline_replicas.contains(&image.leader) { -1 } else { image.leader };
    let code = if leader_id < 0 { ErrorCode::LeaderNotAvailable } else { ErrorCode::None };
    DescribeTopicPartitionsResponsePartition {
        error_code: code.code(),
        partition_index: index,
        leader_id,
        leader_epoch: image.leader_epoch,
        replica_nodes: image.replicas.clone(),
        isr_nodes: image.isr.clone(),
        eligible_leader_replicas: Some(image.elr.clone()),
        last_known_elr: Some(image.last_known_elr.clone()),
        offline_replicas,
    }
}
