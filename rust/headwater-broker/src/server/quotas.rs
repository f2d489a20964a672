//! How much of their quotas the clients of this node have used. Each node counts for itself.
//!
//! A client above its quota gets its response at once, with a throttle time, and its connection is not read for that
//! time (KIP-219).

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use headwater_access::{Buckets, Quota, QuotaKind};
use headwater_env::Env;
use headwater_env::sync::Mutex;

use crate::config::BrokerConfig;
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// The usage of all quotas.
pub(crate) struct QuotaUsage {
    env: Env,
    buckets: Mutex<Buckets>,
    /// `quota.window.size.seconds`.
    pub(crate) window: Duration,
    /// A client can save the quota of this time.
    burst: Duration,
    mutation_burst: Duration,
}

impl QuotaUsage {
    pub(crate) fn new(env: Env, config: &BrokerConfig) -> Self {
        let seconds = |name| Duration::from_secs(config.long(name).unsigned_abs());
        let count = |name| config.int(name).unsigned_abs();
        let window = seconds("quota.window.size.seconds");
        // Kafka's newest window is incomplete, and does not count.
        let burst = window * (count("quota.window.num") - 1).max(1);
        let mutation_burst =
            seconds("controller.quota.window.size.seconds") * count("controller.quota.window.num");
        QuotaUsage { env, buckets: Mutex::default(), window, burst, mutation_burst }
    }

    /// Counts `amount` against a quota, and returns the throttle time. A negative amount returns what was counted.
    pub(crate) fn charge(&self, quota: Option<Quota<'_>>, amount: f64) -> Duration {
        self.charge_with(quota, amount, self.burst)
    }

    fn charge_with(&self, quota: Option<Quota<'_>>, amount: f64, burst: Duration) -> Duration {
        quota.map_or(Duration::ZERO, |quota| {
            self.buckets.lock().charge(quota, amount, burst, self.env.now().into_std())
        })
    }

    /// Runs a handler, and counts the time in which it occupies the connection's thread (KIP-124). The throttle time
    /// comes from the earlier requests, and is at most one window, as in Kafka.
    pub(crate) async fn time<F: Future + Unpin>(
        &self,
        mut call: Call,
        handle: impl FnOnce(Call) -> F,
    ) -> F::Output {
        let RequestContext { connection, access, client_id, .. } = &call.context;
        let connection = connection.clone();
        let access = access.clone();
        let client_id = client_id.clone().unwrap_or_default();
        let user = connection.identity.get().map_or("", |identity| identity.user());
        let quota = access.quotas.of_client(QuotaKind::Requests, user, &client_id);
        call.throttle(self.charge(quota, 0.0).min(self.window));
        let mut handler = handle(call);
        poll_fn(|task| {
            let began = self.env.now();
            let progress = Pin::new(&mut handler).poll(task);
            self.charge(quota, (self.env.now() - began).as_secs_f64() * 100.0);
            progress
        })
        .await
    }

    /// Starts to count the partitions that a request creates or deletes (KIP-599). `can_reject` says whether its version
    /// has THROTTLING_QUOTA_EXCEEDED.
    pub(crate) fn mutations<'a>(&'a self, context: &'a RequestContext, can_reject: bool) -> Mutations<'a> {
        Mutations { usage: self, quota: context.quota(QuotaKind::Mutations), can_reject, has_rejected: false }
    }
}

/// The partitions that one request creates or deletes.
pub(crate) struct Mutations<'a> {
    usage: &'a QuotaUsage,
    quota: Option<Quota<'a>>,
    can_reject: bool,
    has_rejected: bool,
}

impl Mutations<'_> {
    /// Counts the partitions of one topic. Returns false instead if the quota is already exceeded.
    pub(crate) fn admit(&mut self, partitions: usize) -> bool {
        if self.can_reject && !self.charge(0.0).is_zero() {
            self.has_rejected = true;
            return false;
        }
        self.charge(partitions as f64);
        true
    }

    /// Returns admitted partitions that were not created or deleted after all.
    pub(crate) fn refund(&self, partitions: usize) {
        self.charge(-(partitions as f64));
    }

    /// Returns the throttle time of the request.
    pub(crate) fn finish(self) -> Duration {
        if self.can_reject && !self.has_rejected { Duration::ZERO } else { self.charge(0.0) }
    }

    fn charge(&self, amount: f64) -> Duration {
        self.usage.charge_with(self.quota, amount, self.usage.mutation_burst)
    }
}
