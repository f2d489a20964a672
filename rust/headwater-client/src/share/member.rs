//! The membership in a share group. An assignment only says where to fetch: locks do not depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use headwater_error::Explain;
use headwater_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::{Shared, session};
use crate::admin::{Admin, ConfigChange, ConfigEntry, ConfigResource};
use crate::client::Destination;
use crate::config::{AdminConfig, AutoOffsetReset};
use crate::coordinators::Kind;
use crate::error::ClientError;
use crate::heartbeats::{self, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_TIMEOUT};
use crate::net::Lane;

/// The group config that says where a group starts.
const START: &str = "share.auto.offset.reset";
/// The source of a config that is set for the group itself.
const GROUP_SOURCE: i8 = 8;
/// How long a new group waits until all brokers know its start.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// A member warns if it has no partitions at two checks with this distance.
const ASSIGNMENT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the membership until the consumer closes. Then leaves after the sessions have ended, and closes the client.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut may_have_joined = false;
    let membership = async {
        let mut backoff = shared.client.backoff();
        while let Err(error) = Box::pin(prepare(&shared)).await {
            shared.report(error);
            tokio::time::sleep(backoff.next(shared.client.env())).await;
        }
        may_have_joined = true;
        send_heartbeats(&shared).await;
    };
    tokio::select! {
        biased;
        () = shared.leaving.cancelled() => {}
        _ = join(membership, warn_if_unassigned(&shared)) => {}
    }
    let sessions = std::mem::take(&mut shared.state.lock().sessions);
    for ended in sessions {
        ended.cancelled().await;
    }
    if may_have_joined {
        let leave = async {
            // The coordinator may have moved since the last heartbeat.
            if heartbeat(&shared, LEAVE_EPOCH, false).await.is_err_and(|error| error.retriable()) {
                heartbeat(&shared, LEAVE_EPOCH, false).await.ok();
            }
        };
        tokio::time::timeout(LEAVE_TIMEOUT, leave).await.ok();
    }
    shared.client.close();
}

/// Warns once if a topic exists but is not assigned. A cluster that cannot create its internal topics gives no error.
async fn warn_if_unassigned(shared: &Shared) {
    let mut failed_checks = 0;
    while failed_checks < 2 {
        tokio::time::sleep(ASSIGNMENT_CHECK_INTERVAL).await;
        let image = shared.client.metadata();
        let has_topic = shared.topics.iter().any(|topic| image.topic(topic).is_some());
        failed_checks =
            if has_topic && shared.state.lock().assignment.is_empty() { failed_checks + 1 } else { 0 };
    }
    shared.state.lock().warnings.insert(
        format!(
            "no records yet, still waiting: share group `{}` has assigned no partitions",
            shared.config.group_id
        )
        .with_hint("`headwater doctor` looks for the cause"),
    );
}

async fn send_heartbeats(shared: &Shared) {
    let (env, mut backoff) = (shared.client.env(), shared.client.backoff());
    let (mut epoch, mut is_complete) = (JOIN_EPOCH, true);
    loop {
        let outcome = heartbeat(shared, epoch, is_complete).await;
        // A lost response may have had an assignment, which is only repeated for a complete request.
        is_complete = outcome.is_err();
        let pause = match outcome {
            Ok(response) => {
                epoch = response.member_epoch;
                let interval = heartbeats::interval(response.heartbeat_interval_ms);
                if assign(shared, &response) {
                    backoff.reset();
                    interval
                } else {
                    // Apache Kafka assigns a topic only after it has initialized its state, which is usually soon.
                    interval.min(backoff.next(env))
                }
            }
            Err(error) => {
                if epoch != JOIN_EPOCH && heartbeats::ends_membership(&error) {
                    epoch = JOIN_EPOCH;
                } else {
                    shared.report(error);
                }
                backoff.next(env)
            }
        };
        tokio::time::sleep(pause.max(heartbeats::INTERVAL_MIN)).await;
    }
}

/// Applies the assignment of a response, and returns whether the member has partitions.
fn assign(shared: &Shared, response: &ShareGroupHeartbeatResponse) -> bool {
    let mut state = shared.state.lock();
    if let Some(assignment) = &response.assignment {
        let topics = assignment.topic_partitions.iter();
        state.assignment =
            topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect();
        shared.changed.notify_one();
    }
    !state.assignment.is_empty()
}

