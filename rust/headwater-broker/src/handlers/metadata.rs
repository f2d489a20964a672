//! Metadata: the brokers, and topics with the leaders of their partitions. Creates missing topics if both the broker
//! and the client allow it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_controller::{
    Controller, MetadataImage, NewTopic, PartitionImage, TopicError, TopicImage, check_topic_name,
};
use headwater_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use super::create_topics::TakenNames;
use super::duplicates::{Occurrence, Occurrences};
use super::{HandlerResult, controller_id, is_internal};
use crate::budgets::TopicLedger;
use crate::cluster::Cluster;
use crate::cluster::departures::Departures;
use crate::cluster::failed_brokers::FailedBrokers;
use crate::config::BrokerConfig;
use crate::partition::{LocalPartitions, Unavailable};
use crate::request::authorize::{
    Operation, Resource, authorize, authorize_creation, authorized_operations, is_allowed,
};
use crate::request::call::Call;
use crate::request::context::RequestContext;
use crate::server::quotas::QuotaUsage;

/// From this version on topics can be requested by id.
const TOPIC_IDS_SINCE: i16 = 12;

/// The parts of the broker that Metadata uses.
pub(crate) struct Parts<'a> {
    pub(super) config: &'a BrokerConfig,
    pub(super) cluster: &'a Cluster,
    pub(super) partitions: &'a LocalPartitions,
    pub(super) failed_brokers: &'a FailedBrokers,
    pub(super) departures: &'a Departures,
    pub(super) quotas: &'a QuotaUsage,
    pub(super) topic_ledger: &'a TopicLedger,
}

/// Handles a Metadata request.
pub(crate) async fn handle(call: Call, mut request: MetadataRequest, parts: &Parts<'_>) -> HandlerResult {
    let Parts { config, cluster, partitions, failed_brokers, departures, .. } = *parts;
    // The topic id takes precedence: the Java client sends an empty name with it.
    if call.version() >= TOPIC_IDS_SINCE {
        for topic in request.topics.iter_mut().flatten() {
            if topic.topic_id != Uuid::ZERO {
                topic.name = None;
            }
        }
    }
    // In version 0 an empty list requests all topics.
    let requested = match &request.topics {
        Some(topics) if !(topics.is_empty() && call.version() == 0) => Some(topics.as_slice()),
        _ => None,
    };
    let create = request.allow_auto_topic_creation && config.flag("auto.create.topics.enable");
    let rejected = create_missing(&call, parts, requested.unwrap_or_default(), create).await;
    // Headwater's client asks each new connection for the cluster id, and needs no leaders for that.
    let connection = &call.context.connection;
    let wants_no_leaders = connection.is_from_headwater() && requested.is_some_and(<[_]>::is_empty);
    if !connection.is_from_monitor() && !wants_no_leaders {
        // A fenced broker leads nothing, and may still be opening its logs.
        let is_fenced = !cluster.controller.image().brokers.is_unfenced(cluster.node_id);
        if !is_fenced && is_ahead(&cluster.controller, partitions, requested) {
            partitions.caught_up_or_demoted().await;
        }
        failed_brokers.wait_for_new_leaders().await;
    }
    let image = cluster.controller.image();
    let describe = |topic: &Arc<TopicImage>| describe(&call, cluster, partitions, topic, &request);
    let mut occurrences = Occurrences::of(
        requested.unwrap_or_default().iter().map(|requested| (&requested.name, requested.topic_id)),
    );
    let topics = match requested {
        None => image
            .topics
            .iter()
            .filter(|topic| is_allowed(&call.context, Operation::Describe, Resource::Topic(&topic.name)))
            .map(describe)
            .collect(),
        Some(requested) => requested
            .iter()
            .filter(|requested| {
                occurrences.next(&(&requested.name, requested.topic_id)) != Occurrence::Repeated
            })
            .map(|topic| match find(&call.context, &image, &request, topic, &rejected) {
                Ok(topic) => describe(&topic),
                Err(missing) => missing,
            })
            .collect(),
    };
    let mut response = MetadataResponse {
        throttle_time_ms: call.throttle_ms(),
        brokers: brokers(&call, &image, departures, requested),
        cluster_id: Some(Str::from(image.cluster_id.to_string())),
        controller_id: controller_id(cluster, &image),
        topics,
        ..MetadataResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized_operations(&call.context, Resource::Cluster);
    }
    call.reply(&response)
}

