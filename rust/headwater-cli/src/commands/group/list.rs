//! `headwater group list`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use headwater_client::admin::TotalLag;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, text_or_dash};

/// How many groups are requested at a time. The queue of a connection is limited.
const GROUPS_AT_ONCE: usize = 16;
/// How long each call for the lag may take, so that one failed node does not hold up the list.
const LAG_TIMEOUT: Duration = Duration::from_secs(10);

/// List groups with their lag
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater group list", "headwater group list --json"))]
pub(crate) struct List {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row {
    group: String,
    state: String,
    #[serde(rename = "type")]
    kind: String,
    protocol_type: String,
    #[serde(flatten)]
    total: TotalLag,
}

impl List {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let groups = admin.list_groups().await?;
        let admin = admin.within(LAG_TIMEOUT);
        let mut lags = Vec::new();
        let mut errors = Vec::new();
        for some in groups.chunks(GROUPS_AT_ONCE) {
            let calls = some.iter().map(|group| admin.group_positions(group.group_id.clone()));
            for outcome in join_all(calls).await {
                match outcome {
                    Ok(lag) => lags.push(lag),
                    Err(error) => errors.push(error),
                }
            }
        }
        let metadata = admin.client().refresh_all_metadata(LAG_TIMEOUT).await?;
        errors.extend(admin.measure_lag(&metadata, &mut lags).await?);
        super::warn_of(&errors);
        let totals = BTreeMap::from_iter(lags.iter().map(|group| (&group.id, group.total())));
        let rows: Vec<Row> = groups
            .into_iter()
            .map(|group| Row {
                total: totals.get(&group.group_id).copied().unwrap_or_default(),
                group: group.group_id,
                state: group.state,
                kind: group.group_type,
                protocol_type: group.protocol_type,
            })
            .collect();
        let text = if self.json { table::json(&rows) } else { show(&rows) };
        session.print(text).await
    }
}

fn show(rows: &[Row]) -> String {
    let mut table = Table::new(&["GROUP", "STATE", "TYPE", "PROTOCOL", "LAG"]);
    for row in rows {
        let cells = [&row.group, &row.state, &row.kind, &row.protocol_type, &row.total.to_string()];
        table.row(cells.map(|cell| text_or_dash(cell)));
    }
    table.render()
}
