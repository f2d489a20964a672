//! `headwater topic add-replicas`

use std::collections::BTreeSet;

use clap::Args;
use headwater_error::Explain;

use crate::client_flags::ClientFlags;
use crate::commands::cluster::layout::Layout;
use crate::commands::cluster::settings::NodeSettings;
use crate::commands::cluster::without_removed;
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::counted;

/// Add replicas to the partitions of topics
///
/// Existing replicas stay where they are. New ones go to the nodes with the fewest replicas, preferably in other racks,
/// and copy the records in the background; `headwater cluster status` shows which are not in sync yet.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater topic add-replicas flights --replication-factor 3"))]
pub(crate) struct AddReplicas {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Total number of replicas of each partition
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: i16,
    #[command(flatten)]
    client: ClientFlags,
}

impl AddReplicas {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let factor = usize::try_from(self.replication_factor).unwrap_or(1);
        let admin = self.client.admin(session).await?;
        let cluster = admin.describe_cluster_with_fenced().await?;
        let drained = NodeSettings::read(&admin, &cluster).await?.drained;
        let mut nodes = cluster.nodes;
        nodes.retain(|node| !cluster.fenced.contains(&node.id) && !drained.contains(&node.id));
        if nodes.len() < factor {
            let message = format!("{factor} replicas need {factor} nodes, the cluster has {}", nodes.len());
            return Err(Failure::new(message).hint("`headwater cluster status` lists them"));
        }
        let names: BTreeSet<&str> = self.topics.iter().map(String::as_str).collect();
        let names: Vec<&str> = names.into_iter().collect();
        let described = admin.describe_topics(&names).await?;
        let mut topics =
            all_or_failure(described.into_values().map(|topic| topic.map_err(Failure::from)).collect())?;
        without_removed(&mut topics, &admin.list_partition_reassignments().await?);
        for topic in &topics {
            let most = topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0);
            if most > factor {
                return Err(Failure::new(
                    format!("`{}` has {most} replicas", topic.name)
                        .with_hint("replicas can only be added, not removed"),
                ));
            }
        }
        let mut layout = Layout::new(&nodes, &topics);
        layout.fill(factor);
        let targets = layout.changes(&topics);
        if !targets.is_empty() {
            let outcomes = admin.alter_partition_reassignments(&targets).await?.into_values();
            all_or_failure(outcomes.map(|outcome| outcome.map_err(Failure::from)).collect())?;
        }
        for topic in &topics {
            let changed = targets.keys().filter(|partition| *partition.topic == *topic.name).count();
            print_to_stderr(&match changed {
                0 => format!("`{}` already has {factor} replicas", topic.name),
                _ => format!("adding replicas to {} of `{}`", counted(changed, "partition"), topic.name),
            });
        }
        Ok(())
    }
}
