//! `headwater cluster …`

mod confirm_time;
mod features;
pub(crate) mod layout;
mod progress;
mod rebalance;
mod recover;
pub(crate) mod settings;
mod status;
mod unregister;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use headwater_client::Admin;
use headwater_client::admin::TopicDescription;
use headwater_record::TopicPartition;

use crate::failure::Failure;
use crate::options::examples;
use crate::session::Session;

/// Show the state of a cluster, balance and upgrade it, remove nodes, and recover its quorum
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = examples!("headwater cluster status"))]
pub(crate) struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Status(status::Status),
    Rebalance(rebalance::Rebalance),
    Unregister(unregister::Unregister),
    Recover(recover::Recover),
    Features(features::Features),
    Upgrade(features::Upgrade),
    ConfirmTime(confirm_time::ConfirmTime),
}

impl Cluster {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::Status(status) => status.run(session).await,
            Action::Rebalance(rebalance) => rebalance.run(session).await,
            Action::Unregister(unregister) => unregister.run(session).await,
            Action::Recover(recover) => recover.run(session).await,
            Action::Features(features) => features.run(session).await,
            Action::Upgrade(upgrade) => upgrade.run(session).await,
            Action::ConfirmTime(confirm) => confirm.run(session).await,
        }
    }
}

/// Leaves out the replicas that a reassignment in progress removes.
pub(crate) fn without_removed(topics: &mut [TopicDescription], moving: &BTreeMap<TopicPartition, Vec<i32>>) {
    for topic in topics {
        for partition in &mut topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), partition.partition);
            if let Some(removed) = moving.get(&name) {
                partition.replicas.retain(|id| !removed.contains(id));
            }
        }
    }
}

/// Returns all topics, including internal ones. Skips topics that were deleted in the meantime.
async fn all_topics(admin: &Admin) -> Result<Vec<TopicDescription>, Failure> {
    let listed = admin.list_topics(true).await?;
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<&str> = listed.iter().map(|topic| topic.name.as_str()).collect();
    Ok(admin.describe_topics(&names).await?.into_values().filter_map(Result::ok).collect())
}
