//! Finds share groups that have given up records, or cannot store their state or their dead letters. Their members get
//! no error for any of these.

use futures_util::future::try_join_all;
use headwater_client::admin::{ClusterHealth, ConfigResource, GroupLag};
use headwater_client::{Admin, ClientError, ErrorCode};
use headwater_error::shell_word;

use crate::Severity::{Error, Warning};
use crate::settings::Defaults;
use crate::{CALLS_MAX, Finding, Findings, counted, is_headwater, serving};

/// Where Apache Kafka stores the state. Headwater uses the offsets topic.
const STATE_TOPIC: &str = "__share_group_state";
const STATE_FACTOR: &str = "share.coordinator.state.topic.replication.factor";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
/// How long records that were given up are reported. That is the default retention of their topic.
const REPORTED_MS: i64 = 7 * 24 * 3_600_000;

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    defaults: Option<&Defaults>,
    now_ms: i64,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let mut groups = Vec::new();
    for group in admin.list_groups().await? {
        if group.is_share() {
            groups.push(group.group_id);
        }
    }
    if groups.is_empty() {
        return Ok(());
    }
    if let Some(defaults) = defaults
        && let Some(finding) = state_topic(health, defaults)
    {
        findings.push(finding);
    }
    if is_headwater(health) {
        for some in groups.chunks(CALLS_MAX / 2) {
            let described = try_join_all(some.iter().map(|id| admin.group_positions(id.clone()))).await?;
            findings.extend(described.iter().filter_map(|group| given_up(group, now_ms)));
        }
    }
    let groups = Vec::from_iter(groups.into_iter().map(ConfigResource::Group));
    for (resource, entries) in admin.describe_configs(&groups).await? {
        let topic =
            entries?.into_iter().find(|entry| entry.name == DEAD_LETTER_TOPIC).and_then(|entry| entry.value);
        if let (ConfigResource::Group(group), Some(topic)) = (resource, topic)
            && !topic.is_empty()
            && let Some((reason, remedy)) = dead_letter_problem(admin, defaults, &topic).await?
        {
            let effect = if is_headwater(health) { "stay unfinished" } else { "are dropped" };
            let problem = format!(
                "the failed records of share group {group} {effect}, because its dead-letter topic {topic} {reason}"
            );
            findings.push(Error.finding("dead_letters", problem, remedy));
        }
    }
    Ok(())
}

fn given_up(group: &GroupLag, now_ms: i64) -> Option<Finding> {
    let id = &group.id;
    let counts = group.given_up()?;
    let quoted = shell_word(id, "GROUP");
    let remedies = [
        (counts.dead_letters, format!("fix the cause, and run `headwater group redrive {quoted}`")),
        (counts.dropped, format!("set `{DEAD_LETTER_TOPIC}` for the group to keep such records")),
        (counts.removed, "add workers, or raise the retention of the topic".to_owned()),
    ];
    let remedies =
        Vec::from_iter(remedies.into_iter().filter_map(|(count, text)| (count > 0).then_some(text)));
    if counts.total() <= 0 || counts.last_at_ms? <= now_ms - REPORTED_MS {
        return None;
    }
    let problem =
        format!("share group {id} has given up {}: {counts}", counted(counts.total() as usize, "record"));
    Some(Warning.finding("given_up", problem, remedies.join("; ")))
}

fn state_topic(health: &ClusterHealth, defaults: &Defaults) -> Option<Finding> {
    let nodes = serving(health).count();
    let factor = defaults.count(STATE_FACTOR)?;
    (factor > nodes && health.topics.iter().all(|topic| topic.name != STATE_TOPIC)).then(|| {
        Error.finding(
            "no_share_coordinator",
            format!(
                "share groups get no records: {STATE_TOPIC} cannot be created with {}, since `{STATE_FACTOR}` is {factor}",
                counted(nodes, "active node")
            ),
            format!(
                "set `{STATE_FACTOR}={nodes}` and `share.coordinator.state.topic.min.isr=1` in the settings file of \
                 each node and restart it, or start more nodes"
            ),
        )
    })
}

/// Returns why `topic` cannot take dead letters, and the remedy.
async fn dead_letter_problem(
    admin: &Admin,
    defaults: Option<&Defaults>,
    topic: &str,
) -> Result<Option<(String, String)>, ClientError> {
    let setting = |name: &str| defaults.and_then(|defaults| defaults.text(name));
    let prefix = setting("errors.deadletterqueue.topic.name.prefix").unwrap_or_default();
    let is_never_created = setting("errors.deadletterqueue.auto.create.topics.enable") == Some("false");
    if !topic.starts_with(prefix) {
        let remedy = format!("change `{DEAD_LETTER_TOPIC}` with `headwater config alter --group`");
        return Ok(Some((format!("does not start with `{prefix}`"), remedy)));
    }
    let problem = |reason: &str, command: &str| {
        (reason.to_owned(), format!("run `headwater {command} {topic} --config {ENABLE}=true`"))
    };
    let answers = admin.describe_configs(&[ConfigResource::Topic(topic.to_owned())]).await?;
    match answers.into_values().next().transpose() {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            Ok(is_never_created.then(|| problem("does not exist", "topic create")))
        }
        outcome => {
            let entries = outcome?.unwrap_or_default();
            let has = |name: &str, text: &str| {
                entries.iter().any(|entry| {
                    entry.name == name && entry.value.as_ref().is_some_and(|value| value.contains(text))
                })
            };
            if has("cleanup.policy", "compact") {
                let remedy =
                    format!("run `headwater config alter --topic {topic} --config cleanup.policy=delete`");
                return Ok(Some(("is compacted, and so rejects letters without a key".into(), remedy)));
            }
            Ok((!has(ENABLE, "true"))
                .then(|| problem("does not accept dead letters", "config alter --topic")))
        }
    }
}
