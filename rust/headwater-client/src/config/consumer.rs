//! Settings of the consumer.

use headwater_error::{Explain, Explanation};
use jiff::{Span, SpanRelativeTo};

use super::value::{
    BUDGET, BYTES, COUNT, FLAG, FLAG_IF_SET, MILLISECONDS, TEXT, TEXT_IF_SET, TIMEOUT, Value,
};
use super::{ClientConfig, ConfigError, settings};

/// Where to start without a committed offset, or if the committed offset no longer exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoOffsetReset {
    /// At the first record that is still retained.
    Earliest,
    /// After the last record.
    Latest,
    /// No default: the poll fails.
    None,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

/// Which transactional records are returned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IsolationLevel {
    /// All, including those of open and aborted transactions.
    ReadUncommitted,
    /// Only those of committed transactions, up to the last stable offset.
    #[default]
    ReadCommitted,
}

impl std::str::FromStr for IsolationLevel {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found =
            [Self::ReadUncommitted, Self::ReadCommitted].into_iter().find(|level| level.name() == name);
        found.ok_or_else(|| format!(r#"expects "read_uncommitted" or "read_committed", got {name:?}"#))
    }
}

impl IsolationLevel {
    /// Returns the value of `isolation.level`.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read_uncommitted",
            Self::ReadCommitted => "read_committed",
        }
    }

    /// Returns its number in requests.
    pub fn wire(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// How a consumer takes part in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupProtocol {
    /// All members join each rebalance, and one of them assigns the partitions.
    Classic,
    /// The coordinator assigns the partitions, and only those that move are paused (KIP-848).
    Consumer,
}

/// How a classic group assigns partitions to its members. The protocol names are Kafka's, so different clients can share a
/// group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AssignmentStrategy {
    /// Consecutive partitions of each topic to each member.
    Range,
    /// Partitions of all topics in round-robin order.
    RoundRobin,
    /// Balanced, keeping existing assignments; all partitions are revoked before a rebalance.
    Sticky,
    /// Balanced, keeping existing assignments; only partitions that move are revoked.
    CooperativeSticky,
}

impl AssignmentStrategy {
    /// Returns the protocol name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Parses a protocol name or a class name of the Java client.
    pub fn from_name(name: &str) -> Option<Self> {
        let short = name.rsplit('.').next().unwrap_or(name).trim_end_matches("Assignor");
        match short.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
            "range" => Some(Self::Range),
            "roundrobin" => Some(Self::RoundRobin),
            "sticky" => Some(Self::Sticky),
            "cooperativesticky" => Some(Self::CooperativeSticky),
            _ => None,
        }
    }
}

impl AutoOffsetReset {
    /// Parses a value of `auto.offset.reset`.
    pub fn parse(text: &str) -> Option<Self> {
        (RESET.parse)(text)
    }
}

pub(super) const RESET: Value<AutoOffsetReset> = Value {
    expects: "earliest, latest, none or by_duration:<ISO 8601 duration>",
    parse: |text| match text {
        "earliest" | "smallest" | "beginning" => Some(AutoOffsetReset::Earliest),
        "latest" | "largest" | "end" => Some(AutoOffsetReset::Latest),
        "none" | "error" => Some(AutoOffsetReset::None),
        _ => parse_duration(text.strip_prefix("by_duration:")?).map(AutoOffsetReset::ByDuration),
    },
    show: |reset| match reset {
        AutoOffsetReset::Earliest => "earliest".into(),
        AutoOffsetReset::Latest => "latest".into(),
        AutoOffsetReset::None => "none".into(),
        AutoOffsetReset::ByDuration(ms) => format!("by_duration:PT{}.{:03}S", ms / 1000, ms % 1000),
    },
};

const ISOLATION: Value<IsolationLevel> = Value {
    expects: "read_uncommitted or read_committed",
    parse: |text| text.parse().ok(),
    show: |level| level.name().into(),
};

const PROTOCOL: Value<GroupProtocol> = Value {
    expects: "classic or consumer",
    parse: |text| match text.to_ascii_lowercase().as_str() {
        "classic" => Some(GroupProtocol::Classic),
        "consumer" => Some(GroupProtocol::Consumer),
        _ => None,
    },
    show: |protocol| match protocol {
        GroupProtocol::Classic => "classic".into(),
        GroupProtocol::Consumer => "consumer".into(),
    },
};

