//! The typed calls for copies and backups: read everything from any registry, and import it into one in a cluster.

mod subjects;

use std::collections::BTreeMap;

use headwater_macros::boxed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::subjects::SubjectReader;
use crate::error::{Error, Result};
use crate::records::Version;
use crate::request::COPY;
use crate::series::Numbering;
use crate::{Registry, Request};

/// Ends the name of the subject that keeps the schemas whose version numbers now belong to others.
pub const REPLACED_SUFFIX: &str = ".replaced";

/// The content of a registry.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Export {
    /// All versions that the caller may read, including deleted ones, by subject and number.
    pub versions: Vec<Version>,
    /// The settings of the subjects that have their own.
    pub configs: BTreeMap<String, Value>,
    /// How the registry assigns ids.
    pub numbering: Numbering,
    /// The ids of the versions that the caller may not read, if the registry tells them.
    pub hidden_ids: Vec<i32>,
    /// The subjects that could not be read completely.
    #[serde(skip)]
    pub failures: Vec<(String, Error)>,
    /// Changes with the content; empty for a registry at a URL.
    pub revision: String,
}

/// A version of another registry.
#[derive(Serialize, Deserialize)]
pub struct Import {
    /// The version, with the subject that it should have.
    pub version: Version,
    /// The id of each of its references. These must be imported first.
    pub reference_ids: Vec<i32>,
    /// What it may change in its subject.
    pub precedence: Precedence,
}

/// Which side decides on the versions of a subject. The ids of both sides stay readable in all cases.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Precedence {
    /// The subject follows the source.
    Source,
    /// It follows the source, except for the schemas that the target has registered.
    Shared,
    /// It only gets the versions that it lacks.
    Existing,
    /// It does not change.
    Target,
}

/// The result of an [`Import`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Imported {
    /// The subject has the version.
    InPlace,
    /// The same, and the schema that had this number has moved to `SUBJECT.replaced`.
    Replaced,
    /// The subject does not have the version, but its id can be read.
    OnlyId,
}

impl Export {
    /// Returns a version by its subject and number.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.of_subject(subject).iter().find(|one| one.version == number)
    }

    /// Returns the versions of a subject.
    pub fn of_subject(&self, subject: &str) -> &[Version] {
        let rest = &self.versions[self.versions.partition_point(|one| *one.subject < *subject)..];
        &rest[..rest.partition_point(|one| one.subject == subject)]
    }
}

impl Registry {
    /// Returns everything that was registered before the call, or `None` if that is the same as `known`.
    #[boxed]
    pub async fn export(&self, known: &Export) -> Result<Option<Export>> {
        self.read_all(known, false).await
    }

    /// Like [`export`](Self::export), but faster: a subject whose versions have not changed may have outdated settings.
    #[boxed]
    pub async fn export_versions(&self, known: &Export) -> Result<Option<Export>> {
        self.read_all(known, true).await
    }

    async fn read_all(&self, known: &Export, keeps_configs: bool) -> Result<Option<Export>> {
        if self.0.is_remote() {
            let read = SubjectReader::new(self, known, keeps_configs).read().await?;
            return Ok(if read == *known { None } else { Some(read) });
        }
        let mut request = Request::new("GET", &[COPY]);
        request.query.push(("unless".into(), known.revision.clone()));
        Ok(self.typed(request).await?.value)
    }

    /// Stores a version under its id. Fails if the id stands for another schema. Safe to repeat.
    #[boxed]
    pub async fn import(&self, import: &Import) -> Result<Imported> {
        Ok(self.typed(Request::new("POST", &[COPY]).with_body(json!(import))).await?.value)
    }

    /// Makes the registry of the cluster `cluster_id` assign only ids that `source` does not. Safe to repeat.
    #[boxed]
    pub async fn separate_ids(&self, cluster_id: &str, source: &Numbering) -> Result<()> {
        self.call(Request::new("PUT", &[COPY, cluster_id]).with_body(json!(source))).await.map(drop)
    }

    /// Gives a subject the settings from an [`Export`].
    #[boxed]
    pub async fn configure(&self, subject: &str, config: &Value) -> Result<()> {
        self.call(Request::new("PUT", &["config", subject]).with_body(config.clone())).await.map(drop)
    }

    /// Sets or removes the mode IMPORT, in which producers cannot add versions to a subject.
    #[boxed]
    pub async fn set_importing(&self, subject: &str, is_wanted: bool) -> Result<()> {
        let path = ["mode", subject];
        if (self.found::<Value>(&path, false).await?["mode"] == "IMPORT") != is_wanted {
            let body = json!({"mode": is_wanted.then_some("IMPORT")});
            self.call(Request::new("PUT", &path).with_flag("force", true).with_body(body)).await?;
        }
        Ok(())
    }

    /// Returns the default for what does not exist.
    async fn found<T: DeserializeOwned + Default>(&self, path: &[&str], with_deleted: bool) -> Result<T> {
        match self.typed(Request::new("GET", path).with_flag("deleted", with_deleted)).await {
            Err(error) if error.is_not_found() => Ok(T::default()),
            reply => Ok(reply?.value),
        }
    }
}
