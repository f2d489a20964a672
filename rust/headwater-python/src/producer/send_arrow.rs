//! `Producer.send_arrow`: sends the rows of an Arrow table with the GIL released.
//!
//! Arrow streams can only be read by blocking, so with asyncio this runs in the runtime's pool for blocking work.

use std::sync::Arc;
use std::time::Duration;

use arrow_schema::ArrowError;
use headwater_arrow::Schemas;
use headwater_arrow::send::{
    PlanError, RecordSink, RowProblem, SendColumns, SendError, ValueFormat, rows_before, send, send_table,
};
use headwater_client::{ClientError, ProduceError, ProduceRecord, Producer, TopicHandle};
use headwater_env::Env;
use headwater_error::Explain;
use pyo3::exceptions::PyKeyboardInterrupt;
use pyo3::prelude::*;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::call::Style;
use crate::errors::{ExceptionClass, IntoPyErr, in_context, misuse, not_appended, with_kind};
use crate::producer::delivery::Reports;
use crate::runtime::{env, runtime};
use crate::tables::{capsule, values};
use crate::wait::{wait, without_gil};
use crate::{provided, signals};

/// How often to run signal handlers and delivery callbacks.
const ATTACH_EVERY: Duration = Duration::from_millis(50);

/// Parses the `topic` argument.
pub(super) fn topic(given: &Bound<'_, PyAny>) -> PyResult<Option<String>> {
    given.extract::<Option<String>>().map_err(|_| {
        let hint = "the topic comes first, then the rows: `send_arrow(\"flights\", frame)`";
        misuse(given.py(), &"`topic` expects the name of a topic, or None".with_hint(hint))
    })
}

/// Parses the `value_format` argument.
pub(crate) fn value_format(
    py: Python<'_>,
    name: Option<&str>,
    has_registry: bool,
    registry: impl FnOnce() -> PyResult<Schemas>,
) -> PyResult<ValueFormat> {
    match name {
        Some("avro") => registry().map(ValueFormat::Avro),
        _ if has_registry => Err(misuse(py, "schema_registry needs value_format=\"avro\"")),
        None => Ok(ValueFormat::ByType),
        Some("json") => Ok(ValueFormat::Json),
        Some(other) => {
            Err(misuse(py, &format!("value_format expects \"json\", \"avro\" or None, got \"{other}\"")))
        }
    }
}

/// Sends every row of `data` and returns their number.
pub(super) async fn run(
    py: Python<'_>,
    producer: &super::Producer,
    data: Py<PyAny>,
    columns: SendColumns,
) -> PyResult<u64> {
    let Some(place) = producer.turn(columns.topic.as_deref().unwrap_or_default()).await else {
        return send_rows(
            &producer.inner,
            Caller::Thread(&producer.reports, &producer.style),
            data.bind(py),
            &columns,
        );
    };
    let inner = Arc::clone(&producer.inner);
    let (task, _until_cancelled) = oneshot::channel();
    let sending = runtime()?.spawn_blocking(move || {
        // Later sends also wait for a cancelled call, until it has stopped.
        let _place = place;
        Python::try_attach(|py| send_rows(&inner, Caller::Task(task), &data.into_bound(py), &columns))
    });
    sending.await.map_err(std::io::Error::from)?.unwrap_or_else(|| Err(ClientError::Closed.into_py_err(py)))
}

/// Who waits for the rows to be sent.
enum Caller<'a> {
    /// This thread, which runs signal handlers and delivery callbacks in between.
    Thread(&'a Reports, &'a Style),
    /// An asyncio task. The channel closes when it is cancelled.
    Task(oneshot::Sender<()>),
}

