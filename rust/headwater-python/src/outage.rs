//! Explains a long wait of a client once, if it has a likely cause.
//!
//! A warning and not an exception: like Kafka's clients, ours keep retrying, since the broker may start and the topic
//! may be created.

use std::time::Duration;

use headwater_client::{Client, ClientError};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_protocol::ErrorCode;
use pyo3::prelude::*;

use crate::hints;
use crate::warnings::warn;

/// How long a call waits before each look at its cause.
pub(crate) const EXPLAIN_AFTER: Duration = Duration::from_secs(3);

/// What a client has reported about its waits.
pub(crate) struct Outage {
    client: Client,
    /// Only a producer waits until a topic is created. The calls of other clients fail.
    waits_for_topics: bool,
    reported: Mutex<Option<String>>,
}

impl Outage {
    pub(crate) fn new(client: &Client, waits_for_topics: bool) -> Outage {
        Outage { client: client.clone(), waits_for_topics, reported: Mutex::default() }
    }

    /// Warns of the cause of a wait, unless that was the cause of the last long wait too.
    pub(crate) fn explain(&self, py: Python<'_>) -> PyResult<()> {
        let cause = self.cause();
        let before = std::mem::replace(&mut *self.reported.lock(), cause.clone());
        match cause.filter(|cause| before.as_ref() != Some(cause)) {
            Some(cause) if is_users_thread(py)? => warn(py, &format!("still waiting: {cause}")),
            _ => Ok(()),
        }
    }

    fn cause(&self) -> Option<String> {
        if let Some(error) = self.client.connect_error()
            && matches!(&*error, ClientError::Unreachable { .. } | ClientError::NoToken { .. })
        {
            return Some(hints::of_client(&error).to_lines());
        }
        if !self.waits_for_topics {
            return None;
        }
        let metadata = self.client.metadata();
        let is_unknown = |error: &ClientError| error.is(ErrorCode::UnknownTopicOrPartition);
        let (topic, _) = metadata.topics.iter().find(|(_, known)| known.as_ref().is_err_and(is_unknown))?;
        Some(format!("topic {topic:?} does not exist").with_hint(hints::UNKNOWN_TOPIC).to_lines())
    }
}

/// Returns false in the threads of jobs, exports and views, which report their waits themselves.
pub(crate) fn is_users_thread(py: Python<'_>) -> PyResult<bool> {
    let name: String = py.import("threading")?.call_method0("current_thread")?.getattr("name")?.extract()?;
    Ok(!name.starts_with("headwater"))
}
