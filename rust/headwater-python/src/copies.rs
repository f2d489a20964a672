//! Starts the jobs of `headwater.copies`. They run on the runtime, and a Python thread polls them.

use std::time::Duration;

use headwater_arrow::{LossKind, OnDataLoss};
use headwater_cli::{copy_bound, parse_rate};
use headwater_client::{Admin, AdminConfig};
use headwater_copier::{Error, Job, Options, PromotionPlan, Selection};
use headwater_env::TaskHandle;
use headwater_error::{Explain, Explanation};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};
use serde_json::{Value, json};

use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::cluster;
use crate::convert::config::text_map;
use crate::convert::duration::duration_seconds;
use crate::errors::{ExceptionClass, IntoPyErr, choice, in_context, invalid_argument};
use crate::runtime::{OwnerProcess, env};
use crate::tables::{schema_registry, selection};
use crate::wait::wait;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Jobs retry by themselves, and report an outage after the first timeout.
const DEFAULTS: [(&str, &str); 1] = [("default.api.timeout.ms", "15000")];

#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct CopyJob {
    job: Job,
    task: tokio::sync::Mutex<TaskHandle<Result<Value, Error>>>,
    owner: OwnerProcess,
}

impl CopyJob {
    pub(crate) fn spawn(
        job: Job,
        work: impl Future<Output = Result<Value, Error>> + Send + 'static,
    ) -> PyResult<Self> {
        Ok(Self { job, task: env()?.spawn("copier", work).into(), owner: OwnerProcess::current() })
    }
}

#[pymethods]
impl CopyJob {
    fn poll(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.owner.check("CopyJob")?;
        let ended = wait(py, async {
            let mut task = self.task.lock().await;
            PyResult::Ok(tokio::time::timeout(POLL_INTERVAL, &mut *task).await.ok())
        })?;
        let result = ended.transpose().map_err(|error| PyRuntimeError::new_err(error.to_string()))?;
        match result {
            Some(Err(Error::Interrupted)) => Ok(Some(Value::Null.to_string())),
            Some(Err(error)) => Err(error.into_py_err(py)),
            Some(Ok(value)) => Ok(Some(value.to_string())),
            None => Ok(None),
        }
    }

    fn progress(&self) -> String {
        let mut progress = self.job.progress();
        progress.stopped = progress.stopped.iter().map(with_arguments).collect();
        json!(progress).to_string()
    }

    /// Raises the error of the first partition that has stopped, if there is one.
    fn check_stopped(&self, py: Python<'_>) -> PyResult<()> {
        let first = self.job.progress().stopped.into_iter().next();
        match first {
            Some(reason) => Err(Error::Incomplete(reason).into_py_err(py)),
            None => Ok(()),
        }
    }

    fn take_warnings(&self) -> Vec<String> {
        self.job.take_warnings().iter().map(|warning| with_arguments(warning).into()).collect()
    }

    fn request_goal(&self) -> u64 {
        self.job.request_goal()
    }

    fn has_reached(&self, goal: u64) -> bool {
        self.job.has_reached(goal)
    }

    fn stop(&self) {
        self.job.stop();
    }
}

impl Drop for CopyJob {
    fn drop(&mut self) {
        if self.owner.is_current() {
            self.job.stop();
        }
    }
}

#[pyfunction]
pub(crate) fn start_copy(arguments: &Bound<'_, PyDict>, follows: bool) -> PyResult<CopyJob> {
    let options = options(arguments)?;
    let target = admin_in(arguments, "cluster", "config")?;
    let source = admin_in(arguments, "source", "source_config")?;
    let registry = registry_of(arguments, &source)?;
    let job = Job::new(&env()?, follows);
    CopyJob::spawn(job.clone(), async move {
        headwater_copier::copy(&source, registry, &target, &options, &job).await.map(|report| json!(report))
    })
}

#[pyfunction]
pub(crate) fn start_promotion(arguments: &Bound<'_, PyDict>) -> PyResult<CopyJob> {
    let Options { topics, topic_config, beyond, .. } = options(arguments)?;
    let target = admin_in(arguments, "cluster", "config")?;
    let job = Job::new(&env()?, false);
    let mut plan = None;
    if given(arguments, "source")?.is_some() {
        let source = admin_in(arguments, "source", "source_config")?;
        plan = Some(PromotionPlan {
            registry: registry_of(arguments, &source)?,
            source,
            observe: Duration::from_secs_f64(duration_seconds(
                "observe",
                &arguments.as_any().get_item("observe")?,
            )?),
        });
    }
    CopyJob::spawn(job.clone(), async move {
        headwater_copier::promote(&target, &topics, plan, beyond, topic_config, &job)
            .await
            .map(|report| json!(report))
    })
}

#[pyfunction]
pub(crate) fn mirror_status(arguments: &Bound<'_, PyDict>) -> PyResult<String> {
    let topics = options(arguments)?.topics;
    let target = admin_in(arguments, "cluster", "config")?;
    wait(arguments.py(), headwater_copier::status(&target, &topics)).map(|mirrors| json!(mirrors).to_string())
}

#[pyfunction]
pub(crate) fn unlock_topics(arguments: &Bound<'_, PyDict>) -> PyResult<Vec<String>> {
    let topics = options(arguments)?.topics;
    let target = admin_in(arguments, "cluster", "config")?;
    wait(arguments.py(), headwater_copier::unlock(&target, &topics))
}

