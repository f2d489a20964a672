//! A classic member between rebalances: heartbeats, and the changes that cause the next rebalance.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::messages::heartbeat::HeartbeatRequest;
use headwater_protocol::{ErrorCode, Str};

use super::{Change, Member};
use crate::client::Destination;
use crate::client::coordinators::Kind;
use crate::config::ConsumerConfig;
use crate::error::ClientError;
use crate::net::Lane;

/// The pause before the first heartbeat of a new member.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

impl Member {
    /// Returns the time until the next heartbeat.
    ///
    /// Consumers often start at about the same time, and the later ones wait until a heartbeat tells the earlier ones
    /// to rebalance. So a new member's pauses start short and double, unless its interval is longer than the default.
    fn heartbeat_pause(&mut self) -> Duration {
        let now = self.now();
        let age = now - *self.first_joined.get_or_insert(now);
        let interval = self.heartbeat_interval();
        if age >= interval
            || self.shared.config.heartbeat_interval_ms > ConsumerConfig::default().heartbeat_interval_ms
        {
            return interval;
        }
        age.max(FIRST_PAUSE).min(interval)
    }

    /// Sends heartbeats until something changes.
    pub(super) async fn steady(&mut self) -> Change {
        let shared = Arc::clone(&self.shared);
        // This task did not wait for notifications during the rebalance, so check for a new subscription first.
        if shared.state().subscription_version != self.subscription_version {
            return Change::Rejoin;
        }
        let mut metadata = shared.client.metadata_changes();
        // The metadata may have changed during the rebalance.
        metadata.mark_changed();
        let mut next_heartbeat = self.now() + self.heartbeat_pause();
        let mut backoff = shared.client.backoff();
        loop {
            tokio::select! {
                biased;
                () = shared.leaving.cancelled() => return Change::Leave,
                () = shared.wake_member.notified() => {
                    if shared.state().subscription_version != self.subscription_version {
                        return Change::Rejoin;
                    }
                }
                changed = metadata.changed() => {
                    shared.restart_recreated();
                    if changed.is_ok() && self.topics_changed() {
                        return Change::Rejoin;
                    }
                }
                () = tokio::time::sleep_until(self.next_deadline(next_heartbeat)) => {}
            }
            let now = self.now();
            if self.poll_deadline().is_some_and(|late| late <= now) {
                return Change::PolledTooLate;
            }
            self.commit_if_due();
            let is_due = std::mem::take(&mut shared.state().is_heartbeat_due);
            if is_due || next_heartbeat <= now {
                match self.heartbeat().await {
                    Ok(()) => {
                        backoff.reset();
                        next_heartbeat = now + self.heartbeat_pause();
                    }
                    Err(error) => match self.heartbeat_failed(error) {
                        Some(change) => return change,
                        None => next_heartbeat = self.now() + backoff.next(shared.client.env()),
                    },
                }
            }
        }
    }

    /// Returns whether the leader must compute a new assignment, or the pattern matches other topics.
    pub(super) fn topics_changed(&self) -> bool {
        if self.shared.match_pattern() {
            return true;
        }
        let image = self.shared.client.metadata();
        self.watched
            .iter()
            .any(|(topic, count)| image.topic(topic).is_some_and(|now| now.partitions.len() != *count))
    }

    pub(super) async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: Str::from(&self.group),
            generation_id: self.generation,
            member_id: Str::from(&self.member_id),
            group_instance_id: self.shared.config.group_instance_id.as_deref().map(Str::from),
        };
        let to = Destination::Group(self.group.clone());
        let call = self.shared.client.call(&to, Lane::Group, i16::MAX, self.heartbeat_timeout(), |_| request);
        let answer = tokio::select! {
            biased;
            () = self.shared.leaving.cancelled() => return Ok(()),
            answer = call => answer?.body,
        };
        ClientError::check(answer.error_code, || format!("heartbeat to group {}", self.group))?;
        Ok(())
    }

    /// Returns the consequence of a failed heartbeat; `None` means to retry.
    pub(super) fn heartbeat_failed(&mut self, error: ClientError) -> Option<Change> {
        tracing::debug!(group = self.group, %error, "heartbeat failed");
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => Some(Change::Rejoin),
            Some(ErrorCode::UnknownMemberId) => {
                self.member_id.clear();
                Some(Change::Lost)
            }
            Some(ErrorCode::IllegalGeneration) => Some(Change::Lost),
            _ if error.retriable() => {
                // Only the coordinator knows whether the session has expired; a new one restarts all sessions.
                self.shared.client.coordinator_failed(Kind::Group, &self.group, &error);
                None
            }
            _ if error.is_refused_connection() => {
                self.report(error);
                None
            }
            // The session expires without heartbeats, so the partitions go to other members.
            _ if error.is_authorization() => {
                self.report(error);
                Some(Change::Lost)
            }
            _ => Some(self.fatal(error)),
        }
    }
}
