//! The entries of a manifest whose form the bucket leaves open. `docs/reference/backup.md` lists them.

use std::collections::{BTreeMap, BTreeSet};

use headwater_bucket::{Note, State};
use headwater_client::OffsetAndMetadata;
use headwater_client::mirror::{StopKind, Stopped};
use headwater_error::{Explain, Explanation};
use headwater_record::{TopicPartition, Uuid};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::stop_reason;
use crate::error::{Error, Result};
use crate::schemas::Schemas;
use crate::selection::Selection;
use crate::source::{SourceGroup, SourceTopic};

/// Ends the name of the subject that holds the replaced versions of another one.
pub(crate) const REPLACED_SUFFIX: &str = ".replaced";

/// Returns the entry that marks an object as part of a replaced copy, which restores of earlier times still need.
pub(crate) fn replaced(object: &str) -> String {
    format!("replaced/{object}")
}

/// Returns why partitions of the selected, existing topics have stopped.
pub(crate) fn stopped(state: &State, selection: &Selection) -> Vec<Explanation> {
    let topics =
        state.topics.iter().filter(|(_, topic)| topic.deleted_ms.is_none() && selection.matches(&topic.name));
    let partitions =
        topics.flat_map(|(id, topic)| (0..topic.partitions.len() as i32).map(move |index| (*id, index)));
    partitions.filter_map(|(id, index)| stop(state, id, index)).map(|stop| stop_reason(&stop)).collect()
}

/// Returns why a partition has stopped. An unreadable entry counts as a truncation, so that it stays stopped.
pub(crate) fn stop(state: &State, topic: Uuid, partition: i32) -> Option<Stopped> {
    let entry = Note::Stopped.get(state, topic, partition)?;
    Some(Stopped::deserialize(entry).unwrap_or_else(|_| {
        let name = state.topics.get(&topic).map_or("", |topic| &topic.name);
        let message = format!("{name}-{partition}: stopped for an unknown reason: {entry}");
        Stopped::new(StopKind::Truncated, &message.with_hint("copy the topic again with `--recopy`"))
    }))
}

/// Stores the offsets that `groups` have in `topics`.
pub(crate) fn set_groups(
    state: &mut State,
    topics: &BTreeMap<Uuid, SourceTopic>,
    groups: &BTreeMap<String, SourceGroup>,
) {
    let prefixes =
        BTreeMap::from_iter(topics.iter().map(|(id, topic)| (topic.name.as_str(), groups_prefix(*id))));
    let mut entries = BTreeMap::<String, Value>::new();
    for (group, SourceGroup { is_share, offsets }) in groups {
        for (partition, committed) in offsets {
            if let Some(prefix) = prefixes.get(&*partition.topic) {
                let entry =
                    entries.entry(format!("{prefix}{group}")).or_insert_with(|| json!({"share": is_share}));
                entry["offsets"][partition.partition.to_string()] =
                    json!([committed.offset, committed.metadata]);
            }
        }
    }
    state.cluster.extend(entries);
}

pub(crate) fn remove_groups(state: &mut State, topic: Uuid) {
    remove_under(state, &groups_prefix(topic));
}

/// Adds the offsets of all groups in one topic to `groups`.
pub(crate) fn read_groups(
    state: &State,
    id: Uuid,
    name: &str,
    groups: &mut BTreeMap<String, SourceGroup>,
) -> Result<()> {
    let read = |(partition, committed): (&String, &Value)| {
        let (offset, metadata) = (committed[0].as_i64()?, committed[1].as_str()?.to_owned());
        Some((
            TopicPartition::new(name, partition.parse().ok()?),
            OffsetAndMetadata { offset, leader_epoch: None, metadata },
        ))
    };
    for (group, entry) in under(state, groups_prefix(id)) {
        let offsets: Option<Vec<_>> =
            entry["offsets"].as_object().and_then(|offsets| offsets.iter().map(read).collect());
        let invalid = || {
            Error::Conflict(
                format!("manifest {} has invalid offsets of group `{group}`", state.number).into(),
            )
        };
        let known = groups.entry(group.to_owned()).or_default();
        known.is_share = entry["share"] == true;
        known.offsets.extend(offsets.ok_or_else(invalid)?);
    }
    Ok(())
}

pub(crate) fn group_names(state: &State) -> BTreeSet<&str> {
    state.topics.keys().flat_map(|id| under(state, groups_prefix(*id))).map(|(group, _)| group).collect()
}

pub(crate) fn remove_topic(state: &mut State, id: Uuid) {
    state.topics.remove(&id);
    remove_under(state, &format!("topics/{id}/"));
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
    state.schemas.values_mut().for_each(|version| version["deleted"] = true.into());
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
    let (aside, old_id) = (format!("{subject}{REPLACED_SUFFIX}"), old["id"].clone());
    let rename = |version: &mut Value| {
        if version["subject"] == subject && version["version"] == number {
            version["subject"] = json!(aside);
            version["version"] = old_id.clone();
        }
    };
    rename(&mut old);
    for version in state.schemas.values_mut() {
        version.get_mut("references").and_then(Value::as_array_mut).into_iter().flatten().for_each(rename);
    }
    state.schemas.insert(version_key(&aside, &old_id), old);
}

fn version_key(subject: &str, number: &Value) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":{},"version":{number},"magic":1}}"#, json!(subject))
}

fn groups_prefix(topic: Uuid) -> String {
    format!("topics/{topic}/groups/")
}

/// Returns the entries whose keys start with `prefix`, without it.
fn under(state: &State, prefix: String) -> impl Iterator<Item = (&str, &Value)> {
    state
        .cluster
        .range(prefix.clone()..)
        .map_while(move |(key, value)| Some((key.strip_prefix(prefix.as_str())?, value)))
}

fn remove_under(state: &mut State, prefix: &str) {
    for key in Vec::from_iter(under(state, prefix.to_owned()).map(|(rest, _)| format!("{prefix}{rest}"))) {
        state.cluster.remove(&key);
    }
}
