//! `headwater repair`: skips damaged records of which no intact copy exists.

use std::path::PathBuf;

use clap::Args;
use headwater_env::{Env, LockError};
use headwater_log::{OpenDirError, ReadOnlyDir, SegmentRebuild};
use headwater_record::TopicPartition;
use serde::Serialize;

use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, counted};

/// Skip damaged records in the data directory of a stopped server
///
/// A node of a cluster repairs damage by itself, from the other replicas. Use this command only if there is no intact
/// copy, which `headwater cluster status` and the log of the server report.
///
/// The command lists the damaged batches and missing segments, and asks before it changes anything. Their records are
/// then lost, and consumers continue after them. All other records keep their offsets.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater repair ./data",
    "headwater repair ./data --dry-run --json",
    "headwater repair ./data --partition orders-0 --yes",
))]
pub(crate) struct Repair {
    /// Data directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Repair only this partition; can be repeated
    #[arg(long = "partition", value_name = "TOPIC-INDEX")]
    partitions: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Only list the damage
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What a repair would change.
struct RepairPlan {
    /// Keeps the directory locked.
    directory: ReadOnlyDir,
    segments: Vec<SegmentRebuild>,
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Report<'a> {
    repaired: bool,
    damage: &'a [Row],
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    file: PathBuf,
    position: u64,
    what: String,
    first_offset: i64,
    /// The number of offsets from `first_offset` on whose records are lost.
    lost_offsets: i64,
    /// Whether an unknown number of records may be lost at the end of the partition.
    may_lose_newest: bool,
}

impl Repair {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let env = session.env.clone();
        let path = self.directory.clone();
        let names = self.partitions.clone();
        let RepairPlan { directory, segments, rows } =
            session.env.blocking(move || plan(env, &path, &names)).await?;
        if !self.json {
            session.print(rows.iter().map(Row::line).collect()).await?;
        }
        let repaired = !rows.is_empty() && !self.dry_run && (self.yes || confirm(session, &rows).await);
        let summary = format!("repaired {}", counted(segments.len() as u64, "segment"));
        if repaired {
            let outcome = session.env.blocking(move || directory.skip_damage(segments)).await;
            outcome.map_err(|error| Failure::new(error.to_string()))?;
        }
        if self.json {
            session.print(table::json(&Report { repaired, damage: &rows })).await?;
        } else if repaired || rows.is_empty() {
            print_to_stderr(if repaired { &summary } else { "no damaged records" });
        }
        if repaired || rows.is_empty() || self.dry_run {
            return Ok(());
        }
        Err(Failure::new("the repair was not confirmed, nothing was changed").hint("`--yes` confirms it"))
    }
}

fn plan(env: Env, path: &std::path::Path, names: &[String]) -> Result<RepairPlan, Failure> {
    let directory = ReadOnlyDir::open(env, path).map_err(|error| match error {
        OpenDirError::Lock(LockError::Held { holder, .. }) => {
            Failure::new(format!("`{}` is in use by {holder}", path.display())).hint("stop the server first")
        }
        error => Failure::new(error.to_string()),
    })?;
    let found = directory.partitions().map_err(|error| Failure::new(error.to_string()))?;
    let mut partitions: Vec<TopicPartition> = found.into_iter().map(|found| found.topic_partition).collect();
    if let Some(name) = names.iter().find(|name| partitions.iter().all(|found| found.to_string() != **name)) {
        return Err(Failure::new(format!("there is no partition `{name}` in `{}`", path.display())));
    }
    partitions.retain(|partition| names.is_empty() || names.contains(&partition.to_string()));
    let mut segments = Vec::new();
    let mut rows = Vec::new();
    for partition in partitions {
        for segment in directory.inspect(&partition).map_err(|error| Failure::new(error.to_string()))? {
            rows.extend(segment.holes().iter().map(|hole| Row {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                file: hole.damage.file.clone(),
                position: hole.damage.position,
                what: hole.damage.reason.clone(),
                first_offset: hole.offsets.start,
                lost_offsets: if segment.can_restore(hole) {
                    0
                } else {
                    hole.offsets.end - hole.offsets.start
                },
                may_lose_newest: segment.may_lose_tail(),
            }));
            segments.push(segment);
        }
    }
    Ok(RepairPlan { directory, segments, rows })
}

/// Asks the user at the terminal. Returns `false` if there is none.
async fn confirm(session: &Session, rows: &[Row]) -> bool {
    let lost = counted(rows.iter().map(|row| row.lost_offsets.unsigned_abs()).sum::<u64>(), "offset");
    session.confirm(&format!("The repair gives up {lost} and cannot be undone.")).await
}

impl Row {
    fn line(&self) -> String {
        let Row { topic, partition, position, what, first_offset, .. } = self;
        let loss = match (self.lost_offsets, self.may_lose_newest) {
            (0, false) => "no record is lost".to_owned(),
            (_, true) => format!("records from offset {first_offset} on are lost"),
            (count, false) => format!("offsets {first_offset} to {} are lost", first_offset + count - 1),
        };
        format!("{topic}-{partition}: {loss}: {} at byte {position}: {what}\n", self.file.display())
    }
}
