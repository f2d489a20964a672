//! `headwater topic alter`

use std::collections::BTreeMap;

use clap::Args;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::counted;

/// Add partitions; `config alter --topic` changes settings
///
/// Partitions can be added but not removed. Adding partitions changes which partition a key maps to, so new records may
/// go to another partition than earlier ones with the same key.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater topic alter flights --partitions 12"))]
pub(crate) struct Alter {
    /// Name of the topic
    topic: String,
    /// New number of partitions
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    #[command(flatten)]
    client: ClientFlags,
}

impl Alter {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let counts = BTreeMap::from([(self.topic.clone(), self.partitions.into())]);
        for outcome in admin.create_partitions(&counts, false).await?.into_values() {
            outcome?;
        }
        print_to_stderr(&format!("`{}` now has {}", self.topic, counted(self.partitions, "partition")));
        Ok(())
    }
}
