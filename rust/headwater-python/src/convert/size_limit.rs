//! Stops the conversion of a record that its producer would reject. Objects that share their parts can stand for far
//! more bytes than they take.

use headwater_client::ProducerConfig;
use headwater_error::Explain;
use headwater_protocol::ErrorCode;
use pyo3::prelude::*;

use crate::errors::ExceptionClass;

/// The most bytes of a key, of a value, or of all headers. Like the producer, it counts them before compression.
#[derive(Clone, Copy)]
pub(crate) struct SizeLimit<'a> {
    pub(crate) bytes: usize,
    setting: &'static str,
    topic: &'a str,
}

impl<'a> SizeLimit<'a> {
    /// The limit where no producer is known: no record can be longer.
    pub(crate) const OF_KAFKA: Self = Self { bytes: i32::MAX as usize, setting: "", topic: "" };

    #[inline]
    pub(crate) fn new(config: &ProducerConfig, topic: &'a str) -> Self {
        let (bytes, setting) = config.record_limit();
        Self { bytes, setting, topic }
    }

    /// Fails if `length` bytes are too many.
    #[inline]
    pub(crate) fn check(self, py: Python<'_>, length: usize) -> PyResult<()> {
        if length > self.bytes { Err(self.exceeded(py)) } else { Ok(()) }
    }

    #[cold]
    pub(crate) fn exceeded(self, py: Python<'_>) -> PyErr {
        let Self { bytes, setting, topic } = self;
        let message = if setting.is_empty() {
            "the record has more than 2 GiB".with_hint("send several smaller records")
        } else {
            format!("the record for topic {topic} has more than {setting}={bytes} bytes").with_hint(&format!(
                "send several smaller records, or raise both `{}` of the Producer and `max.message.bytes` of the topic",
                setting.replace('.', "_")
            ))
        };
        ExceptionClass::Misuse.error(py, &message, Some(ErrorCode::MessageTooLarge.name()), false, false)
    }
}
