//! `/metrics`: offsets and lag under the names of kafka_exporter, followed by the node's own metrics.
//!
//! A node reports only the partitions that it leads and the groups that it coordinates, so a sum over all nodes counts
//! each once. A server without a node reports the whole cluster.
//!
//! Offsets and lag are read through the caller's Kafka client. The node's own metrics come directly from the broker,
//! which checks the permission for them.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use headwater_client::admin::GroupLag;
use headwater_client::{ClusterMetadata, ErrorCode};
use headwater_record::TopicPartition;

use crate::budgets;
use crate::callers::{Credentials, address, log_ranges};
use crate::error::{Error, Result, Warnings};
use crate::lag;
use crate::login::Call;
use crate::request::{Peer, header, peer};
use crate::{Login, Node};

/// When Prometheus gives up by default. It sends the actual value in a header.
const TIMEOUT_SECONDS_MAX: f64 = 10.0;
/// The share of that time for offsets and lag. The node's own metrics matter most when the cluster is slow.
const CLUSTER_SHARE: f64 = 0.6;
const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The name and the help text of a gauge.
type Gauge = (&'static str, &'static str);

const BROKERS: Gauge = ("kafka_brokers", "Active brokers in the cluster");
const BROKER_INFO: Gauge = ("kafka_broker_info", "The address of an active broker");
const PARTITIONS: Gauge = ("kafka_topic_partitions", "Partitions of a topic");
const END_OFFSET: Gauge = ("kafka_topic_partition_current_offset", "The high watermark");
const START_OFFSET: Gauge = ("kafka_topic_partition_oldest_offset", "The first retained offset");
const LEADER: Gauge = ("kafka_topic_partition_leader", "The id of the leader, or -1");
const IS_PREFERRED: Gauge = ("kafka_topic_partition_leader_is_preferred", "1 if the first replica leads");
const REPLICAS: Gauge = ("kafka_topic_partition_replicas", "Assigned replicas");
const ISR: Gauge = ("kafka_topic_partition_in_sync_replica", "In-sync replicas");
const UNDER_REPLICATED: Gauge =
    ("kafka_topic_partition_under_replicated_partition", "1 if a replica is not in sync");
const INFO: Gauge = ("kafka_consumergroup_info", "Always 1, with the type of a group as a label");
const MEMBERS: Gauge = ("kafka_consumergroup_members", "Members of a group");
const COMMITTED: Gauge = ("kafka_consumergroup_current_offset", "The committed offset");
const COMMITTED_SUM: Gauge =
    ("kafka_consumergroup_current_offset_sum", "The sum of the committed offsets in a topic");
const LAG: Gauge =
    ("kafka_consumergroup_lag", "Offsets below the high watermark that a group has not finished");
const LAG_SUM: Gauge = ("kafka_consumergroup_lag_sum", "The sum of the known lags in a topic");
const LAG_EXACT: Gauge =
    ("kafka_consumergroup_lag_exact", "1 if the lag is known in all partitions of a topic");
const UNCOMMITTED: Gauge = (
    "kafka_consumergroup_uncommitted_partitions",
    "Assigned partitions with records but no committed offset",
);
const LAG_SECONDS: Gauge =
    ("kafka_consumergroup_lag_seconds", "The age of the first record that a group has not read");
const GIVEN_UP: Gauge = (
    "kafka_consumergroup_given_up_records",
    "Records that a share group has finished without accepting them",
);
const GIVEN_UP_AT: Gauge =
    ("kafka_consumergroup_given_up_timestamp_seconds", "When a share group last gave up a record");
const ERRORS: Gauge = ("headwater_scrape_errors", "Parts of this scrape that are missing");

