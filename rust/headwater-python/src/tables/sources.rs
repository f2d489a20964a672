//! Opens the sources of scans and exports: an embedded broker, a stopped broker's directory, a backup, or any cluster.

use std::path::PathBuf;
use std::sync::Arc;

use headwater_arrow::sources::{
    Cluster, ClusterSources, LogSource, PartitionSource, ReadOnlySources, SCAN_SETTINGS, Sources,
    StoppedDirError,
};
use headwater_arrow::{BytesLayout, DecodeLimit, Interrupt, Schemas};
use headwater_client::{Admin, AdminConfig, Client, ClientConfig, ConsumerConfig, IsolationLevel};
use headwater_error::Explain;
use headwater_log::OpenDirError;
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::broker::Broker;
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::cluster;
use crate::errors::{ExceptionClass, IntoPyErr, choice, misuse};
use crate::hints;
use crate::runtime::{env, runtime};
use crate::tables::schema_registry;
use crate::tables::snapshot::{Snapshot, pinned};
use crate::wait::without_gil;

/// The arguments `config` and `isolation_level` of a scan.
#[derive(Clone, Debug)]
pub(crate) struct ReadConfig(ConsumerConfig);

impl ReadConfig {
    /// Reads a mapping of Kafka's consumer settings, names with dots or underscores. Of a `client.properties` file, only
    /// the settings of connections apply.
    pub(crate) fn read(
        cluster: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyAny>>,
        isolation_level: Option<&str>,
    ) -> PyResult<ReadConfig> {
        let py = cluster.py();
        let given = ClientSettings::read(cluster, Some(&merged(py, config, None)?), &AdminConfig::keys())?
            .for_reading();
        if given.pairs().any(|(key, _)| matches!(key, "group.id" | "group_id")) {
            return Err(misuse(
                py,
                &"config has group.id, but a scan does not use a group".with_hint("remove it"),
            ));
        }
        let mut settings: ConsumerConfig = given.parse(py, &SCAN_SETTINGS)?;
        if let Some(level) = isolation_level {
            settings.isolation_level = choice(py, "isolation_level", level)?;
        }
        Ok(ReadConfig(settings))
    }

    pub(crate) fn limit(&self) -> DecodeLimit {
        DecodeLimit::of(&self.0.client)
    }
}

/// Opens the sources of a topic's partitions, in order.
pub(crate) fn open(
    cluster: &Bound<'_, PyAny>,
    topic: &str,
    layout: BytesLayout,
    config: &ReadConfig,
    interrupt: &Arc<dyn Interrupt>,
) -> PyResult<Sources> {
    let py = cluster.py();
    let isolation = config.0.isolation_level;
    if let Ok(broker) = cluster.cast::<Broker>()
        && let Some(logs) = broker.get().local_logs(py, topic)?
    {
        // It only connects if a checkpoint needs more than the logs.
        let admin = Admin::with_client(client(cluster, ClientConfig::default())?, AdminConfig::default());
        let cluster = Cluster { admin, runtime: runtime()?.handle().clone() };
        let source = |(partition, log)| -> Box<dyn PartitionSource> {
            Box::new(LogSource::new(topic, partition, log, isolation, layout).in_cluster(cluster.clone()))
        };
        return Ok(logs.into_iter().map(source).collect());
    }
    if let Ok(snapshot) = pinned(cluster)?.cast::<Snapshot>() {
        return snapshot.get().sources(py, topic, isolation);
    }
    if is_directory(cluster)? {
        let directory: PathBuf = cluster.extract()?;
        let env = env()?;
        let opened = without_gil(py, || {
            ReadOnlySources::open(env, &directory)
                .and_then(|sources| sources.of_topic(topic, isolation, layout))
        });
        return opened.map_err(|error| error.into_py_err(py));
    }
    of_cluster(cluster, topic, config, interrupt)
}

fn is_directory(cluster: &Bound<'_, PyAny>) -> PyResult<bool> {
    Ok(!cluster.is_instance_of::<PyString>() && cluster.hasattr("__fspath__")?)
}

/// Returns the given schema registry, or that of `cluster`.
pub(crate) fn registry(
    given: Option<&Bound<'_, PyAny>>,
    cluster: &Bound<'_, PyAny>,
    config: &ReadConfig,
) -> PyResult<Option<Schemas>> {
    if given.is_some() {
        return given.map(schema_registry::at_url).transpose();
    }
    if let Ok(snapshot) = pinned(cluster)?.cast::<Snapshot>() {
        return snapshot.get().schemas().map(Some);
    }
    if is_directory(cluster)? {
        let (py, directory) = (cluster.py(), cluster.extract::<PathBuf>()?);
        let all = ReadOnlySources::open(env()?, &directory);
        let sources = match all
            .and_then(|all| all.of_topic("_schemas", IsolationLevel::default(), BytesLayout::Binary))
        {
            Err(StoppedDirError::UnknownTopic { .. }) => return Ok(None),
            found => found.map_err(|error| error.into_py_err(py))?,
        };
        return Schemas::stored(sources, runtime()?.handle().clone())
            .map(Some)
            .map_err(|error| error.into_py_err(py));
    }
    schema_registry::in_cluster(client(cluster, config.0.client.clone())?).map(Some)
}

fn client(cluster: &Bound<'_, PyAny>, config: ClientConfig) -> PyResult<Client> {
    let client = Client::new(env()?, cluster::bootstrap(cluster)?, config);
    client.map_err(|error| error.into_py_err(cluster.py()))
}

fn of_cluster(
    cluster: &Bound<'_, PyAny>,
    topic: &str,
    config: &ReadConfig,
    interrupt: &Arc<dyn Interrupt>,
) -> PyResult<Sources> {
    let py = cluster.py();
    let settings = config.0.clone();
    let consumer = ClusterSources::consumer(env()?, cluster::bootstrap(cluster)?, settings)
        .map_err(|error| error.into_py_err(py))?;
    warn(py, consumer.client().warnings())?;
    let sources = ClusterSources::new(consumer, runtime()?.handle().clone());
    let found = without_gil(py, || sources.of_topic(topic, &**interrupt));
    match found {
        Ok(Some(sources)) => Ok(sources),
        Ok(None) => {
            let message = format!("topic {topic:?} does not exist").with_hint(hints::UNKNOWN_TOPIC);
            Err(ExceptionClass::Broker.error(py, &message, Some("UNKNOWN_TOPIC_OR_PARTITION"), true, false))
        }
        Err(error) => Err(error.into_py_err(py)),
    }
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
            error => ExceptionClass::Storage.error(
                py,
                &error.to_string(),
                Some("KAFKA_STORAGE_ERROR"),
                false,
                false,
            ),
        }
    }
}

impl IntoPyErr for StoppedDirError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let code = match &self {
            Self::UnknownTopic { .. } => Some("UNKNOWN_TOPIC_OR_PARTITION"),
            Self::Directory(_) => None,
        };
        let hint = match &self {
            Self::Directory(OpenDirError::Lock(_)) => {
                Some("while a broker is running, pass the Broker or its address instead of the directory")
            }
            Self::Directory(OpenDirError::Missing { .. }) => {
                Some("expected the data directory of a broker, or a backup")
            }
            _ => None,
        };
        ExceptionClass::Storage.error(py, &self.to_string().explain().and_hint(hint), code, false, false)
    }
}
