//! Warns of delivered records that are already older than the retention of their topic.
//!
//! Retention counts from a record's timestamp. So a broker acknowledges historical data, and deletes it at its next
//! check. The settings of a topic are only read after it has received old records, so most producers never ask for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headwater_env::sync::Mutex;
use headwater_error::Explanation;
use headwater_record::BatchHeader;
use tokio_util::task::TaskTracker;

use crate::admin::{Admin, ConfigResource, Configs, RETENTION_GROUPS};
use crate::client::{Client, Destination};
use crate::config::AdminConfig;
use crate::error::ClientError;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Younger records cause no check.
const CHECKED_AGE_MS_MIN: i64 = MINUTE_MS;
/// Older records cause a warning if the settings of their topic cannot be read. Few topics have a shorter retention.
const UNKNOWN_RETENTION_MS: i64 = HOUR_MS;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Compares the age of delivered batches with the retention of their topics. Warns once for each topic.
pub(crate) struct RetentionCheck {
    admin: Admin,
    topics: Mutex<HashMap<Arc<str>, Topic>>,
    checks: TaskTracker,
    warnings: Mutex<Vec<Explanation>>,
    /// Lets a caller ask for warnings after each record, without taking the lock.
    has_warnings: AtomicBool,
}

/// What is known about a topic that has received old records.
enum Topic {
    /// Its settings are being read. The oldest batch so far has this age.
    Checking { age_ms: i64 },
    /// Only an older batch needs another check.
    Checked { age_ms_max: i64 },
}

/// When a topic deletes records.
struct Retention {
    /// Their age; `i64::MAX` if their timestamps never cause that.
    ms: i64,
    /// Whether they also wait for the groups in `retention.groups`.
    waits_for_groups: bool,
}

impl RetentionCheck {
    pub(crate) fn new(client: &Client) -> Self {
        let admin = Admin::with_client(client.clone(), AdminConfig::default()).within(CHECK_TIMEOUT);
        // A closed tracker still accepts tasks, and its `wait` returns whenever it has none.
        let checks = TaskTracker::new();
        checks.close();
        Self {
            admin,
            topics: Mutex::default(),
            checks,
            warnings: Mutex::default(),
            has_warnings: AtomicBool::new(false),
        }
    }

    /// Starts a check if a delivered batch may have expired.
    pub(crate) fn delivered(self: &Arc<Self>, topic: &Arc<str>, batch: &[u8]) {
        // Like the broker, use the newest record. Without timestamps, the broker uses the time of arrival.
        let timestamp = BatchHeader::parse(batch).map_or(-1, |header| header.max_timestamp);
        let Some(age_ms) = self.age_to_check(timestamp) else { return };
        let mut topics = self.topics.lock();
        match topics.get_mut(topic) {
            Some(Topic::Checking { age_ms: oldest }) => *oldest = age_ms.max(*oldest),
            Some(Topic::Checked { age_ms_max }) if age_ms <= *age_ms_max => {}
            _ => {
                topics.insert(Arc::clone(topic), Topic::Checking { age_ms });
                let check = Arc::clone(self).check(Arc::clone(topic));
                self.admin.client().env().spawn("client-retention-check", self.checks.track_future(check));
            }
        }
    }

    /// Returns the warning about one timestamp, regardless of earlier warnings.
    pub(crate) async fn warning_about(&self, topic: &str, timestamp: i64) -> Option<Explanation> {
        let age_ms = self.age_to_check(timestamp)?;
        let retention = self.retention(topic).await.ok();
        let age_ms_max = retention.as_ref().map_or(UNKNOWN_RETENTION_MS, |retention| retention.ms);
        (age_ms > age_ms_max).then(|| warning(topic, age_ms, retention))
    }

    /// Returns the age of a timestamp in milliseconds, if it is old enough for a check.
    fn age_to_check(&self, timestamp: i64) -> Option<i64> {
        let age_ms = self.admin.client().env().wall_ms().saturating_sub(timestamp);
        (timestamp >= 0 && age_ms >= CHECKED_AGE_MS_MIN).then_some(age_ms)
    }

    async fn check(self: Arc<Self>, name: Arc<str>) {
        let retention = self.retention(&name).await.ok();
        let mut topics = self.topics.lock();
        let Some(&Topic::Checking { age_ms }) = topics.get(&name) else { return };
        let mut age_ms_max = retention.as_ref().map_or(UNKNOWN_RETENTION_MS, |retention| retention.ms);
        if age_ms > age_ms_max {
            let warning = warning(&name, age_ms, retention);
            tracing::warn!("{warning}");
            self.warnings.lock().push(warning);
            self.has_warnings.store(true, Ordering::Release);
            age_ms_max = i64::MAX;
        }
        topics.insert(name, Topic::Checked { age_ms_max });
    }

    async fn retention(&self, topic: &str) -> Result<Retention, ClientError> {
        let resource = ConfigResource::Topic(topic.to_owned());
        let configs = Configs::read(&self.admin, Destination::Any, &resource).await?;
        let deletes = configs.value("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
        let keeps_timestamps = configs.value("message.timestamp.type") != Some("LogAppendTime");
        let retention_ms = configs.value("retention.ms").and_then(|text| text.parse::<i64>().ok());
        let ms = match retention_ms {
            Some(ms @ 0..) if deletes && keeps_timestamps => ms,
            _ => i64::MAX,
        };
        Ok(Retention {
            ms,
            waits_for_groups: configs.value(RETENTION_GROUPS).is_some_and(|groups| !groups.is_empty()),
        })
    }

    /// Returns whether no check is running.
    pub(crate) fn is_idle(&self) -> bool {
        self.checks.is_empty()
    }

    /// Waits until no check is running, or for `limit`.
    pub(crate) async fn finished(&self, limit: Duration) {
        if !self.is_idle() {
            tokio::time::timeout(limit.min(CHECK_TIMEOUT), self.checks.wait()).await.ok();
        }
    }

    #[inline]
    pub(crate) fn take_warnings(&self) -> Vec<Explanation> {
        if !self.has_warnings.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.has_warnings.store(false, Ordering::Release);
        std::mem::take(&mut self.warnings.lock())
    }
}

fn warning(topic: &str, age_ms: i64, retention: Option<Retention>) -> Explanation {
    let when = match retention {
        Some(Retention { waits_for_groups: true, .. }) => {
            "as soon as the groups in `retention.groups` have read them,"
        }
        _ => "within minutes",
    };
    let retention = match retention {
        Some(Retention { ms, .. }) => format!("the topic only keeps records for {}", rounded(ms)),
        None => "this client cannot read the topic's retention, which counts from these times".to_owned(),
    };
    let age = rounded(age_ms);
    format!(
        "records sent to `{topic}` have timestamps from {age} ago, and {retention}, so the broker may delete them \
         {when} unless the topic has `retention.ms=-1`"
    )
    .into()
}

/// Returns a duration in the largest unit of which it has at least two.
fn rounded(ms: i64) -> String {
    let units = [(365 * DAY_MS, "years"), (DAY_MS, "days"), (HOUR_MS, "hours"), (MINUTE_MS, "minutes")];
    match units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms) {
        Some((unit_ms, unit)) => format!("{} {unit}", ms / unit_ms),
        None => format!("{:.0?}", Duration::from_millis(ms.unsigned_abs())),
    }
}
