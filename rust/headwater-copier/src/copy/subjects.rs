//! Imports schemas into the target's registry under their ids.
//!
//! The subjects of a mirrored topic stay in IMPORT mode until its promotion, so no producer adds a version. Other
//! subjects may also serve writable topics, and are in that mode only during an import.

use std::collections::{BTreeMap, BTreeSet};

use headwater_error::Explain;
use headwater_registry::Registry;
use serde_json::{Value, json};

use super::ROUND_INTERVAL;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::schemas::{Schemas, VersionKey, call, get, references, unless_denied};
use crate::selection::Selection;

const IMPORT: &str = "IMPORT";
const LEVEL: &str = "compatibilityLevel";
/// What an id stands for, and the id.
const CONTENT: [&str; 6] = ["id", "schema", "schemaType", "references", "metadata", "ruleSet"];

pub(super) struct Subjects {
    source: Registry,
    target: Registry,
    read: Schemas,
    /// What the target is known to have, under its names.
    imported: Schemas,
}

fn subjects_of(topic: &str) -> [String; 2] {
    ["key", "value"].map(|part| format!("{topic}-{part}"))
}

impl Subjects {
    pub(super) fn new(source: Registry, target: Registry) -> Self {
        Self { source, target, read: Schemas::default(), imported: Schemas::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.imported.versions.len()
    }

    /// Copies the subjects of `topics`, which are names in the source and in the target, and the `others`.
    pub(super) async fn copy(
        &mut self,
        topics: &[(String, String)],
        others: &Selection,
        job: &Job,
    ) -> Result<()> {
        let own = BTreeMap::from_iter(
            topics.iter().flat_map(|(from, to)| subjects_of(from).into_iter().zip(subjects_of(to))),
        );
        let mut selection = others.clone();
        selection.include.extend(own.keys().cloned());
        self.read.refresh(&self.source, &selection, job).await?;
        let wanted = renamed(&self.read, &own);
        if wanted != self.imported {
            let outcome = self.import(&wanted, &own.into_values().collect(), job).await;
            if unless_denied(outcome, "the target denies the import of schemas", job)?.is_some() {
                self.imported = wanted;
            }
        }
        Ok(())
    }

    /// Warns if the copied subjects inherit another compatibility level in the target.
    pub(super) async fn compare_levels(&self, job: &Job) {
        if self.count() > 0
            && let Ok(source) = get(&self.source, &["config"], None).await
            && let Ok(target) = get(&self.target, &["config"], None).await
            && source[LEVEL] != target[LEVEL]
        {
            job.warn(
                format!(
                    "the default compatibility level is {} in the source's registry, but {} in the target's",
                    source[LEVEL], target[LEVEL]
                )
                .with_hint("`headwater schema compatibility` changes it"),
            );
        }
    }

    async fn import(&self, wanted: &Schemas, own: &BTreeSet<String>, job: &Job) -> Result<()> {
        let subjects = BTreeSet::from_iter(wanted.versions.keys().map(|(subject, _)| subject.clone()));
        let mut existing = Schemas::default();
        existing.refresh(&self.target, &Selection::of(&Vec::from_iter(&subjects)), job).await?;
        let outcome = self.add_versions(wanted, &existing).await;
        for subject in &subjects {
            set_importing(&self.target, subject, own.contains(subject) && outcome.is_ok()).await?;
        }
        outcome?;
        for (subject, config) in &wanted.configs {
            let is_changed =
                [&existing, &self.imported].iter().all(|known| known.configs.get(subject) != Some(config));
            if is_changed && (own.contains(subject) || !existing.configs.contains_key(subject)) {
                match call(&self.target, "PUT", &["config", subject], None, config.clone()).await {
                    Err(error) if error.is_temporary() => return Err(error),
                    Err(error) => job.warn(
                        error.context(&format!("the settings of the subject `{subject}` are not copied")),
                    ),
                    Ok(_) => {}
                }
            }
        }
        Ok(())
    }

    async fn add_versions(&self, wanted: &Schemas, existing: &Schemas) -> Result<()> {
        let mut deleted = Vec::new();
        for (key, version) in in_order(wanted) {
            let ((subject, number), known) = (key, existing.versions.get(key));
            let is_missing =
                known.is_none_or(|known| CONTENT.iter().any(|field| known[field] != version[field]));
            if is_missing {
                set_importing(&self.target, subject, true).await?;
                let mut body = Value::from_iter(CONTENT.map(|field| (field, version[field].clone())));
                body["version"] = json!(number);
                match call(&self.target, "POST", &["subjects", subject, "versions"], None, body).await {
                    Err(Error::Registry(error)) if error.status() == 422 => {
                        return Err(Error::Conflict(
                            format!(
                                "cannot copy version {number} of the subject `{subject}` with \
                                 the id {} ({error})",
                                version["id"]
                            )
                            .with_hint(
                                "use a target without other schemas, or copy without schemas \
                                 and keep the source's registry",
                            ),
                        ));
                    }
                    outcome => outcome?,
                };
            }
            if version["deleted"] == true
                && (is_missing || known.is_some_and(|known| known["deleted"] == false))
            {
                deleted.push((subject, number.to_string()));
            }
        }
        while let Some((subject, number)) = deleted.pop() {
            match call(&self.target, "DELETE", &["subjects", subject, "versions", &number], None, Value::Null)
                .await
            {
                Err(Error::Registry(error)) if error.is_not_found() || error.is_referenced() => {}
                outcome => drop(outcome?),
            }
        }
        Ok(())
    }
}

/// Lets producers register schemas for a promoted topic.
pub(crate) async fn release(registry: &Registry, topic: &str, job: &Job) -> Result<()> {
    for subject in subjects_of(topic) {
        let outcome = set_importing(registry, &subject, false).await;
        unless_denied(outcome, &format!("the subjects of `{topic}` may still be in IMPORT mode"), job)?;
    }
    Ok(())
}

/// Warns after a forced promotion. Schemas are only copied in rounds, so records can arrive before their schema.
pub(crate) async fn warn_of_missing(registry: &Registry, topics: impl Iterator<Item = &String>, job: &Job) {
    // The topics are already writable, so a registry that does not answer must not fail the promotion.
    let Ok(Value::Array(listed)) = get(registry, &["subjects"], None).await else { return };
    for topic in topics.filter(|topic| subjects_of(topic).iter().any(|own| listed.contains(&json!(own)))) {
        job.warn(
            format!(
                "`{topic}` may lack schemas that the source registered in the last {} s of the copy",
                ROUND_INTERVAL.as_secs()
            )
            .with_hint("read its newest records before you register others, which would get the same ids"),
        );
    }
}

async fn set_importing(registry: &Registry, subject: &str, is_wanted: bool) -> Result<()> {
    let path = ["mode", subject];
    let is_importing = get(registry, &path, None).await?["mode"] == IMPORT;
    if is_importing != is_wanted {
        call(registry, "PUT", &path, Some("force"), json!({"mode": is_wanted.then_some(IMPORT)})).await?;
    }
    Ok(())
}

/// A subject that others refer to also keeps its name, because references are a part of what an id stands for.
fn renamed(schemas: &Schemas, names: &BTreeMap<String, String>) -> Schemas {
    let referenced =
        BTreeSet::from_iter(schemas.versions.values().flat_map(references).map(|(subject, _)| subject));
    let mut renamed = Schemas::default();
    for ((subject, number), version) in &schemas.versions {
        for name in [names.get(subject).unwrap_or(subject)].into_iter().chain(referenced.get(subject)) {
            renamed.versions.insert((name.clone(), *number), version.clone());
            renamed.configs.extend(schemas.configs.get(subject).map(|config| (name.clone(), config.clone())));
        }
    }
    renamed
}

/// Returns each version after those that it refers to. Those in a cycle come last, and the registry rejects them.
fn in_order(schemas: &Schemas) -> Vec<(&VersionKey, &Value)> {
    let (mut waiting, mut ordered) = (BTreeMap::from_iter(&schemas.versions), Vec::new());
    loop {
        let count = ordered.len();
        for (key, version) in waiting.clone() {
            if references(version).iter().all(|needed| !waiting.contains_key(needed)) {
                ordered.extend(waiting.remove_entry(key));
            }
        }
        if ordered.len() == count {
            ordered.extend(waiting);
            return ordered;
        }
    }
}
