//! Creates and deletes replicas on disk to match the metadata.
//!
//! One task watches the metadata. It creates new logs durably, deletes those of deleted topics and of partitions that
//! have moved to other brokers, applies changed configs, and then replaces the partition table. CreateTopics is
//! answered once the table contains the topic. The roles of existing replicas are changed by [`role_changes`], which
//! never waits for the disk.
//!
//! If a log cannot be created, because the disk is full or the process has too many open files, other replicas take
//! over and the creation is retried.

mod created_partitions;
mod mirrors;
mod replace;
mod role_changes;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use created_partitions::CreatedPartitions;
use futures_util::stream::{self, StreamExt};
use headwater_controller::{
    ConfigResourceKind, LostReplica, METADATA_DIRECTORY, MetadataImage, PartitionError, PartitionImage,
    ProposeError, TopicImage, metadata_before_recovery,
};
use headwater_env::Env;
use headwater_log::{
    FoundLog, LoadedLogs, Log, LogIdentity, OpenDirError, OpenError, Placement, RecoveryReport,
};
use headwater_record::{TopicPartition, Uuid};
pub(crate) use mirrors::follow_mirrors;
use replace::Replacement;
pub(crate) use replace::{NewLog, Replacements};
pub(crate) use role_changes::RoleChanges;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::cluster::losses::Cause;
use crate::config::{BrokerConfig, TopicSettings};
use crate::partition::{LocalPartitions, Partition, PartitionTable, Slot, TopicEntry};
use crate::replication::Replication;

/// The maximum number of logs that are created concurrently.
const CREATIONS_AT_ONCE: usize = 16;
/// How often the creation of missing logs is retried.
const CREATION_RETRY: Duration = Duration::from_secs(5);

/// The parts of the broker that the task uses.
pub(crate) struct ReconcileContext {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) roles: Arc<RoleChanges>,
    pub(crate) stop: CancellationToken,
}

/// The task's state.
pub(crate) struct Reconciler {
    context: ReconcileContext,
    created: CreatedPartitions,
    /// The metadata that was last applied to the partition table.
    image: Arc<MetadataImage>,
    /// The topics with replicas that are not in the list of created ones, because the log or the list could not be
    /// written.
    incomplete: BTreeSet<Uuid>,
    /// Limits the logs that are created concurrently, over all topics.
    creations: Semaphore,
}

/// Opens the logs on disk and builds the first partition table. The metadata must include the registration of this
/// broker: older metadata may lack recent topics, and their logs would be treated as stray.
pub(crate) async fn open_partitions(
    context: ReconcileContext,
    created: CreatedPartitions,
) -> Result<Reconciler, OpenDirError> {
    let image = context.cluster.controller.image();
    context
        .partitions
        .log_dir
        .set_compaction_check_interval(context.config.compaction_check_interval(&image));
    // Delete no folders after a quorum recovery or a restore from a backup. The lost metadata may have moved replicas
    // to this node, and they may be the only copies.
    let may_delete = !context.config.flag("headwater.accept.data.loss") && {
        let old = metadata_before_recovery(&context.config.data_dir().join(METADATA_DIRECTORY));
        let env = context.env.clone();
        context.env.blocking(move || env.disk().exists(&old).is_ok_and(|exists| !exists)).await
    };
    let placement_of = {
        let node_id = context.cluster.node_id;
        let config = context.config.clone();
        let image = image.clone();
        let created = created.clone();
        move |found: &FoundLog| {
            let index = found.topic_partition.partition;
            let named = image.topics.by_name(&found.topic_partition.topic);
            let topic = named.filter(|topic| match found.topic_id {
                Some(id) => id == topic.id,
                // The folder may be one of the user's that has the same name.
                None => created.contains(topic.id, index),
            });
            match topic.and_then(|topic| Some((topic, topic.partition(index)?))) {
                Some((topic, partition)) if partition.replicas.contains(&node_id) => {
                    let identity = LogIdentity::new(topic.name.clone(), topic.id, index);
                    Placement::Open(identity, config.topic_settings(&image, &topic.name).log)
                }
                // The last run did not have this folder, so the user has put it here.
                _ if !found.is_listed && !found.topic_id.is_some_and(|id| created.contains(id, index)) => {
                    if found.is_own {
                        let path = found.folder.display();
                        tracing::warn!(%path, "ignoring the folder of a partition that this node no longer has");
                    }
                    Placement::Ignore
                }
                // A newer topic had this folder, so the user has replaced it with a saved one.
                None if named.is_some_and(|named| {
                    found.topic_id != Some(named.id) && created.contains(named.id, index)
                }) =>
                {
                    Placement::Stray
                }
                // The topic id matches, so this replica has moved to other brokers and can be deleted.
                Some(_) if found.topic_id.is_some() && may_delete => Placement::Delete,
                _ if found.topic_id.is_some_and(|id| image.topics.was_deleted(id)) => Placement::Delete,
                // The partition is unknown. This may be its only copy, so keep it.
                _ => Placement::Stray,
            }
        }
    };
    let mut logs = log_load_failures(&context, context.partitions.log_dir.load(placement_of).await?);
    let mut reconciler = Reconciler {
        context,
        created,
        image: image.clone(),
        incomplete: BTreeSet::new(),
        creations: Semaphore::new(CREATIONS_AT_ONCE),
    };
    let mut topics = Vec::new();
    for topic in image.topics.iter() {
        topics.push(reconciler.build_entry(&image, topic, None, &mut logs).await);
    }
    reconciler.publish(topics).await;
    reconciler.context.partitions.set_applied(image.index);
    Ok(reconciler)
}

