//! A schema registry with a cache, for code that blocks.

use std::collections::HashMap;
use std::sync::Arc;

use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_registry::{Candidate, Error, Registry, SchemaId};
use headwater_schema::Schema;
use tokio::runtime::Handle;

use super::lineage::Lineage;
use crate::interrupt::{CHECK_INTERVAL, Interrupt, Uninterrupted};
use crate::values::limit::DecodeLimit;

/// The most schemas in a cache. A full cache starts again empty.
pub(super) const CACHED_MAX: usize = 1024;
/// The most lineages in the cache.
const LINEAGES_MAX: usize = 64;

/// A version of a subject: the id and the schema.
pub(crate) type Version = (i32, Arc<Schema>);

/// Why a reader gets no answer from a registry. It says nothing about the records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryFailure {
    /// The registry is down, or the wait was interrupted: try again.
    #[error("{0}")]
    Unavailable(Explanation),
    /// Correct the login.
    #[error("{0}")]
    Login(Explanation),
    /// Ask for the permission.
    #[error("{0}")]
    Denied(Explanation),
    /// Correct the URL or the options.
    #[error("{0}")]
    Unusable(Explanation),
}

impl RegistryFailure {
    /// `subject` says what was asked for, such as `schema 7`.
    pub(super) fn of(error: &Error, subject: &str) -> RegistryFailure {
        let reason = error.context(&format!("cannot get {subject} from the registry"));
        match error.status() {
            401 => RegistryFailure::Login(reason),
            403 => RegistryFailure::Denied(reason),
            408 | 429 | 500.. => RegistryFailure::Unavailable(reason),
            _ => RegistryFailure::Unusable(reason),
        }
    }
}

impl Explain for RegistryFailure {
    fn explain(&self) -> Explanation {
        let (Self::Unavailable(reason) | Self::Login(reason) | Self::Denied(reason) | Self::Unusable(reason)) =
            self;
        reason.clone()
    }
}

impl From<Explanation> for RegistryFailure {
    fn from(interruption: Explanation) -> RegistryFailure {
        RegistryFailure::Unavailable(interruption)
    }
}

/// Why a writer cannot use or extend a subject.
pub(crate) struct NotRegistered {
    pub(crate) subject: String,
    pub(crate) reason: Explanation,
    /// Whether the registry has failed or cannot be reached.
    pub(crate) is_outage: bool,
}

/// The schemas of a registry. Clones share the cache.
#[derive(Clone)]
pub struct Schemas {
    shared: Arc<Shared>,
    interrupt: Arc<dyn Interrupt>,
}

struct Shared {
    registry: Registry,
    runtime: Handle,
    /// By subject and id, because each context of a registry has its own ids.
    by_id: Mutex<HashMap<(String, SchemaId), Arc<Schema>>>,
    /// The versions that rows are written with, by subject.
    writable: Mutex<HashMap<String, Vec<Version>>>,
    /// The lineages for chosen schemas, by subject and by whether change events are flattened.
    lineages: Mutex<HashMap<(String, bool), Lineage>>,
    /// The answers of [`Schemas::has_id`].
    memberships: Mutex<HashMap<(String, i32), bool>>,
}

impl std::fmt::Debug for Schemas {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Schemas")
    }
}

impl Schemas {
    /// Creates an empty cache for `registry`, whose requests run on `runtime`.
    pub fn new(registry: Registry, runtime: Handle) -> Schemas {
        let shared = Shared {
            registry,
            runtime,
            by_id: Mutex::default(),
            writable: Mutex::default(),
            lineages: Mutex::default(),
            memberships: Mutex::default(),
        };
        Schemas { shared: Arc::new(shared), interrupt: Arc::new(Uninterrupted) }
    }

    /// Lets `interrupt` end blocking calls, which then fail.
    pub fn with_interrupt(self, interrupt: Arc<dyn Interrupt>) -> Schemas {
        Schemas { interrupt, ..self }
    }

    /// Returns whether this is AWS Glue's registry.
    pub(super) fn is_glue(&self) -> bool {
        self.shared.registry.is_glue()
    }

    /// Fails if the wait is interrupted.
    pub(super) fn wait<T>(&self, request: impl Future<Output = T>) -> Result<T, Explanation> {
        let mut request = Box::pin(request);
        loop {
            match self
                .shared
                .runtime
                .block_on(async { tokio::time::timeout(CHECK_INTERVAL, &mut request).await })
            {
                Ok(answer) => return Ok(answer),
                Err(_) => self.interrupt.check().map_err(|reason| reason.to_string())?,
            }
        }
    }

    pub(super) async fn get(
        &self,
        subject: &str,
        id: SchemaId,
        limit: DecodeLimit,
    ) -> Result<Arc<Schema>, Error> {
        let key = (subject.to_owned(), id);
        if let Some(known) = self.shared.by_id.lock().get(&key) {
            return Ok(known.clone());
        }
        let schema = self.shared.registry.schema(id, subject).await?;
        Ok(self.cache_schema(key, schema, limit))
    }

    fn cache_schema(&self, key: (String, SchemaId), schema: Arc<Schema>, limit: DecodeLimit) -> Arc<Schema> {
        if schema.memory_bytes() > limit.schemas() {
            return schema;
        }
        let mut by_id = self.shared.by_id.lock();
        if is_full(by_id.values().chain([&schema]), limit.schemas()) {
            by_id.clear();
        }
        by_id.insert(key, schema.clone());
        schema
    }

