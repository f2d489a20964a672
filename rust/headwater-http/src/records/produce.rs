//! Writes records. The requests of one caller share an idempotent producer, and so its batches and flushes.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use headwater_arrow::{Format, Part};
use headwater_client::json::JsonRecord;
use headwater_client::{
    ClientError, ErrorCode, ProduceError, ProduceRecord, Producer, ProducerConfig, RecordHeader, TopicHandle,
};
use headwater_error::{Explain, Explanation};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::encoders::encode;
use crate::callers::{CALL_TIMEOUT, Target};
use crate::error::{Error, Result};
use crate::login::Call;
use crate::request::{Body, RECORDS_BODY_BYTES_MAX};

const RECORDS_MAX: usize = 100_000;
/// The memory of a record that is being written, without its text.
const RECORD_BYTES: usize = 192;
/// Enough to replace a leader that hangs.
const DELIVERY_TIMEOUT_MS: u64 = 30_000;
/// How long a topic is used without looking it up again.
const LOOKUP_LASTS: Duration = Duration::from_secs(1);
const TOPICS_MAX: usize = 5000;

/// A list that stops reading at [`RECORDS_MAX`]: a small body can hold millions of empty records.
pub(crate) struct Records<T>(Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Records<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(RecordsVisitor(PhantomData))
    }
}

struct RecordsVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for RecordsVisitor<T> {
    type Value = Records<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a list of 1 to {RECORDS_MAX} records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Records<T>, A::Error> {
        let mut records = Vec::new();
        while records.len() <= RECORDS_MAX
            && let Some(record) = list.next_element()?
        {
            records.push(record);
        }
        match records.len() {
            1..=RECORDS_MAX => Ok(Records(records)),
            count => Err(A::Error::invalid_length(count, &self)),
        }
    }
}

impl<T> Records<T> {
    pub(crate) fn convert<'a>(
        self,
        read: impl Fn(T) -> Result<JsonRecord<'a>, Explanation>,
    ) -> Result<Vec<JsonRecord<'a>>> {
        let read = |(index, record)| {
            read(record).map_err(|why| Error::unprocessable(why.context(&format!("record {index}"))))
        };
        self.0.into_iter().enumerate().map(read).collect()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    records: Records<&'a RawValue>,
    key_format: Option<Format>,
    value_format: Option<Format>,
}

/// What has happened to one record.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Outcome {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<&'static str>,
}

