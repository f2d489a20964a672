//! Decides which topic of a backup a name stands for. A topic that was deleted and created again has several.
//!
//! A continuous backup also stores a topic while it is being restored, so the newest one is no safe default.

use std::collections::{BTreeMap, BTreeSet};

use headwater_bucket::Topic;
use headwater_error::Explain;
use headwater_record::Uuid;

use crate::error::{Error, Result};
use crate::job::Job;
use crate::options::Options;
use crate::status::Mirrors;

/// Returns the id of each topic to restore. `mirrors` are the copies that the target has.
pub(super) fn choose(
    topics: &BTreeMap<Uuid, Topic>,
    mirrors: &Mirrors,
    options: &Options,
    job: &Job,
) -> Result<Vec<Uuid>> {
    let mut named = BTreeMap::<&String, Vec<Uuid>>::new();
    for (id, topic) in topics.iter().filter(|(_, topic)| options.topics.matches(&topic.name)) {
        named.entry(&topic.name).or_default().push(*id);
    }
    let mut given = BTreeSet::from_iter(options.topic_ids.iter().cloned());
    let mut chosen = Vec::new();
    for (name, mut ids) in named {
        ids.sort_by_key(|id| topics[id].deleted_ms.unwrap_or(i64::MAX));
        let begun = mirrors.get(&options.target_name(name)).map(|one| one.mirror.source.topic_id);
        let mut by_id = None;
        for &id in &ids {
            if given.remove(&id.to_string()) {
                by_id = Some(id);
                break;
            }
        }
        let newest = ids.last().map(|id| &topics[id]).filter(|topic| topic.deleted_ms.is_none());
        let being_restored =
            newest.and_then(|topic| topic.origins.first()).filter(|origin| origin.is_growing);
        let known = [by_id, begun, being_restored.map(|origin| origin.topic_id)];
        if let Some(id) = known.into_iter().flatten().find(|id| ids.contains(id)) {
            chosen.push(id);
        } else if !options.topics.include.contains(name) {
            chosen.extend(ids.pop_if(|id| topics[&*id].deleted_ms.is_none()));
            for id in ids {
                job.warn(
                    format!("leaving out topic `{name}` with the id {id}, which was deleted")
                        .with_hint("name it to restore it"),
                );
            }
        } else if let [only] = ids[..] {
            chosen.push(only);
        } else {
            let list = Vec::from_iter(ids.iter().map(|id| describe(*id, &topics[id]))).join(", ");
            return Err(Error::Invalid(
                format!("the backup has {} topics named `{name}`, oldest first: {list}", ids.len())
                    .with_hint("choose one with `--topic-ids`")
                    .mentions("topic-ids", None),
            ));
        }
    }
    match given.first() {
        Some(id) => Err(Error::Invalid(
            format!("the id {id} belongs to no selected topic, or is the second one for a name")
                .with_hint("`headwater backup describe` lists the ids"),
        )),
        None => Ok(chosen),
    }
}

fn describe(id: Uuid, topic: &Topic) -> String {
    let records = topic.partitions.iter().map(|partition| partition.records).fold(0, u64::saturating_add);
    let deleted = if topic.deleted_ms.is_some() { ", deleted" } else { "" };
    format!("{id} ({}{deleted})", headwater_client::counted(records as usize, "record"))
}
