//! A running scan as an Arrow stream, and its errors as exceptions.

use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use headwater_arrow::{DecodeError, ScanError, SourceError};
use headwater_client::checkpoint::Behind;
use headwater_error::{Explain, Explanation};
use pyo3::prelude::*;
use pyo3::types::PyList;

use crate::errors::{ExceptionClass, IntoPyErr, in_context, misuse};
use crate::tables::{loss, values};
use crate::{hints, signals};

/// Default and maximum number of rows of an Arrow batch.
pub(crate) const ROWS: usize = 65_536;

/// Reads a scan through Arrow's C interface, which passes errors on as text.
pub(crate) struct Stream {
    pub(crate) scan: headwater_arrow::Scan,
    /// Receives the exception if the scan fails.
    pub(crate) failures: Py<PyList>,
}

impl Stream {
    /// Issues the warnings of the last batch. Fails if the user's filter turns one into an exception.
    fn warn(&self) -> PyResult<()> {
        let (warnings, losses) = (self.scan.take_warnings(), self.scan.take_losses());
        if warnings.is_empty() && losses.is_empty() {
            return Ok(());
        }
        Python::try_attach(|py| values::warn(py, &warnings).and_then(|()| loss::warn(py, &losses)))
            .unwrap_or(Ok(()))
    }
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Result<RecordBatch, ArrowError>> {
        let error = match self.scan.next_batch() {
            Ok(batch) => match self.warn() {
                Ok(()) => return batch.map(Ok),
                Err(raised) => ScanError::Open(Box::new(raised)),
            },
            Err(error) => error,
        };
        if matches!(error, ScanError::Interrupted(_)) {
            return Some(Err(error.into()));
        }
        let message = Python::try_attach(|py| {
            let exception = error.into_py_err(py);
            _ = self.failures.bind(py).append(exception.value(py));
            exception.value(py).to_string()
        });
        Some(Err(ArrowError::ExternalError(message.unwrap_or_default().into())))
    }
}

impl RecordBatchReader for Stream {
    fn schema(&self) -> SchemaRef {
        self.scan.schema()
    }
}

fn message(error: &ScanError) -> Explanation {
    match error {
        ScanError::Decode(DecodeError::BadValue { .. }) => {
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
            ScanError::Interrupted(_) => signals::interruption(),
            ScanError::Open(error) => {
                error.downcast().map_or_else(|other| misuse(py, &other.to_string()), |error| *error)
            }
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
            ScanError::Decode(DecodeError::Registry(reason)) => signals::take_raised()
                .unwrap_or_else(|| ExceptionClass::ConnectionFailed.error(py, &reason, None, true, false)),
            ScanError::Decode(DecodeError::TooLarge(error)) => {
                headwater_client::ClientError::from(error).into_py_err(py)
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
