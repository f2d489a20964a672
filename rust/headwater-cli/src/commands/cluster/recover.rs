//! `headwater cluster recover`

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use headwater_broker::{BrokerConfig, Recovery, RecoveryError};
use headwater_env::LockError;

use crate::commands::start::read_properties;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{Table, comma_separated, counted, or_dash};

const WARNING: &str = "\
warning: only continue if more than half of the voters are lost for good
  - Changes of the metadata that this node has not received are lost: new topics, settings, moved replicas.
  - Records that only the lost nodes had are lost.
  - If the old voters still run where they cannot reach this node, there are two clusters until they can.";

/// Rebuild a metadata quorum that is lost for good
///
/// Use this only if the disks of more than half of the voters are lost. Run it once, on the stopped node with the newest
/// metadata: the one with the highest term and, among those, the highest index. `--dry-run` shows both, also for the
/// nodes that are still running.
///
/// The node becomes the only voter of a new quorum. Then start it and the other survivors as usual; they join the new
/// quorum and keep their records. New nodes can replace the lost ones.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater cluster recover --data ./data --dry-run",
    "headwater cluster recover --data ./data",
))]
pub(crate) struct Recover {
    /// Data directory of the stopped node
    #[arg(short, long, value_name = "DIR")]
    data: PathBuf,
    /// Settings file of the node; needed if it has other listeners than PLAINTEXT, to ask the other nodes
    #[arg(long = "config-file", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Only show how new the metadata is, and whether a recovery is possible
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Recover {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let settings = match &self.file {
            Some(path) => read_properties(path)?,
            None => Vec::new(),
        };
        let (config, _) =
            BrokerConfig::from_properties(Some(self.data.clone()), settings).map_err(Failure::usage)?;
        let recovery = Recovery::open(session.env.clone(), &config).await.map_err(failure)?;
        let own = recovery.standing();
        let others = recovery.ask_others().await.map_err(failure)?;
        let node_id = own.node_id;
        let voters = own.voters();
        let mut table = Table::new(&["NODE", "STATE", "VOTER", "TERM", "INDEX"]);
        for id in recovery.metadata().brokers.iter().map(|broker| broker.node_id) {
            let (state, standing) = match others.iter().find(|other| other.node_id == id) {
                _ if id == node_id => ("this node", Some(own)),
                Some(other) => ("running", Some(other)),
                None => ("no answer", None),
            };
            let (term, index) = standing.map(|standing| standing.position).unzip();
            let is_voter = if voters.contains(&id) { "yes" } else { "-" };
            table.row([id.to_string(), state.to_owned(), is_voter.to_owned(), or_dash(term), or_dash(index)]);
        }
        session.print(table.render()).await?;
        recovery.check(&others).map_err(failure)?;
        print_to_stderr(WARNING);
        print_incomplete(&recovery);
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            confirm(session, node_id).await?;
        }
        recovery.run().await.map_err(failure)?;
        print_to_stderr(&format!(
            "recovered the metadata quorum on node {node_id}: start this node, restart the other survivors, and replace \
             the lost nodes"
        ));
        print_to_stderr(
            "partitions accept `acks=all` and show their newest records once enough replicas are in sync",
        );
        Ok(())
    }
}

/// Prints which partitions this node cannot lead.
fn print_incomplete(recovery: &Recovery) {
    let node_id = recovery.standing().node_id;
    let mut count = 0_usize;
    let mut example = None;
    for topic in recovery.metadata().topics.iter() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let complete = [&partition.isr[..], &partition.elr, &partition.last_known_elr].concat();
            if complete.contains(&node_id) {
                continue;
            }
            count += 1;
            if example.is_none() {
                example = Some((format!("{}-{index}", topic.name), complete));
            }
        }
    }
    if let Some((name, complete)) = example {
        print_to_stderr(&format!(
            "  - This node lacks records of {}. These have no leader until a node with all records returns, for \
             example {name} with node {}.",
            counted(count, "partition"),
            comma_separated(&complete).replace(',', " or "),
        ));
    }
}

async fn confirm(session: &Session, node_id: i32) -> Result<(), Failure> {
    let unconfirmed = || Failure::new("the recovery was not confirmed, nothing was changed");
    if !io::stdin().is_terminal() {
        return Err(unconfirmed().hint("`--yes` confirms it"));
    }
    print_to_stderr(&format!("Recover the metadata quorum from node {node_id}? Type `yes` to continue."));
    let answer = session.env.blocking(|| io::stdin().lines().next()).await;
    match answer {
        Some(Ok(line)) if line.trim() == "yes" => Ok(()),
        _ => Err(unconfirmed()),
    }
}

fn failure(error: RecoveryError) -> Failure {
    let hint = match &error {
        RecoveryError::Lock(LockError::Held { .. }) => "stop the node first",
        RecoveryError::Lock(_) | RecoveryError::NoMember(_) | RecoveryError::Metadata(_) => {
            "use the data directory of a node that has survived"
        }
        RecoveryError::Config(_) | RecoveryError::Rejected { .. } => {
            "pass the settings file of this node with `--config-file`, or stop the other node"
        }
        RecoveryError::NotLost(_) => "start this node as usual; `headwater cluster status` shows the voters",
        RecoveryError::AlreadyRecovered(_) => "start this node as usual: it joins the new quorum",
        RecoveryError::Outdated(_) => "stop that node, and run this command with its data directory",
    };
    Failure::new(error).hint(hint)
}
