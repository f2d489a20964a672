//! Starts the jobs that write, check and restore backups.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headwater_bucket::{At, Bucket};
use headwater_copier::{BackupOptions, Job, Options, backup, check_backup, describe_backup, restore};
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use serde_json::json;

use crate::convert::duration::duration_seconds;
use crate::copies::{CopyJob, admin_in, given, options, registry_of};
use crate::errors::invalid_argument;
use crate::runtime::env;
use crate::tables::remote::storage_options;
use crate::tables::snapshot;

#[pyfunction]
pub(crate) fn start_backup(arguments: &Bound<'_, PyDict>, follows: bool) -> PyResult<CopyJob> {
    let Options { topics, rate, accepts_loss, recopies, .. } = options(arguments)?;
    if topics.include.is_empty() {
        return Err(invalid_argument(
            arguments.py(),
            "topics",
            &"is empty".with_hint("leave it out to back up all topics"),
        ));
    }
    let interval = duration(arguments, "interval")?.unwrap_or(BackupOptions::default().interval);
    let options = BackupOptions {
        topics,
        interval,
        retention: duration(arguments, "retention")?,
        rate,
        accepts_loss,
        recopies,
        group: given(arguments, "group")?
            .map(|name| name.extract())
            .transpose()
            .map_err(|_: PyErr| invalid_argument(arguments.py(), "group", "expects the name of a group"))?,
        holds_retention: arguments.as_any().get_item("hold_retention")?.is_truthy()?,
    };
    let bucket = bucket(arguments)?;
    let admin = admin_in(arguments, "cluster", "config")?;
    let job = Job::new(&env()?, follows);
    let registry = registry_of(arguments, &admin)?;
    CopyJob::spawn(job.clone(), async move {
        backup(&admin, registry, bucket, &options, &job).await.map(|stored| json!({"backup": stored}))
    })
}

#[pyfunction]
pub(crate) fn start_restore(arguments: &Bound<'_, PyDict>) -> PyResult<CopyJob> {
    let mut options = options(arguments)?;
    let at = at(arguments)?;
    let bucket = bucket(arguments)?;
    if options.topics.include.is_empty() && given(arguments, "topics")?.is_some() {
        return Err(invalid_argument(
            arguments.py(),
            "topics",
            &"is empty".with_hint("leave it out to restore the whole cluster"),
        ));
    }
    if options.groups.include.is_empty() {
        options.groups.exclude.push("*".into());
    }
    let target = admin_in(arguments, "cluster", "config")?;
    let job = Job::new(&env()?, false);
    CopyJob::spawn(job.clone(), async move {
        restore(bucket, at, &target, &options, &job).await.map(|report| json!(report))
    })
}

#[pyfunction]
pub(crate) fn start_backup_check(arguments: &Bound<'_, PyDict>) -> PyResult<CopyJob> {
    let is_full = arguments.as_any().get_item("full")?.is_truthy()?;
    let source = match given(arguments, "source")? {
        Some(_) => Some(admin_in(arguments, "source", "source_config")?),
        None => None,
    };
    let bucket = bucket(arguments)?;
    let job = Job::new(&env()?, false);
    CopyJob::spawn(job.clone(), async move {
        check_backup(bucket, is_full, source, &job).await.map(|check| json!(check))
    })
}

#[pyfunction]
pub(crate) fn start_backup_description(arguments: &Bound<'_, PyDict>) -> PyResult<CopyJob> {
    let bucket = bucket(arguments)?;
    let at = at(arguments)?;
    let job = Job::new(&env()?, false);
    CopyJob::spawn(job.clone(), async move {
        describe_backup(bucket, at, &job).await.map(|stored| json!({"backup": stored}))
    })
}

fn bucket(arguments: &Bound<'_, PyDict>) -> PyResult<Arc<dyn Bucket>> {
    let py = arguments.py();
    let value = arguments.as_any().get_item("location")?;
    let invalid = |_| {
        let message = format!("expects a directory or the URL of a bucket, got {value:?}");
        invalid_argument(
            py,
            "location",
            &message.with_hint("the backup that is read comes first, before any cluster"),
        )
    };
    let location = snapshot::absolute(&value.extract::<PathBuf>().map_err(invalid)?)?;
    snapshot::bucket(py, &location, &storage_options(given(arguments, "storage_options")?.as_ref())?)
}

fn at(arguments: &Bound<'_, PyDict>) -> PyResult<At> {
    match given(arguments, "at")? {
        Some(at) => snapshot::read_at(&at),
        None => Ok(At::Latest),
    }
}

fn duration(arguments: &Bound<'_, PyDict>, name: &str) -> PyResult<Option<Duration>> {
    let seconds = given(arguments, name)?.map(|value| duration_seconds(name, &value)).transpose()?;
    Ok(seconds.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)))
}
