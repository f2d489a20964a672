//! Warns once when polls return no records because no broker is reachable or a topic does not exist.
//!
//! A warning and not an exception: like Kafka's clients, `poll` keeps retrying, since the broker may restart and the
//! topic may be created.

use std::ffi::CString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::{Client, ClientError};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use pyo3::exceptions::{PyException, PyRuntimeWarning};
use pyo3::prelude::*;

use crate::call::Style;
use crate::hints;

/// How long polls may return nothing before the warning about unreachable brokers.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(900);
/// The same for missing topics. Longer, because a new topic is not in the metadata immediately.
const MISSING_AFTER: Duration = Duration::from_secs(3);
/// How long to wait for the names of similar topics.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a waiting poll checks whether to warn.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// The warning state of one consumer.
#[derive(Default)]
pub(crate) struct PollWarning {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    since: Option<Instant>,
    last: Option<Reason>,
}

/// Why there are no records.
#[derive(Clone, PartialEq)]
enum Reason {
    Unreachable(String),
    MissingTopic(Arc<str>),
}

impl PollWarning {
    /// A poll starts waiting.
    pub(crate) fn begin(&self, now: Instant) {
        self.state.lock().since.get_or_insert(now);
    }

    /// A poll returned records.
    pub(crate) fn end(&self) {
        self.state.lock().since = None;
    }

    /// A poll has returned no records: warns if there is a known reason, once per reason.
    pub(crate) async fn warn(
        &self,
        py: Python<'_>,
        style: &Style,
        client: &Client,
        missing_topics: Vec<Arc<str>>,
        now: Instant,
    ) -> PyResult<()> {
        let reason = {
            let state = self.state.lock();
            let Some(since) = state.since else { return Ok(()) };
            let Some(reason) = reason(client, missing_topics, now.saturating_duration_since(since)) else {
                return Ok(());
            };
            if state.last.as_ref() == Some(&reason) {
                return Ok(());
            }
            reason
        };
        let message = match reason.clone() {
            Reason::Unreachable(error) => format!("no records yet, still retrying: {error}"),
            Reason::MissingTopic(topic) => {
                let existing = topics(py, style, client).await?;
                // It may have been created since the last metadata.
                if existing.iter().any(|name| **name == *topic) {
                    return Ok(());
                }
                let suggestion = hints::did_you_mean(py, &topic, &existing)?;

                format!("no records yet, still waiting: topic {topic:?} does not exist{suggestion}")
                    .with_hint(hints::UNKNOWN_TOPIC)
                    .to_lines()
            }
        };
        self.state.lock().last = Some(reason);
        PyErr::warn(py, &py.get_type::<PyRuntimeWarning>(), &CString::new(message)?, 1)
    }
}

/// Returns the names of the existing topics; none if the broker does not answer soon.
async fn topics(py: Python<'_>, style: &Style, client: &Client) -> PyResult<Vec<String>> {
    match style.wait(py, client.topic_names(TOPICS_TIMEOUT)).await {
        Err(error) if error.is_instance_of::<PyException>(py) => Ok(Vec::new()),
        listed => listed,
    }
}

fn reason(client: &Client, missing_topics: Vec<Arc<str>>, waited: Duration) -> Option<Reason> {
    if let Some(error) = client.connect_error()
        && waited >= UNREACHABLE_AFTER
        && matches!(&*error, ClientError::Unreachable { .. })
    {
        return Some(Reason::Unreachable(hints::of_client(&error).to_lines()));
    }
    let missing = missing_topics.into_iter().next();
    missing.filter(|_| waited >= MISSING_AFTER).map(Reason::MissingTopic)
}