const STRATEGIES: Value<Vec<AssignmentStrategy>> = Value {
    expects: "a list of range, roundrobin, sticky, cooperative-sticky",
    parse: |text| {
        let strategies: Option<Vec<_>> =
            text.split(',').map(|name| AssignmentStrategy::from_name(name.trim())).collect();
        strategies.filter(|list| !list.is_empty())
    },
    show: |list| list.iter().map(|strategy| strategy.name()).collect::<Vec<_>>().join(","),
};

settings! {
    /// Settings of [`Consumer`](crate::Consumer).
    pub struct ConsumerConfig embeds client: ClientConfig {
        /// The consumer group. Without one, offsets cannot be committed.
        "group.id" group_id: Option<String> = None, TEXT_IF_SET;
        /// Makes this consumer a static member with this id: it can restart within the session timeout without a rebalance.
        "group.instance.id" group_instance_id: Option<String> = None, TEXT_IF_SET;
        /// The group protocol. With `consumer` (KIP-848), the broker assigns the partitions and sets the session timeout and the heartbeat interval.
        "group.protocol" group_protocol: GroupProtocol = GroupProtocol::Classic, PROTOCOL;
        /// The broker's assignor for `group.protocol=consumer`: `uniform` or `range`. Unset means the broker's default.
        "group.remote.assignor" group_remote_assignor: Option<String> = None, TEXT_IF_SET;
        /// Supported assignment strategies, in order of preference.
        "partition.assignment.strategy" partition_assignment_strategy: Vec<AssignmentStrategy> = vec![AssignmentStrategy::Range, AssignmentStrategy::CooperativeSticky], STRATEGIES;
        /// Milliseconds without a heartbeat after which the coordinator removes the member from the group.
        "session.timeout.ms" session_timeout_ms: u64 = 45_000, TIMEOUT;
        /// Milliseconds between heartbeats.
        "heartbeat.interval.ms" heartbeat_interval_ms: u64 = 3_000, TIMEOUT;
        /// Maximum milliseconds between two polls; after that, the consumer leaves its group.
        "max.poll.interval.ms" max_poll_interval_ms: u64 = 300_000, TIMEOUT;
        /// Maximum number of records per poll.
        "max.poll.records" max_poll_records: usize = 500, COUNT;
        /// Where to start without a usable committed offset.
        "auto.offset.reset" auto_offset_reset: AutoOffsetReset = AutoOffsetReset::Earliest, RESET;
        /// Whether positions are committed in the background. Unset means yes with a group.
        "enable.auto.commit" enable_auto_commit: Option<bool> = None, FLAG_IF_SET;
        /// Milliseconds between background commits.
        "auto.commit.interval.ms" auto_commit_interval_ms: u64 = 5_000, MILLISECONDS;
        /// Minimum bytes of a fetch response; the broker waits for them up to `fetch.max.wait.ms`.
        "fetch.min.bytes" fetch_min_bytes: usize = 1, BYTES;
        /// Maximum bytes of a fetch response; its first batch may be larger.
        "fetch.max.bytes" fetch_max_bytes: usize = 52_428_800, BYTES;
        /// Maximum milliseconds that a broker waits for `fetch.min.bytes`.
        "fetch.max.wait.ms" fetch_max_wait_ms: u64 = 500, MILLISECONDS;
        /// Maximum bytes per partition in a fetch response; its first batch may be larger.
        "max.partition.fetch.bytes" max_partition_fetch_bytes: usize = 1 << 20, BYTES;
        /// Maximum bytes fetched ahead of the polls; fetching pauses at this limit.
        "headwater.queued.bytes.max" headwater_queued_bytes_max: usize = 64 << 20, BUDGET;
        /// Whether a full queue also stops the partitions that have nothing in it. A paused partition can then block the others.
        "headwater.queued.bytes.strict" headwater_queued_bytes_strict: bool = false, FLAG;
        /// Which transactional records are returned.
        "isolation.level" isolation_level: IsolationLevel = IsolationLevel::ReadCommitted, ISOLATION;
        /// Whether the checksum of every batch is verified.
        "check.crcs" check_crcs: bool = true, FLAG;
        /// Whether reading a missing topic may create it, if the broker allows it.
        "allow.auto.create.topics" allow_auto_create_topics: bool = true, FLAG;
        /// Whether subscription patterns ignore internal topics.
        "exclude.internal.topics" exclude_internal_topics: bool = true, FLAG;
        /// The rack of this consumer; brokers may direct it to a replica in the same rack.
        "client.rack" client_rack: String = String::new(), TEXT;
        /// Milliseconds for one whole call such as a commit, retries included.
        "default.api.timeout.ms" default_api_timeout_ms: u64 = 60_000, TIMEOUT;
    }
}

