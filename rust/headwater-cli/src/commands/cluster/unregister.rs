//! `headwater cluster unregister`

use std::time::Duration;

use clap::Args;
use headwater_client::Admin;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::counted;

/// How long a node that has just stopped may still be listed as running, because the news takes time to spread.
const STOP_NOTICED_WITHIN: Duration = Duration::from_secs(3);
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Remove a stopped node from the cluster permanently
///
/// Move its replicas to other nodes first, with `headwater cluster rebalance --drain NODE`. Its node id becomes free.
/// A node that has the only complete copy of a partition cannot be removed, not even with `--force`.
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
    client: ClientFlags,
}

impl Unregister {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let node = self.node;
        let cluster = admin.describe_cluster_with_fenced().await?;
        let topics = super::all_topics(&admin).await?;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let replicas = partitions.filter(|partition| partition.replicas.contains(&node)).count();
        let drain = format!("`headwater cluster rebalance --drain {node}`");
        if !self.force {
            if is_running(session, &admin, node).await? {
                let message = format!("node {node} is running");
                return Err(Failure::new(message).hint("stop it first, or use `--force`"));
            }
            if replicas > 0 {
                let hint = format!("move them with {drain}, or use `--force`");
                return Err(Failure::new(format!("node {node} has replicas")).hint(hint));
            }
        }
        let voters = admin.quorum_members().await?.voters.len();
        admin.unregister_broker(node).await?;
        print_to_stderr(&format!("removed node {node}"));
        if replicas > 0 {
            let replicas = counted(replicas, "replica");
            print_to_stderr(&format!("warning: the node had {replicas}; replace them with {drain}"));
        }
        match cluster.nodes.len() {
            3 => print_to_stderr(
                "warning: with two nodes left, metadata cannot change while their one voter is down",
            ),
            5 if voters > 3 => print_to_stderr("warning: with four nodes left, three vote instead of five"),
            _ => {}
        }
        Ok(())
    }
}

async fn is_running(session: &Session, admin: &Admin, node: i32) -> Result<bool, Failure> {
    let deadline = session.env.now() + STOP_NOTICED_WITHIN;
    loop {
        let cluster = admin.describe_cluster_with_fenced().await?;
        let is_running =
            cluster.nodes.iter().any(|other| other.id == node) && !cluster.fenced.contains(&node);
        if !is_running || session.env.now() >= deadline {
            return Ok(is_running);
        }
        tokio::time::sleep(STOP_CHECK_INTERVAL).await;
    }
}
