//! `BackupSnapshot`: a backup at one manifest, as the cluster of scans.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use headwater_arrow::sources::{BackupSource, Source};
use headwater_arrow::{ScanBound, Schemas};
use headwater_bucket::{At, Backup, Bucket, Error, IDENTITY_KEY, State, bucket_at, is_remote};
use headwater_client::IsolationLevel;
use headwater_env::Disk;
use headwater_error::Explain;
use headwater_macros::from_stub;
use headwater_registry::Registry;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

use crate::convert::offset_spec::position_text;
use crate::errors::{ExceptionClass, IntoPyErr, invalid_argument};
use crate::hints;
use crate::runtime::{OwnerProcess, env, runtime};
use crate::tables::connections::Connections;
use crate::tables::remote;
use crate::wait::wait;

/// Shorter than the retries of a scan, so that a mistyped endpoint fails quickly.
const FIRST_RETRIES_FOR: Duration = Duration::from_secs(5);

/// A backup at one manifest.
#[from_stub]
#[pyclass(frozen, module = "headwater.copies")]
pub(crate) struct BackupSnapshot {
    #[pyo3(get)]
    location: String,
    options: Vec<(String, String)>,
    backup: Backup,
    state: State,
    owner: OwnerProcess,
}

/// Returns whether `cluster` is a snapshot, the URL of a bucket, or a directory with a backup.
#[pyfunction]
pub(crate) fn is_backup(cluster: &Bound<'_, PyAny>) -> bool {
    let has_backup = |path: PathBuf| {
        let text = path.to_string_lossy();
        is_remote(&text)
            || text.starts_with("file://")
            || (!text.is_empty() && Disk::REAL.exists(&path.join(IDENTITY_KEY)).unwrap_or(false))
    };
    cluster.is_instance_of::<BackupSnapshot>() || cluster.extract::<PathBuf>().is_ok_and(has_backup)
}

/// Returns what all steps of one query use as their cluster: the latest snapshot for the location of a backup, and
/// `Connections` for an address. Returns anything else as it is.
#[pyfunction]
#[pyo3(signature = (cluster, storage_options=None))]
pub(crate) fn pinned<'py>(
    cluster: &Bound<'py, PyAny>,
    storage_options: Option<&Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    let py = cluster.py();
    if is_backup(cluster) && !cluster.is_instance_of::<BackupSnapshot>() {
        Ok(Bound::new(py, BackupSnapshot::new(py, cluster.extract()?, None, storage_options)?)?.into_any())
    } else if cluster.is_instance_of::<PyString>() || cluster.extract::<Vec<String>>().is_ok() {
        Ok(Bound::new(py, Connections::new(cluster.clone().unbind()))?.into_any())
    } else {
        Ok(cluster.clone())
    }
}

#[from_stub]
#[pymethods]
impl BackupSnapshot {
    #[new]
    #[pyo3(signature = (location, *, at=None, storage_options=None))]
    fn new(
        py: Python<'_>,
        location: PathBuf,
        at: Option<&Bound<'_, PyAny>>,
        storage_options: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<BackupSnapshot> {
        let at = match at {
            Some(at) => read_at(at)?,
            None => At::Latest,
        };
        let location = absolute(&location)?;
        let options = remote::storage_options(storage_options)?;
        let bucket = bucket(py, &location, &options)?;
        let state = wait(py, Backup::new(&env()?, Arc::clone(&bucket), FIRST_RETRIES_FOR).state(at))?;
        let backup = Backup::new(&env()?, bucket, headwater_bucket::RETRY_FOR);
        Ok(BackupSnapshot { location, options, backup, state, owner: OwnerProcess::current() })
    }

    #[getter]
    fn manifest(&self) -> u64 {
        self.state.number
    }

    #[getter]
    fn time<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let module = py.import("datetime")?;
        let arguments = (self.state.time_ms as f64 / 1000.0, module.getattr("timezone")?.getattr("utc")?);
        module.getattr("datetime")?.call_method1("fromtimestamp", arguments)
    }

