//! `headwater mirror`: follows the topics of another cluster, shows their state, and promotes them.

use std::time::Duration;

use clap::{Args, Subcommand};
use headwater_arrow::parse_duration;
use headwater_client::mirror::{MirrorState, MirrorStatus};
use headwater_copier::{Beyond, Job, PromotionPlan, Selection, copy, promote, status, unlock};
use headwater_error::printable;

use crate::client_flags::{ClientFlags, SourceFlags};
use crate::copying::{CopyFlags, JobFlags, states, suggest_subcommand, summary};
use crate::failure::{DEGRADED, Failure, print_to_stderr};
use crate::options::{examples, key_value};
use crate::session::Session;
use crate::table::{self, Table, counted, or_dash, text_or_dash};
use crate::values::RegistryFlags;

/// Keep read-only copies of another cluster's topics up to date (experimental)
///
/// Copies like `clone`, and then follows the source until Ctrl-C or the promotion: records, new partitions, new topics
/// that match a pattern, settings, schemas and group offsets. Outages of either side are retried. The command keeps no
/// local state, and continues where the last run stopped. A second one for the same topics ends the first.
///
/// After a planned promotion between Headwater clusters, swap `--source` and `--bootstrap` to reverse the direction.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = examples!(
    "headwater mirror '*' --source kafka.example:9092 --groups '*'",
    "headwater mirror 'shop.*' --source-config-file east.properties -F west.properties --throttle 50MB",
    "headwater mirror status",
    "headwater mirror promote '*' --source kafka.example:9092",
))]
pub(crate) struct Mirror {
    #[command(subcommand)]
    command: Option<Command>,
    /// Names of the topics, or patterns in which `*` stands for any text
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    copy: CopyFlags,
    #[command(flatten)]
    output: JobFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    Status(Status),
    Promote(Promote),
    Unlock(Unlock),
}

impl Mirror {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.command {
            Some(Command::Status(status)) => session.unless_interrupted(status.run(session)).await,
            Some(Command::Promote(promote)) => promote.run(session).await,
            Some(Command::Unlock(unlock)) => session.unless_interrupted(unlock.run(session)).await,
            None => {
                let options = self.copy.options(&self.topics)?;
                let job = Job::new(&session.env, true);
                // A topic may resemble a subcommand, so this is only a hint for a command without a usable source.
                let suggest = |failure: Failure| {
                    let word = self.topics.first().map_or("", String::as_str);
                    match suggest_subcommand("mirror", &["promote", "status", "unlock"], word) {
                        Some(hint) => failure.hint(hint),
                        None => failure,
                    }
                };
                // A mirror runs as a service and must start during an outage too, so neither side is checked first.
                let source = self.source.unchecked_admin(session).map_err(suggest)?;
                let target = self.client.unchecked_admin(session)?;
                let registry = self.registry.open(session, &source.client().config().security)?;
                let work = copy(&source, registry, &target, &options, &job);
                self.output.run(session, &job, work, summary).await
            }
        }
    }
}

/// Show the state and the lag of mirrors
///
/// The lag is that of the copier's last report. If the report is older than a few seconds, the copier is not running or
/// cannot reach the source.
///
/// A forced promotion would return to the recovery point.
///
/// Exit code 3: the copy of a topic, a partition or a group has stopped.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater mirror status", "headwater mirror status orders --json"))]
struct Status {
    /// Names or patterns
    #[arg(value_name = "TOPIC", default_value = "*")]
    topics: Vec<String>,
    /// Print JSON, with each partition
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Status {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let mirrors = status(&self.client.admin(session).await?, &Selection::of(&self.topics)).await?;
        let text = if self.json { table::json(&mirrors) } else { show(&mirrors, session.env.wall_ms()) };
        session.print(text).await?;
        for one in &mirrors {
            if has_stopped(one) || !one.stopped_groups.is_empty() || !one.stopped_topics.is_empty() {
                return Err(Failure::Exit(DEGRADED));
            }
        }
        Ok(())
    }
}

fn has_stopped(mirror: &MirrorStatus) -> bool {
    mirror.state == MirrorState::Mirroring && mirror.partitions.iter().any(|one| one.stopped.is_some())
}

