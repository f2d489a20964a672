//! A member with `group.protocol=consumer` (KIP-848): the coordinator assigns, and the member follows.
//!
//! Each heartbeat may bring a new target assignment. The member first revokes the partitions that the target lacks, and
//! then takes over the new ones. All other partitions are read without a pause.
//!
//! Patterns are matched here and not by the coordinator, so that they mean the same with both protocols.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use headwater_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{TopicPartition, Uuid};

use super::{Change, Member};
use crate::client::Destination;
use crate::client::coordinators::Kind;
use crate::consumer::Shared;
use crate::error::ClientError;
use crate::heartbeats::{self, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_TIMEOUT};
use crate::net::Lane;

/// A static member leaves with this epoch, and keeps its partitions until its session expires.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A topic id and a partition number.
type PartitionId = (Uuid, i32);

/// The state of one membership, from the join until the member leaves or is fenced.
#[derive(Default)]
struct Session {
    topics: BTreeSet<Arc<str>>,
    /// The coordinator's latest assignment; `None` before the first one.
    target: Option<BTreeSet<PartitionId>>,
    /// The partitions that the consumer reads, or is revoking.
    held: BTreeMap<PartitionId, TopicPartition>,
    /// Whether `held` may still differ from `target`.
    is_reconciling: bool,
    /// Completes with the revoked partitions once they may go to other members.
    revocation: Option<BoxFuture<'static, BTreeSet<TopicPartition>>>,
    /// Whether the coordinator knows the current subscription and partitions, so that heartbeats may omit them.
    is_reported: bool,
    /// Whether the next heartbeat should not wait for its interval.
    has_news: bool,
}

impl Session {
    /// Returns the partitions to report. They include those that are not taken over yet: otherwise the coordinator could
    /// give one to another member just as this one starts to read it.
    fn owned(&self) -> Vec<TopicPartitions> {
        let mut by_topic: BTreeMap<Uuid, BTreeSet<i32>> = BTreeMap::new();
        for (topic_id, partition) in self.held.keys().chain(self.target.iter().flatten()) {
            by_topic.entry(*topic_id).or_default().insert(*partition);
        }
        let topic =
            |(topic_id, partitions)| TopicPartitions { topic_id, partitions: Vec::from_iter(partitions) };
        by_topic.into_iter().map(topic).collect()
    }

    fn mark_changed(&mut self) {
        self.is_reconciling = true;
        self.is_reported = false;
        self.has_news = true;
    }
}

impl Member {
    /// Joins the group, and follows its assignments until the membership ends.
    pub(super) async fn follow_coordinator(&mut self) -> Change {
        let shared = Arc::clone(&self.shared);
        let mut metadata = shared.client.metadata_changes();
        let mut backoff = shared.client.backoff();
        let mut session = Session::default();
        let mut next_heartbeat = self.now();
        self.member_id = self.generated_id();
        self.generation = JOIN_EPOCH;
        self.follow_subscription(&mut session);
        loop {
            if shared.leaving.is_cancelled() || !self.wants_membership() {
                return Change::Leave;
            }
            if self.poll_deadline().is_some_and(|late| late <= self.now()) {
                return Change::PolledTooLate;
            }
            if shared.state().subscription_version != self.subscription_version {
                self.follow_subscription(&mut session);
            }
            self.reconcile(&mut session);
            self.commit_if_due();
            let is_due = std::mem::take(&mut shared.state().is_heartbeat_due);
            let has_news = std::mem::take(&mut session.has_news);
            if has_news || is_due || next_heartbeat <= self.now() {
                let pause = match self.send_heartbeat(&mut session).await {
                    Ok(interval) => {
                        backoff.reset();
                        interval
                    }
                    Err(error) => match self.handle_heartbeat_error(error) {
                        Some(change) => return change,
                        None => backoff.next(shared.client.env()),
                    },
                };
                next_heartbeat = self.now() + pause;
                if session.has_news {
                    continue;
                }
            }
            tokio::select! {
                biased;
                () = shared.leaving.cancelled() => {}
                () = shared.wake_member.notified() => {}
                Some(revoked) = OptionFuture::from(session.revocation.as_mut()) => {
                    shared.state().remove(&revoked);
                    session.held.retain(|_, partition| !revoked.contains(partition));
                    session.revocation = None;
                    session.mark_changed();
                }
                Ok(()) = metadata.changed() => {
                    shared.restart_recreated();
                    if shared.match_pattern() {
                        self.follow_subscription(&mut session);
                    }
                }
                () = tokio::time::sleep_until(self.next_deadline(next_heartbeat)) => {}
            }
        }
    }

    /// Returns the member id, which stays the same for the life of the consumer (KIP-1082).
    fn generated_id(&mut self) -> String {
        let env = self.shared.client.env();
        self.generated_id.get_or_insert_with(|| Uuid::random(|bytes| env.fill_random(bytes))).to_string()
    }

    fn follow_subscription(&mut self, session: &mut Session) {
        self.shared.match_pattern();
        {
            let state = self.shared.state();
            self.subscription_version = state.subscription_version;
            session.topics = state.subscription.topics();
            // An `assign` between two subscriptions has removed all partitions.
            session.held.retain(|_, partition| state.partitions.contains_key(partition));
        }
        self.keep_topics(session.topics.clone());
        session.mark_changed();
    }

