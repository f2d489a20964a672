//! The settings of topics, groups and nodes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Path;
use axum::response::NoContent;
use headwater_arrow::parse_duration;
use headwater_client::ErrorCode;
use headwater_client::admin::{ConfigChange, ConfigResource};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{Answer, Done};
use crate::error::{Error, Result, only};
use crate::login::{AdminCall, Call};
use crate::request::JsonBody;

/// The value of a setting, given as a string, a number or a boolean.
#[derive(Deserialize)]
#[serde(try_from = "Box<RawValue>")]
pub(crate) struct Setting(String);

impl Setting {
    /// Returns the value that the cluster expects for the setting `name`. Milliseconds may be a duration like `7d`.
    pub(super) fn value(self, name: &str) -> String {
        let has_unit = name.ends_with(".ms") && self.0.trim_end().ends_with(char::is_alphabetic);
        let duration = has_unit.then(|| parse_duration(&self.0).ok()).flatten();
        let whole = duration.filter(|duration| duration.subsec_nanos() % 1_000_000 == 0);
        whole.map_or(self.0, |duration| duration.as_millis().to_string())
    }
}

impl TryFrom<Box<RawValue>> for Setting {
    type Error = &'static str;

    fn try_from(json: Box<RawValue>) -> Result<Self, Self::Error> {
        let text = match json.get().bytes().next() {
            Some(b'"') => serde_json::from_str(json.get()).ok(),
            Some(b'[' | b'{' | b'n') => None,
            _ => Some(json.get().to_owned()),
        };
        text.map(Self).ok_or("a setting must be a string, a number or a boolean")
    }
}

type Changes = JsonBody<BTreeMap<String, Option<Setting>>>;

pub(crate) async fn of_topic(call: AdminCall, Path(topic): Path<String>) -> Answer {
    describe(&call, ConfigResource::Topic(call.topic(&topic).await?.name)).await
}

pub(crate) async fn alter_topic(call: AdminCall, Path(topic): Path<String>, changes: Changes) -> Done {
    alter(&call, ConfigResource::Topic(call.topic(&topic).await?.name), changes).await
}

pub(crate) async fn of_group(call: AdminCall, Path(group): Path<String>) -> Answer {
    describe(&call, ConfigResource::Group(group)).await
}

pub(crate) async fn alter_group(call: AdminCall, Path(group): Path<String>, changes: Changes) -> Done {
    alter(&call, ConfigResource::Group(group), changes).await
}

pub(crate) async fn of_node(call: AdminCall, Path(id): Path<String>) -> Answer {
    describe(&call, node(&call, &id).await?).await
}

pub(crate) async fn alter_node(call: AdminCall, Path(id): Path<String>, changes: Changes) -> Done {
    alter(&call, node(&call, &id).await?, changes).await
}

async fn node(call: &Call, id: &str) -> Result<ConfigResource> {
    match id.parse() {
        _ if id == "default" => Ok(ConfigResource::Broker(None)),
        Ok(id) if call.nodes().await?.contains(&id) => Ok(ConfigResource::Broker(Some(id))),
        _ => Err(Error::kafka(ErrorCode::ResourceNotFound, format!("there is no active node `{id}`"))
            .hint("`GET /api/v1/cluster` lists the nodes; `default` stands for all")),
    }
}

async fn describe(call: &Call, resource: ConfigResource) -> Answer {
    let mut entries = only(call.admin.describe_configs(&[resource]).await?)?;
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let configs = entries.iter().map(|entry| {
        let source = match entry.source {
            1 => "topic",
            2 => "node",
            3 => "cluster",
            4 => "static",
            5 => "default",
            8 => "group",
            _ => "unknown",
        };
        json!({
            "name": entry.name,
            "value": entry.value,
            "source": source,
            "read_only": entry.read_only,
            "sensitive": entry.sensitive,
            "documentation": entry.documentation,
        })
    });
    Ok(Json(json!({ "configs": Value::from_iter(configs) })))
}

async fn alter(call: &Call, resource: ConfigResource, JsonBody(changes): Changes) -> Done {
    let changes = changes.into_iter().map(|(name, value)| match value {
        Some(setting) => ConfigChange::Set(name.clone(), setting.value(&name)),
        None => ConfigChange::Delete(name),
    });
    call.admin.alter_configs_checked(resource, changes.collect(), false).await?;
    Ok(NoContent)
}
