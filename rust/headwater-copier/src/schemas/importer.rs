//! Brings the target's registry up to date. A version that fails does not keep the others from being copied.
//!
//! The subjects `TOPIC-key` and `TOPIC-value` of a copy stay in IMPORT mode until its promotion, so no producer adds a
//! version. Other subjects may also serve writable topics, and stay writable.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::Admin;
use headwater_error::{Explain, Explanation};
use headwater_registry::{
    Export, Import, Imported, Precedence, REPLACED_SUFFIX, Registry, SchemaId, Version, split_context,
};

use super::failures;
use crate::error::{Error, Result};
use crate::job::Job;

/// What a job copies.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Scope {
    /// The name in the target of each topic of the source.
    pub(crate) topics: BTreeMap<String, String>,
    /// The id of the target cluster; `None` if the source and the target use the same registry.
    pub(crate) other_cluster_id: Option<String>,
    /// Whether the source is a cluster, and not a backup.
    pub(crate) has_live_source: bool,
    /// Whether the copy continues later, and so follows deletions.
    pub(crate) is_mirror: bool,
}

/// The state of the target after an import.
#[derive(Default)]
pub(super) struct Outcome {
    /// The number of schema versions that the target has under the source's ids.
    pub(super) count: usize,
    /// The ids that mean the same on both sides.
    pub(super) copied: BTreeSet<SchemaId>,
    /// The other ids of the source, with the reason.
    pub(super) failed: BTreeMap<SchemaId, Explanation>,
    /// The ids that mean something else for one topic of the source, whose subject is in a context.
    pub(super) failed_by_topic: BTreeMap<String, BTreeMap<SchemaId, Explanation>>,
    /// What differs from the source, and is tried again.
    pub(super) problems: Vec<Explanation>,
    /// The subjects that keep replaced schemas.
    pub(super) replaced: BTreeSet<String>,
}

pub(super) struct Importer<'a> {
    pub(super) target: &'a Registry,
    pub(super) admin: &'a Admin,
    pub(super) job: &'a Job,
    pub(super) scope: &'a Scope,
    /// The source now, and at the last import of this run.
    pub(super) source: &'a Export,
    pub(super) previous: &'a Export,
    /// The subjects that this run has put in IMPORT mode.
    pub(super) locked: &'a mut BTreeSet<String>,
    pub(super) outcome: Outcome,
}

pub(super) fn subjects_of(topic: &str) -> [String; 2] {
    ["key", "value"].map(|part| format!("{topic}-{part}"))
}

pub(super) fn replacement_notice(subject: &str) -> Explanation {
    format!(
        "version numbers of the subject `{subject}` were used twice, so `{subject}{REPLACED_SUFFIX}` keeps the other \
         schemas for their records"
    )
    .into()
}

/// The subjects of topics, as the target names and treats them.
struct Names {
    own: BTreeMap<String, String>,
    renamed: BTreeSet<String>,
    precedences: BTreeMap<String, Precedence>,
    default: Precedence,
}

impl Names {
    fn in_target<'a>(&'a self, subject: &'a String) -> &'a String {
        self.own.get(subject).unwrap_or(subject)
    }

    fn precedence(&self, subject: &str, name: &str) -> Precedence {
        // The source can also have the new name of a subject, for example from a mirror in the other direction.
        if subject == name && self.renamed.contains(name) {
            return Precedence::Target;
        }
        self.precedences.get(name).copied().unwrap_or(self.default)
    }
}

