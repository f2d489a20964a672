//! Registration, fencing, controlled shutdown and removal of brokers.
//!
//! Sessions and heartbeats are not part of the log; only their consequence, fencing, is requested here.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::configs::ConfigPolicy;
use super::election::{self, Loss};
use super::features;
use super::isr::move_directory;
use super::members::has_only_copy;
use super::recovery::Generation;
use super::restore::{self, LastRun};
use crate::error::{BrokerError, JoinError};
use crate::image::{BrokerImage, METADATA_FEATURE, MetadataImage, PartitionImage, TopicImage};
use crate::records::{
    BrokerRecord, BrokerState, BrokerStateRecord, ConfigRecord, ConfigResource, Endpoint, MetadataRecord,
    PartitionChangeRecord,
};

/// The value `none` means that a topic's records are acknowledged before they are on stable storage.
const FLUSH: &str = "headwater.flush";

/// A broker's registration request when it starts. The broker stays fenced until it requests to become active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// The configured node id.
    pub node_id: i32,
    /// The raft id of the metadata directory on its machine. If the machine was replaced, a newer one has the node id.
    pub raft_id: u64,
    /// Random id of the process. A request with the same id is a repetition and does not change the epoch.
    pub incarnation: Uuid,
    /// Where it listens; listener names are unique.
    pub listeners: Vec<Endpoint>,
    /// The rack, if configured.
    pub rack: Option<String>,
    /// Ids of its data directories. A replica in a directory that is not among them is lost.
    pub directories: Vec<Uuid>,
    /// Whether records that were not flushed may be lost, because the machine stopped without a clean shutdown of the
    /// broker.
    pub lost_page_cache: bool,
    /// The newest metadata level that its version supports.
    pub metadata_level_max: i16,
    /// What its data directory remembers of earlier registrations.
    pub last_run: LastRun,
    /// Whether it may start although its data directory, or the metadata, is outdated and records are lost.
    pub accepts_data_loss: bool,
}

/// Registers a broker, fenced. Partitions that it led before get other leaders.
pub(crate) fn register(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &BrokerRegistration,
    silent: &BTreeSet<i32>,
) -> Result<Vec<MetadataRecord>, BrokerError> {
    check(request)?;
    let known = image.brokers.get(request.node_id);
    // An unregistered node no longer belongs to the metadata quorum, so it would receive no metadata.
    let was_removed = image.raft_ids.get(&request.raft_id).is_some_and(|owner| owner.retired);
    if was_removed || known.is_some_and(|known| known.raft_id > request.raft_id) {
        return Err(BrokerError::Replaced(request.node_id));
    }
    if Generation::of(request.raft_id) != Generation::current(image) {
        return Err(BrokerError::Invalid("the metadata quorum was recovered without this node".into()));
    }
    // The node was fenced when its successor joined, but has returned since.
    if known.is_some_and(|known| known.raft_id < request.raft_id && !known.is_fenced()) {
        let id = request.node_id;
        return Err(BrokerError::Invalid(format!(
            "node id {id} belongs to a running node: stop that node to replace it"
        )));
    }
    if let Some(cluster) = image.features.level(METADATA_FEATURE)
        && cluster > request.metadata_level_max
    {
        return Err(BrokerError::Invalid(
            JoinError::TooOld { cluster, node: request.metadata_level_max }.to_string(),
        ));
    }
    let repeated = known.filter(|known| known.incarnation == request.incarnation);
    if repeated.is_some_and(|known| is_same(known, request)) {
        return Ok(Vec::new());
    }
    let mut records = vec![MetadataRecord::Broker(BrokerRecord {
        node_id: request.node_id,
        raft_id: request.raft_id,
        incarnation: request.incarnation,
        epoch: repeated.map(|known| known.epoch),
        endpoints: request.listeners.clone(),
        rack: request.rack.clone(),
        directories: request.directories.clone(),
        state: repeated.map_or(BrokerState::Fenced, |known| known.state),
        metadata_level_max: request.metadata_level_max,
    })];
    records.extend(features::of_new_cluster(image, request.metadata_level_max));
    if repeated.is_none() {
        let is_outdated = restore::check_directory(image, request)?;
        let loss = |topic: &TopicImage, partition: &PartitionImage| {
            let is_only_copy = || has_only_copy(image, request.node_id, partition);
            match loss(image, policy, request, topic, partition) {
                _ if is_outdated && !is_only_copy() => Loss::All,
                // No replica could ever lead again, so this one stays eligible. Before its node becomes active, it
                // hands the partition to a replica with a longer log, if there is one.
                Loss::All if request.accepts_data_loss && is_only_copy() => Loss::Nothing,
                loss => loss,
            }
        };
        records.extend(remove_from_partitions(image, policy, (request.node_id, silent), false, loss));
        records.extend(new_directories(image, request));
    }
    Ok(records)
}

