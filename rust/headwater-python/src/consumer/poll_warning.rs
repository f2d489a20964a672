//! Warns once per outage when polls return no records because no broker is reachable or a topic does not exist.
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
    /// What was reported, until it is over.
    last: Option<Reason>,
    /// The number of reported outages that are over.
    outages: u64,
}

impl State {
    fn end_outage(&mut self) {
        self.outages += u64::from(self.last.take().is_some());
    }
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
        let mut state = self.state.lock();
        state.since = None;
        // A topic can still be missing while others have records.
        if matches!(state.last, Some(Reason::Unreachable(_))) {
            state.end_outage();
        }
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
        let (reason, outages) = {
            let mut state = self.state.lock();
            if client.connect_error().is_none() && missing_topics.is_empty() {
                state.end_outage();
            }
            let Some(since) = state.since else { return Ok(()) };
            let Some(reason) = reason(client, missing_topics, now.saturating_duration_since(since)) else {
                return Ok(());
            };
            if state.last.as_ref() == Some(&reason) {
                return Ok(());
            }
            (reason, state.outages)
        };
        // By default, Python shows a warning with the same text only once.
        let number = if outages == 0 { String::new() } else { format!(" (outage {})", outages + 1) };
        let message = match reason.clone() {
            Reason::Unreachable(error) => format!("no records yet, still retrying{number}: {error}"),
            Reason::MissingTopic(topic) => {
                let existing = topics(py, style, client).await?;
                // It may have been created since the last metadata.
                if existing.iter().any(|name| **name == *topic) {
                    return Ok(());
                }
                let suggestion = hints::did_you_mean(py, &topic, &existing)?;
                format!("no records yet, still waiting{number}: topic {topic:?} does not exist{suggestion}")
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
