//! Gives a new group the configs of a safe queue. With Kafka's defaults, it would skip the waiting records, deliver
//! aborted ones, use up all deliveries of a record within milliseconds, and then drop it.
//!
//! A config that is already set stays, and so do the defaults of a group that another client has started.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_error::{Explain, Explanation, shell_word};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::share_fetch::Retries;

use super::{Shared, session};
use crate::admin::{Admin, ConfigChange, ConfigResource, Configs, DEAD_LETTER_TOPIC, GroupType, NewTopic};
use crate::client::Destination;
use crate::config::{AdminConfig, AutoOffsetReset, IsolationLevel};
use crate::error::ClientError;
use crate::net::Lane;

const START: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const BACKOFF: &str = "headwater.retry.backoff.ms";
const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
const ACCEPTS_LETTERS: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// The wait after the first failed delivery. Its growth and its limit are those of the broker.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);
const BACKOFF_FACTOR: u32 = 4;
const BACKOFF_MAX: Duration = Duration::from_secs(15 * 60);
/// Kafka's default, for a user who may not read the configs.
const DELIVERY_LIMIT_DEFAULT: i16 = 5;
const LETTER_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// Letters have more headers than their records and no compression, so they need more than the default of 1 MiB.
const LETTER_BYTES_MAX: usize = 8 << 20;
const TOPIC_LENGTH_MAX: usize = 249;
/// How long a new group waits until all brokers know its configs.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// What a consumer knows about the retries of its group. Each response of Headwater brings it up to date.
#[derive(Default)]
pub(super) struct Setup {
    delivery_limit: Option<i16>,
    /// Whether the group has no back-off and could not get one, so that this consumer delays its releases.
    lacks_backoff: bool,
    /// Why the group has no dead-letter topic, until the user is warned.
    lacks_dead_letters: Option<String>,
    is_new: bool,
    /// Whether the brokers keep last deliveries from broken workers, as Headwater does for a group with a back-off.
    pub(super) saves_last_deliveries: bool,
    /// The isolation level of the group when this consumer joined, if the user may read it.
    pub(super) isolation: Option<IsolationLevel>,
}

impl Setup {
    /// Applies what the response to a fetch reports. Returns a warning at most once.
    pub(super) fn update(&mut self, group: &str, reported: Option<&Retries>) -> Option<Explanation> {
        if let Some(retries) = reported {
            self.delivery_limit = Some(retries.delivery_count_limit);
            if retries.has_backoff {
                self.lacks_backoff = false;
            }
            self.saves_last_deliveries = retries.has_backoff;
            if retries.has_dead_letters {
                self.lacks_dead_letters = None;
            }
        }
        let is_new = std::mem::take(&mut self.is_new);
        if let Some(reason) = self.lacks_dead_letters.take() {
            let problem = format!(
                "share group `{group}` drops the records that it gives up, unless it has a dead-letter topic: {reason}"
            );
            return Some(problem.with_hint(&format!(
                "an administrator can create a topic `dlq.NAME` with `{ACCEPTS_LETTERS}=true`, and run \
                 `headwater config alter --group {} -c {DEAD_LETTER_TOPIC}=dlq.NAME -c {COPY_RECORD}=true`",
                shell_word(group, "GROUP")
            )));
        }
        (is_new && self.lacks_backoff).then(|| {
            format!("share group `{group}` has no back-off, so its workers delay their releases instead")
                .with_hint("after a crash, a record returns at once, so restart workers with a delay")
        })
    }

    fn limit(&self) -> i16 {
        self.delivery_limit.unwrap_or(DELIVERY_LIMIT_DEFAULT)
    }

    /// Returns how long to keep a record locked after the application has released it.
    pub(super) fn release_delay(&self, delivery_count: i16) -> Option<Duration> {
        (self.lacks_backoff && (1..self.limit()).contains(&delivery_count)).then(|| {
            BACKOFF_MAX.min(BACKOFF_FIRST * BACKOFF_FACTOR.saturating_pow(delivery_count as u32 - 1))
        })
    }
}

/// How far a group has come before this consumer joins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    Missing,
    /// A reset or a copy has created it, and it has never had a member.
    Unused,
    Used,
}