pub(crate) async fn scrape(mut parts: Parts) -> Result<Response> {
    let peer = Arc::clone(peer(&parts.extensions));
    let call = match peer.app.config.login {
        Login::Certificate => None,
        _ => Some(Call::from_request_parts(&mut parts, &()).await?),
    };
    let node = peer.app.callers()?.backend.node.clone();
    if let Some(node) = &node {
        authorize(&peer, call.as_ref(), &**node).await?;
    }
    let _slot = budgets::take(&peer.app.budgets.scrapes, &peer.user(), 1).await?;
    drop(budgets::take(&peer.app.budgets.responses, &peer.user(), 1).await?);
    let mut scrape = Scrape { node: node.as_ref().map(|node| node.id()), ..Scrape::default() };
    let of_node =
        peer.app.env.blocking(move || node.map_or_else(|| "# EOF\n".to_owned(), |node| node.metrics()));
    if let Some(call) = &call {
        let outcome = tokio::time::timeout(cluster_timeout(&parts), scrape.add_cluster(call)).await;
        let too_slow = |_| Err(Error::not_ready("the cluster has not answered in time"));
        scrape.warnings.known("offsets and lag", outcome.unwrap_or_else(too_slow));
    }
    let text = scrape.finish() + &peer.app.budgets.metrics() + &of_node.await;
    Ok(([(CONTENT_TYPE, MEDIA_TYPE)], text).into_response())
}

fn cluster_timeout(parts: &Parts) -> Duration {
    let asked =
        header(&parts.headers, "x-prometheus-scrape-timeout-seconds").and_then(|text| text.parse().ok());
    let seconds = asked.filter(|seconds| (0.0..TIMEOUT_SECONDS_MAX).contains(seconds));
    Duration::from_secs_f64(seconds.unwrap_or(TIMEOUT_SECONDS_MAX) * CLUSTER_SHARE)
}

/// Requires `describe` on the cluster, with which the Kafka port also reveals the name and size of every partition.
async fn authorize(peer: &Peer, call: Option<&Call>, node: &dyn Node) -> Result<()> {
    let user = match call.map(|call| (call, &call.credentials)) {
        _ if peer.app.config.login == Login::Token => return Ok(()),
        // Only the broker knows the user of a token, so test the permission with a request that needs it.
        Some((call, Credentials::Bearer(_))) => {
            return Ok(call.briefly().describe_log_dirs(node.id(), Some(&[])).await.map(drop)?);
        }
        Some((_, Credentials::Password { user, .. })) => Some(&**user),
        _ => peer.certificate_user.get().map(String::as_str),
    };
    if !node.may_see_metrics(user, peer.address) {
        return Err(Error::kafka(
            ErrorCode::ClusterAuthorizationFailed,
            "metrics need `describe` on the cluster",
        ));
    }
    Ok(())
}

#[derive(Default)]
struct Scrape {
    node: Option<i32>,
    /// The lines of each gauge, which must not be mixed with those of others.
    lines: BTreeMap<&'static str, String>,
    warnings: Warnings,
}

impl Scrape {
    fn add(&mut self, (name, help): Gauge, labels: &str, value: impl Display) {
        // `promtool` rejects gauges with this suffix, which is meant for histograms.
        let kind = if name.ends_with("_sum") { "untyped" } else { "gauge" };
        let lines = self
            .lines
            .entry(name)
            .or_insert_with(|| format!("# HELP {name} {help}.\n# TYPE {name} {kind}\n"));
        // Writing to a string cannot fail.
        let _ = match labels {
            "" => writeln!(lines, "{name} {value}"),
            _ => writeln!(lines, "{name}{{{labels}}} {value}"),
        };
    }

    /// Returns whether this scrape reports what belongs to `owner`. The first broker reports what has no owner.
    fn reports(&self, metadata: &ClusterMetadata, owner: Option<i32>) -> bool {
        self.node.is_none() || self.node == owner.or(metadata.nodes.keys().next().copied())
    }

    async fn add_cluster(&mut self, call: &Call) -> Result<()> {
        let metadata = call.metadata().await?;
        if self.reports(&metadata, None) {
            self.add(BROKERS, "", metadata.nodes.len());
        }
        let nodes: Vec<i32> =
            metadata.nodes.keys().copied().filter(|id| self.reports(&metadata, Some(*id))).collect();
        for id in &nodes {
            self.add(
                BROKER_INFO,
                &format!("address={},id=\"{id}\"", quoted(&address(&metadata.nodes[id]))),
                1,
            );
        }
        let led = self.add_topics(&metadata);
        for (name, range) in log_ranges(&call.briefly(), led, &mut self.warnings).await? {
            let labels = partition_labels(&name);
            self.add(START_OFFSET, &labels, range.start);
            self.add(END_OFFSET, &labels, range.end);
        }
        let mut groups = lag::read_all(call, nodes, &mut self.warnings).await;
        lag::measure(call, &metadata, &mut groups, &mut self.warnings).await?;
        for group in &groups {
            self.add_group(group);
        }
        Ok(())
    }

