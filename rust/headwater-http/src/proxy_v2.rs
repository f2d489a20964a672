//! The calls of Confluent's REST Proxy v2 that write records and describe topics.
//!
//! Deliberately absent: consumer instances, and the formats that need a schema registry.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Request};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_client::admin::ConfigResource;
use headwater_client::json::JsonRecord;
use headwater_client::{ErrorCode, PartitionMetadata};
use headwater_record::TopicPartition;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::callers::log_ranges;
use crate::error::{Error, Result, Warnings, only};
use crate::login::{AdminCall, Call};
use crate::records::produce::{Outcome, Records, write};
use crate::request::{Body, RECORDS_BODY_BYTES_MAX};

const MEDIA_TYPE: &str = "application/vnd.kafka.v2+json";

fn answer(body: impl Serialize) -> Response {
    ([(CONTENT_TYPE, MEDIA_TYPE)], Json(body)).into_response()
}

pub(crate) async fn brokers(call: AdminCall) -> Result<Response> {
    Ok(answer(json!({ "brokers": call.nodes().await? })))
}

pub(crate) async fn topics(call: AdminCall) -> Result<Response> {
    Ok(answer(Vec::from_iter(call.admin.list_topics(false).await?.into_iter().map(|topic| topic.name))))
}

pub(crate) async fn topic(call: AdminCall, Path(name): Path<String>) -> Result<Response> {
    let partitions: Vec<Value> = call.topic(&name).await?.partitions.iter().map(described).collect();
    let configs = only(call.admin.describe_configs(&[ConfigResource::Topic(name.clone())]).await?)?;
    let configs: BTreeMap<_, _> = configs.into_iter().map(|entry| (entry.name, entry.value)).collect();
    Ok(answer(json!({ "name": name, "configs": configs, "partitions": partitions })))
}

pub(crate) async fn partitions(call: AdminCall, Path(topic): Path<String>) -> Result<Response> {
    Ok(answer(Vec::from_iter(call.topic(&topic).await?.partitions.iter().map(described))))
}

pub(crate) async fn partition(
    call: AdminCall,
    Path((topic, index)): Path<(String, i32)>,
) -> Result<Response> {
    Ok(answer(described(&find(&call, &topic, index).await?)))
}

pub(crate) async fn offsets(call: AdminCall, Path((topic, index)): Path<(String, i32)>) -> Result<Response> {
    find(&call, &topic, index).await?;
    let mut warnings = Warnings::default();
    let ranges = log_ranges(&call.briefly(), vec![TopicPartition::new(topic, index)], &mut warnings).await?;
    match ranges.values().next() {
        Some(range) => Ok(answer(json!({ "beginning_offset": range.start, "end_offset": range.end }))),
        None => Err(Error::kafka(ErrorCode::LeaderNotAvailable, warnings.first().unwrap_or_default())),
    }
}

async fn find(call: &Call, topic: &str, index: i32) -> Result<PartitionMetadata> {
    let found =
        call.topic(topic).await?.partitions.into_iter().find(|partition| partition.partition == index);
    found.ok_or_else(|| Error::unknown_partition(topic, index))
}

fn described(PartitionMetadata { partition, leader, replicas, isr, .. }: &PartitionMetadata) -> Value {
    let replica =
        |id: &i32| json!({ "broker": id, "leader": Some(*id) == *leader, "in_sync": isr.contains(id) });
    let replicas: Vec<Value> = replicas.iter().map(replica).collect();
    json!({ "partition": partition, "leader": leader.unwrap_or(-1), "replicas": replicas })
}

#[derive(Deserialize)]
pub(crate) struct Target {
    topic: String,
    partition: Option<i32>,
}

/// Clients also send empty fields for schemas, which these formats do not use.
#[derive(Deserialize)]
struct Batch<'a> {
    #[serde(borrow)]
    records: Records<Record<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

#[derive(Serialize)]
struct Produced {
    offsets: Vec<Outcome>,
    key_schema_id: (),
    value_schema_id: (),
}

pub(crate) async fn produce(call: Call, Path(target): Path<Target>, request: Request) -> Result<Response> {
    let body = Body::read(request, RECORDS_BODY_BYTES_MAX).await?;
    let decode: fn(&RawValue) -> Result<Cow<'_, [u8]>, String> = match body.media_type.as_str() {
        "application/vnd.kafka.json.v2+json" => compact,
        "application/vnd.kafka.binary.v2+json" | MEDIA_TYPE => from_base64,
        _ => {
            let hint = "send `application/vnd.kafka.json.v2+json` or `application/vnd.kafka.binary.v2+json`";
            return Err(body.wrong_type().hint(hint));
        }
    };
    let records = body.parse::<Batch<'_>>()?.records.convert(|record| {
        let key = record.key.map(decode).transpose()?;
        let value = record.value.map(decode).transpose()?;
        let partition = target.partition.or(record.partition);
        Ok(JsonRecord { partition, timestamp: None, key, value, headers: Vec::new() })
    })?;
    let written = write(&call, &target.topic, &records, true).await?;
    Ok(written.respond(|written| {
        answer(Produced { offsets: written.offsets, key_schema_id: (), value_schema_id: () })
    }))
}

fn from_base64(json: &RawValue) -> Result<Cow<'_, [u8]>, String> {
    let text: String =
        serde_json::from_str(json.get()).map_err(|_| "keys and values must be Base64 strings")?;
    BASE64_STANDARD.decode(text).map(Cow::Owned).map_err(|error| format!("invalid Base64: {error}"))
}

/// Removes white space and needless escapes from valid JSON, so that the partition of a key does not depend on how a
/// client writes it. Parsing and printing all of it would round large numbers.
fn compact(json: &RawValue) -> Result<Cow<'_, [u8]>, String> {
    let mut rest = json.get();
    let mut bytes = Vec::new();
    if !rest.bytes().any(|byte| byte.is_ascii_whitespace() || byte == b'\\') {
        return Ok(Cow::Borrowed(rest.as_bytes()));
    }
    loop {
        let (outside, from_quote) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        bytes.extend(outside.bytes().filter(|byte| !byte.is_ascii_whitespace()));
        let mut strings = serde_json::Deserializer::from_str(from_quote).into_iter::<String>();
        let Some(string) = strings.next() else { return Ok(Cow::Owned(bytes)) };
        string
            .and_then(|string| serde_json::to_writer(&mut bytes, &string))
            .map_err(|error| error.to_string())?;
        rest = &from_quote[strings.byte_offset()..];
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_white_space_outside_strings_is_removed() {
        let compacted =
            super::compact(serde_json::from_str(r#"{ "a \" b\\" : [ 1.10, " " ] }"#).unwrap()).unwrap();
        assert_eq!(&*compacted, br#"{"a \" b\\":[1.10," "]}"#);
    }
}
