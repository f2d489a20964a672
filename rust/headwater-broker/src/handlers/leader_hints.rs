//! The actual leaders in error responses of Produce and Fetch (KIP-951), which save clients a metadata request.

use headwater_controller::{MetadataImage, TopicImage};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use crate::cluster::Cluster;
use crate::request::call::Call;

/// Collects the leaders that a response names.
pub(super) struct LeaderHints<'a> {
    call: &'a Call,
    /// The node id of this broker.
    node_id: i32,
    image: std::sync::Arc<MetadataImage>,
    leaders: Vec<i32>,
}

/// The address of a leader.
pub(super) struct LeaderEndpoint {
    pub(super) node_id: i32,
    pub(super) host: Str,
    pub(super) port: i32,
    pub(super) rack: Option<Str>,
}

/// The current leader of a partition.
pub(super) struct Leader {
    pub(super) leader_id: i32,
    pub(super) leader_epoch: i32,
}

impl Leader {
    /// For responses that always have the field. A client could take its default, 0, for a broker.
    pub(super) const UNKNOWN: Leader = Leader { leader_id: -1, leader_epoch: -1 };
}

impl<'a> LeaderHints<'a> {
    /// Starts without leaders.
    pub(super) fn new(call: &'a Call, cluster: &Cluster) -> LeaderHints<'a> {
        LeaderHints { call, node_id: cluster.node_id, image: cluster.controller.image(), leaders: Vec::new() }
    }

    /// Returns the id and the epoch of the partition's leader if the error means that the client needs to know it, and
    /// if another broker leads.
    pub(super) fn leader(
        &mut self,
        (name, id): (&str, Uuid),
        partition: i32,
        error_code: i16,
    ) -> Option<Leader> {
        let code = ErrorCode::from_wire(error_code);
        if !matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            return None;
        }
        let topics = &self.image.topics;
        let topic = if id == Uuid::ZERO { topics.by_name(name) } else { topics.by_id(id) };
        let partition = topic.and_then(|topic: &std::sync::Arc<TopicImage>| topic.partition(partition))?;
        if partition.leader == self.node_id || !self.image.brokers.is_unfenced(partition.leader) {
            return None;
        }
        if !self.leaders.contains(&partition.leader) {
            self.leaders.push(partition.leader);
        }
        Some(Leader { leader_id: partition.leader, leader_epoch: partition.leader_epoch })
    }

    /// Returns the addresses of the leaders.
    pub(super) fn endpoints(self) -> impl Iterator<Item = LeaderEndpoint> {
        let LeaderHints { call, image, leaders, .. } = self;
        leaders.into_iter().filter_map(move |node_id| {
            let broker = image.brokers.get(node_id)?;
            let (host, port) = call.address_of(broker);
            Some(LeaderEndpoint {
                node_id,
                host: Str::from(host),
                port,
                rack: broker.rack.as_ref().map(Str::from),
            })
        })
    }
}