type Logs = HashMap<TopicPartition, Loaded>;

/// The result of opening the log of a partition.
enum Loaded {
    Log(Log),
    /// Records that were durable may be missing at its end.
    Incomplete(Log),
    /// The log could not be opened. If it is damaged, [`repair`](crate::repair) takes over.
    Unopened,
}

impl Loaded {
    fn new(
        context: &ReconcileContext,
        id: &TopicPartition,
        opened: Result<(Log, RecoveryReport), OpenError>,
    ) -> Self {
        match opened {
            Ok((log, report)) if report.is_incomplete => Loaded::Incomplete(log),
            Ok((log, _)) => Loaded::Log(log),
            Err(error) => {
                if context.partitions.log_dir.damage(id).is_empty() {
                    let message = format!(
                        "{id} is offline on this node: {error}; remove the cause and restart the node"
                    );
                    context.cluster.problems.report(format!("log of {id}"), message);
                }
                Loaded::Unopened
            }
        }
    }
}

/// Reports the logs that could not be opened, and returns all results by partition.
fn log_load_failures(context: &ReconcileContext, loaded: LoadedLogs) -> Logs {
    let opened = loaded.logs.into_iter().map(|opened| (opened.0.identity().topic_partition(), Ok(opened)));
    let failed = loaded.failed.into_iter().map(|failure| (failure.topic_partition, Err(failure.error)));
    let logs =
        opened.chain(failed).map(|(id, opened)| (id.clone(), Loaded::new(context, &id, opened))).collect();
    for path in loaded.stray {
        tracing::warn!(path = %path.display(), "moved aside the folder of an unknown partition");
    }
    logs
}

impl Reconciler {
    /// Returns the task, which follows the metadata until the broker stops, and the way to have it replace logs.
    pub(crate) fn start(self) -> (impl Future<Output = ()>, Replacements) {
        let (sender, replacements) = mpsc::channel(1);
        (self.run(replacements), Replacements(sender))
    }

