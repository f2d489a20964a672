//! Converts errors of the Rust crates to the exceptions defined in `headwater.errors`.

use std::str::FromStr;

use headwater_client::{ClientError, ConfigError, ProduceError, ProducerConfig};
use headwater_error::{Explain, Explanation};
use pyo3::prelude::*;
use pyo3::types::{IntoPyDict, PyDict};

use crate::{hints, provided};

/// The exception classes of `headwater.errors`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ExceptionClass {
    Authentication,
    Authorization,
    Broker,
    Closed,
    Config,
    ConnectionFailed,
    CorruptRecord,
    DataLoss,
    Misuse,
    Offset,
    Storage,
    TimedOut,
    Transaction,
    WrongCluster,
}

impl ExceptionClass {
    const fn name(self) -> &'static str {
        match self {
            Self::Authentication => "AuthenticationError",
            Self::Authorization => "AuthorizationError",
            Self::Broker => "BrokerError",
            Self::Closed => "ClosedError",
            Self::Config => "ConfigError",
            Self::ConnectionFailed => "ConnectionFailedError",
            Self::CorruptRecord => "CorruptRecordError",
            Self::DataLoss => "DataLossError",
            Self::Misuse => "MisuseError",
            Self::Offset => "OffsetError",
            Self::Storage => "StorageError",
            Self::TimedOut => "TimedOutError",
            Self::Transaction => "TransactionError",
            Self::WrongCluster => "WrongClusterError",
        }
    }

    /// Returns `BrokerError`, its subclass for a missing permission, or `WrongClusterError`.
    pub(crate) fn of_rejection(error: &ClientError) -> Self {
        match error {
            ClientError::WrongCluster(_) => Self::WrongCluster,
            ClientError::ProducerFailed(cause) => Self::of_rejection(cause),
            _ if error.is_authorization() => Self::Authorization,
            _ => Self::Broker,
        }
    }

    /// Creates an exception of this class.
    pub(crate) fn error(
        self,
        py: Python<'_>,
        reason: &(impl Explain + ?Sized),
        code: Option<&str>,
        retriable: bool,
        fatal: bool,
    ) -> PyErr {
        self.create(py, &reason.explain(), code, retriable, fatal)
    }

    fn create(
        self,
        py: Python<'_>,
        reason: &Explanation,
        code: Option<&str>,
        retriable: bool,
        fatal: bool,
    ) -> PyErr {
        let class = provided::module(py, "errors").and_then(|module| module.getattr(self.name()));
        let made = class.and_then(|class| {
            let arguments = PyDict::new(py);
            for (name, value) in reason.arguments() {
                if value.is_some() || !arguments.contains(name)? {
                    arguments.set_item(name, value)?;
                }
            }
            let keywords = [("arguments", arguments)].into_py_dict(py)?;
            keywords.set_item("hint", reason.hint())?;
            class.call((reason.message(), code, retriable, fatal), Some(&keywords))
        });
        match made {
            Ok(exception) => PyErr::from_value(exception),
            Err(error) => error,
        }
    }
}

/// Creates a `MisuseError`; `message` says what was expected.
pub(crate) fn misuse(py: Python<'_>, message: &(impl Explain + ?Sized)) -> PyErr {
    ExceptionClass::Misuse.error(py, message, None, false, false)
}

/// Creates the `MisuseError` for the argument `name`. `problem` continues the sentence that starts with the name.
pub(crate) fn invalid_argument(py: Python<'_>, name: &str, problem: &(impl Explain + ?Sized)) -> PyErr {
    misuse(py, &problem.explain().between(&format!("`{name}` "), "").mentions(name, None))
}

/// Gives an exception a more specific `kind` than that of its class. `HeadwaterError` lists these kinds.
pub(crate) fn with_kind(py: Python<'_>, error: PyErr, kind: Option<&str>) -> PyErr {
    let Some(kind) = kind else { return error };
    match error.value(py).setattr("kind", kind) {
        Ok(()) => error,
        Err(failed) => failed,
    }
}

/// Parses the argument `name`, which is one of a few words.
pub(crate) fn choice<T: FromStr<Err = String>>(py: Python<'_>, name: &str, given: &str) -> PyResult<T> {
    given.parse().map_err(|expects: String| invalid_argument(py, name, &expects))
}

/// Adds text before and after the message of an error. Exceptions of other libraries get it as a note.
pub(crate) fn in_context(py: Python<'_>, error: PyErr, before: &str, after: &str) -> PyErr {
    let ours = |error: &PyErr| {
        let value = error.value(py);
        let base = provided::module(py, "errors")?.getattr("HeadwaterError")?;
        if !value.is_instance(&base)? {
            value.call_method1("add_note", (format!("{before}{after}"),))?;
            return Ok(None);
        }
        let message = format!("{before}: {}{after}", value.getattr("message")?);
        value.call_method1("reworded", (message,)).map(Some)
    };
    match ours(&error) {
        Ok(Some(worded)) => PyErr::from_value(worded),
        Ok(None) => error,
        Err(failed) => failed,
    }
}

