//! Reads all subjects of a registry at a URL, slowly enough to leave most of its quota to other applications.
//!
//! `GET /schemas` lists many versions in one answer. Some registries lack it, and others shorten its answer, so any
//! subject can also be read with the calls that every registry has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::Export;
use crate::calls::expected;
use crate::error::{Error, Result};
use crate::records::Version;
use crate::{Registry, Request};

/// How many subjects are read at a time.
const READS_MAX: usize = 8;
/// The time between the starts of two requests. Confluent Cloud allows all clients together 75 reads a second.
const REQUEST_PAUSE: Duration = Duration::from_millis(40);

pub(super) struct SubjectReader<'a> {
    registry: &'a Registry,
    /// The result of the previous read.
    known: &'a Export,
    /// Whether a subject with the same versions as before keeps its settings, which saves a request for each.
    keeps_configs: bool,
    /// Locked during the pause before a request.
    turn: Mutex<()>,
}

impl<'a> SubjectReader<'a> {
    pub(super) fn new(registry: &'a Registry, known: &'a Export, keeps_configs: bool) -> Self {
        Self { registry, known, keeps_configs, turn: Mutex::new(()) }
    }

    pub(super) async fn read(&self) -> Result<Export> {
        let request = Request::new("GET", &["subjects"]).with_flag("deleted", true);
        let subjects: BTreeSet<String> = match self.registry.all_pages(request, REQUEST_PAUSE).await {
            Err(error) if error.is_not_found() => BTreeSet::new(),
            pages => expected(&Value::Array(pages?.items))?,
        };
        let listed = self.listed_versions().await?;
        let mut export = Export::default();
        for subjects in Vec::from_iter(subjects).chunks(READS_MAX) {
            let reads = subjects.iter().map(|subject| self.read_subject(subject, listed.get(subject)));
            let answers = join_all(Vec::from_iter(reads)).await;
            for (subject, (versions, config)) in subjects.iter().zip(answers) {
                for error in [versions.as_ref().err(), config.as_ref().err()].into_iter().flatten() {
                    if is_general(error) {
                        return Err(error.clone());
                    }
                    export.failures.push((subject.clone(), error.clone()));
                }
                export.versions.extend(versions.unwrap_or_else(|_| self.known.of_subject(subject).to_vec()));
                if let Ok(config) = config
                    && config.is_object()
                {
                    export.configs.insert(subject.clone(), config);
                }
            }
        }
        export.numbering.highest = export.versions.iter().map(|one| one.id).max().unwrap_or(0);
        Ok(export)
    }

    /// Returns the versions of each subject; none if the registry cannot list them all.
    async fn listed_versions(&self) -> Result<BTreeMap<String, Vec<Version>>> {
        let mut by_subject: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        let Some(live) = self.list(false).await? else { return Ok(by_subject) };
        let Some(mut all) = self.list(true).await? else { return Ok(by_subject) };
        let live = BTreeSet::from_iter(live.iter().map(|one| (one.subject.as_str(), one.version)));
        all.sort_by_key(|one| one.version);
        for version in all {
            by_subject.entry(version.subject.clone()).or_default().push(version);
        }
        // A version that only the second list has was deleted, or has just been registered. The subject's own calls
        // decide, unless it was already known to be deleted.
        by_subject.retain(|subject, versions| {
            versions.iter_mut().all(|one| {
                one.deleted = !live.contains(&(subject.as_str(), one.version));
                !one.deleted || self.known.version(subject, one.version).is_some_and(|old| old.deleted)
            })
        });
        Ok(by_subject)
    }

    async fn list(&self, with_deleted: bool) -> Result<Option<Vec<Version>>> {
        let request = Request::new("GET", &["schemas"]).with_flag("deleted", with_deleted);
        match self.registry.all_pages(request, REQUEST_PAUSE).await {
            Ok(pages) if pages.is_complete => Ok(expected(&Value::Array(pages.items)).ok()),
            Err(error) if matches!(error.status(), 401 | 429) => Err(error),
            _ => Ok(None),
        }
    }

    /// Returns the versions and the settings of a subject.
    async fn read_subject(
        &self,
        subject: &str,
        listed: Option<&Vec<Version>>,
    ) -> (Result<Vec<Version>>, Result<Value>) {
        let versions = match listed {
            Some(versions) => Ok(versions.clone()),
            None => self.read_versions(subject).await,
        };
        let is_same = versions.as_ref().is_ok_and(|now| now.as_slice() == self.known.of_subject(subject));
        let config = if self.keeps_configs && is_same {
            Ok(self.known.configs.get(subject).cloned().unwrap_or_default())
        } else {
            self.found(&["config", subject], false).await
        };
        (versions, config)
    }

    async fn read_versions(&self, subject: &str) -> Result<Vec<Version>> {
        let path = ["subjects", subject, "versions"];
        let all: BTreeSet<i32> = self.found(&path, true).await?;
        let live: BTreeSet<i32> = self.found(&path, false).await?;
        // A subject that was deleted permanently uses its numbers again, so the newest known version is compared.
        let mut versions = Vec::new();
        let mut is_unchanged = false;
        for number in all.into_iter().rev() {
            let mut version = self.known.version(subject, number).cloned();
            if version.is_none() || !is_unchanged {
                let read: Option<Version> =
                    self.found(&["subjects", subject, "versions", &number.to_string()], true).await?;
                is_unchanged = version.zip(read.as_ref()).is_some_and(|(old, new)| old.id == new.id);
                version = read;
            }
            if let Some(version) = version {
                // Set the subject, because the answer for an alias names another one.
                versions.push(Version {
                    subject: subject.to_owned(),
                    deleted: !live.contains(&number),
                    ..version
                });
            }
        }
        versions.reverse();
        Ok(versions)
    }

    async fn found<T: DeserializeOwned + Default>(&self, path: &[&str], with_deleted: bool) -> Result<T> {
        let turn = self.turn.lock().await;
        sleep(REQUEST_PAUSE).await;
        drop(turn);
        self.registry.found(path, with_deleted).await
    }
}

/// Returns whether an error concerns the whole registry, and not one subject.
fn is_general(error: &Error) -> bool {
    matches!(error.status(), 401 | 429 | 500..)
}