/// Returns the records that remove a departing broker from its partitions. If that would leave only `silent` brokers in
/// an ISR, they are fenced too. Otherwise, when several brokers fail at the same time, only the last one to be fenced
/// could lead again.
fn remove_from_partitions(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    (node_id, silent): (i32, &BTreeSet<i32>),
    can_stay: bool,
    loss: impl Fn(&TopicImage, &PartitionImage) -> Loss,
) -> Vec<MetadataRecord> {
    let is_left_to_silent = |partition: &Arc<PartitionImage>| {
        let mut others = partition.isr.iter().filter(|id| **id != node_id).peekable();
        partition.isr.contains(&node_id) && others.peek().is_some() && others.all(|id| silent.contains(id))
    };
    let mut leaving = BTreeSet::from([node_id]);
    if image.topics.iter().flat_map(|topic| &topic.partitions).any(is_left_to_silent) {
        leaving.extend(silent);
    }
    let mut records = Vec::new();
    for other in image.brokers.unfenced() {
        if other.node_id != node_id && leaving.contains(&other.node_id) {
            let fenced =
                BrokerStateRecord { node_id: other.node_id, epoch: other.epoch, state: BrokerState::Fenced };
            records.push(MetadataRecord::BrokerState(fenced));
        }
    }
    records.extend(election::on_departure(image, policy, (node_id, &leaving), can_stay, loss));
    records
}

/// Returns what the restarted broker's replica of a partition has lost.
fn loss(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &BrokerRegistration,
    topic: &TopicImage,
    partition: &PartitionImage,
) -> Loss {
    let directory = partition.directory(request.node_id).filter(|id| !id.is_zero());
    if directory.is_some_and(|id| !request.directories.contains(&id)) {
        return Loss::All;
    }
    let is_flushed = || policy.configured(image, &topic.name, FLUSH).is_none_or(|mode| mode != "none");
    if request.lost_page_cache && !is_flushed() { Loss::Tail } else { Loss::Nothing }
}

/// Returns the records that assign replicas from lost directories to the remaining one.
fn new_directories(image: &MetadataImage, request: &BrokerRegistration) -> Vec<MetadataRecord> {
    let [directory] = request.directories[..] else { return Vec::new() };
    let mut records = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let mut change = PartitionChangeRecord::of(topic.id, index);
            move_directory(partition, request.node_id, directory, &mut change);
            if change.directories.is_some() {
                records.push(MetadataRecord::PartitionChange(change));
            }
        }
    }
    records
}

fn check(request: &BrokerRegistration) -> Result<(), BrokerError> {
    if request.node_id < 0 {
        return Err(BrokerError::Invalid(format!("{} is not a valid node id", request.node_id)));
    }
    if request.incarnation.is_zero() {
        return Err(BrokerError::Invalid("a broker needs an incarnation id".into()));
    }
    for (index, endpoint) in request.listeners.iter().enumerate() {
        if request.listeners[..index].iter().any(|other| other.name == endpoint.name) {
            return Err(BrokerError::Invalid(format!("listener `{}` occurs twice", endpoint.name)));
        }
    }
    for (index, directory) in request.directories.iter().enumerate() {
        if request.directories[..index].contains(directory) {
            return Err(BrokerError::Invalid(format!("directory {directory} occurs twice")));
        }
    }
    Ok(())
}

fn is_same(known: &BrokerImage, request: &BrokerRegistration) -> bool {
    known.endpoints == request.listeners
        && known.rack == request.rack
        && known.directories == request.directories
        && known.metadata_level_max == request.metadata_level_max
}

/// One registration of a broker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BrokerEpoch {
    pub(crate) node_id: i32,
    pub(crate) epoch: i64,
}