    /// Returns the versions of a subject, oldest first: none if it does not exist, and only the newest ones if they do
    /// not fit into `limit`. The outer error is an interruption. Blocking.
    pub(super) fn versions(
        &self,
        subject: &str,
        limit: DecodeLimit,
    ) -> Result<Result<Vec<Version>, Error>, Explanation> {
        self.wait(async {
            let registry = &self.shared.registry;
            let name = subject;
            let subject = name.parse()?;
            let mut versions = Vec::new();
            for number in registry.version_numbers(&subject).await?.into_iter().rev() {
                match registry.version(&subject, number).await {
                    // Records that name such a version are reported as bad.
                    Err(error) if error.is_not_found() || error.is_invalid_schema() => {}
                    version => {
                        let (id, schema) = version?;
                        let key = (name.to_owned(), SchemaId::Number(id));
                        versions.push((id, self.cache_schema(key, schema, limit)));
                    }
                }
                if is_full(versions.iter().map(|(_, schema)| schema), limit.0) {
                    break;
                }
            }
            versions.reverse();
            Ok(versions)
        })
    }

    /// Returns the ids of the newest versions of a subject.
    pub(super) async fn ids(&self, subject: &str) -> Result<Vec<i64>, Error> {
        let registry = &self.shared.registry;
        let subject = subject.parse()?;
        let mut ids = Vec::new();
        for number in registry.version_numbers(&subject).await?.into_iter().rev().take(CACHED_MAX) {
            ids.extend(registry.text_of_version(&subject, number).await?.json["id"].as_i64());
        }
        Ok(ids)
    }

    /// Like [`Schemas::ids`], but a subject that does not exist or may not be read has none. Blocking.
    pub(crate) fn ids_if_allowed(&self, subject: &str) -> Result<Vec<i64>, RegistryFailure> {
        match self.wait(self.ids(subject))? {
            Ok(ids) => Ok(ids),
            Err(error) if matches!(error.status(), 403 | 404) => Ok(Vec::new()),
            Err(error) => Err(RegistryFailure::of(&error, &format!("subject `{subject}`"))),
        }
    }

    /// Returns the text of a schema in a form that can be compared; `None` if the id is unknown. Blocking.
    ///
    /// # Errors
    /// The registry has failed.
    pub fn normalized(&self, subject: &str, id: SchemaId) -> Result<Option<String>, RegistryFailure> {
        match self.wait(self.get(subject, id, DecodeLimit::default()))? {
            Ok(schema) => Ok(Some(schema.normalized())),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(RegistryFailure::of(&error, &format!("schema {id}"))),
        }
    }

    /// Returns whether a version of a subject has this id. Fails if the registry does. Blocking.
    pub(super) fn has_id(&self, subject: &str, id: i32) -> Result<bool, RegistryFailure> {
        let key = (subject.to_owned(), id);
        if let Some(known) = self.shared.memberships.lock().get(&key) {
            return Ok(*known);
        }
        let has_id = self.ids_if_allowed(subject)?.contains(&i64::from(id));
        let mut memberships = self.shared.memberships.lock();
        if memberships.len() >= CACHED_MAX {
            memberships.clear();
        }
        memberships.insert(key, has_id);
        Ok(has_id)
    }

    pub(super) fn lineage(&self, subject: &str, is_flat: bool) -> Option<Lineage> {
        self.shared.lineages.lock().get(&(subject.to_owned(), is_flat)).cloned()
    }

    pub(super) fn keep_lineage(&self, subject: &str, is_flat: bool, lineage: Lineage) {
        let mut lineages = self.shared.lineages.lock();
        if lineages.len() >= LINEAGES_MAX {
            lineages.clear();
        }
        lineages.insert((subject.to_owned(), is_flat), lineage);
    }

    /// Returns the versions of a subject from the last [`Schemas::refresh`], and those that were registered since.
    pub(crate) fn writable(&self, subject: &str) -> Vec<Version> {
        self.shared.writable.lock().get(subject).cloned().unwrap_or_default()
    }

    /// Reads the versions that rows can be written with. Blocking.
    pub(crate) fn refresh(&self, subject: &str) -> Result<Vec<Version>, NotRegistered> {
        let limit = DecodeLimit::default();
        let versions = match self.versions(subject, limit) {
            // A producer may be allowed to register schemas, but not to list them.
            Ok(Err(error)) if error.status() == 403 => self.writable(subject),
            other => for_writer(subject, other)?,
        };
        let mut writable = self.shared.writable.lock();
        if writable.len() >= CACHED_MAX
            || is_full(writable.values().flatten().map(|(_, schema)| schema), limit.0)
        {
            writable.clear();
        }
        writable.insert(subject.to_owned(), versions.clone());
        Ok(versions)
    }

    /// Registers a schema and returns its id. Blocking.
    pub(crate) fn register(&self, subject: &str, schema: Schema) -> Result<i32, NotRegistered> {
        let candidate =
            Candidate { format: schema.format(), text: schema.text().to_owned(), ..Candidate::default() };
        let answer = self.wait(async { self.shared.registry.register(&subject.parse()?, &candidate).await });
        let id = for_writer(subject, answer)?.value.id;
        self.shared.writable.lock().entry(subject.to_owned()).or_default().push((id, Arc::new(schema)));
        Ok(id)
    }
}

fn for_writer<T>(subject: &str, answer: Result<Result<T, Error>, Explanation>) -> Result<T, NotRegistered> {
    let failed = |reason, is_outage| NotRegistered { subject: subject.to_owned(), reason, is_outage };
    let answer = answer.map_err(|interrupted| failed(interrupted, false))?;
    answer.map_err(|error| failed(error.explain(), error.status() >= 500))
}

pub(super) fn is_full<'a>(cache: impl Iterator<Item = &'a Arc<Schema>>, bytes_max: usize) -> bool {
    let (count, bytes) =
        cache.fold((0, 0), |(count, bytes), schema| (count + 1, bytes + schema.memory_bytes()));
    count >= CACHED_MAX || bytes >= bytes_max
}
