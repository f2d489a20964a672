//! `headwater group describe`

use std::fmt::Write as _;

use clap::Args;
use headwater_client::admin::{GivenUp, GroupType, TotalLag};
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, counted, or_dash, text_or_dash};

/// Show members, committed offsets and lag of a group
///
/// For a share group, START is the oldest unfinished record, and LAG counts only the unfinished records.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater group describe dashboard",
    "headwater group describe dashboard --json | jq .lag",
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
    #[serde(rename = "type")]
    kind: &'static str,
    epoch: Option<i32>,
    state: String,
    protocol_type: String,
    protocol: String,
    coordinator: Option<i32>,
    #[serde(flatten)]
    total: TotalLag,
    #[serde(skip_serializing_if = "Option::is_none")]
    given_up: Option<GivenUp>,
    members: Vec<Member>,
    offsets: Vec<Row>,
}

#[derive(Serialize)]
struct Member {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    #[serde(rename = "type")]
    kind: &'static str,
    epoch: Option<i32>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
    members: usize,
}

impl Describe {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let (group, errors) = admin.group_lag(&self.group).await?;
        super::warn_of(&errors);
        let description = group.description.as_ref();
        let members = description.iter().flat_map(|group| group.members.clone()).map(|member| Member {
            id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: member.client_host,
            kind: member.member_type.name(),
            epoch: member.epoch,
        });
        let offsets = group.partitions.iter().map(|(name, one)| Row {
            topic: name.topic.to_string(),
            partition: name.partition,
            committed: one.committed,
            end_offset: one.end(),
            lag: one.lag(),
            member: one.member.clone(),
            members: one.members(),
        });
        let described = Described {
            group: group.id.clone(),
            kind: group.type_name(),
            epoch: description.and_then(|group| group.epoch),
            state: group.state().to_owned(),
            protocol_type: description.map(|group| group.protocol_type.clone()).unwrap_or_default(),
            protocol: description.map(|group| group.protocol.clone()).unwrap_or_default(),
            coordinator: description.and_then(|group| Some(group.coordinator.as_ref()?.id)),
            total: group.total(),
            given_up: group.given_up(),
            members: members.collect(),
            offsets: offsets.collect(),
        };
        let text = if self.json { table::json(&described) } else { show(&described) };
        session.print(text).await
    }
}

fn show(group: &Described) -> String {
    let members = if group.state == "Unknown" {
        "members unknown".to_owned()
    } else {
        counted(group.members.len(), "member")
    };
    let mut text = format!("{}  {}  {members}", group.group, group.state);
    if !group.protocol.is_empty() {
        let _ = write!(text, "  {}", group.protocol);
    }
    if let Some(epoch) = group.epoch {
        let _ = write!(text, "  type {}  epoch {epoch}", group.kind);
    }
    let _ = writeln!(text, "  lag {}", group.total);
    if let Some(given_up) = group.given_up.filter(|given_up| given_up.total() > 0) {
        let _ = writeln!(text, "given up: {given_up}");
    }
    if !group.offsets.is_empty() {
        let is_share = group.kind == GroupType::Share.name();
        let mut table = if is_share {
            Table::new(&["TOPIC", "PARTITION", "START", "END", "LAG", "MEMBERS"])
        } else {
            Table::new(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"])
        };
        for row in &group.offsets {
            table.row([
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.committed),
                or_dash(row.end_offset),
                or_dash(row.lag),
                if is_share { row.members.to_string() } else { or_dash(row.member.as_ref()) },
            ]);
        }
        text.push_str(&table.render());
    }
    if !group.members.is_empty() {
        let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "TYPE", "EPOCH"]);
        for member in &group.members {
            let instance = or_dash(member.instance_id.as_ref());
            table.row([
                member.id.clone(),
                instance,
                text_or_dash(&member.client_id),
                text_or_dash(&member.host),
                member.kind.to_owned(),
                or_dash(member.epoch),
            ]);
        }
        text.push_str(&table.render());
    }
    text
}
