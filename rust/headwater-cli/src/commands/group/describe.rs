//! `headwater group describe`

use std::fmt::Write as _;

use clap::Args;
use headwater_client::admin::PartitionLag;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, counted, or_dash, text_or_dash};

/// Show members, committed offsets and lag of a group
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater group describe dashboard",
    "headwater group describe dashboard --json | jq '[.offsets[].lag] | add'",
))]
pub(crate) struct Describe {
    /// Name of the group
    group: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Described {
    group: String,
    state: String,
    protocol_type: String,
    protocol: String,
    coordinator: Option<i32>,
    members: Vec<Member>,
    offsets: Vec<Row>,
}

#[derive(Serialize)]
struct Member {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
}

impl Describe {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let mut answers = admin.describe_groups(&[&self.group]).await?;
        let group = match answers.pop_first() {
            Some((_, outcome)) => outcome?,
            None => return Err(unknown(&self.group)),
        };
        let offsets: Vec<Row> = admin.group_lag(&group).await?.into_iter().map(Row::from).collect();
        // Servers before KIP-1043 report an unknown group as dead.
        if group.state == "Dead" && offsets.is_empty() {
            return Err(unknown(&self.group));
        }
        let described = Described {
            coordinator: group.coordinator.map(|node| node.id),
            members: group
                .members
                .into_iter()
                .map(|member| Member {
                    id: member.member_id,
                    instance_id: member.group_instance_id,
                    client_id: member.client_id,
                    host: member.client_host,
                })
                .collect(),
            group: group.group_id,
            state: group.state,
            protocol_type: group.protocol_type,
            protocol: group.protocol,
            offsets,
        };
        let text = if self.json { table::json(&described) } else { show(&described) };
        session.print(text).await
    }
}

fn unknown(group: &str) -> Failure {
    Failure::new(format!("there is no group `{group}`")).hint("`headwater group list` shows the groups")
}

impl From<PartitionLag> for Row {
    fn from(row: PartitionLag) -> Row {
        Row {
            lag: row.lag(),
            topic: row.partition.topic.to_string(),
            partition: row.partition.partition,
            committed: row.committed,
            end_offset: row.end.ok().flatten(),
            member: row.member,
        }
    }
}

fn show(group: &Described) -> String {
    let members = counted(group.members.len(), "member");
    let mut text = format!("{}  {}  {members}", group.group, group.state);
    if !group.protocol.is_empty() {
        let _ = write!(text, "  {}", group.protocol);
    }
    text.push('\n');
    if !group.offsets.is_empty() {
        let mut table = Table::new(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"]);
        for row in &group.offsets {
            table.row([
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.committed),
                or_dash(row.end_offset),
                or_dash(row.lag),
                or_dash(row.member.as_ref()),
            ]);
        }
        text.push_str(&table.render());
    }
    if !group.members.is_empty() {
        let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST"]);
        for member in &group.members {
            let instance = or_dash(member.instance_id.as_ref());
            table.row([
                member.id.clone(),
                instance,
                text_or_dash(&member.client_id),
                text_or_dash(&member.host),
            ]);
        }
        text.push_str(&table.render());
    }
    text
}