/// Creates the requested topics that do not exist; without `create`, only checks their names. Returns those that are
/// invalid or forbidden. After other failures the topic is missing from the metadata, which the response reports.
async fn create_missing<'a>(
    call: &Call,
    Parts { config, cluster, partitions, quotas, topic_ledger, .. }: &Parts<'_>,
    requested: &'a [MetadataRequestTopic],
    create: bool,
) -> BTreeMap<&'a str, ErrorCode> {
    let image = cluster.controller.image();
    let missing: BTreeSet<&str> = requested
        .iter()
        .filter_map(|topic| topic.name.as_deref())
        .filter(|name| image.topics.by_name(name).is_none() && !is_internal(name))
        .filter(|name| is_allowed(&call.context, Operation::Describe, Resource::Topic(name)))
        .collect();
    let taken = match create && !missing.is_empty() {
        true => {
            let wanted = missing.iter().map(|name| (*name, config.count("num.partitions")));
            TakenNames::find(&cluster.controller, partitions, wanted.collect()).await
        }
        false => TakenNames::default(),
    };
    let mut rejected = BTreeMap::new();
    let mut new_topics = Vec::new();
    let mut mutations = quotas.mutations(&call.context, true);
    for name in missing {
        if create && !authorize_creation(&call.context, name) {
            rejected.insert(name, ErrorCode::TopicAuthorizationFailed);
        } else if check_topic_name(name).is_err() {
            rejected.insert(name, ErrorCode::InvalidTopicException);
        } else if let Some(reason) = taken.conflict(name) {
            tracing::warn!(topic = name, reason, "cannot create topic");
            rejected.insert(name, ErrorCode::PolicyViolation);
        } else if create && mutations.admit(config.count("num.partitions")) {
            let replication_factor =
                i16::try_from(config.int("default.replication.factor")).unwrap_or(i16::MAX);
            let topic = NewTopic::new(name, config.int("num.partitions"), replication_factor);
            if topic_ledger.pay_topic(call.user(), &topic).is_ok() {
                new_topics.push((name, topic));
            } else {
                mutations.refund(topic.partition_count());
                rejected.insert(name, ErrorCode::PolicyViolation);
            }
        }
    }
    if new_topics.is_empty() {
        return rejected;
    }
    let _turn = call.user().changes.take(1).await;
    let (names, new_topics): (Vec<_>, _) = new_topics.into_iter().unzip();
    for (name, outcome) in names.into_iter().zip(cluster.controller.create_topics(new_topics, false).await) {
        let Err(error) = outcome else { continue };
        mutations.refund(config.count("num.partitions"));
        match error {
            TopicError::AlreadyExists(_) => {}
            TopicError::InvalidName(_) => {
                rejected.insert(name, ErrorCode::InvalidTopicException);
            }
            error => tracing::warn!(%error, "cannot create topic"),
        }
    }
    partitions.caught_up_or_demoted().await;
    rejected
}

/// Whether the metadata contains a requested topic that this broker does not serve yet. A client that learned about
/// the topic now would get an error from its next request.
fn is_ahead(
    controller: &Controller,
    partitions: &LocalPartitions,
    requested: Option<&[MetadataRequestTopic]>,
) -> bool {
    let image = controller.image();
    if partitions.applied() >= image.index {
        return false;
    }
    let table = partitions.table();
    match requested {
        None => image.topics.iter().any(|topic| table.topic_by_id(topic.id).is_none()),
        Some(requested) => requested.iter().any(|requested| match requested.name.as_deref() {
            Some(name) => {
                image.topics.by_name(name).is_some_and(|topic| table.topic_by_id(topic.id).is_none())
            }
            None => {
                image.topics.by_id(requested.topic_id).is_some()
                    && table.topic_by_id(requested.topic_id).is_none()
            }
        }),
    }
}

/// Returns the unfenced brokers, and for librdkafka's producers also those that were just fenced; see [`Departures`].
fn brokers(
    call: &Call,
    image: &MetadataImage,
    departures: &Departures,
    requested: Option<&[MetadataRequestTopic]>,
) -> Vec<MetadataResponseBroker> {
    // List fenced brokers only if the request names topics, as those of producers do. An admin client would send
    // requests to every listed broker.
    let may_hang =
        call.context.connection.is_from_librdkafka() && requested.is_some_and(|topics| !topics.is_empty());
    image
        .brokers
        .iter()
        .filter(|broker| !broker.is_fenced() || (may_hang && departures.is_still_listed(broker.node_id)))
        .map(|broker| {
            let (host, port) = call.address_of(broker);
            let rack = broker.rack.as_ref().map(Str::from);
            MetadataResponseBroker { node_id: broker.node_id, host: Str::from(host), port, rack }
        })
        .collect()
}