    async fn run(mut self, mut replacements: mpsc::Receiver<Replacement>) {
        let mut images = self.context.cluster.controller.watch();
        // Keep the deadline across iterations, or frequent metadata changes would postpone the retry forever.
        let mut retry_at = self.context.env.now() + CREATION_RETRY;
        let mut retried = BTreeSet::new();
        loop {
            let image = images.borrow_and_update().clone();
            self.apply(image, std::mem::take(&mut retried)).await;
            tokio::select! { biased;
                () = self.context.stop.cancelled() => return,
                () = tokio::time::sleep_until(retry_at), if !self.incomplete.is_empty() => {
                    retry_at = self.context.env.now() + CREATION_RETRY;
                    retried.clone_from(&self.incomplete);
                }
                Some(replacement) = replacements.recv() => self.replace(replacement).await,
                changed = images.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Applies what has changed since the last image, and creates the missing logs of `topics`.
    async fn apply(&mut self, image: Arc<MetadataImage>, mut topics: BTreeSet<Uuid>) {
        let table = self.context.partitions.table_owned();
        self.change_settings(&image, &table);
        mirrors::limit_compaction(&image, &table);
        for change in image.topics.changed_since(&self.image.topics) {
            match change {
                (Some(old), None) => {
                    topics.insert(old.id);
                }
                (_, Some(new)) if self.assignment_changed(&table, new) => {
                    topics.insert(new.id);
                }
                _ => {}
            }
        }
        if !topics.is_empty() {
            self.change_table(&image, &table, &topics).await;
        }
        // The metadata may have changed again while logs were created.
        self.context.roles.apply(Some(&self.image), &self.context.cluster.controller.image());
        self.context.partitions.set_applied(image.index);
        self.image = image;
    }

    /// Returns whether a topic has partitions missing from the table, or replicas that moved to or from this broker.
    fn assignment_changed(&self, table: &PartitionTable, topic: &TopicImage) -> bool {
        let Some(entry) = table.topic_by_id(topic.id) else { return true };
        let is_changed = |(slot, partition): (&Slot, &Arc<PartitionImage>)| {
            // True if table and metadata disagree: the slot is elsewhere but assigned here, or here but not assigned.
            matches!(slot, Slot::Elsewhere) == partition.replicas.contains(&self.context.cluster.node_id)
        };
        entry.slots.len() < topic.partitions.len()
            || entry.slots.iter().zip(&topic.partitions).any(is_changed)
    }

    /// Deletes replicas of `topics` that moved away, creates newly assigned ones, and replaces the partition table.
    async fn change_table(&mut self, image: &MetadataImage, table: &PartitionTable, topics: &BTreeSet<Uuid>) {
        // Delete before creating, because a topic that was recreated under the same name needs the same folders. The
        // table is therefore built twice: first without the removed replicas, then with the new ones.
        let mut removed = self.leave_moved(image, table, topics).await;
        let moved: BTreeSet<TopicPartition> =
            removed.iter().map(|partition| partition.id().clone()).collect();
        let mut kept = Vec::new();
        for entry in table.topics() {
            if !topics.contains(&entry.id) {
                kept.push(entry.clone());
            } else if image.topics.by_id(entry.id).is_some() {
                let slots = entry.slots.iter().map(|slot| match slot {
                    Slot::Online(partition) if moved.contains(partition.id()) => Slot::Elsewhere,
                    slot => slot.clone(),
                });
                kept.push(Arc::new(TopicEntry {
                    name: entry.name.clone(),
                    id: entry.id,
                    slots: slots.collect(),
                }));
            } else {
                removed.extend(entry.online().cloned());
            }
        }
        let table = Arc::new(PartitionTable::new(kept));
        self.remove(&removed, &table).await;
        let mut entries: Vec<_> =
            table.topics().filter(|entry| !topics.contains(&entry.id)).cloned().collect();
        let mut builds = Vec::new();
        for topic in topics.iter().filter_map(|id| image.topics.by_id(*id)) {
            let this = &*self;
            let entry = table.topic_by_id(topic.id);
            builds.push(async move { this.build_entry(image, topic, entry, &mut HashMap::new()).await });
        }
        entries.extend(stream::iter(builds).buffered(CREATIONS_AT_ONCE).collect::<Vec<_>>().await);
        self.publish(entries).await;
        let table = self.context.partitions.table();
        let online = topics.iter().filter_map(|id| table.topic_by_id(*id)).flat_map(|entry| entry.online());
        self.context.replication.assign(&online.collect::<Vec<_>>());
    }

    /// Ends the roles of replicas of `topics` that have moved to other brokers, and returns them.
    async fn leave_moved(
        &self,
        image: &MetadataImage,
        table: &PartitionTable,
        topics: &BTreeSet<Uuid>,
    ) -> Vec<Arc<Partition>> {
        let mut leaving = Vec::new();
        for topic in topics.iter().filter_map(|id| image.topics.by_id(*id)) {
            let Some(entry) = table.topic_by_id(topic.id) else { continue };
            for partition in entry.online() {
                if let Some(assigned) = topic.partition(partition.id().partition)
                    && !assigned.replicas.contains(&self.context.cluster.node_id)
                {
                    leaving.push((partition.clone(), assigned.leader_epoch));
                }
            }
        }
        if leaving.is_empty() {
            return Vec::new();
        }
        let leave = move || {
            let mut left = Vec::new();
            for (partition, epoch) in leaving {
                // If newer metadata has already assigned the replica to this broker again, it stays.
                if partition.leave_in(epoch) {
                    left.push(partition);
                }
            }
            left
        };
        self.context.env.blocking(leave).await
    }

    /// Applies changed configs to existing replicas.
    fn change_settings(&self, image: &MetadataImage, table: &PartitionTable) {
        let has_other_retention = |id| image.mirrors.is_copy(id) != self.image.mirrors.is_copy(id);
        if Arc::ptr_eq(&image.configs, &self.image.configs)
            && !image.mirrors.iter().any(|mirror| has_other_retention(mirror.topic_id))
        {
            return;
        }
        let old = self.context.config.layers_in(&self.image);
        let new = self.context.config.layers_in(image);
        let is_broker_changed = (old.broker, old.cluster) != (new.broker, new.cluster);
        if is_broker_changed {
            let interval = self.context.config.compaction_check_interval(image);
            self.context.partitions.log_dir.set_compaction_check_interval(interval);
        }
        for topic in image.topics.iter() {
            let of_topic =
                |image: &MetadataImage| image.configs.of(ConfigResourceKind::Topic, &topic.name).cloned();
            let Some(entry) = table.topic_by_id(topic.id) else { continue };
            if is_broker_changed || has_other_retention(topic.id) || of_topic(&self.image) != of_topic(image)
            {
                let settings = Arc::new(self.context.config.topic_settings(image, &topic.name));
                for partition in entry.online() {
                    partition.set_settings(settings.clone());
                }
            }
        }
    }

    /// Deletes the logs of these replicas, after replacing the partition table so that no request finds them.
    async fn remove(&self, partitions: &[Arc<Partition>], table: &Arc<PartitionTable>) {
        if partitions.is_empty() {
            return;
        }
        self.context.partitions.replace_table(table.clone());
        for partition in partitions {
            partition.leave();
        }
        self.context.replication.assign(&partitions.iter().collect::<Vec<_>>());
        let log_dir = self.context.partitions.log_dir.clone();
        let ids = Vec::from_iter(partitions.iter().map(|partition| partition.id().clone()));
        if let Err(error) = self.context.env.blocking(move || log_dir.delete_logs(&ids)).await {
            tracing::error!(%error, "cannot delete a log");
        }
    }

    /// Builds the table entry of a topic. Takes replicas from its old `entry` or from `logs`, and creates the missing
    /// ones.
    async fn build_entry(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        entry: Option<&Arc<TopicEntry>>,
        logs: &mut Logs,
    ) -> Arc<TopicEntry> {
        let settings = Arc::new(self.context.config.topic_settings(image, &topic.name));
        let mut requests = Vec::with_capacity(topic.partitions.len());
        for (index, partition) in (0..).zip(&topic.partitions) {
            requests.push(SlotRequest {
                slot: entry.and_then(|entry| entry.slots.get(index as usize)).cloned(),
                log: logs.remove(&TopicPartition::new(topic.name.clone(), index)),
                ..SlotRequest::new(self.context.cluster.node_id, index, partition)
            });
        }
        let slots = requests.into_iter().map(|request| self.build_slot(image, topic, &settings, request));
        let slots = stream::iter(slots).buffered(CREATIONS_AT_ONCE).collect().await;
        Arc::new(TopicEntry { name: topic.name.clone(), id: topic.id, slots })
    }

    async fn build_slot(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        settings: &Arc<TopicSettings>,
        request: SlotRequest,
    ) -> Slot {
        match request.slot {
            Some(slot @ Slot::Online(_)) => return slot,
            _ if !request.is_ours => return Slot::Elsewhere,
            Some(Slot::Offline) => return Slot::Offline,
            Some(Slot::Missing(_) | Slot::Elsewhere) | None => {}
        }
        let log = match request.log {
            Some(Loaded::Log(log)) => Some(log),
            Some(Loaded::Incomplete(log)) => {
                // The replica keeps its records, and copies the rest as a follower.
                if !(request.others_have_it && self.report_lost(topic, request.index).await) {
                    if self.context.stop.is_cancelled() {
                        return Slot::Offline;
                    }
                    let cluster = &self.context.cluster;
                    let description = format!(
                        "the end of the log on node {} was damaged, and no other replica has the newest records",
                        cluster.node_id
                    );
                    let partition = format!("{}-{}", topic.name, request.index);
                    cluster.losses.report(Cause::DamagedLog, description, &[partition]);
                }
                if let Err(error) = log.accept_as_complete() {
                    tracing::warn!(%error, "cannot remove the mark of an incomplete log");
                }
                Some(log)
            }
            Some(Loaded::Unopened) => {
                // The log is kept, but until it can be opened, this replica must not lead.
                if request.is_in_sync && request.others_have_it {
                    self.report_lost(topic, request.index).await;
                }
                None
            }
            None if !self.created.contains(topic.id, request.index) => {
                match self.create_log(topic, request.index, settings).await {
                    Ok(log) => Some(log),
                    Err(reason) => {
                        if request.is_in_sync && request.others_have_it {
                            self.report_lost(topic, request.index).await;
                        }
                        return Slot::Missing(reason);
                    }
                }
            }
            // Report the loss first, because the empty replica must not be elected leader.
            None if request.others_have_it => {
                if !self.report_lost(topic, request.index).await {
                    return Slot::Offline;
                }
                tracing::warn!(topic = %topic.name, partition = request.index, "copying the lost log from another node");
                match self.create_log(topic, request.index, settings).await {
                    Ok(log) => Some(log),
                    Err(reason) => return Slot::Missing(reason),
                }
            }
            // The start of the node has already reported this loss.
            None if self.context.config.flag("headwater.accept.data.loss") => {
                tracing::warn!(topic = %topic.name, partition = request.index, "replacing the lost log with an empty one");
                match self.create_log(topic, request.index, settings).await {
                    Ok(log) => Some(log),
                    Err(reason) => return Slot::Missing(reason),
                }
            }
            None => {
                let id = TopicPartition::new(topic.name.clone(), request.index);
                let folder = self.context.partitions.log_dir.path().join(id.to_string());
                let message = format!(
                    "{} is missing, and no other replica has all its records: restore the folder (one with another \
                     topic id does not count) and restart the node, or give up the records by starting it once with \
                     `-c headwater.accept.data.loss=true`",
                    folder.display()
                );
                self.context.cluster.problems.report(format!("log of {id}"), message);
                None
            }
        };
        let Some(log) = log else { return Slot::Offline };
        let context = &self.context;
        let partition = Partition::new(
            context.env.clone(),
            context.cluster.node_id,
            (topic.id, context.partitions.topic_metrics(topic.id)),
            log,
            settings.clone(),
            context.replication.caught_up(),
            context.config.replica_lag_max(),
        );
        context.roles.take_role(image, topic, &partition);
        Slot::Online(partition)
    }

    /// Reports to the controller that this replica has no usable log, so that others lead the partition. Returns
    /// whether it was accepted.
    async fn report_lost(&self, topic: &TopicImage, index: i32) -> bool {
        let ReconcileContext { cluster, stop, .. } = &self.context;
        loop {
            let lost = vec![LostReplica { topic_id: topic.id, partition: index }];
            let reported =
                cluster.controller.report_lost(cluster.node_id, cluster.broker_epoch(), lost).await;
            match reported.into_iter().next() {
                Some(Err(PartitionError::Propose(ProposeError::NoQuorum))) if !stop.is_cancelled() => {}
                Some(Err(error)) => {
                    tracing::error!(topic = %topic.name, partition = index, %error, "cannot report the lost replica");
                    return false;
                }
                Some(Ok(())) | None => return true,
            }
        }
    }

    async fn create_log(
        &self,
        topic: &TopicImage,
        index: i32,
        settings: &TopicSettings,
    ) -> Result<Log, Arc<str>> {
        let identity = LogIdentity::new(topic.name.clone(), topic.id, index);
        let log_dir = self.context.partitions.log_dir.clone();
        let config = settings.log.clone();
        let create = move || match log_dir.create_log(identity.clone(), config.clone()) {
            // Left over from an incomplete creation, or the folder of an earlier topic that the user has put back.
            Err(OpenError::Exists { .. }) => {
                if let Some(path) = log_dir.set_aside(&identity.topic_partition())? {
                    tracing::warn!(path = %path.display(), "moved aside an earlier log with the name of a new one");
                }
                log_dir.create_log(identity, config)
            }
            other => other,
        };
        let _permit = self.creations.acquire().await;
        let created: Result<Log, OpenError> = self.context.env.blocking(create).await;
        created.map_err(|error| {
            tracing::error!(topic = %topic.name, partition = index, %error, "cannot create the log");
            format!("cannot create the log of {}-{index}: {error}", topic.name).into()
        })
    }

    /// Stores the list of created partitions, and replaces the partition table.
    async fn publish(&mut self, topics: Vec<Arc<TopicEntry>>) {
        let mut created: BTreeSet<(Uuid, i32)> = BTreeSet::new();
        for topic in &topics {
            for (index, slot) in (0..).zip(&topic.slots) {
                let was_created = match slot {
                    Slot::Online(_) => true,
                    Slot::Offline => self.created.contains(topic.id, index),
                    Slot::Missing(_) | Slot::Elsewhere => false,
                };
                if was_created {
                    created.insert((topic.id, index));
                }
            }
        }
        let env = self.context.env.clone();
        let mut list = self.created.clone();
        let log_dir = self.context.partitions.log_dir.clone();
        let store = move || {
            // A folder that neither this list nor the checkpoints name counts as the user's, and is never deleted. So save the
            // checkpoints before an entry leaves the list: they name the folders that could not be removed. If that fails, keep
            // the old entries.
            if !list.entries().is_subset(&created) && log_dir.save_high_watermarks().is_err() {
                created.extend(list.entries());
            }
            list.store(env.disk(), created).map(|()| list)
        };
        match self.context.env.blocking(store).await {
            Ok(list) => self.created = list,
            // The partitions work. But if one of them loses its folder, the next start will not notice.
            Err(error) => tracing::warn!(%error, "cannot write the list of created partitions"),
        }
        let is_unlisted = |id: Uuid, (index, slot): (i32, &Slot)| {
            matches!(slot, Slot::Online(_) | Slot::Missing(_)) && !self.created.contains(id, index)
        };
        let is_incomplete =
            |topic: &&Arc<TopicEntry>| (0..).zip(&topic.slots).any(|slot| is_unlisted(topic.id, slot));
        self.incomplete = topics.iter().filter(is_incomplete).map(|topic| topic.id).collect();
        let table = PartitionTable::new(topics);
        mirrors::limit_compaction(&self.context.cluster.controller.image(), &table);
        self.context.partitions.replace_table(Arc::new(table));
    }
}

/// A partition for which a slot is needed.
struct SlotRequest {
    index: i32,
    is_ours: bool,
    /// Whether this replica should have all committed records.
    is_in_sync: bool,
    /// Whether another replica has all committed records.
    others_have_it: bool,
    /// The slot in the current table.
    slot: Option<Slot>,
    /// The log that was found on disk.
    log: Option<Loaded>,
}

impl SlotRequest {
    /// Creates the request of a replica that has neither a slot nor a log.
    fn new(node_id: i32, index: i32, partition: &PartitionImage) -> SlotRequest {
        let mut complete = partition.isr.iter().chain(&partition.elr);
        SlotRequest {
            index,
            is_ours: partition.replicas.contains(&node_id),
            is_in_sync: complete.clone().any(|id| *id == node_id),
            others_have_it: complete.any(|id| *id != node_id),
            slot: None,
            log: None,
        }
    }
}
