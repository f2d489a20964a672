//! Settings of the producer.

use headwater_record::Compression;

use super::value::{
    BUDGET, BYTES, COUNT, FLAG, FLAG_IF_SET, MILLISECONDS, RETRIES, TEXT_IF_SET, TIMEOUT, Value,
};
use super::{ClientConfig, ConfigError, settings};
use crate::partitioner::Partitioner;

/// How many replicas must have a record before it counts as delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// None: the broker sends no response, so offsets are unknown.
    None,
    /// The leader has appended it.
    Leader,
    /// Every in-sync replica has it.
    All,
}

impl Acks {
    pub(crate) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

const ACKS: Value<Acks> = Value {
    expects: "0, 1 or all (-1)",
    parse: |text| match text {
        "0" => Some(Acks::None),
        "1" => Some(Acks::Leader),
        "all" | "-1" => Some(Acks::All),
        _ => None,
    },
    show: |acks| match acks {
        Acks::None => "0".into(),
        Acks::Leader => "1".into(),
        Acks::All => "all".into(),
    },
};

const COMPRESSION: Value<Compression> = Value {
    expects: "none, gzip, snappy, lz4 or zstd",
    parse: |text| text.parse().ok(),
    show: |codec| codec.to_string(),
};

const PARTITIONER: Value<Partitioner> = Value {
    expects: "murmur2_random (as in Java) or consistent_random (as in librdkafka)",
    parse: |text| {
        [Partitioner::Murmur2Random, Partitioner::ConsistentRandom].into_iter().find(|one| one.name() == text)
    },
    show: |partitioner| partitioner.name().into(),
};

const IN_FLIGHT: Value<usize> = Value {
    expects: "a whole number from 1 to 1000",
    parse: |text| text.parse().ok().filter(|count| (1..=1000).contains(count)),
    show: usize::to_string,
};

settings! {
    /// Settings of [`Producer`](crate::Producer).
    pub struct ProducerConfig embeds client: ClientConfig {
        /// How many replicas must have a record before it counts as delivered.
        "acks" acks: Acks = Acks::All, ACKS;
        /// Whether the producer is idempotent: retries never duplicate or reorder records. Unset means yes, unless `acks`, `retries` or `max.in.flight.requests.per.connection` rule it out.
        "enable.idempotence" enable_idempotence: Option<bool> = None, FLAG_IF_SET;
        /// Milliseconds that a batch waits for more records before it is sent.
        "linger.ms" linger_ms: u64 = 5, MILLISECONDS;
        /// Bytes (before compression) at which a batch is sent without lingering.
        "batch.size" batch_size: usize = 16_384, BYTES;
        /// Maximum bytes of a batch while earlier batches of its partition still wait to be sent: under back-pressure, larger batches give more throughput. Has no effect if `batch.size` is larger.
        "headwater.batch.size.max" headwater_batch_size_max: usize = 524_288, BYTES;
        /// Maximum bytes of undelivered records; at this limit, `produce` waits.
        "buffer.memory" buffer_memory: usize = 32 << 20, BUDGET;
        /// Maximum milliseconds that `produce` waits for metadata or memory.
        "max.block.ms" max_block_ms: u64 = 60_000, MILLISECONDS;
        /// Codec of the batches.
        "compression.type" compression_type: Compression = Compression::None, COMPRESSION;
        /// Maximum number of unanswered requests per broker. Idempotence supports at most 5.
        "max.in.flight.requests.per.connection" max_in_flight_requests_per_connection: usize = 5, IN_FLIGHT;
        /// The largest request and the largest single record, in bytes.
        "max.request.size" max_request_size: usize = 1 << 20, BYTES;
        /// Maximum number of retries per batch; `delivery.timeout.ms` usually ends them first.
        "retries" retries: u32 = i32::MAX as u32, RETRIES;
        /// Milliseconds from `produce` until a record is reported as delivered or failed. Throttle times extend it for a record that has been sent.
        "delivery.timeout.ms" delivery_timeout_ms: u64 = 120_000, TIMEOUT;
        /// Enables transactions under this id. A new producer with the same id fences the previous one and aborts its open transaction.
        "transactional.id" transactional_id: Option<String> = None, TEXT_IF_SET;
        /// Milliseconds after which the broker aborts a transaction that the producer has left open.
        "transaction.timeout.ms" transaction_timeout_ms: u64 = 60_000, TIMEOUT;
        /// How a key chooses its partition: `murmur2_random` as in Java and kafka-python, or `consistent_random` as in librdkafka, confluent-kafka and kcat.
        "partitioner" partitioner: Partitioner = Partitioner::Murmur2Random, PARTITIONER;
        /// Whether keys are ignored when a partition is chosen.
        "partitioner.ignore.keys" partitioner_ignore_keys: bool = false, FLAG;
        /// Maximum number of topics per producer.
        "headwater.topics.max" headwater_topics_max: usize = 10_000, COUNT;
    }
}

impl ProducerConfig {
    /// Returns whether the producer is idempotent.
    pub fn idempotent(&self) -> bool {
        self.enable_idempotence.unwrap_or(
            self.acks == Acks::All && self.retries > 0 && self.max_in_flight_requests_per_connection <= 5,
        )
    }

    /// Checks that the settings agree with each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.client.validate()?;
        if self.transactional_id.is_some() {
            self.validate_idempotence("transactional.id")?;
        } else if self.enable_idempotence == Some(true) {
            self.validate_idempotence("enable.idempotence=true")?;
        }
        if self.delivery_timeout_ms < self.linger_ms.saturating_add(self.client.request_timeout_ms) {
            return Err(ConfigError::Conflict(
                format!(
                    "delivery.timeout.ms={} must be at least linger.ms + request.timeout.ms = {}",
                    self.delivery_timeout_ms,
                    self.linger_ms.saturating_add(self.client.request_timeout_ms)
                )
                .into(),
            ));
        }
        Ok(())
    }

    fn validate_idempotence(&self, required_by: &str) -> Result<(), ConfigError> {
        let need = |what: &str| Err(ConfigError::Conflict(format!("{required_by} needs {what}").into()));
        if self.enable_idempotence == Some(false) {
            return need("enable.idempotence=true");
        }
        if self.acks != Acks::All {
            return need("acks=all");
        }
        if self.retries == 0 {
            return need("retries above 0");
        }
        if self.max_in_flight_requests_per_connection > 5 {
            return need("max.in.flight.requests.per.connection of at most 5");
        }
        Ok(())
    }

    /// Returns the most bytes of a batch with one record before compression, and the setting that limits them.
    pub fn record_limit(&self) -> (usize, &'static str) {
        if self.buffer_memory < self.max_request_size {
            (self.buffer_memory, "buffer.memory")
        } else {
            (self.max_request_size, "max.request.size")
        }
    }

    /// Returns the maximum size of a batch in bytes.
    pub(crate) fn batch_limit(&self) -> usize {
        self.headwater_batch_size_max.min(self.max_request_size).max(self.batch_size)
    }
}