    /// Returns the reported partitions that have a leader.
    fn add_topics(&mut self, metadata: &ClusterMetadata) -> Vec<TopicPartition> {
        let mut led = Vec::new();
        for topic in metadata.topics.values().flatten() {
            for partition in &topic.partitions {
                if !self.reports(metadata, partition.leader) {
                    continue;
                }
                if partition.partition == 0 {
                    self.add(PARTITIONS, &format!("topic={}", quoted(&topic.name)), topic.partitions.len());
                }
                let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
                let labels = partition_labels(&name);
                self.add(LEADER, &labels, partition.leader.unwrap_or(-1));
                self.add(
                    IS_PREFERRED,
                    &labels,
                    u8::from(partition.leader.as_ref() == partition.replicas.first()),
                );
                self.add(REPLICAS, &labels, partition.replicas.len());
                self.add(ISR, &labels, partition.isr.len());
                self.add(UNDER_REPLICATED, &labels, u8::from(partition.isr.len() < partition.replicas.len()));
                if partition.leader.is_some() {
                    led.push(name);
                }
            }
        }
        led
    }

    fn add_group(&mut self, group: &GroupLag) {
        if group.id.contains('\0') {
            return self.warnings.add("a group is left out, because Prometheus rejects the NUL in its name");
        }
        let of_group = format!("consumergroup={}", quoted(&group.id));
        if let Some(description) = &group.description {
            self.add(INFO, &format!("{of_group},type={}", quoted(group.type_name())), 1);
            self.add(MEMBERS, &of_group, description.members.len());
        }
        if let Some(given_up) = group.given_up() {
            for (outcome, count) in [
                ("dead_letter", given_up.dead_letters),
                ("dropped", given_up.dropped),
                ("removed", given_up.removed),
            ] {
                self.add(GIVEN_UP, &format!("{of_group},outcome={}", quoted(outcome)), count);
            }
            self.add(GIVEN_UP_AT, &of_group, given_up.last_at_ms.unwrap_or(0) / 1000);
        }
        let mut sums = BTreeMap::new();
        for (name, lag) in &group.partitions {
            let (offsets, uncommitted) = sums.entry(&name.topic).or_insert((0_i64, 0));
            if lag.lacks_commit() {
                *uncommitted += 1_usize;
            }
            let Some(committed) = lag.committed else { continue };
            let labels = format!("{of_group},{}", partition_labels(name));
            self.add(COMMITTED, &labels, committed);
            if let Some(count) = lag.lag() {
                self.add(LAG, &labels, count);
            }
            if let Some(seconds) = lag.seconds {
                self.add(LAG_SECONDS, &labels, seconds);
            }
            *offsets = offsets.saturating_add(committed);
        }
        for (topic, total) in &group.topics {
            let (offsets, uncommitted) = sums[topic];
            let labels = format!("{of_group},topic={}", quoted(topic));
            self.add(COMMITTED_SUM, &labels, offsets);
            self.add(LAG_SUM, &labels, total.lag);
            self.add(LAG_EXACT, &labels, u8::from(total.is_exact));
            self.add(UNCOMMITTED, &labels, uncommitted);
        }
    }

    fn finish(mut self) -> String {
        if let Some(reason) = self.warnings.first() {
            tracing::warn!(reason, "metrics are incomplete");
        }
        self.add(ERRORS, "", self.warnings.count());
        self.lines.into_values().collect()
    }
}

fn partition_labels(name: &TopicPartition) -> String {
    format!("partition=\"{}\",topic={}", name.partition, quoted(&name.topic))
}

/// Returns the value of a label. Any client can choose the name of a group, and one bad line fails the whole scrape.
fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("\"{escaped}\"")
}