pub(crate) fn admin(cluster: &Bound<'_, PyAny>, config: Option<&Bound<'_, PyAny>>) -> PyResult<Admin> {
    let py = cluster.py();
    let config = merged(py, config, None)?;
    let settings =
        ClientSettings::read(cluster, Some(&config), &AdminConfig::keys())?.parse(py, &DEFAULTS)?;
    let admin =
        Admin::new(env()?, cluster::bootstrap(cluster)?, settings).map_err(|error| error.into_py_err(py))?;
    warn(py, admin.client().warnings())?;
    Ok(admin)
}

/// Returns the registry of `source`, unless it is its topic `_schemas`.
pub(crate) fn registry_of(
    arguments: &Bound<'_, PyDict>,
    source: &Admin,
) -> PyResult<Option<headwater_registry::Registry>> {
    let named = given(arguments, "schema_registry")?;
    schema_registry::open(arguments.py(), named.as_ref(), &source.client().config().security)
}

pub(crate) fn admin_in(arguments: &Bound<'_, PyDict>, cluster: &str, config: &str) -> PyResult<Admin> {
    admin(&arguments.as_any().get_item(cluster)?, given(arguments, config)?.as_ref())
        .map_err(|error| in_context(arguments.py(), error, &format!("`{cluster}`"), ""))
}

pub(crate) fn given<'py>(arguments: &Bound<'py, PyDict>, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
    Ok(arguments.get_item(name)?.filter(|value| !value.is_none()))
}

/// Reads the arguments of `clone`. All are optional.
pub(crate) fn options(arguments: &Bound<'_, PyDict>) -> PyResult<Options> {
    let py = arguments.py();
    let mut options = Options::default();
    for (name, value) in arguments.iter().filter(|(_, value)| !value.is_none()) {
        let name = name.to_string();
        let expects = |what: &str| invalid_argument(py, &name, &format!("expects {what}, got {value:?}"));
        let names = || names(&value).map_err(|_| expects("a name, a pattern, or a list of them"));
        let mapping = || text_map(Some(&merged(py, Some(&value), None).map_err(|_| expects("a mapping"))?));
        match name.as_str() {
            "topics" => options.topics.include = names()?,
            "exclude" => options.topics.exclude = names()?,
            "groups" => options.groups = Selection::of(&names()?),
            "schemas" => options.skips_schemas = !value.is_truthy()?,
            "rename" => options.rename = mapping()?,
            "prefix" => options.prefix = value.extract().map_err(|_| expects("a str"))?,
            "start" => options.start = copy_bound(selection::bound("start", "a topic", &value)?),
            "end" => options.end = copy_bound(selection::bound("end", "a topic", &value)?),
            "topic_config" => options.topic_config = mapping()?,
            "replication_factor" => {
                let count = value.extract::<i16>().ok().filter(|count| *count > 0);
                options.replication_factor = Some(count.ok_or_else(|| expects("a positive number"))?);
            }
            "throttle" => {
                let rate = parse_rate(&value.to_string());
                options.rate = Some(rate.map_err(|_| expects("bytes per second, such as \"50MB\""))?);
            }
            "on_data_loss" => {
                options.accepts_loss =
                    choice::<OnDataLoss>(py, &name, &value.to_string())?.accepts(LossKind::Deleted)
            }
            "topic_ids" => options.topic_ids = names()?,
            "beyond" => options.beyond = Some(choice(py, &name, &value.to_string())?),
            "recopy" => options.recopies = value.is_truthy()?,
            "read_only" => options.read_only = value.is_truthy()?,
            _ => {}
        }
    }
    Ok(options)
}

fn names(value: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    if value.is_instance_of::<PyString>() {
        return Ok(vec![value.to_string()]);
    }
    value.try_iter()?.map(|name| name?.extract::<String>()).collect()
}

/// Rewrites options such as `--on-data-loss warn` as Python arguments. The copier's texts name options, because the
/// target stores them for the console and the command line.
fn with_arguments(reason: &Explanation) -> Explanation {
    let mut spelled = reason.message().explain().and_hint(reason.hint());
    for (option, value) in reason.arguments() {
        let name = option.replace('-', "_");
        let (from, to) = match value {
            None => (format!("`--{option}`"), format!("`{name}`")),
            Some(value) => {
                let argument = match value.split_once('=') {
                    Some((key, value)) => format!("{{{key:?}: {value}}}"),
                    None => format!("{value:?}"),
                };
                (format!("`--{option} {value}`"), format!("`{name}={argument}`"))
            }
        };
        spelled = spelled.map_text(&|text| text.replace(&from, &to)).mentions(&name, value.as_deref());
    }
    spelled
}

impl IntoPyErr for Error {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let class = match self {
            Self::Source(error) => return in_context(py, error.into_py_err(py), "source", ""),
            Self::Target(error) => return in_context(py, error.into_py_err(py), "target", ""),
            Self::Bucket(error) => return error.into_py_err(py),
            Self::UnknownTopic(message) => {
                return ExceptionClass::Broker.error(
                    py,
                    &message,
                    Some("UNKNOWN_TOPIC_OR_PARTITION"),
                    true,
                    false,
                );
            }
            Self::Stopped(_) | Self::Incomplete(_) => ExceptionClass::Offset,
            Self::Registry(_) | Self::Conflict(_) => ExceptionClass::Broker,
            Self::Invalid(_) => ExceptionClass::Misuse,
            Self::Interrupted => ExceptionClass::Closed,
        };
        class.error(py, &with_arguments(&self.explain()), None, self.is_temporary(), false)
    }
}
