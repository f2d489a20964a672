//! Assignment of node ids and raft ids to nodes that join the cluster.
//!
//! A voter that lost its disk must not return with its old raft id: it could vote twice in one term, and would lack
//! entries that it had acknowledged. So the node id is not the raft id. Each directory has a random id, and a new
//! directory of the same node gets a new raft id.

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use crate::error::JoinError;
use crate::image::{METADATA_FEATURE, MetadataImage, PartitionImage};
use crate::records::{Endpoint, MetadataRecord, RaftIdRecord};

/// The raft id of the first node of a new cluster.
pub(crate) const FIRST_RAFT_ID: u64 = 1;

/// A request to join the cluster from a node that belongs to none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningNode {
    /// Random id, generated when its metadata directory was created.
    pub directory: Uuid,
    /// The configured node id; `None` to have one assigned.
    pub node_id: Option<i32>,
    /// Whether it may replace a node that has the only complete copy of a partition.
    pub accepts_data_loss: bool,
    /// Where it listens.
    pub endpoints: Vec<Endpoint>,
    /// The newest metadata level that its version supports.
    pub metadata_level_max: i16,
}

/// The ids of a node that has joined a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The cluster.
    pub cluster_id: Uuid,
    /// Its node id.
    pub node_id: i32,
    /// Its id in the metadata quorum.
    pub raft_id: u64,
}

/// Returns the records that add a node to the cluster, and its ids. A repeated request from the same directory has the
/// same result.
pub(crate) fn join(
    image: &MetadataImage,
    joining_node: &JoiningNode,
) -> Result<(Vec<MetadataRecord>, Membership), JoinError> {
    let level = image.features.level(METADATA_FEATURE).unwrap_or(0);
    if level > joining_node.metadata_level_max {
        return Err(JoinError::TooOld { cluster: level, node: joining_node.metadata_level_max });
    }
    let cluster_id = image.cluster_id;
    let known =
        image.raft_ids.iter().find(|(_, owner)| owner.directory == joining_node.directory && !owner.retired);
    if let Some((raft_id, owner)) = known {
        return Ok((Vec::new(), Membership { cluster_id, node_id: owner.node_id, raft_id: *raft_id }));
    }
    let node_id = choose_node_id(image, joining_node)?;
    if !joining_node.accepts_data_loss {
        check_replaceable(image, node_id)?;
    }
    let raft_id = image.raft_ids.last_key_value().map_or(FIRST_RAFT_ID, |(last, _)| last + 1);
    let record = RaftIdRecord {
        raft_id,
        node_id,
        directory: joining_node.directory,
        endpoints: joining_node.endpoints.clone(),
        retired: false,
    };
    Ok((vec![MetadataRecord::RaftId(record)], Membership { cluster_id, node_id, raft_id }))
}

/// Returns the configured node id, or that of the node that had the same addresses, or a new one. A machine whose disk
/// was replaced therefore returns as the same node when it is started with the same command.
fn choose_node_id(image: &MetadataImage, joining_node: &JoiningNode) -> Result<i32, JoinError> {
    let JoiningNode { node_id: requested_id, endpoints, .. } = joining_node;
    let candidates = image.brokers.iter().filter(|broker| {
        let has_addresses =
            !endpoints.is_empty() && endpoints.iter().all(|endpoint| broker.endpoints.contains(endpoint));
        has_addresses && requested_id.is_none_or(|requested_id| requested_id == broker.node_id)
    });
    match (candidates.max_by_key(|broker| broker.epoch), *requested_id) {
        (Some(former), _) if !former.is_fenced() => Err(JoinError::NotFencedYet { node_id: former.node_id }),
        (_, Some(requested_id)) => check_free(image, requested_id).map(|()| requested_id),
        (Some(former), None) => Ok(former.node_id),
        (None, None) => Ok(next_node_id(image)),
    }
}

/// Checks that other nodes have all committed records of a node. Its data directory may still exist, for example on a
/// disk that is not mounted, and could not be used again after a replacement.
fn check_replaceable(image: &MetadataImage, node_id: i32) -> Result<(), JoinError> {
    match only_copies(image, node_id).next() {
        Some(partition) => Err(JoinError::OnlyCopy { node_id, partition }),
        None => Ok(()),
    }
}

/// Returns the names of the partitions whose only complete copy is on this node.
pub fn only_copies(image: &MetadataImage, node_id: i32) -> impl Iterator<Item = String> {
    image.topics.iter().flat_map(move |topic| {
        let partitions = topic.partitions.iter().enumerate();
        let own = partitions.filter(move |(_, partition)| has_only_copy(image, node_id, partition));
        own.map(move |(index, _)| format!("{}-{index}", topic.name))
    })
}

