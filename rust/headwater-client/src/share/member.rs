//! The membership in a share group. An assignment only says where to fetch: locks do not depend on it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use headwater_error::Explain;
use headwater_protocol::Str;
use headwater_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::setup::prepare;
use super::{Shared, session};
use crate::client::Destination;
use crate::client::coordinators::Kind;
use crate::error::ClientError;
use crate::heartbeats::{self, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_TIMEOUT};
use crate::net::Lane;

/// A member warns if it has no partitions at two checks with this distance.
const ASSIGNMENT_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a busy member announces itself to the leaders of its partitions.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);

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
        _ = join3(membership, warn_if_unassigned(&shared), announce_while_busy(&shared)) => {}
    }
    let sessions = std::mem::take(&mut shared.state.lock().sessions);
    for session in sessions.into_values() {
        session.ended.cancelled().await;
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

/// Sends each leader an empty fetch while the application works on a record.
///
/// Headwater saves last deliveries for healthy members, but a broker only knows those that send it requests. It would
/// otherwise give them to a broken worker while the others have long tasks from other brokers.
async fn announce_while_busy(shared: &Arc<Shared>) {
    loop {
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        if !shared.tasks.is_busy() || !shared.state.lock().setup.saves_last_deliveries {
            continue;
        }
        // An empty fetch does not report that a partition has moved.
        shared.client.request_refresh();
        // The next poll reports this error.
        let Ok((leaders, _)) = shared.leaders() else { continue };
        for (node, partitions) in leaders {
            session::with(shared, node).announcements.try_send(partitions).ok();
        }
    }
}

async fn send_heartbeats(shared: &Shared) {
    let env = shared.client.env();
    let mut backoff = shared.client.backoff();
    let mut epoch = JOIN_EPOCH;
    let mut is_complete = true;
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
    let client = &shared.client;
    let group = &shared.config.group_id;
    let rack = &shared.config.client_rack;
    let request = ShareGroupHeartbeatRequest {
        group_id: Str::from(group),
        member_id: shared.member_id.clone(),
        member_epoch,
        rack_id: (is_complete && !rack.is_empty()).then(|| Str::from(rack)),
        subscribed_topic_names: is_complete
            .then(|| shared.topics.iter().map(|name| Str::from(&**name)).collect()),
    };
    let to = Destination::Group(group.clone());
    let timeout = client.config().request_timeout();
    let reply = client.call(&to, Lane::Group, i16::MAX, timeout, |_| request).await;
    let checked = reply.and_then(|reply| {
        let message = reply.body.error_message.as_deref();
        ClientError::check_with(reply.body.error_code, message, || format!("share group {group}"))?;
        Ok(reply.body)
    });
    checked.inspect_err(|error| client.coordinator_failed(Kind::Group, group, error))
}
