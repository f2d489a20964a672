//! The task that follows metadata changes. It loads and unloads coordinators as this broker gains and loses
//! partitions of the internal topics, and notifies group coordinators of changed topics and configs.
//!
//! A broker that is cut off from the metadata quorum cannot learn that it has lost its partitions. It unloads all
//! coordinators when others may have taken over; see [`isolation`](crate::cluster::isolation).

use std::sync::Arc;

use headwater_controller::MetadataImage;
use headwater_coordinator::groups::GroupRequest;
use headwater_coordinator::{Name, Shard};
use headwater_record::Uuid;
use tokio_util::sync::CancellationToken;

use super::partition_log::LedLog;
use super::{Coordinator, GroupCoordinator, Term, TransactionCoordinator, end_transaction};

/// The state of the task.
pub(crate) struct Leadership {
    groups: Arc<GroupCoordinator>,
    transactions: Arc<TransactionCoordinator>,
    /// The metadata at the last update.
    image: Arc<MetadataImage>,
}

impl Leadership {
    /// Loads the partitions that this broker leads and starts the task. The partition table must be filled before.
    pub(crate) fn start(groups: Arc<GroupCoordinator>, transactions: Arc<TransactionCoordinator>) {
        let context = groups.context.clone();
        let leadership = Leadership { groups, transactions, image: context.cluster.controller.image() };
        leadership.follow(false);
        context.tasks.spawn("follow-coordinator-leadership", leadership.run());
    }

    async fn run(mut self) {
        let context = self.groups.context.clone();
        let mut applied = context.partitions.watch_applied();
        loop {
            applied.borrow_and_update();
            let is_isolated = context.session_expiry.is_isolated();
            self.follow(is_isolated);
            self.report_changes(context.cluster.controller.image()).await;
            tokio::select! { biased;
                () = context.tasks.stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() { return },
                () = context.session_expiry.isolation_changed(is_isolated) => {}
            }
        }
    }

    fn follow(&self, is_isolated: bool) {
        let Leadership { groups, transactions, .. } = self;
        load_led_partitions(groups, is_isolated, |_, _| |nothing, _| match nothing {});
        load_led_partitions(transactions, is_isolated, |partition, term| {
            let groups = groups.clone();
            let transactions = transactions.clone();
            move |ending, unloaded| {
                let groups = groups.clone();
                let coordinator = transactions.clone();
                let ended = end_transaction::end(groups, coordinator, (partition, term), ending, unloaded);
                transactions.context.tasks.spawn("end-transaction", ended);
            }
        });
    }

    async fn report_changes(&mut self, image: Arc<MetadataImage>) {
        let before = std::mem::replace(&mut self.image, image);
        if !Arc::ptr_eq(&before.topics, &self.image.topics)
            || !Arc::ptr_eq(&before.configs, &self.image.configs)
        {
            let catalog = self.groups.catalog();
            // A coordinator that misses this gets the metadata with the next heartbeat.
            self.groups.runtime.offer_all(|| GroupRequest::Metadata(catalog.clone()));
        }
        let mut deleted: Vec<(Name, Uuid)> = Vec::new();
        for change in self.image.topics.changed_since(&before.topics) {
            if let (Some(topic), None) = change {
                deleted.push((topic.name.clone(), topic.id));
            }
        }
        if !deleted.is_empty() {
            let request = || GroupRequest::TopicsDeleted(deleted.clone());
            self.groups.runtime.notify_all(request).await;
        }
    }
}

/// Loads the partitions of the coordinator's topic that this broker leads, and unloads all others; an isolated broker
/// unloads all. `effect_runner` creates the function that starts the effects of one term.
fn load_led_partitions<S: Shard, C>(
    coordinator: &Coordinator<S>,
    is_isolated: bool,
    effect_runner: impl Fn(i32, Term) -> C,
) where
    C: Fn(S::Effect, CancellationToken) + Send + Sync + 'static,
{
    let mut present = coordinator.runtime.terms();
    let table = coordinator.context.partitions.table();
    let topic = if is_isolated { None } else { table.topic(coordinator.topic.name) };
    let led = topic.into_iter().flat_map(|topic| topic.online());
    for partition in led.filter(|partition| partition.is_leader() && !partition.is_gone()) {
        let index = partition.id().partition;
        let term = Term {
            topic_id: partition.topic_id(),
            leader_epoch: partition.leader_epoch(),
            log_instance: partition.log().instance(),
        };
        if present.remove(&index) != Some(term) {
            let empty = coordinator.empty.clone();
            let log = LedLog { partition: partition.clone(), epoch: term.leader_epoch };
            coordinator.runtime.load(index, term, log, move || empty(), effect_runner(index, term));
        }
    }
    for index in present.into_keys() {
        coordinator.runtime.unload(index);
    }
}
