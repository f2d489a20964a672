//! The broker's metrics. Each broker has its own registry, because one process can run several.
//!
//! This module holds what is counted as it happens. `lifecycle/scrape.rs` adds what can be read from the current state.

mod coordinator;
mod exposition;
mod share;

use std::sync::Arc;

pub(crate) use coordinator::{CoordinatorMetrics, GaugeShare};
pub(crate) use exposition::{Exposition, label};
use headwater_env::Latencies;
use headwater_protocol::ApiKey;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
pub(crate) use share::ShareMetrics;

/// The labels of the request counter.
#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabels {
    api: &'static str,
    version: i32,
}

/// What clients have done with one topic on this broker. Requests count once for each partition.
#[derive(Default)]
pub(crate) struct TopicMetrics {
    pub(crate) records_in: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) produces: Counter,
    pub(crate) produces_failed: Counter,
    pub(crate) fetches: Counter,
    pub(crate) fetches_failed: Counter,
}

/// The metrics of one broker. Clones share the same values.
#[derive(Clone)]
pub struct Metrics {
    registry: Arc<Registry>,
    requests: Family<RequestLabels, Counter>,
    /// In the order of [`ApiKey::ALL`].
    request_latencies: Arc<[Latencies]>,
    pub(crate) connections: Gauge,
    pub(crate) connections_rejected: Counter,
    pub(crate) connections_failed: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) sendfile_bytes: Counter,
    pub(crate) direct_read_bytes: Counter,
    pub(crate) connection_limit_waits: Counter,
    pub(crate) produced_bytes: Counter,
    pub(crate) produced_records: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) consumed_bytes: Counter,
    pub(crate) isr_shrinks: Counter,
    pub(crate) isr_expands: Counter,
    pub(crate) fetch_sessions: Gauge,
    pub(crate) fetch_sessions_rejected: Counter,
    pub(crate) group_coordinator: CoordinatorMetrics,
    pub(crate) transaction_coordinator: CoordinatorMetrics,
    pub(crate) share: ShareMetrics,
    fsyncs: Counter,
    flush_rounds: Counter,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// Creates metrics that are all zero.
    pub fn new() -> Metrics {
        let mut metrics = Metrics {
            registry: Arc::default(),
            requests: Family::default(),
            request_latencies: ApiKey::ALL.iter().map(|_| Latencies::default()).collect(),
            connections: Gauge::default(),
            connections_rejected: Counter::default(),
            connections_failed: Counter::default(),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            sendfile_bytes: Counter::default(),
            direct_read_bytes: Counter::default(),
            connection_limit_waits: Counter::default(),
            produced_bytes: Counter::default(),
            produced_records: Counter::default(),
            fetched_bytes: Counter::default(),
            consumed_bytes: Counter::default(),
            isr_shrinks: Counter::default(),
            isr_expands: Counter::default(),
            fetch_sessions: Gauge::default(),
            fetch_sessions_rejected: Counter::default(),
            group_coordinator: CoordinatorMetrics::default(),
            transaction_coordinator: CoordinatorMetrics::default(),
            share: ShareMetrics::default(),
            fsyncs: Counter::default(),
            flush_rounds: Counter::default(),
        };
        metrics.registry = Arc::new(Metrics::register(&metrics));
        metrics
    }

    fn register(metrics: &Metrics) -> Registry {
        let mut registry = Registry::with_prefix("headwater");
        registry.register("requests", "Requests by API and version", metrics.requests.clone());
        registry.register("connections", "Open connections", metrics.connections.clone());
        registry.register("fetch_sessions", "Open fetch sessions", metrics.fetch_sessions.clone());
        metrics.group_coordinator.register(&mut registry, "group_coordinator", "groups");
        let transactions = &metrics.transaction_coordinator;
        transactions.register(&mut registry, "transaction_coordinator", "transactional ids");
        metrics.share.register(&mut registry);
        let counters = [
            (
                "connections_rejected",
                "Connections closed because of max.connections or max.connections.per.ip",
                &metrics.connections_rejected,
            ),
            (
                "connections_failed",
                "Connections closed because of an error in a request",
                &metrics.connections_failed,
            ),
            ("bytes_in", "Bytes of requests", &metrics.bytes_in),
            ("bytes_out", "Bytes of responses, including sendfile and local reads", &metrics.bytes_out),
            ("sendfile_bytes", "Bytes sent from segment files by sendfile", &metrics.sendfile_bytes),
            (
                "direct_read_bytes",
                "Bytes of segment files that clients on this machine read directly",
                &metrics.direct_read_bytes,
            ),
            (
                "connection_limit_waits",
                "Times a connection paused reading because of its limits",
                &metrics.connection_limit_waits,
            ),
            ("produced_bytes", "Bytes of record batches appended by producers", &metrics.produced_bytes),
            ("produced_records", "Records appended by producers", &metrics.produced_records),
            ("consumed_bytes", "Bytes of record batches returned to consumers", &metrics.consumed_bytes),
            ("fetched_bytes", "Bytes of record batches returned by fetches", &metrics.fetched_bytes),
            (
                "fetch_sessions_rejected",
                "Fetch sessions rejected because the cache was full",
                &metrics.fetch_sessions_rejected,
            ),
            ("fsyncs", "Calls of fsync for segment files", &metrics.fsyncs),
            ("flush_rounds", "Rounds of grouped fsyncs", &metrics.flush_rounds),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry
    }

    /// Counts a request.
    pub(crate) fn count_request(&self, api: &'static str, version: i16) {
        self.requests.get_or_create(&RequestLabels { api, version: version.into() }).inc();
    }

    /// Returns how long the requests of an API took, from the start of the handler until the response was ready.
    pub(crate) fn request_latencies(&self, api: ApiKey) -> &Latencies {
        &self.request_latencies[ApiKey::ALL.partition_point(|other| *other < api)]
    }

    /// Raises the fsync counters to the totals of the data directory.
    pub(crate) fn set_flushes(&self, fsyncs: u64, rounds: u64) {
        self.fsyncs.inc_by(fsyncs.saturating_sub(self.fsyncs.get()));
        self.flush_rounds.inc_by(rounds.saturating_sub(self.flush_rounds.get()));
    }

    /// Returns the counters of the whole broker in the OpenMetrics text format. `BrokerHandle::scrape` has all metrics.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = encode(&mut text, &self.registry);
        text
    }

    /// Returns the number of bytes sent from segment files to sockets with `sendfile`.
    pub fn sendfile_bytes(&self) -> u64 {
        self.sendfile_bytes.get()
    }

    /// Returns the number of bytes that clients on this machine read directly from segment files.
    pub fn direct_read_bytes(&self) -> u64 {
        self.direct_read_bytes.get()
    }

    /// Returns the number of fsync calls for segment files, as of the last call of `BrokerHandle::metrics`.
    pub fn fsyncs(&self) -> u64 {
        self.fsyncs.get()
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> i64 {
        self.connections.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_in_one_process_have_separate_metrics() {
        let one = Metrics::new();
        let other = Metrics::new();
        one.count_request("Fetch", 12);
        one.count_request("Fetch", 4);
        one.set_flushes(3, 2);
        one.set_flushes(5, 2);
        assert_eq!(one.fsyncs(), 5);
        assert!(one.encode().contains("headwater_requests_total{api=\"Fetch\",version=\"12\"} 1"));
        one.group_coordinator.live.set(7);
        one.group_coordinator.load_seconds.observe(0.5);
        let text = one.encode();
        assert!(text.contains("headwater_group_coordinator_live 7"), "{text}");
        assert!(text.contains("headwater_group_coordinator_load_seconds_count 1"), "{text}");
        assert!(!other.encode().contains("api=\"Fetch\""));
    }
}
