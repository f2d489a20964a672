//! Describes and changes the cluster. Lists answer while nodes are down, and say what is missing.

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod groups;
pub(crate) mod topics;

use axum::Json;
use axum::response::NoContent;
use headwater_record::TopicPartition;
use serde_json::{Value, json};

use crate::error::Result;

type Answer = Result<Json<Value>>;
type Done = Result<NoContent>;

/// Adds the topic and the partition to an object.
fn located(name: &TopicPartition, mut object: Value) -> Value {
    object["topic"] = json!(*name.topic);
    object["partition"] = json!(name.partition);
    object
}

fn partition_list(names: &[TopicPartition]) -> Value {
    names.iter().map(|name| located(name, json!({}))).collect()
}
