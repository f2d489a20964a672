//! `headwater group reset`

use std::collections::BTreeSet;

use clap::Args;
use headwater_arrow::ScanBound;
use headwater_client::Admin;
use headwater_client::admin::GroupLag;
use headwater_http::reset::{self, Move};
use serde_json::json;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table, counted, or_dash};

/// Move a group to another position, to read records again or to skip them
///
/// Shows the new offsets, asks for confirmation, and then commits exactly those. The group must have no members.
/// A share group delivers all records from the new offsets on, including those that it has already accepted.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater group reset dashboard --to earliest",
    "headwater group reset dashboard --to 2026-07-01T12:00:00Z --dry-run",
    "headwater group reset dashboard --topic flights --to 2:1701 --yes",
))]
pub(crate) struct Reset {
    /// Name of the group
    group: String,
    /// The new position: `earliest`, `latest`, an offset, `-COUNT` before the end, offsets by partition (`0:17,1:4`),
    /// or a time
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true)]
    to: ScanBound,
    /// Topic in which the group moves; may be repeated [default: all topics of the group]
    #[arg(long)]
    topic: Vec<String>,
    /// Partitions in which it moves [default: all]
    #[arg(short, long, value_name = "N[,N…]", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Only show the new offsets
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Reset {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let id = &self.group;
        let group = admin.group_positions(id.clone()).await?;
        let moves = self.plan(&admin, &group).await?;
        let text = if self.json { table::json(&json!({ "offsets": moves })) } else { show(&moves) };
        session.print(text).await?;
        if !group.exists() {
            print_to_stderr(&format!(
                "warning: there is no group `{id}`, so a reset creates it as a classic group"
            ));
        }
        if group.partitions.values().any(|one| one.share.is_some()) {
            print_to_stderr("warning: a share group also repeats the accepted records after its new offsets");
        }
        if group.description.is_some_and(|group| !group.members.is_empty()) {
            let problem = format!("group `{id}` has members");
            let hint = "stop its consumers before a reset";
            if !self.dry_run {
                return Err(Failure::new(format!("{problem}, nothing was changed")).hint(hint));
            }
            print_to_stderr(&format!("warning: {problem}; {hint}"));
        }
        if self.dry_run {
            return Ok(());
        }
        if !self.yes && !session.confirm("Commit these offsets?").await {
            return Err(
                Failure::new("the reset was not confirmed, nothing was changed").hint("`--yes` confirms it")
            );
        }
        reset::apply(&admin, id, &moves).await.map_err(|error| {
            Failure::new(error)
                .hint("the group must have no members, and you need `read` on it and on the topics")
        })?;
        print_to_stderr(&format!("committed {}", counted(moves.len(), "offset")));
        Ok(())
    }

    async fn plan(&self, admin: &Admin, group: &GroupLag) -> Result<Vec<Move>, Failure> {
        let mut topics: BTreeSet<&str> = self.topic.iter().map(String::as_str).collect();
        let partitions = (!self.partitions.is_empty()).then(|| BTreeSet::from_iter(self.partitions.clone()));
        if topics.is_empty() {
            topics.extend(group.partitions.keys().map(|name| &*name.topic));
            if topics.is_empty() {
                return Err(Failure::new(format!("group `{}` has no offsets", group.id))
                    .hint("check its name with `headwater group list`, or choose a topic with `--topic`"));
            }
            if topics.len() > 1
                && (partitions.is_some() || self.to.is_shared() || self.to.by_partition().is_some())
            {
                return Err(Failure::usage(
                    "the group reads several topics, so offsets and partitions are ambiguous",
                )
                .hint("choose a topic with `--topic`"));
            }
        }
        let mut moves = Vec::new();
        for topic in admin.look_up_topics(&Vec::from_iter(topics), false).await?.into_values() {
            let planned = reset::plan(admin, &group.id, &topic?, partitions.clone(), &self.to).await;
            moves.extend(planned.map_err(|error| {
                Failure::new(error).hint("`headwater topic describe` shows partitions and offsets")
            })?);
        }
        Ok(moves)
    }
}

fn show(moves: &[Move]) -> String {
    let mut table = Table::new(&["TOPIC", "PARTITION", "COMMITTED", "NEW", "END", "EFFECT"]);
    for Move { topic, partition, previous, offset, end_offset } in moves {
        let effect = match previous.map(|previous| offset.saturating_sub(previous)) {
            None => "first commit".to_owned(),
            Some(0) => "no change".to_owned(),
            Some(count @ 1..) => format!("skips {count}"),
            Some(count) => format!("repeats {}", count.unsigned_abs()),
        };
        table.row([
            topic.clone(),
            partition.to_string(),
            or_dash(*previous),
            offset.to_string(),
            end_offset.to_string(),
            effect,
        ]);
    }
    table.render()
}