fn send_rows(
    producer: &Producer,
    caller: Caller<'_>,
    data: &Bound<'_, PyAny>,
    columns: &SendColumns,
) -> PyResult<u64> {
    let py = data.py();
    let (data, is_in_memory): (Bound<'_, PyAny>, bool) =
        provided::module(py, "conversion")?.call_method1("to_send", (data,))?.extract()?;
    let reader = capsule::reader(&data)?;
    let env = env()?;
    let attached = env.now();
    let mut sink = Sink { producer, caller, env, attached, now_ms: None };
    let sent = without_gil(py, || {
        if is_in_memory { send_table(reader, columns, &mut sink) } else { send(reader, columns, &mut sink) }
    });
    if sent.is_ok() {
        values::warn(py, &columns.warnings.take())?;
    }
    sent.map_err(|error| {
        let message = error.explain();
        match error {
            SendError::Row { problem: RowProblem::NotRegistered { is_outage: true, .. }, .. } => {
                ExceptionClass::ConnectionFailed.error(py, &message, None, true, false)
            }
            SendError::Plan(PlanError::NoAvro(_))
            | SendError::Row {
                problem: RowProblem::NotRegistered { .. } | RowProblem::NoSchema(_), ..
            } => signals::take_raised()
                .unwrap_or_else(|| with_kind(py, misuse(py, &message), Some("unusable_schema"))),
            SendError::Plan(_) | SendError::Row { .. } => {
                signals::take_raised().unwrap_or_else(|| misuse(py, &message))
            }
            SendError::Data { row, source } => match python_error(&source) {
                Some(raised) => {
                    in_context(py, raised.clone_ref(py), &format!("row {row}"), &rows_before(row))
                }
                None => unreadable(py, message.message(), &source.to_string()),
            },
            SendError::Sink { row, source } => {
                in_context(py, source, &format!("row {row}"), &rows_before(row))
            }
        }
    })
}

/// Returns the exception that Python code in the data source has raised.
fn python_error(error: &ArrowError) -> Option<&PyErr> {
    std::error::Error::source(error)?.downcast_ref()
}

/// Converts an error of the data source. Arrow's C interface passes Python exceptions as text with a traceback: removes
/// the traceback, and turns a `KeyboardInterrupt` back into one.
fn unreadable(py: Python<'_>, message: &str, reason: &str) -> PyErr {
    if let Some(raised) = signals::take_raised().or_else(|| py.check_signals().err()) {
        return raised;
    }
    if reason.contains("KeyboardInterrupt") {
        return PyKeyboardInterrupt::new_err(());
    }
    let short = reason.split(" Detail: Python exception").next().unwrap_or(reason).trim_end();
    misuse(py, &message.replace(reason, short))
}

/// Sends rows to the producer. Blocks like `produce`: up to `max.block.ms`, running callbacks in between.
struct Sink<'a> {
    producer: &'a Producer,
    caller: Caller<'a>,
    env: Env,
    /// When signal handlers and callbacks last ran.
    attached: Instant,
    /// The timestamp of records without one. Reading the clock for each would take a fifth of this thread's time, so
    /// it is only read again after a check or a wait.
    now_ms: Option<i64>,
}

impl RecordSink for Sink<'_> {
    type Topic = TopicHandle;
    type Error = PyErr;

    fn topic(&mut self, name: &str) -> PyResult<TopicHandle> {
        self.producer.topic(name).map_err(|error| Python::attach(|py| error.into_py_err(py)))
    }

    #[inline]
    fn send(&mut self, topic: &TopicHandle, record: &ProduceRecord<'_>) -> PyResult<()> {
        loop {
            if matches!(&self.caller, Caller::Task(task) if task.is_closed()) {
                return Err(signals::interruption());
            }
            let now_ms = *self.now_ms.get_or_insert_with(|| self.env.wall_ms());
            let record = &ProduceRecord { timestamp: record.timestamp.or(Some(now_ms)), ..*record };
            match self.producer.produce(topic, record) {
                Ok(_) => return Ok(()),
                Err(ProduceError::WouldBlock(_)) => Python::attach(|py| {
                    self.now_ms = None;
                    let ready = self.producer.ready(topic, record);
                    match &mut self.caller {
                        Caller::Thread(reports, style) => {
                            style.block(py, ready).and_then(|()| reports.run_unless_nested(py))
                        }
                        Caller::Task(task) => wait(py, async {
                            tokio::select! {
                                biased;
                                () = task.closed() => Ok(()),
                                ready = ready => ready,
                            }
                        }),
                    }
                })?,
                Err(error) => {
                    return Err(Python::attach(|py| not_appended(py, error, self.producer.config())));
                }
            }
        }
    }

    fn check(&mut self) -> PyResult<()> {
        self.now_ms = None;
        let Caller::Thread(reports, _) = self.caller else { return Ok(()) };
        let now = self.env.now();
        if now - self.attached < ATTACH_EVERY {
            return Ok(());
        }
        self.attached = now;
        Python::attach(|py| {
            py.check_signals()?;
            reports.run_unless_nested(py)
        })
    }
}