/// The outcomes of a request, and the first error.
#[derive(Default, Serialize)]
pub(crate) struct Written {
    #[serde(flatten)]
    error: Option<Error>,
    pub(crate) offsets: Vec<Outcome>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Written {
    /// Returns `success` if all records are stored. REST Proxy also answers 200 if they are not, which clients miss.
    pub(crate) fn respond(self, success: impl FnOnce(Self) -> Response) -> Response {
        match &self.error {
            Some(error) => (error.status, Json(&self)).into_response(),
            None => success(self),
        }
    }

    /// Returns the records that were rejected as invalid, and keep their order if they are sent again.
    fn rejected(&self) -> Vec<usize> {
        if self.error.is_none() {
            return Vec::new();
        }
        let rejections =
            [ErrorCode::InvalidRecord, ErrorCode::InvalidTimestamp].map(|code| Some(code.name()));
        let mut rejected = Vec::new();
        let mut with_later_records = BTreeSet::new();
        for (index, outcome) in self.offsets.iter().enumerate().rev() {
            if !rejections.contains(&outcome.error) {
                with_later_records.insert(outcome.partition);
            } else if !with_later_records.contains(&outcome.partition) {
                rejected.push(index);
            }
        }
        rejected.reverse();
        rejected
    }

    fn failed(&mut self, error: ClientError) -> Outcome {
        let error = Error::from(error);
        let outcome =
            Outcome { error_code: Some(error.error_code), error: Some(error.code), ..Outcome::default() };
        self.error.get_or_insert(error);
        outcome
    }
}

pub(crate) async fn produce(call: Call, Path(topic): Path<String>, request: Request) -> Result<Response> {
    let body = Body::read(request, RECORDS_BODY_BYTES_MAX).await?;
    let Batch { records, key_format, value_format } = body.json()?;
    let mut records = records.convert(|record| JsonRecord::parse(record.get().as_bytes()))?;
    // Defaults can make the encoded records much larger than the body.
    let _encoded = if key_format.or(value_format).is_some() {
        Some(Box::pin(call.reserve(crate::budgets::PAGE_BYTES)).await?)
    } else {
        None
    };
    for (part, format) in [(Part::Key, key_format), (Part::Value, value_format)] {
        if let Some(format) = format {
            Box::pin(encode(&call, &topic, part, format, &mut records)).await?;
        }
    }
    let written = write(&call, &topic, &records, false).await?;
    Ok(written.respond(|written| Json(written).into_response()))
}

/// Writes the records, and waits until each is stored or has failed. After an `Err`, none is stored.
pub(crate) async fn write(
    call: &Call,
    topic: &str,
    records: &[JsonRecord<'_>],
    allow_auto_creation: bool,
) -> Result<Written> {
    let records_max = call.app.config.memory.limit(RECORDS_MAX);
    if records.len() > records_max {
        return Err(Error::invalid(format!("the body has more than {records_max} records"))
            .hint("send smaller requests"));
    }
    // Do not wait, because the records are in memory already.
    let mut counted = call.app.budgets.requests.share(&call.user).charge(0);
    counted.grow(records.len() * RECORD_BYTES)?;
    let unknown = |count| {
        records.iter().filter_map(|record| record.partition).find(|index| !(0..count).contains(index))
    };
    let is_usable = |target: &Target| {
        call.app.env.now() < target.found_at + LOOKUP_LASTS && unknown(target.partitions).is_none()
    };
    let known = call.writer.lock().topics.get(topic).cloned();
    let target = match known.filter(is_usable) {
        Some(target) => target,
        None => Box::pin(look_up(call, topic, allow_auto_creation)).await?,
    };
    if let Some(partition) = unknown(target.partitions) {
        return Err(Error::unknown_partition(topic, partition));
    }
    let mut written = tokio::select! { biased;
        written = send(&target.producer, &target.handle, records.iter()) => written,
        error = deletion(call, topic) => return Err(error),
    };
    let rejected = written.rejected();
    if !rejected.is_empty() {
        // Retry the rejected records with a separate producer. A broker rejects a whole batch for one invalid record,
        // which may have come from another request.
        let alone = new_producer(call)?;
        let handle = alone.existing_topic(topic).map_err(ClientError::from)?;
        let again = Vec::from_iter(rejected.iter().map(|index| &records[*index]));
        let again = Box::pin(send(&alone, &handle, again.into_iter())).await;
        for (index, outcome) in rejected.into_iter().zip(again.offsets) {
            written.offsets[index] = outcome;
        }
        if again.error.is_some() {
            written.error = again.error;
        } else if written.offsets.iter().all(|outcome| outcome.error.is_none()) {
            written.error = None;
        }
    }
    // Drop the producer after a denial. It would keep rejecting the topic for a while after an ACL allows it.
    if written.error.as_ref().is_some_and(|error| error.status == StatusCode::FORBIDDEN) {
        call.writer.lock().forget(topic);
    }
    let stored = records.iter().zip(&written.offsets).filter(|(_, outcome)| outcome.error.is_none());
    // A record without a timestamp has -1.
    let timestamps = stored.filter_map(|(record, _)| record.timestamp).filter(|timestamp| *timestamp >= 0);
    if let Some(oldest) = timestamps.min() {
        let warning = target.producer.retention_warning(topic, oldest).await;
        if let Some(warning) = warning {
            written.warnings.push(warning.to_string());
        }
    }
    Ok(written)
}

/// Waits until the topic is deleted, so that the request can fail. The producer alone would wait for the topic to
/// reappear.
async fn deletion(call: &Call, topic: &str) -> Error {
    loop {
        tokio::time::sleep(LOOKUP_LASTS).await;
        match Box::pin(look_up(call, topic, false)).await {
            Err(error) if error.status == StatusCode::NOT_FOUND => return error,
            _ => {}
        }
    }
}

async fn look_up(call: &Call, name: &str, allow_auto_creation: bool) -> Result<Target> {
    let topic = match call.look_up_topic(name, allow_auto_creation).await {
        Ok(topic) => topic,
        Err(error) => {
            call.writer.lock().forget(name);
            return Err(error);
        }
    };
    let id = topic.topic_id;
    let partitions = topic.partitions.len() as i32;
    let topics = &mut call.writer.lock().topics;
    let needs_new_producer = match topics.get(name) {
        Some(known) => known.id != id || known.partitions != partitions,
        None => topics.len() >= TOPICS_MAX,
    };
    if needs_new_producer {
        topics.clear();
    }
    let producer = match topics.values().next() {
        Some(other) => other.producer.clone(),
        None => new_producer(call)?,
    };
    let handle = producer.existing_topic(name).map_err(ClientError::from)?;
    let target = Target { producer, handle, id, partitions, found_at: call.app.env.now() };
    topics.insert(name.to_owned(), target.clone());
    Ok(target)
}

fn new_producer(call: &Call) -> Result<Producer> {
    let call_timeout_ms = CALL_TIMEOUT.as_millis() as u64;
    let mut config = ProducerConfig {
        client: call.admin.client().config().clone(),
        linger_ms: 0,
        max_block_ms: call_timeout_ms,
        delivery_timeout_ms: DELIVERY_TIMEOUT_MS,
        // The topic decides how large a record may be.
        max_request_size: RECORDS_BODY_BYTES_MAX,
        ..ProducerConfig::default()
    };
    config.client.request_timeout_ms = call_timeout_ms;
    Ok(Producer::new(call.env.clone(), call.brokers(), config)?)
}

async fn send<'a>(
    producer: &Producer,
    topic: &TopicHandle,
    records: impl ExactSizeIterator<Item = &'a JsonRecord<'a>>,
) -> Written {
    let mut written = Written::default();
    let mut unsent = Outcome::default();
    let count = records.len();
    let mut deliveries = Vec::with_capacity(records.len());
    for JsonRecord { partition, timestamp, key, value, headers } in records {
        let headers: Vec<_> =
            headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
        let key = key.as_deref();
        let value = value.as_deref();
        let record = ProduceRecord {
            partition: *partition,
            timestamp: *timestamp,
            key,
            value,
            headers: &headers,
            token: None,
        };
        let appended = match producer.produce_tracked(topic, &record) {
            Err(ProduceError::WouldBlock(_)) => Box::pin(producer.send(topic, &record)).await,
            outcome => outcome.map_err(ClientError::from),
        };
        match appended {
            Ok(delivery) => deliveries.push(delivery),
            Err(error) => {
                unsent = written.failed(error);
                break;
            }
        }
    }
    for delivery in deliveries {
        let result = match delivery.peek() {
            Some(result) => result,
            None => delivery.wait().await,
        };
        let outcome = match result {
            Ok(stored) => Outcome {
                partition: Some(stored.partition),
                offset: Some(stored.offset),
                ..Outcome::default()
            },
            Err(error) => Outcome { partition: Some(delivery.partition()), ..written.failed(error) },
        };
        written.offsets.push(outcome);
    }
    written.offsets.resize(count, unsent);
    written
}
