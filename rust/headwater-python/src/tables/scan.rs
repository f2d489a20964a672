//! A running scan as an Arrow stream, and its errors as exceptions.

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use headwater_arrow::{DecodeError, Loss, RegistryFailure, ScanError, SourceError};
use headwater_client::checkpoint::Behind;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use pyo3::prelude::*;
use pyo3::types::PyList;

use crate::errors::{ExceptionClass, IntoPyErr, in_context, misuse};
use crate::runtime::Owned;
use crate::signals::StopCheck;
use crate::tables::{loss, values};
use crate::{hints, signals};

/// Default and maximum number of rows of an Arrow batch.
pub(crate) const ROWS: usize = 65_536;

/// A scan that belongs to the process that has begun it.
pub(crate) struct RunningScan(Owned<Mutex<headwater_arrow::Scan>>);

/// The next batch of a scan, and what it has found on the way.
pub(crate) struct Advance {
    pub(super) batch: Result<Option<RecordBatch>, ScanError>,
    pub(super) warnings: Vec<String>,
    pub(super) losses: Vec<Loss>,
}

impl RunningScan {
    pub(crate) fn new(scan: headwater_arrow::Scan) -> RunningScan {
        RunningScan(Owned::new(Mutex::new(scan)))
    }

    /// Reads the next batch. Blocking, and needs no GIL.
    pub(crate) fn advance(&self) -> PyResult<Advance> {
        let mut scan = self.0.checked("Scan")?.lock();
        Ok(Advance { batch: scan.next_batch(), warnings: scan.take_warnings(), losses: scan.take_losses() })
    }
}

impl Advance {
    /// Issues the warnings, and returns the batch. Also fails if the user's filter turns a warning into an exception.
    pub(crate) fn report(self, py: Python<'_>) -> PyResult<Option<RecordBatch>> {
        let batch = self.batch.map_err(|error| error.into_py_err(py))?;
        values::warn(py, &self.warnings)?;
        loss::warn(py, &self.losses)?;
        Ok(batch)
    }
}

/// Reads a scan through Arrow's C interface, which passes errors on as text.
pub(crate) struct Stream {
    schema: SchemaRef,
    scan: RunningScan,
    /// Receives the exception if the scan fails.
    failures: Py<PyList>,
    /// The stop check of the thread that created the stream. Other threads may read the stream.
    stop_check: Option<StopCheck>,
}

impl Stream {
    pub(crate) fn new(scan: headwater_arrow::Scan, failures: Py<PyList>) -> Stream {
        Stream {
            schema: scan.schema(),
            scan: RunningScan::new(scan),
            failures,
            stop_check: signals::stop_check(),
        }
    }
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        let advance = match signals::with_stop_check(self.stop_check.as_ref(), || self.scan.advance()) {
            Ok(Advance { batch: Ok(batch), warnings, losses })
                if warnings.is_empty() && losses.is_empty() =>
            {
                return batch.map(Ok);
            }
            // The exception of a signal handler waits until Python code runs again.
            Ok(Advance { batch: Err(error @ ScanError::Interrupted(_)), .. })
                if self.stop_check.is_none() =>
            {
                return Some(Err(error.into()));
            }
            other => other,
        };
        let reported = Python::try_attach(|py| {
            advance.and_then(|advance| advance.report(py)).map_err(|exception| {
                _ = self.failures.bind(py).append(exception.value(py));
                exception.value(py).to_string()
            })
        });
        let reported = reported.unwrap_or_else(|| Err("the interpreter is shutting down".to_owned()));
        reported.map_err(|message| ArrowError::ExternalError(message.into())).transpose()
    }
}

impl RecordBatchReader for Stream {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}

fn message(error: &ScanError) -> Explanation {
    match error {
        ScanError::Decode(DecodeError::BadValue { can_be_kept: true, .. }) => {
            error.with_hint(hints::BAD_VALUE).mentions("bad_rows", Some("column"))
        }
        _ => error.explain(),
    }
}

impl IntoPyErr for ScanError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            // The client names the partition itself.
            ScanError::Source { source: SourceError::Client(error), .. } => error.into_py_err(py),
            ScanError::Source { topic, partition, source } => {
                in_context(py, source.into_py_err(py), &format!("{topic}-{partition}"), "")
            }
            ScanError::Backup(error) => error.into_py_err(py),
            ScanError::Host(error) => match error.downcast::<PyErr>() {
                Ok(raised) => *raised,
                Err(other) => misuse(py, &other.to_string()),
            },
            ScanError::Columns(error) => error.into_py_err(py),
            error @ ScanError::Ambiguous { .. } => misuse(py, &error),
            ScanError::Interrupted(_) => signals::interruption(),
            ScanError::DataLoss { ref losses, accepted_by } => {
                let hint = format!("`on_data_loss=\"{accepted_by}\"` accepts this loss");
                let message = self.with_hint(&hint).mentions("on_data_loss", Some(&accepted_by.to_string()));
                let error =
                    ExceptionClass::DataLoss.error(py, &message, Some("OFFSET_OUT_OF_RANGE"), false, true);
                loss::with_kinds(py, error, losses)
            }
            ScanError::NotReached(error) => {
                let message = error.to_string().with_hint(error.place.remedy());
                ExceptionClass::Offset.error(py, &message, None, error.place != Behind::Backup, false)
            }
            error @ ScanError::Recreated { .. } => {
                let message = error.with_hint("scan it again");
                ExceptionClass::Offset.error(py, &message, None, true, false)
            }
            ScanError::Decode(DecodeError::Registry(failure)) => {
                let (class, retriable) = match &failure {
                    RegistryFailure::Unavailable(_) => (ExceptionClass::ConnectionFailed, true),
                    RegistryFailure::Login(_) => (ExceptionClass::Authentication, false),
                    RegistryFailure::Denied(_) => (ExceptionClass::Authorization, false),
                    RegistryFailure::Unusable(_) => (ExceptionClass::Config, false),
                };
                signals::take_raised().unwrap_or_else(|| class.error(py, &failure, None, retriable, false))
            }
            ScanError::Decode(DecodeError::TooLarge(error)) => {
                headwater_client::ClientError::from(error).into_py_err(py)
            }
            ScanError::Decode(DecodeError::Ambiguous(reason)) => {
                ExceptionClass::Misuse.error(py, &reason, None, false, false)
            }
            ScanError::Decode(error @ DecodeError::TooManyFields) => {
                ExceptionClass::CorruptRecord.error(py, &error, None, false, false)
            }
            error @ ScanError::Decode(_) => ExceptionClass::CorruptRecord.error(
                py,
                &message(&error),
                Some("CORRUPT_MESSAGE"),
                false,
                false,
            ),
            error => ExceptionClass::Misuse.error(py, &error.to_string(), None, false, false),
        }
    }
}
