//! Names a consumer that the program has left open, when it keeps the records of a group from another consumer.
//!
//! An open consumer sends heartbeats in the background, but only a poll gives up partitions. So its group waits for it
//! until `max.poll.interval.ms` has passed. A consumer that another running thread uses is never reported, because
//! that thread may just be busy.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use headwater_client::{Admin, AdminConfig, Consumer};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use pyo3::prelude::*;

use super::poll_warning::note;
use crate::call::{Style, now};
use crate::outage::is_users_thread;
use crate::provided;
use crate::runtime::OwnerProcess;
use crate::warnings::warn;

/// How long a consumer must be without a poll to count as forgotten.
const IDLE_MIN: Duration = Duration::from_secs(3);
/// How long to wait for the members of the group.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Only locked with the GIL held, so no other thread holds the lock during a fork.
static MEMBERS: Mutex<Vec<Weak<Member>>> = Mutex::new(Vec::new());

thread_local! {
    /// Identifies a thread, and is dropped when it ends.
    static THREAD: Arc<()> = Arc::new(());
}

/// A consumer of this process that has a group.
pub(super) struct Member {
    consumer: Consumer,
    group: String,
    /// The place in the user's code that has created it.
    origin: String,
    owner: OwnerProcess,
    /// `None` during a poll.
    last_use: Mutex<Option<LastUse>>,
    /// The ids of the members that were looked up, each with whether this consumer had partitions at the time.
    checked: Mutex<BTreeSet<(String, bool)>>,
}

struct LastUse {
    at: Instant,
    thread: Weak<()>,
}

impl LastUse {
    fn here() -> Self {
        Self { at: now(), thread: THREAD.try_with(Arc::downgrade).unwrap_or_default() }
    }
}

/// Marks a poll in progress.
pub(super) struct Polling<'a>(&'a Member);

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        *self.0.last_use.lock() = Some(LastUse::here());
    }
}

/// A member that is not being polled.
struct Idle {
    member_id: String,
    origin: String,
    duration: Duration,
    /// Its `max.poll.interval.ms`.
    limit: Duration,
}

impl Member {
    /// Registers a new consumer. Returns `None` if it has no group, or belongs to a job or an export.
    pub(super) fn register(py: Python<'_>, consumer: &Consumer) -> PyResult<Option<Arc<Self>>> {
        let Some(group) = consumer.config().group_id.clone() else { return Ok(None) };
        if !is_users_thread(py)? {
            return Ok(None);
        }
        let member = Arc::new(Self {
            consumer: consumer.clone(),
            group,
            origin: provided::module(py, "callers")?.call_method0("place")?.extract()?,
            owner: OwnerProcess::current(),
            last_use: Mutex::new(Some(LastUse::here())),
            checked: Mutex::default(),
        });
        let mut members = MEMBERS.lock();
        members.retain(|member| member.strong_count() > 0);
        members.push(Arc::downgrade(&member));
        Ok(Some(member))
    }

    pub(super) fn polling(&self) -> Polling<'_> {
        *self.last_use.lock() = None;
        Polling(self)
    }

    /// Polls return no records: reports each forgotten member of the group once.
    pub(super) async fn report_forgotten(&self, py: Python<'_>, style: &Style) -> PyResult<()> {
        let mut others = self.idle_members(py);
        if others.is_empty() || self.consumer.client().connect_error().is_some() {
            return Ok(());
        }
        let has_partitions = !self.consumer.assignment().is_empty();
        others.retain(|other| self.checked.lock().insert((other.member_id.clone(), has_partitions)));
        if others.is_empty() {
            return Ok(());
        }

        // Look the members up in this cluster, because a consumer of another cluster can have a group of the same name.
        let admin = Admin::with_client(self.consumer.client().clone(), AdminConfig::default());
        let admin = admin.within(DESCRIBE_TIMEOUT);
        let groups = [self.group.as_str()];
        let describe = async { Ok::<_, PyErr>(admin.describe_groups(&groups).await.ok()) };
        let described = style.wait(py, describe).await?;
        let Some(Ok(group)) = described.and_then(|mut groups| groups.remove(&self.group)) else {
            return Ok(());
        };
        for other in others {
            let Some(member) = group.members.iter().find(|member| member.member_id == other.member_id) else {
                continue;
            };
            if !has_partitions {
                warn(py, &self.blocked_by(py, &other)?)?;
            } else if !member.assignment.is_empty() {
                // A tutorial may poll two consumers in turn on purpose, so this is only a note.
                let name = other.name(py)?;
                let seconds = other.duration.as_secs();
                let text = format!(
                    "no records: {name} has other partitions of the group {:?}, and has not polled for {seconds} s; close it to read them here",
                    self.group
                );
                note(py, &text)?;
            }
        }
        Ok(())
    }

    fn blocked_by(&self, py: Python<'_>, other: &Idle) -> PyResult<String> {
        let problem = format!(
            "no records yet: {} is still a member of the group {:?}, and has not polled for {} s",
            other.name(py)?,
            self.group,
            other.duration.as_secs()
        );
        let hint = format!(
            "call close() on that consumer, or keep polling it; otherwise it holds up the group for {} s (max_poll_interval_ms)",
            other.limit.as_secs()
        );
        Ok(problem.with_hint(&hint).to_lines())
    }

    fn idle_members(&self, _: Python<'_>) -> Vec<Idle> {
        let members = MEMBERS.lock();
        let others = members.iter().filter_map(Weak::upgrade);
        let others = others.filter(|other| other.owner.is_current() && other.group == self.group);
        others.filter_map(|other| other.idle()).collect()
    }

    fn idle(&self) -> Option<Idle> {
        let last_use = self.last_use.lock();
        let LastUse { at, thread } = last_use.as_ref()?;
        let here = LastUse::here();
        let duration = here.at.saturating_duration_since(*at);
        let has_another_thread = thread.strong_count() > 0 && !thread.ptr_eq(&here.thread);
        if has_another_thread || duration < IDLE_MIN {
            return None;
        }
        let (member_id, _) = self.consumer.group_membership()?;
        let limit = Duration::from_millis(self.consumer.config().max_poll_interval_ms);
        Some(Idle { member_id, origin: self.origin.clone(), duration, limit })
    }
}

impl Idle {
    /// Returns the words by which the user can find this consumer.
    fn name(&self, py: Python<'_>) -> PyResult<String> {
        let callers = provided::module(py, "callers")?;
        let variable: Option<String> = callers.call_method1("variable_of", (&self.member_id,))?.extract()?;
        Ok(match variable {
            Some(variable) => format!("the consumer `{variable}`"),
            None => format!("the consumer from {}", self.origin),
        })
    }
}
