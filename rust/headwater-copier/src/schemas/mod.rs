//! Copies all schemas of a registry under their ids, whatever their subjects are named. Deleted versions are included,
//! because old records still name them.
//!
//! ```text
//!  a round ─► Subjects::copy ──┬─► importer: source registry ─► target registry
//!  the pump ─► Subjects::admit ┘   (only if a record names a new id)
//! ```
//!
//! A producer registers its schema before it writes. A round first looks up the ends of the logs and then reads the
//! registry, so it has the schemas of all records below these ends. Those records are copied without being inspected,
//! and only newer batches are searched for schema ids. While some schema cannot be copied, all batches are searched.

mod ids;
mod importer;
mod subjects;

use std::collections::BTreeMap;

use headwater_error::{Explain, Explanation};
use headwater_registry::{Export, Registry, Version};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use self::importer::Scope;
pub(crate) use self::subjects::{Admission, Subjects, release};
use crate::error::Result;
use crate::job::Job;
use crate::selection::Selection;

/// A subject and the number of a version.
pub(crate) type VersionKey = (String, i32);

/// The schemas as a backup stores them.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Schemas {
    /// Each version as `_schemas` stores it.
    pub(crate) versions: BTreeMap<VersionKey, Value>,
    /// The settings of the subjects that have their own.
    pub(crate) configs: BTreeMap<String, Value>,
}

impl Schemas {
    /// Reads the selected subjects. What may not be read is a warning.
    pub(crate) async fn refresh(
        &mut self,
        registry: &Registry,
        subjects: &Selection,
        job: &Job,
    ) -> Result<()> {
        let versions = self.versions.values().filter_map(|value| Version::deserialize(value).ok()).collect();
        let known = Export { versions, ..Export::default() };
        let read = match registry.export(&known).await {
            Err(error) if error.status() == 403 => {
                job.warn(error.context("schemas are not copied"));
                return Ok(());
            }
            read => read?.unwrap_or(known),
        };
        job.warn_all(failures(&read));
        *self = Self { versions: BTreeMap::new(), configs: read.configs };
        self.configs.retain(|subject, _| subjects.matches(subject));
        for version in read.versions.into_iter().filter(|one| subjects.matches(&one.subject)) {
            let mut value = json!(version);
            value["deleted"] = version.deleted.into();
            self.versions.insert((version.subject, version.version), value);
        }
        Ok(())
    }
}

fn failures(read: &Export) -> impl Iterator<Item = Explanation> {
    read.failures
        .iter()
        .map(|(subject, error)| error.context(&format!("cannot copy all of the subject `{subject}`")))
}