/// Fences a broker, makes it active, or begins its controlled shutdown.
pub(crate) fn set_state(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    BrokerEpoch { node_id, epoch }: BrokerEpoch,
    state: BrokerState,
    silent: &BTreeSet<i32>,
) -> Result<Vec<MetadataRecord>, BrokerError> {
    let broker = check_epoch(image, node_id, epoch)?;
    if broker.state == state {
        return Ok(Vec::new());
    }
    let mut records = vec![MetadataRecord::BrokerState(BrokerStateRecord { node_id, epoch, state })];
    records.extend(match state {
        BrokerState::Active => election::on_arrival(image, policy, node_id),
        BrokerState::Fenced => {
            remove_from_partitions(image, policy, (node_id, silent), false, |_, _| Loss::Nothing)
        }
        BrokerState::Stopping => {
            remove_from_partitions(image, policy, (node_id, silent), true, |_, _| Loss::Nothing)
        }
    });
    Ok(records)
}

/// Removes a broker and its settings from the cluster. Its replicas stay assigned to it. It can never return, so it
/// must not have the only complete copy of a partition.
pub(crate) fn unregister(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    node_id: i32,
) -> Result<Vec<MetadataRecord>, BrokerError> {
    let broker = image.brokers.get(node_id).ok_or(BrokerError::NotRegistered(node_id))?;
    if !image.brokers.iter().any(|other| other.node_id != node_id && image.brokers.is_active(other.node_id)) {
        return Err(BrokerError::Last(node_id));
    }
    if let Some(partition) = only_copy(image, node_id) {
        return Err(BrokerError::OnlyCopy { node_id, partition });
    }
    let mut records = {
        let leaving = BTreeSet::from([node_id]);
        election::on_departure(image, policy, (node_id, &leaving), false, |_, _| Loss::Nothing)
    };
    // Remove the broker's settings. A later node with the same id would inherit them, and be drained, for example.
    let resource = ConfigResource::broker(Some(node_id));
    for key in image.configs.of(resource.kind, &resource.name).into_iter().flat_map(|values| values.keys()) {
        let record = ConfigRecord { resource: resource.clone(), key: key.clone(), value: None };
        records.push(MetadataRecord::Config(record));
    }
    records.push(MetadataRecord::RemoveBroker { node_id, epoch: broker.epoch });
    Ok(records)
}

/// Returns a partition whose committed records no other registered broker is known to have.
fn only_copy(image: &MetadataImage, node_id: i32) -> Option<String> {
    let is_only_copy = |partition: &Arc<PartitionImage>| {
        let complete = partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_elr);
        complete.filter(|id| image.brokers.get(**id).is_some()).eq([&node_id])
    };
    for topic in image.topics.iter() {
        if let Some(index) = topic.partitions.iter().position(is_only_copy) {
            return Some(format!("{}-{index}", topic.name));
        }
    }
    None
}

