//! `headwater config …`

use clap::{Args, Subcommand};
use headwater_client::admin::{ConfigChange, ConfigEntry, ConfigResource};
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::{examples, key_value};
use crate::session::Session;
use crate::table::{self, Table, counted};

/// Kafka's number for a setting that was set on the topic.
pub(crate) const SOURCE_TOPIC: i8 = 1;

/// Show and change settings
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Config {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Describe(Describe),
    Alter(Alter),
}

/// Change settings of a topic, a group or running brokers
///
/// The cluster stores these settings, and they take precedence over those that a node is started with.
#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true).args(["config", "reset"]),
    after_help = examples!(
        "headwater config alter --topic flights -c retention.ms=-1",
        "headwater config alter -c headwater.quorum.voters=5",
        "headwater config alter --broker 2 --reset max.connections.per.ip",
        "headwater config alter --group workers -c share.delivery.count.limit=3",
    )
)]
struct Alter {
    /// Name of a topic
    #[arg(short, long, value_name = "TOPIC", conflicts_with_all = ["group", "broker"])]
    topic: Option<String>,
    /// Name of a group; it does not have to exist yet
    #[arg(short, long, value_name = "GROUP", conflicts_with = "broker")]
    group: Option<String>,
    /// Node id of a broker [default: all brokers]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Setting to change; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Setting to reset to its default; may be repeated
    #[arg(long, value_name = "KEY")]
    reset: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Show every setting of a topic, a group or a broker, its value and where the value comes from
#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("of").required(true).args(["topic", "group", "broker"]),
    after_help = examples!(
        "headwater config describe --topic flights",
        "headwater config describe --broker 1 --changed",
        "headwater config describe --topic flights --json | jq -r '.[] | .name + \"=\" + .value'",
    )
)]
struct Describe {
    /// Name of a topic
    #[arg(short, long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Name of a group
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Node id of a broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Hide settings that have their default value
    #[arg(long)]
    changed: bool,
    /// Print JSON, including documentation if the server sends it
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row {
    name: String,
    value: Option<String>,
    source: &'static str,
    read_only: bool,
    sensitive: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
}

impl Config {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::Describe(describe) => describe.run(session).await,
            Action::Alter(alter) => alter.run(session).await,
        }
    }
}

impl Alter {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let (resource, name) = match (&self.topic, &self.group, self.broker) {
            (Some(topic), ..) => (ConfigResource::Topic(topic.clone()), format!("`{topic}`")),
            (_, Some(group), _) => (ConfigResource::Group(group.clone()), format!("group {group}")),
            (.., Some(id)) => (ConfigResource::Broker(Some(id)), format!("broker {id}")),
            _ => (ConfigResource::Broker(None), "all brokers".to_owned()),
        };
        let sets = self.config.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()));
        let resets = self.reset.iter().map(|key| ConfigChange::Delete(key.clone()));
        admin.alter_configs_checked(resource, sets.chain(resets).collect(), false).await?;
        let count = self.config.len() + self.reset.len();
        print_to_stderr(&format!("changed {} of {name}", counted(count, "setting")));
        Ok(())
    }
}

impl Describe {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.reading_admin(session).await?;
        let resource = match (&self.topic, &self.group) {
            (Some(topic), _) => ConfigResource::Topic(topic.clone()),
            (None, Some(group)) => ConfigResource::Group(group.clone()),
            (None, None) => ConfigResource::Broker(self.broker),
        };
        let mut answers = admin.describe_configs(&[resource]).await?;
        let entries = match answers.pop_first() {
            Some((_, outcome)) => outcome?,
            None => Vec::new(),
        };
        let shown = entries.into_iter().filter(|entry| !(self.changed && entry.is_default()));
        let mut rows: Vec<Row> = shown.map(Row::from).collect();
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        let text = if self.json { table::json(&rows) } else { show(&rows) };
        session.print(text).await
    }
}

impl From<ConfigEntry> for Row {
    fn from(entry: ConfigEntry) -> Self {
        Self {
            source: source_name(entry.source),
            name: entry.name,
            value: entry.value,
            read_only: entry.read_only,
            sensitive: entry.sensitive,
            documentation: entry.documentation,
        }
    }
}

/// Returns a readable name for Kafka's config source number.
fn source_name(source: i8) -> &'static str {
    match source {
        SOURCE_TOPIC => "topic",
        2 => "broker",
        3 => "all brokers",
        4 => "server.properties",
        5 => "default",
        6 => "broker logger",
        7 => "client metrics",
        8 => "group",
        _ => "unknown",
    }
}

fn show(rows: &[Row]) -> String {
    let mut table = Table::new(&["NAME", "VALUE", "SOURCE"]);
    for row in rows {
        let value = match &row.value {
            _ if row.sensitive => "(secret)".to_owned(),
            None => "(unset)".to_owned(),
            Some(value) => format!("{value:?}").trim_matches('"').to_owned(),
        };
        table.row([row.name.clone(), value, row.source.to_owned()]);
    }
    table.render()
}