impl Importer<'_> {
    /// Imports the schemas. Only temporary errors fail the call; permanent ones are listed in the outcome.
    pub(super) async fn run(mut self) -> Result<Outcome> {
        let source = self.source;
        self.outcome.problems.extend(failures(source));
        for &id in &source.hidden_ids {
            let reason = format!("the source denies reading the schema with the id {id}");
            self.outcome.failed.insert(SchemaId::Number(id), reason.into());
        }
        let rejection = self.separate_ids().await?;
        if source.versions.is_empty() {
            return Ok(self.outcome);
        }
        let exported = lasting(self.target.export(&Export::default()).await)?;
        let existing = exported.ok().flatten().unwrap_or_default();
        let kept = existing.versions.iter().filter_map(|one| one.subject.strip_suffix(REPLACED_SUFFIX));
        self.outcome.replaced.extend(kept.map(str::to_owned));
        let names = self.names().await?;
        self.delete_outdated(&names, &existing).await?;
        let references = source.versions.iter().flat_map(|one| &one.content.references);
        let referenced = BTreeSet::from_iter(references.map(|to| &to.subject));
        for version in in_order(source) {
            // A subject that others refer to also keeps its name, because references are a part of a schema.
            let name = names.in_target(&version.subject);
            let original = referenced.get(&version.subject).copied().filter(|original| *original != name);
            for name in original.into_iter().chain([name]) {
                let precedence = names.precedence(&version.subject, name);
                let mut version = version.clone();
                version.subject.clone_from(name);
                let imported = self.import(&version, precedence, &existing, rejection.as_ref()).await?;
                self.record(&version, imported);
            }
        }
        self.outcome.problems.extend(rejection);
        self.find_ids_of_contexts();
        self.copy_settings(&names, &existing).await?;
        let mut outcome = self.outcome;
        outcome.failed.retain(|id, _| !outcome.copied.contains(id));
        Ok(outcome)
    }

    /// Each context has its own ids. The target has none, so it would decode such records with another subject's schema.
    fn find_ids_of_contexts(&mut self) {
        for Version { subject, id, .. } in &self.source.versions {
            let (context, name) = split_context(subject);
            if !context.is_empty()
                && self.source.of_subject(name).iter().all(|one| one.id != *id)
                && let Some(topic) = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"))
            {
                let reason = format!(
                    "the id {id} of the subject `{subject}` belongs to a context, and the target has none"
                );
                let failed = self.outcome.failed_by_topic.entry(topic.to_owned()).or_default();
                failed.insert(SchemaId::Number(*id), reason.into());
            }
        }
    }

    /// Makes the target assign only ids that the source does not. Returns the reason if the target rejects that. No
    /// schemas may be imported then, because both registries would assign the same ids to new schemas.
    async fn separate_ids(&self) -> Result<Option<Explanation>> {
        // Both sides of a mirror may register their first schema later.
        let is_needed = self.scope.is_mirror || !self.source.versions.is_empty();
        if !is_needed {
            return Ok(None);
        }
        let Some(cluster_id) = &self.scope.other_cluster_id else { return Ok(None) };
        let outcome = lasting(self.target.separate_ids(cluster_id, &self.source.numbering).await)?;
        Ok(outcome.err().map(|reason| reason.context("the target rejects the import of schemas")))
    }

    async fn names(&self) -> Result<Names> {
        let pairs = self
            .scope
            .topics
            .iter()
            .flat_map(|(from, to)| subjects_of(from).into_iter().zip(subjects_of(to)));
        let own = BTreeMap::from_iter(pairs);
        let mut precedences = BTreeMap::new();
        if self.scope.is_mirror {
            precedences.extend(own.values().map(|name| (name.clone(), Precedence::Source)));
        }
        let topics = self.admin.list_topics(false).await.map_err(Error::Target)?;
        let mirrors = self.admin.describe_mirrors(None).await.map_err(Error::Target)?;
        for topic in topics {
            if !mirrors.get(&topic.name).is_some_and(|one| one.mirror.state.is_copy()) {
                precedences.extend(subjects_of(&topic.name).map(|name| (name, Precedence::Target)));
            }
        }
        let default = if self.scope.is_mirror { Precedence::Shared } else { Precedence::Existing };
        let renamed = own.iter().filter(|(old, new)| old != new).map(|(_, new)| new.clone()).collect();
        Ok(Names { own, renamed, precedences, default })
    }

    /// Marks versions as deleted that the source has removed from a subject, so that none remains the latest one.
    async fn delete_outdated(&self, names: &Names, existing: &Export) -> Result<()> {
        for versions in self.source.versions.chunk_by(|one, next| one.subject == next.subject) {
            let subject = &versions[0].subject;
            let name = names.in_target(subject);
            let precedence = names.precedence(subject, name);
            // In any other subject, a version that this source lacks may come from another source.
            let is_outdated = precedence == Precedence::Source
                || versions
                    .iter()
                    .any(|new| existing.version(name, new.version).is_some_and(|old| old.id != new.id));
            for old in existing.of_subject(name) {
                // A planned promotion may have just imported a version that is newer than what this job has read.
                let is_gone = !old.deleted
                    && self.source.version(subject, old.version).is_none()
                    && (self.previous.version(subject, old.version).is_some()
                        || (is_outdated && self.previous.versions.is_empty()));
                if is_gone {
                    let mut import = Import { version: old.clone(), reference_ids: Vec::new(), precedence };
                    import.version.deleted = true;
                    if let Err(reason) = lasting(self.target.import(&import).await)? {
                        self.job.warn(
                            reason.context(&format!("cannot delete version {} of `{name}`", old.version)),
                        );
                    }
                }
            }
        }
        Ok(())
    }

    async fn import(
        &self,
        version: &Version,
        precedence: Precedence,
        existing: &Export,
        rejection: Option<&Explanation>,
    ) -> Result<std::result::Result<Imported, Explanation>> {
        let mut reference_ids = Vec::new();
        let mut has_references = true;
        for to in &version.content.references {
            let id = self.source.version(&to.subject, to.version).map(|one| one.id);
            let Some(id) = id.filter(|id| self.outcome.copied.contains(&SchemaId::Number(*id))) else {
                return Ok(Err(format!("it needs version {} of `{}`", to.version, to.subject).into()));
            };
            has_references &= existing.version(&to.subject, to.version).is_some_and(|one| one.id == id);
            reference_ids.push(id);
        }
        if has_references && existing.version(&version.subject, version.version) == Some(version) {
            return Ok(Ok(Imported::InPlace));
        }
        match rejection {
            Some(reason) => Ok(Err(reason.clone())),
            None => lasting(
                self.target.import(&Import { version: version.clone(), reference_ids, precedence }).await,
            ),
        }
    }

    fn record(&mut self, version: &Version, imported: std::result::Result<Imported, Explanation>) {
        let Version { subject, version: number, id, .. } = version;
        let outcome = &mut self.outcome;
        let ids = [SchemaId::Number(*id)].into_iter().chain(version.guid.parse().ok());
        let name = format!("version {number} of the subject `{subject}` with the id {id}");
        match imported {
            Err(reason) => {
                let reason = reason.context(&format!("cannot copy {name}"));
                outcome.failed.extend(ids.map(|id| (id, reason.clone())));
                return outcome.problems.push(reason);
            }
            Ok(Imported::OnlyId) if !version.deleted => outcome.problems.push(
                format!("{name} can only be read by its id, because the target uses that subject itself")
                    .with_hint("register the schema in the target if producers need it there"),
            ),
            Ok(Imported::Replaced) => {
                self.job.warn(replacement_notice(subject));
                outcome.replaced.insert(subject.clone());
            }
            Ok(_) => {}
        }
        outcome.count += 1;
        outcome.copied.extend(ids);
    }

    async fn copy_settings(&mut self, names: &Names, existing: &Export) -> Result<()> {
        for versions in self.source.versions.chunk_by(|one, next| one.subject == next.subject) {
            let subject = &versions[0].subject;
            let name = names.in_target(subject);
            let is_own = names.own.contains_key(subject);
            let is_copied =
                versions.iter().any(|one| self.outcome.copied.contains(&SchemaId::Number(one.id)));
            if names.precedence(subject, name) == Precedence::Target || !is_copied {
                continue;
            }
            let mut outcome = Ok(());
            if is_own && !self.locked.contains(name) {
                outcome = lasting(self.target.set_importing(name, true).await)?;
                if outcome.is_ok() {
                    self.locked.insert(name.clone());
                }
            }
            // Only changes are applied, so an operator's own changes last.
            let old = self.previous.configs.get(subject);
            let current = existing.configs.get(name);
            if let Some(new) = self.source.configs.get(subject)
                && Some(new) != current
                && (current.is_none() || (Some(new) != old && (is_own || old.is_some())))
            {
                outcome = outcome.and(lasting(self.target.configure(name, new).await)?);
            }
            if let Err(reason) = outcome {
                let context = format!("the settings of the subject `{name}` are not copied");
                self.outcome.problems.push(reason.context(&context));
            }
        }
        Ok(())
    }
}

/// Returns a temporary error as the outer `Err`, and a permanent one as the inner `Err`.
fn lasting<T>(
    outcome: std::result::Result<T, headwater_registry::Error>,
) -> Result<std::result::Result<T, Explanation>> {
    match outcome.map_err(Error::Registry) {
        Err(error) if error.is_temporary() => Err(error),
        outcome => Ok(outcome.map_err(|error| error.explain())),
    }
}

/// Returns each version after those that it refers to, unless they form a cycle.
fn in_order(source: &Export) -> Vec<&Version> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    let mut stack = Vec::from_iter(source.versions.iter().rev().map(|version| (version, false)));
    while let Some((version, is_ready)) = stack.pop() {
        if is_ready {
            ordered.push(version);
        } else if seen.insert((&version.subject, version.version)) {
            stack.push((version, true));
            let needed =
                version.content.references.iter().filter_map(|to| source.version(&to.subject, to.version));
            stack.extend(needed.map(|version| (version, false)));
        }
    }
    ordered
}
