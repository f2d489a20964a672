//! `headwater topic create`

use clap::Args;
use headwater_client::ClientError;
use headwater_client::admin::{CreatedTopic, NewTopic};
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::{examples, key_value};
use crate::session::Session;
use crate::table::{self, counted};

/// Create topics
///
/// The server's defaults apply to everything that is not given. A topic that already exists is an error unless
/// `--if-not-exists` is given.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater topic create flights --partitions 6",
    "headwater topic create events -c retention.ms=-1 -c max.message.bytes=4194304",
    "headwater topic create flights --if-not-exists",
))]
pub(crate) struct Create {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting by its Kafka name; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Do not fail if a topic already exists, whatever its settings
    #[arg(long)]
    if_not_exists: bool,
    /// Only check whether the topics could be created
    #[arg(long)]
    dry_run: bool,
    /// Print the created topics as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    /// False for a topic that already existed, and for a dry run.
    created: bool,
    id: Option<String>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
}

impl Create {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let new_topics: Vec<NewTopic> = self.topics.iter().map(|name| self.new_topic(name)).collect();
        let created = admin.create_topics(&new_topics, self.dry_run).await?;
        let outcomes = self.topics.iter().filter_map(|name| Some((name.as_str(), created.get(name)?)));
        let rows = all_or_failure(outcomes.map(|(name, outcome)| self.row(name, outcome)).collect())?;
        if self.json {
            return session.print(table::json(&rows)).await;
        }
        for row in &rows {
            print_to_stderr(&self.sentence(row));
        }
        Ok(())
    }

    fn new_topic(&self, name: &str) -> NewTopic {
        NewTopic {
            name: name.to_owned(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.config.iter().cloned().collect(),
            ..NewTopic::default()
        }
    }

    fn row<'a>(
        &self,
        name: &'a str,
        outcome: &Result<CreatedTopic, ClientError>,
    ) -> Result<Row<'a>, Failure> {
        match outcome {
            Ok(topic) => Ok(Row {
                name,
                created: !self.dry_run,
                id: (!self.dry_run).then(|| topic.topic_id.to_string()),
                partitions: Some(topic.partitions).filter(|count| *count >= 0),
                replication_factor: Some(topic.replication_factor).filter(|count| *count >= 0),
            }),
            Err(error) if self.if_not_exists && error.is_existing_topic() => {
                Ok(Row { name, created: false, id: None, partitions: None, replication_factor: None })
            }
            Err(error) => Err(error.clone().into()),
        }
    }

    fn sentence(&self, row: &Row<'_>) -> String {
        let name = row.name;
        match (row.created, self.dry_run, row.partitions) {
            (true, _, Some(count)) => format!("created `{name}` with {}", counted(count, "partition")),
            (true, _, None) => format!("created `{name}`"),
            (false, true, Some(_)) => format!("`{name}` could be created"),
            (false, _, _) => format!("`{name}` already exists"),
        }
    }
}
