//! The lock of one delivery, which the application and the session task share.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::sync::Notify;

use crate::error::ClientError;

// The acknowledge types that the consumer sends on its own.
pub(super) const GAP: i8 = 0;
pub(super) const RELEASE: i8 = Acknowledgement::Release as i8;
pub(super) const RENEW: i8 = 4;
/// A release that does not use up a delivery. Only Headwater has this type.
pub(super) const WITHDRAW: i8 = 92;

/// What a member decides about a record. The discriminant is Kafka's acknowledge type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The work is done; the record is not delivered again.
    Accept = 1,
    /// The record is delivered again after the group's back-off, unless it has reached the delivery limit.
    Release = 2,
    /// The work cannot be done; the record is not delivered again.
    Reject = 3,
}

/// The right to acknowledge one delivery of a record. It is renewed in the background (KIP-1222), and dropping it
/// releases the record.
pub struct RecordLock(pub(super) Arc<LockState>);

pub(super) struct LockState {
    /// The acknowledge type to send.
    pub(super) decision: OnceLock<i8>,
    env: Env,
    /// The earliest time at which the broker may end the lock. It is a value of [`Env::uptime_ms`], because the
    /// broker's clock continues while this machine sleeps.
    expires_at_ms: AtomicI64,
    /// The broker's confirmation of `decision`, or why the lock was lost.
    outcome: OnceLock<Result<(), ClientError>>,
    ended: Notify,
    pub(super) wake_session: Mutex<Arc<Notify>>,
}

impl LockState {
    pub(super) fn new(env: Env, expires_at_ms: i64, wake_session: Arc<Notify>) -> Self {
        Self {
            decision: OnceLock::new(),
            env,
            expires_at_ms: AtomicI64::new(expires_at_ms),
            outcome: OnceLock::new(),
            ended: Notify::new(),
            wake_session: Mutex::new(wake_session),
        }
    }

    fn decide(&self, kind: i8) {
        if self.decision.set(kind).is_ok() {
            self.wake_session.lock().notify_one();
        }
    }

    pub(super) fn has_expired(&self) -> bool {
        self.has_expired_at(self.env.uptime_ms())
    }

    pub(super) fn has_expired_at(&self, uptime_ms: i64) -> bool {
        uptime_ms >= self.expires_at_ms.load(Ordering::Relaxed)
    }

    pub(super) fn extend(&self, expires_at_ms: i64) {
        self.expires_at_ms.store(expires_at_ms, Ordering::Relaxed);
    }

    pub(super) fn end(&self, outcome: Result<(), ClientError>) {
        self.outcome.get_or_init(|| outcome);
        self.ended.notify_waiters();
    }
}

impl RecordLock {
    /// Sends an acknowledgement in the background. Returns false if the record already has a different one.
    pub fn acknowledge(&self, acknowledgement: Acknowledgement) -> bool {
        self.0.decide(acknowledgement as i8);
        self.allows(acknowledgement)
    }

    /// Gives back a record that the application never got.
    pub(super) fn withdraw(&self) {
        self.0.decide(WITHDRAW);
    }

    /// Returns whether the record has no acknowledgement yet, or this one.
    pub fn allows(&self, acknowledgement: Acknowledgement) -> bool {
        self.0.decision.get().is_none_or(|decision| *decision == acknowledgement as i8)
    }

    /// Waits until the broker has confirmed the acknowledgement.
    ///
    /// # Errors
    /// Fails if the lock or the response was lost. The record may then be delivered again.
    pub async fn confirmed(&self) -> Result<(), ClientError> {
        loop {
            let ended = self.0.ended.notified();
            if let Some(outcome) = self.0.outcome.get() {
                return outcome.clone();
            }
            ended.await;
        }
    }

    /// Returns whether the record is not acknowledged yet, and its lock is neither expired nor known to be lost.
    pub fn is_held(&self) -> bool {
        self.0.decision.get().is_none() && self.0.outcome.get().is_none() && !self.0.has_expired()
    }
}

impl Drop for RecordLock {
    fn drop(&mut self) {
        self.acknowledge(Acknowledgement::Release);
    }
}