/// Configures the group if this consumer is its first member, and finds out what it lacks.
pub(super) async fn prepare(shared: &Shared) -> Result<(), ClientError> {
    let client = &shared.client;
    let config = &shared.config;
    let group = &shared.config.group_id;
    let connection = client.connection(&Destination::Any, Lane::General).await?;
    session::check_version(&connection)?;
    let settings =
        AdminConfig { default_api_timeout_ms: config.default_api_timeout_ms, ..Default::default() };
    let admin = Admin::with_client(client.clone(), settings);
    let age = match admin.describe_groups(&[group.as_str()]).await?.remove(group) {
        Some(Ok(found)) if found.state == "Dead" => Age::Missing,
        // The heartbeat reports this.
        Some(Ok(found)) if found.group_type != GroupType::Share => return Ok(()),
        Some(Ok(found)) if found.members.is_empty() && found.epoch <= Some(1) => Age::Unused,
        Some(Ok(_)) => Age::Used,
        // Other members read topics that this user may not see.
        Some(Err(error)) if error.is(ErrorCode::TopicAuthorizationFailed) => Age::Used,
        Some(Err(error)) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error),
        _ => Age::Missing,
    };
    let mut missing_start =
        (age == Age::Missing && config.auto_offset_reset != AutoOffsetReset::Latest).then(|| config.start());
    let mut setup = Setup {
        lacks_backoff: true,
        lacks_dead_letters: Some("this user may not change the configs of the group".into()),
        is_new: age != Age::Used,
        ..Setup::default()
    };
    match configure(&admin, group, &mut missing_start, &mut setup).await {
        Err(error) if error.is_authorization() || error.is(ErrorCode::PolicyViolation) => {}
        outcome => outcome?,
    }
    let mut state = shared.state.lock();
    state.setup = setup;
    if let Some(start) = missing_start {
        let warning = format!(
            "the new share group `{group}` skips the waiting records unless its config `{START}` is set, \
             which this user may not do"
        )
        .with_hint(&format!(
            "an administrator can run `headwater config alter --group {} -c {START}={start}` \
             before the first worker starts, or `headwater group reset` later",
            shell_word(group, "GROUP")
        ));
        state.warnings.insert(warning);
    }
    Ok(())
}

/// Sets the configs that the group lacks. Clears `start` and the `lacks_` fields of `setup` for each config that was
/// already set, or is set now.
async fn configure(
    admin: &Admin,
    group: &str,
    start: &mut Option<String>,
    setup: &mut Setup,
) -> Result<(), ClientError> {
    let resource = &ConfigResource::Group(group.to_owned());
    let configs = Configs::read(admin, Destination::Any, resource).await?;
    setup.delivery_limit = configs.value(DELIVERY_LIMIT).and_then(|limit| limit.parse().ok());
    setup.isolation = configs.value(ISOLATION).and_then(|level| level.parse().ok());
    setup.lacks_backoff = !configs.is_set(BACKOFF);
    if configs.is_set(DEAD_LETTER_TOPIC) {
        setup.lacks_dead_letters = None;
    }
    let mut awaited = Vec::new();
    if start.is_some() {
        awaited.push(START);
    }
    if configs.is_set(START) {
        *start = None;
    }
    if start.is_some() || setup.lacks_backoff || setup.lacks_dead_letters.is_some() {
        // Checks the permission, so that no topic is created in vain.
        alter(admin, resource, &[(START, "latest".into())], true).await?;
    }
    let mut changes = Vec::new();
    if let Some(start) = start {
        changes.push((START, start.clone()));
    }
    changes.push((ISOLATION, IsolationLevel::ReadCommitted.name().into()));
    changes.push((BACKOFF, BACKOFF_FIRST.as_millis().to_string()));
    let lacks_dead_letters = match configs.find(DEAD_LETTER_TOPIC) {
        None => Some("Apache Kafka supports that since 4.4".to_owned()),
        Some(_) if configs.is_set(DEAD_LETTER_TOPIC) => None,
        // With a back-off, this is probably a group whose first worker could not create the topic.
        Some(_) if !setup.is_new => {
            configs.is_set(BACKOFF).then(|| format!("`{DEAD_LETTER_TOPIC}` is not set"))
        }
        Some(_) => match create_dead_letter_topic(admin, group).await {
            Ok(name) => {
                changes.extend([(DEAD_LETTER_TOPIC, name), (COPY_RECORD, "true".into())]);
                None
            }
            Err(error) if error.retriable() => return Err(error),
            Err(error) => Some(format!("cannot create {error}")),
        },
    };
    changes.retain(|(name, _)| setup.is_new && configs.find(name).is_some() && !configs.is_set(name));
    if !changes.is_empty() {
        alter(admin, resource, &changes, false).await?;
    }
    *start = None;
    if changes.iter().any(|(name, _)| *name == ISOLATION) {
        setup.isolation = Some(IsolationLevel::ReadCommitted);
    }
    setup.lacks_backoff = configs.find(BACKOFF).is_none();
    setup.lacks_dead_letters = lacks_dead_letters;
    awaited.extend(changes.iter().map(|(name, _)| *name));
    if awaited.is_empty() { Ok(()) } else { propagated(admin, resource, &awaited).await }
}