async fn heartbeat(
    shared: &Shared,
    member_epoch: i32,
    is_complete: bool,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let (client, group, rack) = (&shared.client, &shared.config.group_id, &shared.config.client_rack);
    let request = ShareGroupHeartbeatRequest {
        group_id: Str::from(group),
        member_id: shared.member_id.clone(),
        member_epoch,
        rack_id: (is_complete && !rack.is_empty()).then(|| Str::from(rack)),
        subscribed_topic_names: is_complete
            .then(|| shared.topics.iter().map(|name| Str::from(&**name)).collect()),
    };
    let (to, timeout) = (Destination::Group(group.clone()), client.config().request_timeout());
    let reply = client.call(&to, Lane::Group, i16::MAX, timeout, |_| request).await;
    let checked = reply.and_then(|reply| {
        let message = reply.body.error_message.as_deref();
        ClientError::check_with(reply.body.error_code, message, || format!("share group {group}"))?;
        Ok(reply.body)
    });
    checked.inspect_err(|error| client.coordinator_failed(Kind::Group, group, error))
}

/// Sets the start of a group that does not exist yet. With Kafka's default, it would skip the waiting records.
async fn prepare(shared: &Shared) -> Result<(), ClientError> {
    let (client, config, group) = (&shared.client, &shared.config, &shared.config.group_id);
    let connection = client.connection(&Destination::Any, Lane::General).await?;
    session::check_version(&connection)?;
    if config.auto_offset_reset == AutoOffsetReset::Latest {
        return Ok(());
    }
    let settings =
        AdminConfig { default_api_timeout_ms: config.default_api_timeout_ms, ..Default::default() };
    let admin = Admin::with_client(client.clone(), settings);
    match admin.describe_groups(&[group.as_str()]).await?.remove(group) {
        Some(Ok(found)) if found.state != "Dead" => return Ok(()),
        // The group exists, and other members read topics that this user may not see.
        Some(Err(error)) if error.is(ErrorCode::TopicAuthorizationFailed) => return Ok(()),
        Some(Err(error)) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error),
        _ => {}
    }
    let start = config.start();
    match set_start(&admin, group, &start).await {
        Err(error) if error.is_authorization() || error.is(ErrorCode::PolicyViolation) => {
            shared.state.lock().warnings.insert(
                format!(
                    "the new share group `{group}` skips the waiting records unless its config `{START}` \
                     is set, which this user may not do"
                )
                .with_hint(&format!(
                    "an administrator can run `headwater config alter --group {group} -c {START}={start}` \
                     before the first worker starts, or `headwater group reset` later"
                )),
            );
            Ok(())
        }
        outcome => outcome,
    }
}

async fn set_start(admin: &Admin, group: &str, start: &str) -> Result<(), ClientError> {
    let (client, resource) = (admin.client(), &ConfigResource::Group(group.to_owned()));
    if !has_start(admin, Destination::Any, resource).await? {
        let changes =
            BTreeMap::from([(resource.clone(), vec![ConfigChange::Set(START.into(), start.into())])]);
        admin.alter_configs(&changes, false).await?.remove(resource).transpose()?;
    }
    // The first fetch fixes the start of a partition, with the config that its leader has at that time.
    let image = client.refresh_metadata(&[], client.config().request_timeout()).await?;
    let nodes: Vec<i32> = image.nodes.keys().copied().collect();
    let informed = join_all(nodes.into_iter().map(|node| async move {
        let mut backoff = client.backoff();
        while let Ok(false) = has_start(admin, Destination::Node(node), resource).await {
            tokio::time::sleep(backoff.next(client.env())).await;
        }
    }));
    let timed_out =
        |_| ClientError::TimedOut { operation: format!("setting `{START}`"), after: PROPAGATION_TIMEOUT };
    tokio::time::timeout(PROPAGATION_TIMEOUT, informed).await.map(drop).map_err(timed_out)
}

async fn has_start(admin: &Admin, at: Destination, group: &ConfigResource) -> Result<bool, ClientError> {
    let entries = admin.describe_configs_at(&at, &[group]).await?.remove(group).transpose()?;
    let is_start = |entry: &ConfigEntry| entry.name == START && entry.source == GROUP_SOURCE;
    Ok(entries.unwrap_or_default().iter().any(is_start))
}
