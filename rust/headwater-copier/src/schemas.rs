//! Reads schemas from any registry with Confluent's API.
//!
//! They are selected by subject, because finding the ids in use would mean decompressing every record. Deleted versions
//! are included: old records still name them.

use std::collections::{BTreeMap, BTreeSet};

use headwater_error::Explain;
use headwater_registry::{Registry, Request};
use serde_json::Value;

use crate::error::{Error, Result};
use crate::job::Job;
use crate::selection::Selection;

/// A subject and the number of a version.
pub(crate) type VersionKey = (String, i32);

const WITH_DELETED: Option<&str> = Some("deleted");

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Schemas {
    /// Each version as `_schemas` stores it.
    pub(crate) versions: BTreeMap<VersionKey, Value>,
    /// The settings of the subjects that have their own.
    pub(crate) configs: BTreeMap<String, Value>,
}

impl Schemas {
    /// Reads the selected subjects, and those that they refer to. Known versions are not read again.
    pub(crate) async fn refresh(
        &mut self,
        registry: &Registry,
        subjects: &Selection,
        job: &Job,
    ) -> Result<()> {
        let listed =
            unless_denied(get(registry, &["subjects"], WITH_DELETED).await, "schemas are not copied", job)?;
        let Some(listed) = listed else { return Ok(()) };
        let names = listed.as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut unread = Vec::from_iter(names.filter(|name| subjects.matches(name)).map(str::to_owned));
        let (mut seen, mut fresh) = (BTreeSet::new(), Self::default());
        while let Some(subject) = unread.pop() {
            if seen.insert(subject.clone()) {
                let read = self.read_subject(registry, &subject).await;
                let read = unless_denied(read, &format!("the subject `{subject}` is not copied"), job)?;
                let versions = read.unwrap_or_default();
                unread.extend(versions.values().flat_map(references).map(|(subject, _)| subject));
                fresh.versions.extend(versions);
                let config = get(registry, &["config", &subject], None).await;
                let config =
                    unless_denied(config, &format!("the settings of `{subject}` are not copied"), job)?;
                fresh.configs.extend(config.filter(Value::is_object).map(|config| (subject, config)));
            }
        }
        *self = fresh;
        Ok(())
    }

    async fn read_subject(&self, registry: &Registry, subject: &str) -> Result<BTreeMap<VersionKey, Value>> {
        let path = ["subjects", subject, "versions"];
        let all = numbers(&get(registry, &path, WITH_DELETED).await?);
        let live = numbers(&get(registry, &path, None).await?);
        // A subject that was deleted permanently uses its numbers again, so the newest known version is compared.
        let (mut versions, mut is_unchanged) = (BTreeMap::new(), false);
        for number in all.into_iter().rev() {
            let key = (subject.to_owned(), number);
            let mut version = match self.versions.get(&key) {
                Some(known) if is_unchanged => known.clone(),
                known => {
                    let text = number.to_string();
                    let read = get(registry, &["subjects", subject, "versions", &text], WITH_DELETED).await?;
                    is_unchanged = known.is_some_and(|known| known["id"] == read["id"]);
                    read
                }
            };
            if version.is_object() {
                version["deleted"] = (!live.contains(&number)).into();
                versions.insert(key, version);
            }
        }
        Ok(versions)
    }
}

fn numbers(list: &Value) -> BTreeSet<i32> {
    list.as_array().into_iter().flatten().filter_map(|number| number.as_i64()?.try_into().ok()).collect()
}

/// Returns the versions that a schema imports.
pub(crate) fn references(version: &Value) -> Vec<VersionKey> {
    let key =
        |one: &Value| Some((one["subject"].as_str()?.to_owned(), one["version"].as_i64()?.try_into().ok()?));
    version["references"].as_array().into_iter().flatten().filter_map(key).collect()
}

/// Calls a registry. `flag` is a parameter that is set to true.
pub(crate) async fn call(
    registry: &Registry,
    method: &str,
    path: &[&str],
    flag: Option<&str>,
    body: Value,
) -> Result<Value> {
    let path = path.iter().map(|&segment| segment.to_owned()).collect();
    let query = Vec::from_iter(flag.map(|flag| (flag.to_owned(), "true".to_owned())));
    Ok(registry.call(Request { method: method.into(), path, query, body }).await?)
}

/// Returns null for what does not exist.
pub(crate) async fn get(registry: &Registry, path: &[&str], flag: Option<&str>) -> Result<Value> {
    match call(registry, "GET", path, flag, Value::Null).await {
        Err(Error::Registry(error)) if error.is_not_found() => Ok(Value::Null),
        outcome => outcome,
    }
}

/// Turns a missing permission into a warning that begins with its `consequence`.
pub(crate) fn unless_denied<T>(outcome: Result<T>, consequence: &str, job: &Job) -> Result<Option<T>> {
    match outcome {
        Err(Error::Registry(error)) if error.status() == 403 => {
            job.warn(error.context(consequence));
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}
