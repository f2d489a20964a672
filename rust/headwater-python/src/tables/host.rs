//! Connects a table of the engine with Python: its sources, notes, warnings, signals and progress.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use headwater_arrow::sources::Source;
use headwater_arrow::{
    Activity, Host, InferenceCache, Interrupt, Interruption, Metadata, Progress, ScanError, SourceId,
    ValueSchema,
};
use headwater_env::Env;
use pyo3::prelude::*;

use crate::runtime::{Owned, env};
use crate::tables::deleted_topic::DeletedTopic;
use crate::tables::sources::Origin;
use crate::tables::{engine, own_records, values};
use crate::{provided, signals};

/// A shorter pass does not call Python to show its progress.
const PROGRESS_DELAY: Duration = Duration::from_millis(200);

/// The host of a `Plan`, and of those that are derived from it.
pub(crate) struct PythonHost {
    pub(crate) origin: Origin,
    /// Replaces the topic of the origin.
    deleted: Option<DeletedTopic>,
    /// The argument `schema_registry`.
    registry: Option<Py<PyAny>>,
    /// Decided when the plan is created, because the threads of another library may read it.
    hides_progress: bool,
}

impl PythonHost {
    pub(crate) fn new(
        py: Python<'_>,
        origin: Origin,
        deleted: Option<DeletedTopic>,
        registry: Option<Py<PyAny>>,
    ) -> PyResult<PythonHost> {
        let hides_progress = provided::module(py, "status_line")?.call_method0("is_hidden")?.is_truthy()?;
        Ok(PythonHost { origin, deleted, registry, hides_progress })
    }
}

fn with_gil<T>(work: impl FnOnce(Python<'_>) -> PyResult<T>) -> Result<T, ScanError> {
    let result = Python::try_attach(work).ok_or(Interruption::Cancelled)?;
    result.map_err(|raised| ScanError::Host(Box::new(raised)))
}

impl Host for PythonHost {
    fn open(&self, topic: &str, metadata: Metadata) -> Result<Source, ScanError> {
        match &self.deleted {
            Some(deleted) => Ok(Box::new(deleted.clone())),
            None => with_gil(|py| {
                if metadata == Metadata::Current {
                    own_records::wait_for_topic(py, &self.origin, topic)?;
                }
                self.origin.open(py, topic, metadata)
            }),
        }
    }

    fn inference_cache(&self) -> Result<(InferenceCache, SourceId), ScanError> {
        with_gil(|py| {
            let id = self.origin.id(py, self.registry.as_ref().map(|given| given.bind(py)))?;
            Ok((engine::inference_cache(py), id))
        })
    }

    fn env(&self) -> Result<Env, ScanError> {
        env().map_err(|raised| ScanError::Host(Box::new(raised)))
    }

    fn watch(&self, topic: &str, activity: Activity, progress: Progress) -> Arc<dyn Interrupt> {
        if self.hides_progress {
            return signals::python_interrupt();
        }
        #[expect(clippy::disallowed_methods, reason = "a time on the caller's own thread")]
        let began = Instant::now();
        Arc::new(ProgressReporter {
            topic: topic.to_owned(),
            activity,
            progress,
            began,
            meter: OnceLock::new(),
        })
    }

    fn note(&self, text: &str) -> Result<(), ScanError> {
        with_gil(|py| values::print_note(py, text))
    }

    fn note_topic(
        &self,
        topic: &str,
        format: Option<&str>,
        fields: Option<&ValueSchema>,
    ) -> Result<(), ScanError> {
        with_gil(|py| values::note_topic(py, topic, format, fields))
    }

    fn warn(&self, warnings: &[String]) -> Result<(), ScanError> {
        if warnings.is_empty() { Ok(()) } else { with_gil(|py| values::warn(py, warnings)) }
    }
}

/// Passes the progress of a pass on to a `Meter` of `headwater._display.status_line`.
struct ProgressReporter {
    topic: String,
    activity: Activity,
    progress: Progress,
    began: Instant,
    meter: OnceLock<Owned<Py<PyAny>>>,
}

impl ProgressReporter {
    fn show(&self, py: Python<'_>) -> PyResult<()> {
        let elapsed = self.began.elapsed();
        if elapsed < PROGRESS_DELAY {
            return Ok(());
        }
        if self.meter.get().is_none() {
            let activity = match self.activity {
                Activity::Searching => "searching",
                Activity::Inferring => "inferring",
                Activity::Reading => "reading",
            };
            let arguments = (activity, &self.topic, elapsed.as_secs_f64());
            let meter = provided::module(py, "status_line")?.call_method1("Meter", arguments)?;
            self.meter.get_or_init(|| Owned::new(meter.unbind()));
        }
        let Some(meter) = self.meter.get().and_then(Owned::get) else { return Ok(()) };
        let counts = (self.progress.offsets_read(), self.progress.offsets(), self.progress.bytes_read());
        meter.call_method1(py, "update", counts).map(drop)
    }
}

impl Interrupt for ProgressReporter {
    fn check(&self) -> Result<(), Interruption> {
        signals::check_and_call(&|py| self.show(py))
    }
}

impl Drop for ProgressReporter {
    fn drop(&mut self) {
        let Some(meter) = self.meter.get().and_then(Owned::get) else { return };
        Python::try_attach(|py| {
            // An exception may be propagating. Set it aside, so that the call of `close` neither sees nor clears it.
            let current = PyErr::take(py);
            let interruption = signals::take_raised();
            let closed = meter.call_method0(py, "close");
            if let Some(error) = interruption.or(closed.err()) {
                signals::raise_later(error);
            }
            if let Some(error) = current {
                error.restore(py);
            }
        });
    }
}