/// Checks that `epoch` is that of the broker's current registration.
pub(crate) fn check_epoch(
    image: &MetadataImage,
    node_id: i32,
    epoch: i64,
) -> Result<&BrokerImage, BrokerError> {
    match image.brokers.get(node_id) {
        Some(broker) if broker.epoch == epoch => Ok(broker),
        Some(broker) => Err(BrokerError::StaleEpoch { node_id, current: broker.epoch, given: epoch }),
        None => Err(BrokerError::NotRegistered(node_id)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::configs::AcceptAnyConfig;
    use super::super::testing::{cluster, replay, uuid, with_topic};
    use super::*;
    use crate::image::NO_LEADER;

    fn registration(node_id: i32, incarnation: u8) -> BrokerRegistration {
        BrokerRegistration {
            node_id,
            raft_id: node_id as u64,
            incarnation: uuid(incarnation),
            listeners: vec![],
            rack: None,
            directories: vec![uuid(100 + node_id as u8)],
            lost_page_cache: false,
            metadata_level_max: 1,
            last_run: LastRun::default(),
            accepts_data_loss: false,
        }
    }

    fn change(image: &mut MetadataImage, node_id: i32, state: BrokerState) {
        let epoch = image.brokers.get(node_id).unwrap().epoch;
        let records =
            set_state(image, &AcceptAnyConfig, BrokerEpoch { node_id, epoch }, state, &BTreeSet::new())
                .unwrap();
        replay(image, &records);
    }

    fn registered(
        image: &MetadataImage,
        registration: &BrokerRegistration,
    ) -> Result<Vec<MetadataRecord>, BrokerError> {
        register(image, &AcceptAnyConfig, registration, &BTreeSet::new())
    }

    fn restart(image: &mut MetadataImage, registration: &BrokerRegistration) {
        let records = registered(image, registration).unwrap();
        replay(image, &records);
    }

    /// Both brokers lose power, and only the first one returns.
    #[test]
    fn brokers_that_failed_together_do_not_depend_on_each_other() {
        let mut image = cluster(2, &[]);
        with_topic(&mut image, "a", 4, 2);
        let silent = BTreeSet::from([1, 2]);
        let records = register(&image, &AcceptAnyConfig, &registration(1, 9), &silent).unwrap();
        replay(&mut image, &records);
        assert!(image.brokers.get(2).unwrap().is_fenced());
        change(&mut image, 1, BrokerState::Active);
        for partition in &image.topics.by_name("a").unwrap().partitions {
            assert_eq!((partition.leader, &partition.isr[..]), (1, &[1][..]));
        }
    }

    #[test]
    fn a_silent_broker_stays_while_another_one_is_in_sync() {
        let mut image = cluster(3, &[]);
        with_topic(&mut image, "a", 1, 3);
        let silent = BTreeSet::from([1, 2]);
        let records = register(&image, &AcceptAnyConfig, &registration(1, 9), &silent).unwrap();
        replay(&mut image, &records);
        assert!(!image.brokers.get(2).unwrap().is_fenced());
        assert_eq!(image.topics.partition("a", 0).unwrap().isr.len(), 2);
    }

    #[test]
    fn a_stopping_broker_leads_without_a_silent_follower() {
        let mut image = cluster(2, &[]);
        with_topic(&mut image, "a", 4, 2);
        let records = set_state(
            &image,
            &AcceptAnyConfig,
            BrokerEpoch { node_id: 1, epoch: 1 },
            BrokerState::Stopping,
            &BTreeSet::from([2]),
        )
        .unwrap();
        replay(&mut image, &records);
        let led = image.topics.by_name("a").unwrap().partitions.clone();
        assert!(led.iter().any(|partition| partition.leader == 1 && partition.isr == [1]));
        change(&mut image, 1, BrokerState::Fenced);
        change(&mut image, 1, BrokerState::Active);
        assert!(image.topics.by_name("a").unwrap().partitions.iter().all(|partition| partition.leader == 1));
    }

    #[test]
    fn a_restart_gets_a_new_epoch_and_leads_in_a_new_epoch() {
        let mut image = cluster(1, &[]);
        with_topic(&mut image, "a", 2, 1);
        let before = image.brokers.get(1).unwrap().epoch;
        restart(&mut image, &registration(1, 77));
        assert!(image.brokers.get(1).unwrap().epoch > before);
        assert_eq!(image.topics.partition("a", 0).unwrap().leader, NO_LEADER, "its logs are not open yet");
        change(&mut image, 1, BrokerState::Active);
        for partition in &image.topics.by_name("a").unwrap().partitions {
            assert_eq!((partition.leader, partition.leader_epoch, &partition.isr[..]), (1, 2, &[1][..]));
        }
    }

    #[test]
    fn a_repeated_request_changes_nothing() {
        let mut image = cluster(1, &[]);
        assert_eq!(registered(&image, &registration(1, 1)), Ok(vec![]));
        let mut moved = registration(1, 1);
        moved.rack = Some("b".into());
        let epoch = image.brokers.get(1).unwrap().epoch;
        restart(&mut image, &moved);
        let broker = image.brokers.get(1).unwrap();
        assert_eq!((broker.epoch, broker.state), (epoch, BrokerState::Active));
        assert_eq!(broker.rack.as_deref(), Some("b"));
    }

    #[test]
    fn a_replaced_machine_cannot_register() {
        let mut image = cluster(2, &[]);
        let from = |raft_id| BrokerRegistration { raft_id, ..registration(1, 9) };
        assert!(matches!(registered(&image, &from(3)), Err(BrokerError::Invalid(_))), "it is not fenced");
        restart(&mut image, &BrokerRegistration { incarnation: uuid(7), ..from(1) });
        restart(&mut image, &from(3));
        assert_eq!(registered(&image, &from(1)), Err(BrokerError::Replaced(1)));
        restart(&mut image, &BrokerRegistration { incarnation: uuid(8), ..from(3) });
    }

    #[test]
    fn a_replaced_disk_takes_its_replicas_out_of_every_list() {
        let mut image = cluster(3, &[]);
        with_topic(&mut image, "a", 1, 3);
        let leader = image.topics.partition("a", 0).unwrap().leader;
        let mut wiped = registration(leader, 90);
        wiped.directories = vec![uuid(99)];
        restart(&mut image, &wiped);
        let partition = image.topics.partition("a", 0).unwrap().clone();
        assert!(partition.leader != leader && !partition.isr.contains(&leader));
        assert!(!partition.elr.contains(&leader) && !partition.last_known_elr.contains(&leader));
        assert_eq!(partition.directory(leader), Some(uuid(99)));
    }

    #[test]
    fn the_only_replica_leads_again_only_if_its_loss_is_confirmed() {
        for (accepts_data_loss, leader) in [(false, NO_LEADER), (true, 1)] {
            let mut image = cluster(1, &[]);
            with_topic(&mut image, "a", 1, 1);
            let wiped =
                BrokerRegistration { directories: vec![uuid(99)], accepts_data_loss, ..registration(1, 90) };
            restart(&mut image, &wiped);
            change(&mut image, 1, BrokerState::Active);
            assert_eq!(image.topics.partition("a", 0).unwrap().leader, leader);
        }
    }

    #[test]
    fn a_lost_page_cache_counts_only_where_nothing_is_flushed() {
        for (mode, elr) in [(None, vec![1]), (Some("none"), vec![])] {
            let mut image = cluster(1, &[]);
            let mut request = super::super::topics::NewTopic::new("a", 1, 1);
            request.configs =
                mode.map(|mode| (FLUSH.to_owned(), Some(mode.to_owned()))).into_iter().collect();
            let records = super::super::topics::create(&image, &AcceptAnyConfig, &request, uuid(9)).unwrap();
            replay(&mut image, &records);
            let mut rebooted = registration(1, 90);
            rebooted.lost_page_cache = true;
            restart(&mut image, &rebooted);
            assert_eq!(image.topics.partition("a", 0).unwrap().elr, elr);
            change(&mut image, 1, BrokerState::Active);
            assert_eq!(image.topics.partition("a", 0).unwrap().leader, 1, "nothing better is left");
        }
    }

    fn leads(image: &MetadataImage, node_id: i32) -> bool {
        image.topics.iter().flat_map(|topic| topic.partitions.iter()).any(|one| one.leader == node_id)
    }

    #[test]
    fn a_controlled_shutdown_moves_what_others_can_lead() {
        let mut image = cluster(2, &[]);
        with_topic(&mut image, "two", 4, 2);
        with_topic(&mut image, "one", 2, 1);
        change(&mut image, 1, BrokerState::Stopping);
        let two = image.topics.by_name("two").unwrap();
        assert!(two.partitions.iter().all(|partition| partition.leader == 2 && partition.isr == [2]));
        let one = image.topics.by_name("one").unwrap();
        assert!(one.partitions.iter().any(|partition| partition.leader == 1), "no other broker has it");
        assert!(leads(&image, 1));
        change(&mut image, 1, BrokerState::Fenced);
        assert!(!leads(&image, 1));
    }

    #[test]
    fn a_stale_incarnation_is_rejected() {
        let image = cluster(1, &[]);
        assert_eq!(
            set_state(
                &image,
                &AcceptAnyConfig,
                BrokerEpoch { node_id: 1, epoch: 9 },
                BrokerState::Fenced,
                &BTreeSet::new()
            ),
            Err(BrokerError::StaleEpoch { node_id: 1, current: 1, given: 9 })
        );
        assert_eq!(unregister(&image, &AcceptAnyConfig, 5), Err(BrokerError::NotRegistered(5)));
    }

    #[test]
    fn a_removed_broker_loses_its_leadership() {
        let mut image = cluster(2, &[]);
        with_topic(&mut image, "a", 1, 2);
        let removed = image.topics.partition("a", 0).unwrap().leader;
        let records = unregister(&image, &AcceptAnyConfig, removed).unwrap();
        replay(&mut image, &records);
        let last = 3 - removed;
        assert_eq!(image.topics.partition("a", 0).unwrap().leader, last);
        assert_eq!(unregister(&image, &AcceptAnyConfig, last), Err(BrokerError::Last(last)));
    }
}