async fn alter(
    admin: &Admin,
    group: &ConfigResource,
    values: &[(&str, String)],
    validate_only: bool,
) -> Result<(), ClientError> {
    let changes = values.iter().map(|(name, value)| ConfigChange::Set((*name).into(), value.clone()));
    let changes = BTreeMap::from([(group.clone(), changes.collect())]);
    admin.alter_configs(&changes, validate_only).await?.remove(group).transpose().map(drop)
}

/// Returns the name of a topic that takes the dead letters of a group.
async fn create_dead_letter_topic(admin: &Admin, group: &str) -> Result<String, ClientError> {
    let node = nodes(admin).await?.first().copied().unwrap_or_default();
    // Most workers may not read the configs of brokers.
    let broker =
        Configs::read(admin, Destination::Node(node), &ConfigResource::Broker(Some(node))).await.ok();
    let prefix =
        broker.as_ref().and_then(|configs| configs.value(PREFIX)).filter(|prefix| !prefix.is_empty());
    let legal = |c: char| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '-' };
    let name: String =
        prefix.unwrap_or("dlq.").chars().chain(group.chars().map(legal)).take(TOPIC_LENGTH_MAX).collect();
    let retention = LETTER_RETENTION.as_millis().to_string();
    let size = LETTER_BYTES_MAX.to_string();
    let configs = [
        (ACCEPTS_LETTERS, "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", &retention),
        ("max.message.bytes", &size),
    ];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let topic = NewTopic { name: name.clone(), partitions: Some(1), configs, ..NewTopic::default() };
    let Some(Err(error)) = admin.create_topics(&[topic], false).await?.remove(&name) else { return Ok(name) };
    match Configs::read(admin, Destination::Any, &ConfigResource::Topic(name.clone())).await {
        Ok(existing) if existing.value(ACCEPTS_LETTERS) == Some("true") => Ok(name),
        // The user may not check it. If it takes no letters, records wait for them, which is better than dropping them.
        Err(denied) if denied.is_authorization() && error.is_existing_topic() => Ok(name),
        // Another worker has just created it.
        Err(unknown) if unknown.retriable() && error.is_existing_topic() => Err(unknown),
        _ => Err(error),
    }
}

async fn nodes(admin: &Admin) -> Result<Vec<i32>, ClientError> {
    let client = admin.client();
    Ok(client.refresh_metadata(&[], client.config().request_timeout()).await?.nodes.keys().copied().collect())
}

/// Waits until all brokers have these configs. A leader applies those that it has at the time of a request.
async fn propagated(admin: &Admin, group: &ConfigResource, names: &[&str]) -> Result<(), ClientError> {
    let client = admin.client();
    let informed = join_all(nodes(admin).await?.into_iter().map(|node| async move {
        let mut backoff = client.backoff();
        while let Ok(configs) = Configs::read(admin, Destination::Node(node), group).await
            && !names.iter().all(|name| configs.is_set(name))
        {
            tokio::time::sleep(backoff.next(client.env())).await;
        }
    }));
    let timed_out =
        |_| ClientError::TimedOut { operation: format!("configuring {group}"), after: PROPAGATION_TIMEOUT };
    tokio::time::timeout(PROPAGATION_TIMEOUT, informed).await.map(drop).map_err(timed_out)
}