/// An error that can be converted to a Python exception.
pub(crate) trait IntoPyErr {
    fn into_py_err(self, py: Python<'_>) -> PyErr;
}

impl IntoPyErr for ClientError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let class = match &self {
            Self::Unreachable { .. } | Self::Disconnected { .. } => ExceptionClass::ConnectionFailed,
            Self::NoToken { .. } => ExceptionClass::ConnectionFailed,
            Self::Advertised(_) => ExceptionClass::ConnectionFailed,
            Self::ProducerFailed(cause) if matches!(**cause, Self::Advertised(_)) => {
                ExceptionClass::ConnectionFailed
            }
            Self::Authentication { .. } => ExceptionClass::Authentication,
            Self::ProducerFailed(cause) if matches!(**cause, Self::Authentication { .. }) => {
                ExceptionClass::Authentication
            }
            Self::TimedOut { .. } => ExceptionClass::TimedOut,
            Self::OffsetOutOfRange { .. } | Self::NoOffset { .. } | Self::TopicRecreated { .. } => {
                ExceptionClass::Offset
            }
            Self::CorruptBatch { .. } | Self::TooLarge(_) => ExceptionClass::CorruptRecord,
            Self::Config(_) => ExceptionClass::Config,
            Self::Misuse(_) => ExceptionClass::Misuse,
            Self::Closed => ExceptionClass::Closed,
            Self::TransactionFailed(_) | Self::TransactionAborted => ExceptionClass::Transaction,
            _ => ExceptionClass::of_rejection(&self),
        };
        let code = self.code().map(|code| code.name());
        let error = class.error(py, &hints::of_client(&self), code, self.retriable(), self.fatal());
        with_kind(py, error, kind_of(&self))
    }
}

fn kind_of(error: &ClientError) -> Option<&'static str> {
    match error {
        ClientError::OutcomeUnknown(_) => Some("outcome_unknown"),
        ClientError::PolledTooLate(_) => Some("polled_too_late"),
        ClientError::Config(ConfigError::Unknown { nearest: None, .. }) => Some("unknown_setting"),
        ClientError::Config(ConfigError::Unknown { .. }) => Some("misspelled_setting"),
        ClientError::TransactionFailed(cause) | ClientError::ProducerFailed(cause) => kind_of(cause),
        _ => None,
    }
}

impl IntoPyErr for ProduceError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Failed(error) => error.into_py_err(py),
            other => {
                let class = if other.retriable() { ExceptionClass::TimedOut } else { ExceptionClass::Misuse };
                let code = other.code().map(|code| code.name());
                let hint = match &other {
                    Self::NoSuchPartition { .. } => {
                        Some("give no partition to have one chosen, or add partitions to the topic")
                    }
                    _ => None,
                };
                let message = other.explain().and_hint(hint);
                class.error(py, &message, code, other.retriable(), other.fatal())
            }
        }
    }
}

/// Converts the error for a record that a producer with these settings has not accepted.
#[cold]
pub(crate) fn not_appended(py: Python<'_>, error: ProduceError, config: &ProducerConfig) -> PyErr {
    let ProduceError::RecordTooLarge { topic, size, .. } = &error else { return error.into_py_err(py) };
    let message = error.with_hint(&hints::larger_record(topic, *size, config));
    ExceptionClass::Misuse.error(py, &message, error.code().map(|code| code.name()), false, false)
}

impl IntoPyErr for ConfigError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let hint = match &self {
            Self::Unknown { key, nearest: None } if key.starts_with("bootstrap") => {
                Some("pass the address as the first argument, cluster")
            }
            Self::Unknown { key, .. } if key == "start" => {
                Some("a consumer starts at `auto_offset_reset` or after `seek()`, and `scan` takes `start`")
            }
            Self::Unknown { key, .. } if key == "timeout" => Some("pass it to a call, such as `poll()`"),
            Self::Unknown { nearest: None, .. } => {
                Some("settings use Kafka's names, with dots or underscores, such as linger_ms")
            }
            _ => None,
        };
        let error = ExceptionClass::Config.error(py, &self.explain().and_hint(hint), None, false, false);
        with_kind(py, error, kind_of(&self.into()))
    }
}

impl IntoPyErr for PyErr {
    fn into_py_err(self, _: Python<'_>) -> PyErr {
        self
    }
}