    /// Takes the next step towards the target assignment, unless a revocation is running.
    fn reconcile(&self, session: &mut Session) {
        if !session.is_reconciling || session.revocation.is_some() {
            return;
        }
        let Some(target) = &session.target else { return };
        let given_up: BTreeSet<TopicPartition> = session
            .held
            .iter()
            .filter(|(id, partition)| !target.contains(id) || !session.topics.contains(&partition.topic))
            .map(|(_, partition)| partition.clone())
            .collect();
        if !given_up.is_empty() {
            session.revocation = Some(start_revocation(Arc::clone(&self.shared), given_up));
            return;
        }
        let image = self.shared.client.metadata();
        let names: BTreeMap<Uuid, &Arc<str>> =
            session.topics.iter().filter_map(|name| Some((image.topic(name)?.id, name))).collect();
        let count_before = session.held.len();
        for &(topic_id, partition) in target {
            if let Some(name) = names.get(&topic_id) {
                session.held.insert((topic_id, partition), TopicPartition::new(Arc::clone(name), partition));
            }
        }
        // The other partitions follow when the metadata has their topic ids.
        session.is_reconciling = session.held.len() < target.len();
        if session.is_reconciling && session.held.len() == count_before {
            self.shared.client.request_refresh();
        } else {
            self.start_reading(&session.held.values().cloned().collect());
            // The assignment confirms the topic ids of this metadata. The next metadata may already lack a topic.
            self.shared.restart_recreated();
        }
    }

    fn heartbeat_request(&self, member_id: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: Str::from(&self.group),
            member_id: Str::from(member_id),
            member_epoch,
            instance_id: self.shared.config.group_instance_id.as_deref().map(Str::from),
            ..Default::default()
        }
    }

    /// Sends a heartbeat and applies its response. Returns the time until the next one.
    async fn send_heartbeat(&mut self, session: &mut Session) -> Result<Duration, ClientError> {
        let config = &self.shared.config;
        let mut request = self.heartbeat_request(&self.member_id, self.generation);
        // The flag stays cleared after a failure, so the next request is complete too. A lost response may have had
        // an assignment, and the coordinator only repeats it for a complete request.
        if !std::mem::take(&mut session.is_reported) {
            if !config.client_rack.is_empty() {
                request.rack_id = Some(Str::from(&config.client_rack));
            }
            request.rebalance_timeout_ms = config.max_poll_interval_ms as i32;
            request.subscribed_topic_names =
                Some(session.topics.iter().map(|name| Str::from(&**name)).collect());
            request.server_assignor = config.group_remote_assignor.as_deref().map(Str::from);
            request.topic_partitions = Some(session.owned());
        }
        let to = Destination::Group(self.group.clone());
        let call = self.shared.client.call(&to, Lane::Group, i16::MAX, self.heartbeat_timeout(), |_| request);
        let Some(reply) = self.interruptible(call).await else { return Ok(Duration::ZERO) };
        let response = reply?.body;
        // After a fenced epoch or a lost response, Apache Kafka refuses a static member its own instance id. Leaving
        // releases the id, and fails if another member has it.
        if response.error_code == ErrorCode::UnreleasedInstanceId.code()
            && self.send_last_heartbeat(&self.member_id).await.is_ok()
        {
            return Ok(heartbeats::INTERVAL_MIN);
        }
        let subject = || format!("heartbeat to group {}", self.group);
        ClientError::check_with(response.error_code, response.error_message.as_deref(), subject)?;
        session.is_reported = true;
        self.generation = response.member_epoch;
        self.publish_membership();
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let ids = topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
            let target = Some(ids.collect());
            if session.target != target {
                session.target = target;
                session.mark_changed();
            }
        }
        Ok(heartbeats::interval(response.heartbeat_interval_ms))
    }

    /// Returns the consequence of a failed heartbeat; `None` means to retry.
    fn handle_heartbeat_error(&mut self, error: ClientError) -> Option<Change> {
        let has_joined = self.generation != JOIN_EPOCH;
        if let ClientError::Unsupported { node, .. } = error {
            let feature = "group.protocol=consumer".into();
            let hint = Some("upgrade the cluster, or use group.protocol=classic");
            return Some(self.fatal(ClientError::Unsupported { node, feature, hint }));
        }
        match error.code() {
            _ if has_joined && heartbeats::ends_membership(&error) => Some(Change::Lost),
            // These would end the session, and the next one would repeat the join without a pause.
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => None,
            _ if error.is_authorization() && !has_joined => {
                self.report(error);
                None
            }
            _ => self.heartbeat_failed(error),
        }
    }

    /// Leaves the group. Uses the connection of the heartbeats, so that it cannot overtake a join.
    pub(super) async fn send_last_heartbeat(&self, member_id: &str) -> Result<(), ClientError> {
        let is_static = self.shared.config.group_instance_id.is_some();
        let epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        let client = &self.shared.client;
        let to = Destination::Group(self.group.clone());
        let attempt = || async {
            let request = self.heartbeat_request(member_id, epoch);
            let reply = client.call(&to, Lane::Group, i16::MAX, LEAVE_TIMEOUT, |_| request).await?;
            ClientError::check(reply.body.error_code, || format!("leaving group {}", self.group))
        };
        match attempt().await {
            // The coordinator may have moved since the last heartbeat.
            Err(error) if error.retriable() && !matches!(error, ClientError::TimedOut { .. }) => {
                client.coordinator_failed(Kind::Group, &self.group, &error);
                attempt().await
            }
            outcome => outcome,
        }
    }
}

/// Stops returning records of these partitions. The future completes when the polling thread has handled the revocation
/// and all commits have ended.
fn start_revocation(
    shared: Arc<Shared>,
    partitions: BTreeSet<TopicPartition>,
) -> BoxFuture<'static, BTreeSet<TopicPartition>> {
    let acknowledged = shared.revoke(&partitions);
    Box::pin(async move {
        acknowledged.await.ok();
        if shared.config.auto_commit() {
            shared.commit_automatically(false).await;
        }
        drop(shared.committing.lock().await);
        partitions
    })
}