fn show(mirrors: &[MirrorStatus], now_ms: i64) -> String {
    let mut table = Table::new(&["TOPIC", "STATE", "LAG", "REPORTED", "RECOVERY POINT", "SOURCE", "CLUSTER"]);
    let mut notes = Vec::new();
    for mirror in mirrors {
        table.row([
            mirror.topic.clone(),
            if has_stopped(mirror) { "stopped" } else { mirror.state.name() }.to_owned(),
            or_dash(mirror.lag),
            or_dash(mirror.report_age_ms.map(|age_ms| format!("{} s ago", age_ms / 1000))),
            or_dash(mirror.recovery_point.map(|point| {
                let exact = if point.exact { ", exact" } else { "" };
                format!("{} s ago{exact}", now_ms.saturating_sub(point.time_ms).max(0) / 1000)
            })),
            text_or_dash(&mirror.source_topic),
            text_or_dash(&mirror.source_cluster_id),
        ]);
        notes.extend(mirror.stopped_groups.iter().map(|group| {
            format!(
                "stopped: the offsets of the group `{group}` in {} are not copied; if it was only tried here, delete it",
                mirror.topic
            )
        }));
        let topics = mirror.stopped_topics.iter().map(|topic| {
            format!("stopped: the topic `{topic}` is offline in the source or was refused here; the copier's output says which")
        });
        let schemas = mirror.schema_problems.iter().filter(|_| mirror.state.is_copy());
        for note in topics.chain(schemas.map(|problem| format!("schemas: {problem}"))) {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        for one in &mirror.partitions {
            if let Some(reason) = &one.stopped {
                notes.push(format!("stopped: {reason}"));
            }
            notes.extend(one.gaps.iter().map(|gap| format!("gap: {}", gap.reason)));
            if one.aborted_count > 0 {
                let transactions = counted(one.aborted_count, "transaction");
                notes.push(format!("aborted: {transactions} in {}-{}", mirror.topic, one.partition));
            }
        }
    }
    let mut text = table.render();
    for note in &notes {
        text += &printable(note, &[]);
        text.push('\n');
    }
    text
}

/// Make mirrors writable
///
/// A planned promotion needs `--source`. Stop the producers and consumers first. The command copies the remaining
/// records, schemas and group offsets, whether or not the mirror is running, and fails if the source still receives
/// records. A Headwater source becomes read-only.
///
/// `--force` is for a source that is lost. Groups continue at the last recovery point. The command aborts open
/// transactions, and reports what may be missing or repeated.
///
/// Retention begins with the promotion. The command is safe to repeat.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater mirror promote orders --source kafka.example:9092",
    "headwater mirror promote '*' --force --beyond discard",
))]
struct Promote {
    /// Names in this cluster, or patterns
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Promote without the source, and accept that records may be missing
    #[arg(long, conflicts_with_all = ["source", "source_config_file", "source_config", "schema_registry", "observe"])]
    force: bool,
    /// What to do with records that were copied after the last recovery point: `keep` or `discard`
    ///
    /// With `keep`, groups may repeat results. `discard` deletes the records, so that exactly-once pipelines stay exact.
    /// Required if there are such records and the point is exact. Otherwise they are kept.
    #[arg(long, value_name = "ACTION", requires = "force", conflicts_with_all = ["source", "source_config_file"])]
    beyond: Option<Beyond>,
    /// How long a source that cannot be made read-only must receive no records
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    observe: Duration,
    /// Topic setting to change first, such as `retention.ms=-1`; may be repeated
    #[arg(short = 'c', long, value_name = "KEY=VALUE", value_parser = key_value)]
    topic_config: Vec<(String, String)>,
    #[command(flatten)]
    output: JobFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Promote {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let mut plan = None;
        if !self.force {
            let source = session.unless_interrupted(self.source.admin(session)).await;
            let source =
                source.map_err(|failure| failure.hint("if the source is lost, use `--force` instead"))?;
            let registry = self.registry.open(session, &source.client().config().security)?;
            plan = Some(PromotionPlan { source, registry, observe: self.observe });
        }
        let target = session.unless_interrupted(self.client.admin(session)).await?;
        let topics = Selection::of(&self.topics);
        let job = Job::new(&session.env, false);
        let work =
            promote(&target, &topics, plan, self.beyond, self.topic_config.iter().cloned().collect(), &job);
        self.output.run(session, &job, work, |report, _| states(report)).await
    }
}

/// Make the source of a planned promotion writable again
///
/// Run this against the old source, to abandon a switch. Once both sides have new records, the direction cannot be
/// reversed without a new copy.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater mirror unlock orders --bootstrap east.example:9092"))]
struct Unlock {
    /// Names or patterns
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Print the names as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Unlock {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let names = unlock(&self.client.admin(session).await?, &Selection::of(&self.topics)).await?;
        if self.json {
            return session.print(table::json(&names)).await;
        }
        print_to_stderr(&format!("unlocked {}", counted(names.len(), "topic")));
        Ok(())
    }
}
