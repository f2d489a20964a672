//! Warns once per outage when polls return no records because no broker is reachable or a topic does not exist. In a
//! notebook, it also notes why a member of a group starts without records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::{AutoOffsetReset, Client, ClientError, Consumer};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;

use crate::call::Style;
use crate::outage::is_users_thread;
use crate::warnings::warn;
use crate::{hints, provided};

/// How long polls may return nothing before the warning about unreachable brokers.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(900);
/// The same for missing topics. Longer, because a new topic is not in the metadata immediately.
const MISSING_AFTER: Duration = Duration::from_secs(3);
/// The same for a member without partitions.
const UNASSIGNED_AFTER: Duration = Duration::from_secs(7);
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
    /// Whether the consumer has returned records, or has explained why it starts without any.
    has_started: bool,
}

impl State {
    fn end_outage(&mut self) {
        if self.last.take().is_some() {
            self.outages += 1;
        }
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

    /// Returns whether polls have been without records for long enough to look for a cause.
    pub(crate) fn has_waited(&self, now: Instant) -> bool {
        self.state.lock().since.is_some_and(|since| now >= since + UNREACHABLE_AFTER)
    }

    /// A poll returned records.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        state.since = None;
        state.has_started = true;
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
                let suggestion = hints::did_you_mean(&topic, &existing);
                format!("no records yet, still waiting{number}: topic {topic:?} does not exist{suggestion}")
                    .with_hint(hints::UNKNOWN_TOPIC)
                    .to_lines()
            }
        };
        self.state.lock().last = Some(reason);
        warn(py, &message)
    }

    /// Calls [`explain_empty_start`](Self::explain_empty_start) after a long wait at the end of all partitions.
    pub(crate) async fn explain_start(
        &self,
        py: Python<'_>,
        style: &Style,
        consumer: &Consumer,
        now: Instant,
    ) -> PyResult<()> {
        let is_due = |state: &State| {
            !state.has_started && state.since.is_some_and(|since| now >= since + MISSING_AFTER)
        };
        if consumer.config().group_id.is_none() || !is_due(&self.state.lock()) {
            return Ok(());
        }
        let assigned = consumer.assignment();
        // A new member briefly has no partitions.
        let waits_for_partitions = assigned.is_empty()
            && (consumer.group_membership().is_none()
                || !consumer.missing_topics().is_empty()
                || self.state.lock().since.is_some_and(|since| now < since + UNASSIGNED_AFTER));
        let is_at_end = assigned.iter().all(|partition| consumer.lag(partition) == Some(0));
        if waits_for_partitions || !is_at_end {
            return Ok(());
        }
        self.explain_empty_start(py, style, consumer).await
    }

    /// Explains once why a member of a group gets none of the records that its topics have.
    pub(crate) async fn explain_empty_start(
        &self,
        py: Python<'_>,
        style: &Style,
        consumer: &Consumer,
    ) -> PyResult<()> {
        let Some(group) = &consumer.config().group_id else { return Ok(()) };
        if !consumer.paused().is_empty() {
            return Ok(());
        }
        let has_started = std::mem::replace(&mut self.state.lock().has_started, true);
        if has_started || !is_users_thread(py)? {
            return Ok(());
        }
        let assigned = consumer.assignment();
        let positions = consumer.positions();
        if assigned.is_empty() {
            return note(
                py,
                &format!("no records: the other members of the group {group:?} have all its partitions"),
            );
        }
        if consumer.config().auto_offset_reset != AutoOffsetReset::Earliest {
            return Ok(());
        }
        let quickly = consumer.within(TOPICS_TIMEOUT);
        let firsts = async { Ok::<_, PyErr>(quickly.beginning_offsets(&assigned).await.unwrap_or_default()) };
        let firsts = style.wait(py, firsts).await?;
        let read: i64 =
            assigned.iter().filter_map(|name| Some(positions.get(name)?.offset - firsts.get(name)?)).sum();
        if read <= 0 {
            return Ok(());
        }
        note(
            py,
            &format!(
                "no new records: the group {group:?} continues after {read} earlier ones; seek_to_beginning() reads them again"
            ),
        )
    }
}

/// Shows a note, but only in a notebook. In a service, the situation is normal.
pub(super) fn note(py: Python<'_>, text: &str) -> PyResult<()> {
    let notebook = provided::module(py, "notebook")?;
    if notebook.call_method0("is_notebook")?.is_truthy()? {
        notebook.call_method1("note", (text,))?;
    }
    Ok(())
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
        && matches!(&*error, ClientError::Unreachable { .. } | ClientError::NoToken { .. })
    {
        return Some(Reason::Unreachable(hints::of_client(&error).to_lines()));
    }
    if waited < MISSING_AFTER {
        return None;
    }
    missing_topics.into_iter().next().map(Reason::MissingTopic)
}
