//! Stopped partitions and schemas in the state of a backup.

use headwater_bucket::State;
use headwater_error::Explanation;
use serde_json::{Value, json};

use crate::error::{offline_reason, stop_reason};
use crate::schemas::Schemas;
use crate::selection::Selection;

/// Ends the name of the subject that holds the replaced versions of another one.
pub(crate) const REPLACED_SUFFIX: &str = ".replaced";

/// Returns why partitions of the selected, existing topics have stopped.
pub(crate) fn stopped(state: &State, selection: &Selection) -> Vec<Explanation> {
    let topics =
        state.topics.iter().filter(|(_, topic)| topic.deleted_ms.is_none() && selection.matches(&topic.name));
    let mut reasons = Vec::new();
    for (_, topic) in topics {
        reasons.extend(topic.partitions.iter().flat_map(|one| &one.stopped).map(stop_reason));
        if topic.offline {
            reasons.push(offline_reason(&topic.name));
        }
    }
    reasons
}

pub(crate) fn schemas(state: &State) -> Schemas {
    let mut schemas = Schemas::default();
    for (key, value) in &state.schemas {
        let key: Value = serde_json::from_str(key).unwrap_or_default();
        let Some(subject) = key["subject"].as_str().map(str::to_owned) else { continue };
        match key["version"].as_i64() {
            Some(version) => schemas.versions.insert((subject, version as i32), value.clone()),
            None => schemas.configs.insert(subject, value.clone()),
        };
    }
    schemas
}

/// Stores the schemas. Versions that the registry no longer has stay as deleted ones, because records may use them.
pub(crate) fn set_schemas(state: &mut State, schemas: &Schemas) {
    state.schemas.retain(|_, value| value.get("id").is_some());
    for version in state.schemas.values_mut() {
        version["deleted"] = true.into();
    }
    for ((subject, number), value) in &schemas.versions {
        set_aside(state, subject, *number, &value["id"]);
    }
    for ((subject, number), value) in &schemas.versions {
        state.schemas.insert(version_key(subject, &json!(number)), value.clone());
    }
    for (subject, value) in &schemas.configs {
        state.schemas.insert(
            format!(r#"{{"keytype":"CONFIG","subject":{},"magic":0}}"#, json!(subject)),
            value.clone(),
        );
    }
}

/// Moves a stored version to another subject if the registry has given its number to another id. That happens after a
/// permanent deletion.
fn set_aside(state: &mut State, subject: &str, number: i32, id: &Value) {
    let Some(mut old) =
        state.schemas.get(&version_key(subject, &json!(number))).filter(|old| old["id"] != *id).cloned()
    else {
        return;
    };
    let aside = format!("{subject}{REPLACED_SUFFIX}");
    let old_id = old["id"].clone();
    let rename = |version: &mut Value| {
        if version["subject"] == subject && version["version"] == number {
            version["subject"] = json!(aside);
            version["version"] = old_id.clone();
        }
    };
    rename(&mut old);
    for version in state.schemas.values_mut() {
        let Some(Value::Array(references)) = version.get_mut("references") else { continue };
        for reference in references {
            rename(reference);
        }
    }
    state.schemas.insert(version_key(&aside, &old_id), old);
}

fn version_key(subject: &str, number: &Value) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":{},"version":{number},"magic":1}}"#, json!(subject))
}
