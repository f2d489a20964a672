//! SchemaRegistry: Headwater's own API, with which its clients use the registry without access to `_schemas`.
//!
//! Only the leader of that topic runs calls, through a client in its own process. Other nodes name the leader.

use std::sync::Arc;

use headwater_access::Access;
use headwater_controller::{Controller, MetadataImage, NO_LEADER, NewTopic, TopicError};
use headwater_protocol::messages::{SchemaRegistryRequest, SchemaRegistryResponse};
use headwater_registry::{Caller, Service, TOPIC, TOPIC_CONFIGS};

use super::HandlerResult;
use crate::cluster::Cluster;
use crate::request::authorize::{Operation, Resource};
use crate::request::call::Call;
use crate::request::context::ConnectionContext;
use crate::request::reply::HandlerError;

struct Client(Arc<ConnectionContext>, Arc<Access>);

impl Caller for Client {
    fn principal(&self) -> &str {
        self.0.principal()
    }

    fn may(&self, operation: Operation, topic: &str) -> bool {
        self.0.is_allowed(&self.1, operation, Resource::Topic(topic))
    }

    fn is_denied(&self, operation: Operation, topic: &str) -> bool {
        self.0.is_denied(&self.1, operation, Resource::Topic(topic))
    }

    fn log_denial(&self, operation: Operation, topic: &str) {
        self.0.log_denial(operation, Resource::Topic(topic));
    }
}

/// Handles a SchemaRegistry request.
pub(crate) async fn handle(
    call: Call,
    request: SchemaRegistryRequest,
    cluster: &Cluster,
    registry: Option<&Service>,
) -> HandlerResult {
    let registry = registry.ok_or(HandlerError::Disconnect("this API needs an authorizer"))?;
    // Answers can be large, so a connection has only one at a time.
    let _hold = call.order.hold();
    let controller = &cluster.controller;
    let own = Some(cluster.node_id);
    let caller = Arc::new(Client(call.context.connection.clone(), call.context.access.clone()));
    let run = |has_topic| registry.call(caller, (&request.method, &request.target, &request.body), has_topic);
    let has_moved = async { drop(controller.watch().wait_for(|image| leader(image) != own).await) };
    let answer = match leader(&controller.image()) {
        None => match run(false).await {
            None => create_topic(controller)
                .await
                .map(|error| Service::failure(&format!("cannot create `{TOPIC}`: {error}"))),
            answer => answer,
        },
        other if other != own => None,
        _ => tokio::select! { biased;
            answer = run(true) => answer,
            // All other calls can be repeated.
            () = has_moved => (&*request.method == "DELETE")
                .then(|| Service::failure("the deletion may have taken effect; check before you repeat it")),
        },
    };
    let (status, body) = answer.unwrap_or_default();
    let leader_id = leader(&controller.image()).unwrap_or(NO_LEADER);
    call.reply(&SchemaRegistryResponse { leader_id, status, body: body.into() })
}

fn leader(image: &MetadataImage) -> Option<i32> {
    Some(image.topics.partition(TOPIC, 0)?.leader)
}

/// Returns the error if the topic still does not exist.
async fn create_topic(controller: &Controller) -> Option<TopicError> {
    let replicas = controller.image().undrained_brokers().count().clamp(1, 3) as i16;
    let configs = TOPIC_CONFIGS.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
    let topic = NewTopic { configs: configs.collect(), ..NewTopic::new(TOPIC, 1, replicas) };
    let error = controller.create_topics(vec![topic], false).await.pop()?.err();
    error.filter(|error| !matches!(error, TopicError::AlreadyExists(_)))
}