impl ConsumerConfig {
    /// Returns whether positions are committed in the background.
    pub fn auto_commit(&self) -> bool {
        self.group_id.is_some() && self.enable_auto_commit.unwrap_or(true)
    }

    /// Returns a setting of the classic protocol that differs from its default, and its counterpart in KIP-848.
    fn changed_classic_setting(&self) -> Option<(&'static str, &'static str)> {
        let default = Self::default();
        if self.partition_assignment_strategy != default.partition_assignment_strategy {
            Some(("partition.assignment.strategy", "group.remote.assignor"))
        } else if self.session_timeout_ms != default.session_timeout_ms {
            Some(("session.timeout.ms", "the group config consumer.session.timeout.ms"))
        } else if self.heartbeat_interval_ms != default.heartbeat_interval_ms {
            Some(("heartbeat.interval.ms", "the group config consumer.heartbeat.interval.ms"))
        } else {
            None
        }
    }

    /// Checks that the settings agree with each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.client.validate()?;
        let conflict = |message: Explanation| Err(ConfigError::Conflict(message));
        if self.group_protocol == GroupProtocol::Classic && self.group_remote_assignor.is_some() {
            return conflict("group.remote.assignor needs group.protocol=consumer".into());
        }
        if self.group_protocol == GroupProtocol::Consumer
            && let Some((name, replacement)) = self.changed_classic_setting()
        {
            return conflict(
                format!("{name} does not apply to group.protocol=consumer")
                    .with_hint(&format!("set {replacement} instead")),
            );
        }
        if self.heartbeat_interval_ms >= self.session_timeout_ms {
            return conflict(
                format!(
                    "heartbeat.interval.ms={} must be below session.timeout.ms={}",
                    self.heartbeat_interval_ms, self.session_timeout_ms
                )
                .into(),
            );
        }
        if self.group_id.is_none() && self.enable_auto_commit == Some(true) {
            return conflict("enable.auto.commit=true needs a group.id".into());
        }
        if self.group_id.is_none() && self.group_instance_id.is_some() {
            return conflict("group.instance.id needs a group.id".into());
        }
        Ok(())
    }
}

/// Parses a duration such as `P1DT2H` or `PT0.5S` into milliseconds. Months and years are rejected.
fn parse_duration(text: &str) -> Option<i64> {
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    i64::try_from(duration.as_millis()).ok().filter(|ms| *ms >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_iso_8601() {
        assert_eq!(parse_duration("P1D"), Some(86_400_000));
        assert_eq!(parse_duration("P1DT2H3M4.5S"), Some(86_400_000 + 7_200_000 + 180_000 + 4_500));
        assert_eq!(parse_duration("PT0.25S"), Some(250));
        for bad in ["", "P", "PT", "-P1D", "P1", "PT1D", "PT5S3M", "P1Y"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn defaults_depend_on_the_group() {
        let standalone = ConsumerConfig::default();
        assert!(!standalone.auto_commit());
        let member = ConsumerConfig::from_pairs([("group.id", "g")]).unwrap();
        assert_eq!(member.auto_offset_reset, AutoOffsetReset::Earliest);
        assert!(member.auto_commit());
    }

    #[test]
    fn strategies_read_java_class_names() {
        let config = ConsumerConfig::from_pairs([(
            "partition.assignment.strategy",
            "org.apache.kafka.clients.consumer.RangeAssignor, org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
        )])
        .unwrap();
        assert_eq!(
            config.partition_assignment_strategy,
            [AssignmentStrategy::Range, AssignmentStrategy::CooperativeSticky]
        );
    }
}
