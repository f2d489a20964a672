//! Opens the sources of scans and exports: an embedded broker, a stopped broker's directory, a backup, or any cluster.

use std::path::PathBuf;
use std::sync::Arc;

use headwater_arrow::sources::{LogSource, ReadOnlySources, SCAN_SETTINGS, Source, StoppedDirError};
use headwater_arrow::{DecodeLimit, Metadata, Schemas, SourceId};
use headwater_client::{AdminConfig, ConsumerConfig, IsolationLevel};
use headwater_error::Explain;
use headwater_log::OpenDirError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

use crate::broker::Broker;
use crate::convert::client_settings::{ClientSettings, merged};
use crate::errors::{ExceptionClass, IntoPyErr, choice, misuse};
use crate::hints;
use crate::runtime::{Owned, env, runtime};
use crate::tables::cluster_snapshot::ClusterSnapshot;
use crate::tables::connections::{Connection, Connections};
use crate::tables::schema_registry::{self, SchemaCache};
use crate::tables::snapshot::{BackupSnapshot, pinned};
use crate::wait::without_gil;

/// The arguments `cluster`, `config` and `isolation_level` of a scan.
pub(crate) struct Origin {
    /// A result of [`pinned`].
    pub(crate) cluster: Py<PyAny>,
    /// The settings as the user has given them.
    given: Py<PyDict>,
    config: ConsumerConfig,
}

impl Origin {
    /// Reads a mapping of Kafka's consumer settings, names with dots or underscores. Of a `client.properties` file, only
    /// the settings of connections apply.
    pub(crate) fn read(
        cluster: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyAny>>,
        isolation_level: Option<&str>,
    ) -> PyResult<Origin> {
        let py = cluster.py();
        let cluster = pinned(cluster, None)?;
        let given = merged(py, config, None)?;
        let settings =
            ClientSettings::read(&cluster, Some(&given.copy()?), &AdminConfig::keys())?.for_reading();
        if settings.pairs().any(|(key, _)| matches!(key, "group.id" | "group_id")) {
            return Err(misuse(
                py,
                &"config has group.id, but a scan does not use a group".with_hint("remove it"),
            ));
        }
        let mut config: ConsumerConfig = settings.parse(py, &SCAN_SETTINGS)?;
        if let Some(level) = isolation_level {
            config.isolation_level = choice(py, "isolation_level", level)?;
        }
        given.set_item("isolation_level", config.isolation_level.wire())?;
        Ok(Origin { cluster: cluster.unbind(), given: given.unbind(), config })
    }

    pub(crate) fn has_registry_url(&self) -> bool {
        self.config.client.security.registry_settings().get("url").is_some()
    }

    pub(crate) fn isolation(&self) -> IsolationLevel {
        self.config.isolation_level
    }

    pub(crate) fn limit(&self) -> DecodeLimit {
        DecodeLimit::of(&self.config.client)
    }

    /// Returns the id of the sources, which get their schemas from the argument `schema_registry`.
    pub(crate) fn id(&self, py: Python<'_>, registry: Option<&Bound<'_, PyAny>>) -> PyResult<SourceId> {
        let cluster = self.cluster.bind(py);
        let mut place =
            if cluster.is_instance_of::<Broker>() { String::new() } else { cluster.repr()?.to_string() };
        if cluster.is_instance_of::<BackupSnapshot>() {
            // A new backup in the same place numbers its manifests from the start again.
            place += &cluster.getattr("time")?.repr()?.to_string();
        }
        let registry = registry.map(|given| given.repr()).transpose()?.map(|text| text.to_string());
        Ok(SourceId { place, registry, isolation: self.config.isolation_level })
    }

    /// Returns the connections that the query shares; `None` unless the cluster is an address.
    pub(crate) fn shared(&self, py: Python<'_>) -> PyResult<Option<Arc<Owned<Connection>>>> {
        let cluster = self.cluster.bind(py);
        let shared = match cluster.cast::<ClusterSnapshot>() {
            Ok(snapshot) => Some(snapshot.get().connections.get()),
            Err(_) => cluster.cast::<Connections>().ok().map(Bound::get),
        };
        shared.map(|shared| self.connection(py, shared)).transpose()
    }

    /// Returns those of the connections that have these settings.
    pub(crate) fn connection(&self, py: Python<'_>, among: &Connections) -> PyResult<Arc<Owned<Connection>>> {
        among.with(self.given.bind(py), &self.config)
    }

    /// Returns connections to a running cluster, for a caller that keeps them.
    pub(crate) fn lasting_connection(&self, py: Python<'_>) -> PyResult<Arc<Owned<Connection>>> {
        match self.shared(py)? {
            Some(shared) => Ok(shared),
            None => Ok(Arc::new(Owned::new(Connection::new(self.cluster.bind(py), &self.config)?))),
        }
    }

