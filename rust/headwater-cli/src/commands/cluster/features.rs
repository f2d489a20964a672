//! `headwater cluster features` and `headwater cluster upgrade`

use std::collections::BTreeMap;

use clap::Args;
use headwater_client::admin::{Feature, UpgradeType};
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, or_dash};

/// The feature that says which metadata records the cluster may write.
const METADATA_VERSION: &str = "headwater.metadata.version";

/// Show the level of each feature that the cluster uses, and the levels that a node supports
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater cluster features", "headwater cluster features --node 2 --json"))]
pub(crate) struct Features {
    /// Ask this node [default: any]
    #[arg(long, value_name = "NODE")]
    node: Option<i32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row {
    feature: String,
    level: i16,
    supported: Option<(i16, i16)>,
}

impl Features {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let features = self.client.reading_admin(session).await?.describe_features(self.node).await?;
        let row = |(feature, Feature { level, supported })| Row { feature, level, supported };
        let rows: Vec<Row> = features.by_name.into_iter().map(row).collect();
        if self.json {
            return session.print(table::json(&rows)).await;
        }
        let mut table = Table::new(&["FEATURE", "LEVEL", "SUPPORTED"]);
        for Row { feature, level, supported } in rows {
            table.row([
                feature,
                level.to_string(),
                or_dash(supported.map(|(min, max)| format!("{min}-{max}"))),
            ]);
        }
        session.print(table.render()).await
    }
}

/// Turn on the features of a new version, after every node runs it
///
/// Raises `headwater.metadata.version` to the highest level that a node supports. The cluster rejects that while a node
/// runs an older version. Afterwards, nodes cannot return to an older version.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater cluster upgrade --dry-run", "headwater cluster upgrade"))]
pub(crate) struct Upgrade {
    /// Only check whether the cluster can be upgraded
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Upgrade {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        // Ask every node, because an old node alone would report that there is nothing to do.
        let mut reports = Vec::new();
        for node in admin.describe_cluster().await?.nodes {
            let mut features = admin.describe_features(Some(node.id)).await?;
            if let Some(report) = features.by_name.remove(METADATA_VERSION) {
                reports.push(report);
            }
        }
        let level = reports.iter().map(|feature| feature.level).max().unwrap_or(0);
        let Some(highest) = reports.iter().filter_map(|feature| Some(feature.supported?.1)).max() else {
            let hint = "restart the nodes with a newer Headwater first; Apache Kafka has `kafka-features.sh`";
            return Err(Failure::new(format!("no node supports `{METADATA_VERSION}`")).hint(hint));
        };
        if highest <= level {
            print_to_stderr(&format!("`{METADATA_VERSION}` is already at the highest level, {level}"));
            return Ok(());
        }
        let levels = BTreeMap::from([(METADATA_VERSION.to_owned(), (highest, UpgradeType::Upgrade))]);
        for outcome in admin.update_features(&levels, self.dry_run).await?.into_values() {
            outcome?;
        }
        let event = if self.dry_run { "would raise" } else { "raised" };
        print_to_stderr(&format!("{event} `{METADATA_VERSION}` from {level} to {highest}"));
        Ok(())
    }
}