    #[getter]
    fn topics(&self) -> Vec<String> {
        let names: BTreeSet<&String> = self.state.topics.values().map(|topic| &topic.name).collect();
        names.into_iter().cloned().collect()
    }

    fn __getnewargs_ex__<'py>(&self, py: Python<'py>) -> PyResult<((String,), Bound<'py, PyDict>)> {
        let keywords = PyDict::new(py);
        keywords.set_item("at", self.state.number)?;
        keywords.set_item("storage_options", self.options.iter().cloned().collect::<BTreeMap<_, _>>())?;
        Ok(((self.location.clone(),), keywords))
    }

    fn __repr__(&self) -> String {
        format!("BackupSnapshot({:?}, at={})", self.location, self.state.number)
    }
}

impl BackupSnapshot {
    pub(crate) fn source(&self, py: Python<'_>, topic: &str, isolation: IsolationLevel) -> PyResult<Source> {
        let backup = if self.owner.is_current() {
            self.backup.clone()
        } else {
            // A forked process cannot use the runtime and the connections of its parent.
            Backup::new(&env()?, bucket(py, &self.location, &self.options)?, headwater_bucket::RETRY_FOR)
        };
        if let Some(source) =
            BackupSource::of_topic(&backup, &self.state, topic, isolation, runtime()?.handle())
        {
            return Ok(Box::new(source));
        }
        let similar = hints::did_you_mean(topic, &self.topics());
        let message = format!("the backup in `{}` has no topic {topic:?}{similar}", self.location);
        Err(ExceptionClass::Storage.error(py, &message, Some("UNKNOWN_TOPIC_OR_PARTITION"), false, false))
    }

    pub(crate) fn schemas(&self) -> PyResult<Schemas> {
        let records = self.state.schemas.iter().map(|(key, value)| (key.clone(), Some(value.to_string())));
        Ok(Schemas::new(Registry::from_records(records), runtime()?.handle().clone()))
    }
}

pub(crate) fn bucket(
    py: Python<'_>,
    location: &str,
    options: &[(String, String)],
) -> PyResult<Arc<dyn Bucket>> {
    bucket_at(&env()?, location, options).map_err(|error| error.into_py_err(py))
}

/// Makes a directory absolute, because the working directory can change, and differs in other processes.
pub(crate) fn absolute(location: &Path) -> PyResult<String> {
    let text = location.to_string_lossy();
    if (text.contains(":/") && !location.is_absolute()) || text.starts_with("s3:") || text.is_empty() {
        return Ok(text.into_owned());
    }
    Ok(std::path::absolute(location)?.to_string_lossy().into_owned())
}

/// Reads the number of a manifest, or a time.
pub(crate) fn read_at(given: &Bound<'_, PyAny>) -> PyResult<At> {
    let text = position_text("at", given)?.unwrap_or_else(|| given.to_string());
    if let Ok(manifest) = text.parse() {
        return Ok(At::Manifest(manifest));
    }
    if let Ok(ScanBound { time_ms: Some(time_ms), .. }) = text.parse() {
        return Ok(At::Time(time_ms));
    }
    let expected = "a time such as \"2026-07-01T10:15Z\", or the number of a manifest";
    Err(invalid_argument(given.py(), "at", &format!("expects {expected}, got {given:?}")))
}

impl IntoPyErr for Error {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let hint = match &self {
            Error::Records { .. } => {
                Some("the other offsets may be intact: select them with `start`, `end` and `partitions`")
            }
            _ => None,
        };
        let class =
            if matches!(self, Error::Invalid(_)) { ExceptionClass::Misuse } else { ExceptionClass::Storage };
        class.error(py, &self.explain().and_hint(hint), None, matches!(self, Error::Unavailable(_)), false)
    }
}