    /// Calls `work` with the connections to a running cluster.
    pub(crate) fn connected<T>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Connection) -> PyResult<T>,
    ) -> PyResult<T> {
        match self.shared(py)? {
            Some(shared) => work(shared.checked("Scan")?),
            None => work(&Connection::new(self.cluster.bind(py), &self.config)?),
        }
    }

    /// Opens the source of a topic.
    pub(crate) fn open(&self, py: Python<'_>, topic: &str, metadata: Metadata) -> PyResult<Source> {
        let cluster = self.cluster.bind(py);
        let isolation = self.config.isolation_level;
        if let Ok(broker) = cluster.cast::<Broker>()
            && let Some(logs) = broker.get().local_logs(py, topic)?
        {
            // It only connects if a checkpoint needs more than the logs.
            let cluster = self.connected(py, |connection| Ok(connection.cluster.clone()))?;
            return Ok(Box::new(LogSource::new(topic, logs, isolation).in_cluster(cluster)));
        }
        if let Ok(snapshot) = cluster.cast::<BackupSnapshot>() {
            return snapshot.get().source(py, topic, isolation);
        }
        if let Some(directory) = directory(cluster)? {
            let env = env()?;
            let opened =
                without_gil(py, || ReadOnlySources::open(env, &directory)?.of_topic(topic, isolation));
            return opened.map_err(|error| error.into_py_err(py));
        }
        if let Ok(snapshot) = cluster.cast::<ClusterSnapshot>()
            && let Some(source) = self.shared(py)?.and_then(|shared| snapshot.get().source(topic, &shared))
        {
            return Ok(source);
        }
        let found = self.connected(py, |Connection { sources, style, .. }| {
            if metadata == Metadata::Known
                && let Some(known) = sources.of_known_topic(topic)
            {
                return Ok(Some(known));
            }
            style.block(py, sources.look_up(topic))
        })?;
        found.ok_or_else(|| {
            let message = format!("topic {topic:?} does not exist").with_hint(hints::UNKNOWN_TOPIC);
            ExceptionClass::Broker.error(py, &message, Some("UNKNOWN_TOPIC_OR_PARTITION"), true, false)
        })
    }

    /// Returns the given schema registry, or that of the cluster.
    pub(crate) fn registry(
        &self,
        py: Python<'_>,
        given: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Option<Schemas>> {
        let at_url = |given: Option<&Bound<'_, PyAny>>| -> PyResult<Option<Schemas>> {
            let named = schema_registry::open(py, given, &self.config.client.security)?;
            named.map(schema_registry::cached).transpose()
        };
        let named = match SchemaCache::of(given) {
            Some(cache) if cache.keeps_own => {
                return cache.get_or_open(py, &|given| self.registry(py, given));
            }
            Some(cache) => cache.get_or_open(py, &at_url)?,
            None => at_url(given)?,
        };
        if named.is_some() {
            return Ok(named);
        }
        let cluster = self.cluster.bind(py);
        if let Ok(snapshot) = cluster.cast::<BackupSnapshot>() {
            return snapshot.get().schemas().map(Some);
        }
        let Some(directory) = directory(cluster)? else {
            return self
                .connected(py, |connection| schema_registry::cached(connection.registry.clone()))
                .map(Some);
        };
        let all = ReadOnlySources::open(env()?, &directory);
        let source = match all.and_then(|all| all.of_topic("_schemas", IsolationLevel::default())) {
            Err(StoppedDirError::UnknownTopic { .. }) => return Ok(None),
            found => found.map_err(|error| error.into_py_err(py))?,
        };
        Schemas::stored(source, runtime()?.handle().clone()).map(Some).map_err(|error| error.into_py_err(py))
    }
}

/// Returns the path if `cluster` is the directory of a stopped broker.
pub(super) fn directory(cluster: &Bound<'_, PyAny>) -> PyResult<Option<PathBuf>> {
    if cluster.is_instance_of::<PyString>() || !cluster.hasattr("__fspath__")? {
        return Ok(None);
    }
    cluster.extract().map(Some)
}

impl IntoPyErr for headwater_arrow::SourceError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Client(error) => error.into_py_err(py),
            Self::Backup(error) => error.into_py_err(py),
            Self::Interrupted(_) => crate::signals::interruption(),
            error @ Self::OffsetOutOfRange { .. } => ExceptionClass::Offset.error(
                py,
                &error.to_string(),
                Some("OFFSET_OUT_OF_RANGE"),
                false,
                false,
            ),
            error => ExceptionClass::Storage.error(py, &error, Some("KAFKA_STORAGE_ERROR"), false, false),
        }
    }
}

impl IntoPyErr for StoppedDirError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let code = match &self {
            Self::UnknownTopic { .. } => Some("UNKNOWN_TOPIC_OR_PARTITION"),
            Self::Directory(_) => None,
        };
        let connect = if let Self::Directory(OpenDirError::Lock(error)) = &self {
            hints::connect_to_holder(error)
        } else {
            None
        };
        let hint = match &self {
            Self::Directory(OpenDirError::Lock(_)) => connect.as_deref().or(Some(
                "while a broker is running, pass the Broker or its address instead of the directory",
            )),
            Self::Directory(OpenDirError::Missing { .. }) => {
                Some("expected the data directory of a broker, or a backup")
            }
            _ => None,
        };
        ExceptionClass::Storage.error(py, &self.to_string().explain().and_hint(hint), code, false, false)
    }
}