/// Returns the requested topic, or the error response for it.
fn find(
    context: &RequestContext,
    image: &MetadataImage,
    request: &MetadataRequest,
    requested: &MetadataRequestTopic,
    rejected: &BTreeMap<&str, ErrorCode>,
) -> Result<Arc<TopicImage>, MetadataResponseTopic> {
    let missing = |code: ErrorCode| {
        let mut missing = MetadataResponseTopic {
            error_code: code.code(),
            // In older versions the name cannot be null.
            name: requested
                .name
                .clone()
                .or_else(|| (context.api_version < TOPIC_IDS_SINCE).then(Str::default)),
            topic_id: requested.topic_id,
            ..MetadataResponseTopic::default()
        };
        if request.include_topic_authorized_operations
            && let Some(topic) = requested.name.as_deref().map(Resource::Topic)
            && code != ErrorCode::TopicAuthorizationFailed
        {
            missing.topic_authorized_operations = authorized_operations(context, topic);
        }
        missing
    };
    let may_describe = |name: &str| authorize(context, Operation::Describe, Resource::Topic(name));
    let found = match &requested.name {
        Some(name) if !may_describe(name) => Err(ErrorCode::TopicAuthorizationFailed),
        Some(name) if let Some(code) = rejected.get(name.as_str()) => Err(*code),
        Some(name) => image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        None if requested.topic_id == Uuid::ZERO || context.api_version < TOPIC_IDS_SINCE => {
            Err(ErrorCode::InvalidRequest)
        }
        None => match image.topics.by_id(requested.topic_id) {
            Some(topic) if !may_describe(&topic.name) => Err(ErrorCode::TopicAuthorizationFailed),
            found => found.ok_or(ErrorCode::UnknownTopicId),
        },
    };
    found.cloned().map_err(missing)
}

fn describe(
    call: &Call,
    cluster: &Cluster,
    partitions: &LocalPartitions,
    topic: &TopicImage,
    request: &MetadataRequest,
) -> MetadataResponseTopic {
    let mut described = MetadataResponseTopic {
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions: (0..)
            .zip(&topic.partitions)
            .map(|(index, image)| partition(cluster, partitions, topic, index, image))
            .collect(),
        ..MetadataResponseTopic::default()
    };
    if request.include_topic_authorized_operations {
        described.topic_authorized_operations =
            authorized_operations(&call.context, Resource::Topic(&topic.name));
    }
    described
}

fn partition(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    topic: &TopicImage,
    index: i32,
    image: &PartitionImage,
) -> MetadataResponsePartition {
    let offline_replicas = offline_replicas(cluster, partitions, topic, index, image);
    let leader_id = if offline_replicas.contains(&image.leader) { -1 } else { image.leader };
    let code = if leader_id < 0 { ErrorCode::LeaderNotAvailable } else { ErrorCode::None };
    MetadataResponsePartition {
        error_code: code.code(),
        partition_index: index,
        leader_id,
        leader_epoch: image.leader_epoch,
        replica_nodes: image.replicas.clone(),
        isr_nodes: image.isr.clone(),
        offline_replicas,
    }
}

/// Returns the replicas that are offline: those on unavailable brokers, and our own if its log failed.
pub(super) fn offline_replicas(
    cluster: &Cluster,
    partitions: &LocalPartitions,
    topic: &TopicImage,
    index: i32,
    image: &PartitionImage,
) -> Vec<i32> {
    let brokers = &cluster.controller.image().brokers;
    let ours_is_offline = || {
        let table = partitions.table();
        let found = table.topic_by_id(topic.id).map(|entry| entry.partition(index).map(|_| ()));
        // Do not report a leader with irreparable damage as offline: consumers must reach it to get the error.
        found == Some(Err(Unavailable::Offline)) && !partitions.leads_beyond_repair(&topic.name, index)
    };
    let is_offline = |id: &i32| !brokers.is_unfenced(*id) || (*id == cluster.node_id && ours_is_offline());
    image.replicas.iter().copied().filter(|id| is_offline(id)).collect()
}