/// Returns whether this node has the committed records of a partition, and no other one has.
pub(super) fn has_only_copy(image: &MetadataImage, node_id: i32, partition: &PartitionImage) -> bool {
    // The metadata lists a replaced node in ISRs and ELRs until its replacement registers. Its records are already
    // gone, so it does not count as a copy.
    let is_replaced = |id: i32| {
        let Some(broker) = image.brokers.get(id).filter(|broker| broker.is_fenced()) else {
            return false;
        };
        // A newer raft id alone is no replacement: a survivor that joins a recovered quorum keeps its directory.
        let directory = image.raft_ids.get(&broker.raft_id).map(|owner| owner.directory);
        let mut later = image.raft_ids.range(broker.raft_id + 1..).map(|(_, owner)| owner);
        later.any(|owner| owner.node_id == id && !owner.retired && Some(owner.directory) != directory)
    };
    let mut complete = partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_elr);
    let has_copy = complete.clone().any(|id| *id == node_id);
    has_copy && complete.all(|id| *id == node_id || is_replaced(*id))
}

/// Checks that a node id is free, or that its broker is fenced and can be replaced.
fn check_free(image: &MetadataImage, node_id: i32) -> Result<(), JoinError> {
    let Some(holder) = image.brokers.get(node_id).filter(|holder| !holder.is_fenced()) else {
        return Ok(());
    };
    let address = match holder.endpoints.first() {
        Some(endpoint) => format!("{}:{}", endpoint.host, endpoint.port),
        None => "an unknown address".to_owned(),
    };
    Err(JoinError::Taken { node_id, address })
}

fn next_node_id(image: &MetadataImage) -> i32 {
    let registered = image.brokers.iter().map(|broker| broker.node_id);
    let joined = image.raft_ids.values().map(|owner| owner.node_id);
    registered.chain(joined).max().map_or(1, |last| last.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{broker, cluster, replay, uuid, with_topic};
    use super::*;
    use crate::records::{BrokerRecord, BrokerState};

    fn joining_node(directory: u8, node_id: Option<i32>) -> JoiningNode {
        JoiningNode {
            directory: uuid(directory),
            node_id,
            accepts_data_loss: false,
            endpoints: vec![],
            metadata_level_max: 1,
        }
    }

    fn add_node(image: &mut MetadataImage, joining_node: &JoiningNode) -> Membership {
        let (records, membership) = join(image, joining_node).unwrap();
        replay(image, &records);
        membership
    }

    #[test]
    fn the_last_complete_replica_is_not_replaced_while_the_other_one_is() {
        let mut image = cluster(2, &[]);
        with_topic(&mut image, "a", 1, 2);
        let at = |node_id| {
            vec![Endpoint { name: "PLAINTEXT".into(), host: format!("host-{node_id}"), port: 9092 }]
        };
        for node_id in [1, 2] {
            let (records, member) = join(&image, &joining_node(node_id as u8, None)).unwrap();
            replay(&mut image, &records);
            let fenced = BrokerRecord {
                state: BrokerState::Fenced,
                endpoints: at(node_id),
                ..broker(node_id, member.raft_id)
            };
            replay(&mut image, &[MetadataRecord::Broker(fenced)]);
        }
        let (records, first) =
            join(&image, &JoiningNode { endpoints: at(1), ..joining_node(11, None) }).unwrap();
        assert_eq!(first.node_id, 1);
        replay(&mut image, &records);
        let second = join(&image, &JoiningNode { endpoints: at(2), ..joining_node(12, None) });
        assert!(matches!(second, Err(JoinError::OnlyCopy { node_id: 2, .. })), "{second:?}");
    }

    #[test]
    fn a_wiped_directory_gets_a_new_raft_id() {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        let first = add_node(&mut image, &joining_node(1, Some(7)));
        assert_eq!((first.node_id, first.raft_id), (7, FIRST_RAFT_ID));
        assert_eq!(join(&image, &joining_node(1, Some(7))), Ok((vec![], first)), "asked again");
        let wiped = add_node(&mut image, &joining_node(2, Some(7)));
        assert_eq!((wiped.node_id, wiped.raft_id), (7, first.raft_id + 1));
        let other = add_node(&mut image, &joining_node(3, None));
        assert_eq!((other.node_id, other.raft_id), (8, wiped.raft_id + 1));
    }

    #[test]
    fn a_running_nodes_id_is_not_given_away() {
        let image = cluster(2, &[]);
        assert!(matches!(join(&image, &joining_node(9, Some(2))), Err(JoinError::Taken { node_id: 2, .. })));
        assert_eq!(join(&image, &joining_node(9, None)).unwrap().1.node_id, 3);
    }
}
