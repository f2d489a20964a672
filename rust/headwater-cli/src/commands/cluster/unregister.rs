//! `headwater cluster unregister`

use clap::Args;

use crate::arguments::examples;
use crate::connect::Connect;
use crate::failure::{Failure, print_to_stderr};
use crate::session::Session;

/// Remove a stopped node from the cluster permanently
///
/// Move its replicas to other nodes first, with `headwater cluster rebalance --drain NODE`. Its node id becomes free.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater cluster unregister 3"))]
pub(crate) struct Unregister {
    /// Id of the node
    #[arg(value_name = "NODE")]
    node: i32,
    /// Remove the node even if it is running or has replicas
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: Connect,
}

impl Unregister {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.connect.admin(session).await?;
        if !self.force {
            let cluster = admin.describe_cluster_with_fenced().await?;
            if cluster.nodes.iter().any(|node| node.id == self.node) && !cluster.fenced.contains(&self.node) {
                let message = format!("node {} is running", self.node);
                return Err(Failure::new(message).hint("stop it first, or use `--force`"));
            }
            let topics = super::all_topics(&admin).await?;
            let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
            if partitions.any(|partition| partition.replicas.contains(&self.node)) {
                let hint = format!(
                    "move them with `headwater cluster rebalance --drain {}`, or use `--force`",
                    self.node
                );
                return Err(Failure::new(format!("node {} has replicas", self.node)).hint(hint));
            }
        }
        admin.unregister_broker(self.node).await?;
        print_to_stderr(&format!("removed node {}", self.node));
        Ok(())
    }
}
