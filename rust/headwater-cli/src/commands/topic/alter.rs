//! `headwater topic alter`

use std::collections::BTreeMap;

use clap::Args;
use headwater_client::admin::{ConfigChange, ConfigResource};

use crate::arguments::{examples, key_value};
use crate::connect::Connect;
use crate::failure::{Failure, print_to_stderr};
use crate::session::Session;
use crate::table::counted;

/// Change settings of a topic, or add partitions
///
/// Partitions can be added but not removed. Adding partitions changes which partition a key maps to, so new records may
/// go to another partition than earlier ones with the same key.
#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true).args(["partitions", "config", "reset"]),
    after_help = examples!(
        "headwater topic alter flights -c retention.ms=-1",
        "headwater topic alter flights --reset retention.ms",
        "headwater topic alter flights --partitions 12",
    )
)]
pub(crate) struct Alter {
    /// Name of the topic
    topic: String,
    /// New number of partitions
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Setting to change; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Setting to reset to its default; may be repeated
    #[arg(long, value_name = "KEY")]
    reset: Vec<String>,
    #[command(flatten)]
    connect: Connect,
}

impl Alter {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.connect.admin(session).await?;
        let sets = self.config.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()));
        let resets = self.reset.iter().map(|key| ConfigChange::Delete(key.clone()));
        let changes: Vec<ConfigChange> = sets.chain(resets).collect();
        let count = changes.len();
        if count > 0 {
            let changes = BTreeMap::from([(ConfigResource::Topic(self.topic.clone()), changes)]);
            admin.alter_configs(&changes, false).await?.into_values().collect::<Result<(), _>>()?;
            print_to_stderr(&format!("changed {} of `{}`", counted(count, "setting"), self.topic));
        }
        if let Some(partitions) = self.partitions {
            let counts = BTreeMap::from([(self.topic.clone(), partitions.into())]);
            admin.create_partitions(&counts, false).await?.into_values().collect::<Result<(), _>>()?;
            print_to_stderr(&format!("`{}` now has {}", self.topic, counted(partitions, "partition")));
        }
        Ok(())
    }
}
