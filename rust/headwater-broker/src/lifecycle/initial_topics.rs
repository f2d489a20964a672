//! Creates the missing topics of `headwater.initial.topics`, before the node serves clients.
//!
//! Every node tries at every start, so a crash cannot leave the list half done. Existing topics are never changed.

use std::time::Duration;

use headwater_controller::{NewTopic, ProposeError, TopicError, check_topic_name};
use headwater_error::{Explain, Explanation};

use crate::cluster::addresses;
use crate::config::{BrokerConfig, ConfigError, Values, check_topic_configs, is_internal};
use crate::lifecycle::node::Node;

const SETTING: &str = "headwater.initial.topics";
/// The replication factor that the controller chooses if there are enough nodes.
const DEFAULT_REPLICAS: usize = 3;
/// How long a new node waits for the others, so that they get their share of the partitions.
const NODES_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the topics of the setting.
pub(super) fn declared(config: &BrokerConfig) -> Result<Vec<NewTopic>, ConfigError> {
    let text = config.text(SETTING).unwrap_or_default();
    let mut topics = Vec::new();
    for entry in split(&text, &[',', '\n']).filter(|entry| !entry.is_empty()) {
        let topic = parse(config, entry, &topics).map_err(|why| {
            ConfigError::Contradiction(why.context(&format!("invalid topic `{entry}` in `{SETTING}`")))
        })?;
        topics.push(topic);
    }
    Ok(topics)
}

/// Splits at the separators that are not in square brackets.
fn split<'a>(text: &'a str, separators: &'a [char]) -> impl Iterator<Item = &'a str> {
    let mut in_brackets = false;
    let is_separator = move |one: char| {
        in_brackets = one == '[' || (in_brackets && one != ']');
        !in_brackets && separators.contains(&one)
    };
    text.split(is_separator).map(str::trim)
}

fn parse(config: &BrokerConfig, entry: &str, earlier: &[NewTopic]) -> Result<NewTopic, Explanation> {
    let mut fields = split(entry, &[':']);
    let name = fields.next().unwrap_or_default();
    check_name(name, earlier)?;
    let replicas = i16::try_from(config.int("default.replication.factor")).unwrap_or(i16::MAX);
    let mut topic = NewTopic::new(name, config.int("num.partitions"), replicas);
    let mut settings = Values::new();
    for (index, field) in fields.enumerate().filter(|(_, field)| !field.is_empty()) {
        match (index, field.parse::<i16>(), field.split_once('=')) {
            (0, Ok(count @ 1..), _) => topic.partitions = count.into(),
            (1, Ok(count @ 1..), _) => topic.replication_factor = count,
            (_, _, Some((key, value))) => {
                let list = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
                settings.insert(key.to_owned(), list.unwrap_or(value).to_owned());
            }
            _ => return Err("expected NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]…".into()),
        }
    }
    check_topic_configs(&settings, &settings.keys().cloned().collect())?;
    topic.configs = settings.into_iter().map(|(key, value)| (key, Some(value))).collect();
    Ok(topic)
}

fn check_name(name: &str, earlier: &[NewTopic]) -> Result<(), Explanation> {
    check_topic_name(name).map_err(|error| error.to_string())?;
    let has_policy = |topic: &NewTopic| topic.configs.iter().any(|(key, _)| key == "cleanup.policy");
    if is_internal(name) {
        Err("the broker creates its internal topics itself".into())
    } else if earlier.iter().any(|topic| topic.name == name) {
        Err("it is listed twice".into())
    } else if matches!(name, "compact" | "delete") && earlier.last().is_some_and(has_policy) {
        Err("a comma starts the next topic".with_hint("write `cleanup.policy=[compact,delete]`"))
    } else {
        Ok(())
    }
}

/// Creates the topics that do not exist. The node starts even if that fails: the cluster may need more nodes first.
pub(super) async fn create(node: &Node, is_new: bool) {
    let controller = &node.cluster.controller;
    // Both settings were checked at the start.
    let mut topics = declared(&node.config).unwrap_or_default();
    let nodes = addresses::configured(&node.config).unwrap_or_default().len();
    topics.retain(|topic| controller.image().topics.by_name(&topic.name).is_none());
    // Setups for Kafka's voters create their replicated topics as soon as one node answers.
    if is_new && !(topics.is_empty() && node.config.voter_addresses().is_empty()) {
        node.startup.wait_for("the other nodes to join the cluster");
        let mut images = controller.watch();
        let complete = images.wait_for(|image| image.brokers.unfenced().count() >= nodes);
        drop(tokio::time::timeout(NODES_TIMEOUT, complete).await);
    }
    if topics.is_empty() {
        return;
    }
    node.startup.wait_for(format!("the cluster to create the topics of `{SETTING}`"));
    let replicas = nodes.min(DEFAULT_REPLICAS);
    for mut topic in topics {
        // While a node is missing, the default would give the topic too few replicas for good. Ask for the full number, which
        // fails now. The missing node creates the topic when it starts.
        if topic.replication_factor == -1 && controller.image().brokers.len() < replicas {
            topic.replication_factor = replicas as i16;
        }
        loop {
            match controller.create_topics(vec![topic.clone()], false).await.remove(0) {
                Err(TopicError::Propose(ProposeError::NoQuorum | ProposeError::NotLeader { .. })) => continue,
                Err(TopicError::AlreadyExists(_)) => {}
                Err(error) => {
                    tracing::error!(topic = topic.name, %error, "cannot create a topic of `{SETTING}`")
                }
                Ok(_) => tracing::info!(topic = topic.name, "created a topic of `{SETTING}`"),
            }
            break;
        }
    }
    node.partitions.caught_up().await;
}
