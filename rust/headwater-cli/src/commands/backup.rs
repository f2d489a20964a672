//! `headwater backup` and `headwater restore`.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use headwater_arrow::{LossKind, OnDataLoss, parse_duration};
use headwater_bucket::{At, Bucket, bucket_at};
use headwater_copier::{
    BackupDescription, BackupOptions, Beyond, Job, Options, Progress, RestoreReport, RestoredPoint,
    Selection, backup, check_backup, describe_backup, restore,
};
use headwater_env::net;
use headwater_error::printable;
use headwater_http::MetricsServer;
use indicatif::{DecimalBytes, HumanDuration};

use crate::client_flags::{ClientFlags, SourceFlags};
use crate::copying::{CopyFlags, JobFlags, suggest_subcommand, summary};
use crate::failure::{Failure, print_error, print_to_stderr};
use crate::options::{examples, parse_rate};
use crate::session::Session;
use crate::table::{self, Table, counted};
use crate::timestamp;
use crate::values::{RegistryFlags, StorageFlags};

/// Words that are more likely a mistaken command than a directory.
const VERBS: [&str; 9] =
    ["check", "create", "delete", "describe", "help", "list", "restore", "status", "verify"];
/// The number of problems in the text. JSON has all of them.
const PROBLEMS_MAX: usize = 30;

/// Back up a running cluster to a directory or to an object store
///
/// Stores topics with their offsets and transactions, settings, group offsets, schemas, ACLs and quotas, but no
/// credentials. It also works for Apache Kafka. Each run adds what is new, and continues where the last one stopped. A
/// second run for the same location ends the first.
///
/// S3, Google Cloud Storage and Azure use the usual variables and logins of their cloud, or `--storage-option`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = examples!(
    "headwater backup ./backup",
    "headwater backup s3://backups/shop 'shop.*' --follow --retention 30d",
    "headwater backup describe ./backup",
    "headwater backup check ./backup --full",
))]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: Option<Command>,
    /// A directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`
    #[arg(required = true)]
    location: Option<String>,
    /// Names of the topics, or patterns in which `*` stands for any text
    #[arg(value_name = "TOPIC", default_value = "*")]
    topics: Vec<String>,
    /// Topics to leave out, as names or patterns
    #[arg(long, value_name = "TOPIC[,…]", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Keep backing up until Ctrl-C, and wait during outages
    #[arg(short, long, help_heading = "Schedule and retention")]
    follow: bool,
    /// The time between two rounds of `--follow`
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration, requires = "follow", help_heading = "Schedule and retention")]
    interval: Duration,
    /// Delete records from the backup this long after their upload; compacted topics keep all keys [default: never]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = "Schedule and retention")]
    retention: Option<Duration>,
    /// Commit the offsets of the backup to this group, so that lag monitors show it
    #[arg(long, value_name = "GROUP", help_heading = "Schedule and retention")]
    group: Option<String>,
    /// Keep the records in the cluster until they are backed up: add the group to `retention.groups` of each topic.
    /// Without `--group`, the group is named after the location
    #[arg(long, help_heading = "Schedule and retention")]
    hold_retention: bool,
    /// Serve metrics for Prometheus at `http://HOST:PORT/metrics`, without TLS or a login
    #[arg(long, value_name = "HOST:PORT", requires = "follow")]
    metrics: Option<String>,
    /// Limit in bytes per second, such as `50MB`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// What to do if the cluster has removed records before their backup: `fail` stops the partition, and `warn` records
    /// the gap and continues
    #[arg(long, value_name = "HOW", default_value = "fail", help_heading = "Lost records")]
    on_data_loss: OnDataLoss,
    /// Copy topics with a stopped partition or a missing object again; `restore --at` still reaches their old copies
    #[arg(long, help_heading = "Lost records")]
    recopy: bool,
    #[command(flatten)]
    storage: StorageFlags,
    #[command(flatten)]
    output: JobFlags,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    Describe(Describe),
    Check(Check),
}

impl Backup {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let location = match &self.command {
            Some(Command::Describe(describe)) => return describe.run(session).await,
            Some(Command::Check(check)) => return check.run(session).await,
            None => self.location.as_deref().unwrap_or_default(),
        };
        if VERBS.contains(&location) {
            return Err(Failure::usage(format!("expected a location, got `{location}`")).hint(format!(
                "the commands are `backup describe`, `backup check` and `restore`; for a directory, write `./{location}`"
            )));
        }
        if !location.contains('/')
            && let Some(hint) = suggest_subcommand("backup", &["check", "describe"], location)
        {
            return Err(Failure::usage(format!("expected a location, got `{location}`"))
                .hint(format!("{hint} For a directory, write `./{location}`")));
        }
        if let Some(path) = self.topics.iter().find(|topic| topic.contains('/')) {
            return Err(Failure::usage(format!("expected a topic, got `{path}`"))
                .hint("the location comes first: `headwater backup LOCATION [TOPIC]...`"));
        }
        let options = BackupOptions {
            topics: Selection { include: self.topics.clone(), exclude: self.exclude.clone() },
            interval: self.interval,
            retention: self.retention,
            rate: self.throttle,
            accepts_loss: self.on_data_loss.accepts(LossKind::Deleted),
            recopies: self.recopy,
            group: self.group.clone(),
            holds_retention: self.hold_retention,
        };
        let bucket = open(session, location, &self.storage)?;
        let job = Job::new(&session.env, self.follow);
        let _metrics = match &self.metrics {
            Some(address) => Some(serve_metrics(session, address, &job).await?),
            None => None,
        };
        // With `--follow`, the backup runs as a service and must start during an outage too, so skip the check.
        let admin = if self.follow {
            self.client.unchecked_admin(session)?
        } else {
            session.unless_interrupted(self.client.admin(session)).await?
        };
        let registry = self.registry.open(session, &self.client.security())?;
        let work = backup(&admin, registry, bucket, &options, &job);
        let summary = |stored: &BackupDescription, progress: &Progress| {
            let records = counted(progress.records, "record");
            let size = DecimalBytes(progress.bytes);
            format!("backed up {records} ({size})\n{}", contents(stored))
        };
        self.output.run(session, &job, work, summary).await
    }
}

async fn serve_metrics(session: &Session, address: &str, job: &Job) -> Result<MetricsServer, Failure> {
    let failed = |error| Failure::usage(format!("cannot serve metrics at `{address}`: {error}"));
    let listener = net::listen(address).await.map_err(failed)?;
    print_to_stderr(&format!("metrics: http://{}/metrics", listener.local_addr().map_err(failed)?));
    let job = job.clone();
    let env = session.env.clone();
    Ok(MetricsServer::start(
        &session.env,
        listener,
        Box::new(move || metrics(&job.progress(), env.wall_ms())),
    ))
}

/// Returns the metrics in the text format of Prometheus. Those without a value yet are left out.
fn metrics(progress: &Progress, now_ms: i64) -> String {
    let Progress { records, bytes, lag, blocked_by, stopped, backup, .. } = progress;
    let point_ms = backup.and_then(|backup| backup.recovery_point_ms);
    let point_age = point_ms.map(|time_ms| now_ms.saturating_sub(time_ms).max(0).unsigned_abs() / 1000);
    let all = [
        ("records_total", "Records that this process has backed up", Some(*records)),
        ("bytes_total", "Bytes that this process has backed up", Some(*bytes)),
        ("lag", "Offsets that the current round has yet to copy", *lag),
        ("retrying", "Whether the cluster or the store is unavailable", Some(blocked_by.is_some().into())),
        ("stopped", "Stopped or damaged partitions, and offline topics", Some(stopped.len() as u64)),
        ("recovery_point_age_seconds", "Age of the last recovery point", point_age),
        ("size_bytes", "Size of the records in the backup", backup.map(|backup| backup.size_bytes)),
    ];
    let mut text = String::new();
    for (name, help, value) in all {
        let Some(value) = value else { continue };
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let name = format!("headwater_backup_{name}");
        text += &format!("# HELP {name} {help}.\n# TYPE {name} {kind}\n{name} {value}\n");
    }
    text
}

/// Show what a backup holds
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater backup describe ./backup",
    "headwater backup describe s3://backups/shop --at 2026-07-01T10:15Z --json",
))]
struct Describe {
    /// A directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`
    location: String,
    #[command(flatten)]
    storage: StorageFlags,
    #[command(flatten)]
    state: StateFlags,
    /// Print JSON, with each partition
    #[arg(long)]
    json: bool,
}

impl Describe {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let job = Job::new(&session.env, false);
        let mut found = None;
        let work = describe_backup(open(session, &self.location, &self.storage)?, self.state.at(), &job);
        let work = async { work.await.map(|stored| found = Some(stored)) };
        // This only reports outages of the store.
        JobFlags { json: false, quiet: true }.run(session, &job, work, |(), _| String::new()).await?;
        let text = match &found {
            Some(stored) if self.json => table::json(stored),
            Some(stored) => show(stored),
            None => String::new(),
        };
        session.print(text).await
    }
}

/// Check a backup without restoring it
///
/// Checks that all objects of the newest manifest exist and have the right size, and that no partition has stopped.
/// It needs no cluster, and can run during a backup. With `--source`, it also checks that the cluster still has the
/// history that was backed up. The exit code is 1 if it finds a problem.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater backup check ./backup",
    "headwater backup check s3://backups/shop --full --source localhost:9092",
))]
struct Check {
    /// A directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`
    location: String,
    #[command(flatten)]
    storage: StorageFlags,
    /// Also read all records and earlier manifests, and verify their checksums
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    output: JobFlags,
    #[command(flatten)]
    source: SourceFlags,
}

impl Check {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let job = Job::new(&session.env, false);
        let mut problems = Vec::new();
        let source = if self.source.is_given() {
            Some(session.unless_interrupted(self.source.admin(session)).await?)
        } else {
            None
        };
        let work = check_backup(open(session, &self.location, &self.storage)?, self.full, source, &job);
        let work = async { work.await.inspect(|check| problems.clone_from(&check.problems)) };
        let checked = if self.full { "all checksums were read" } else { "`--full` also reads the checksums" };
        let shown = self.output.run(session, &job, work, |check, _| {
            let found = match check.problems.len() {
                0 => "no problems".to_owned(),
                count => counted(count, "problem"),
            };
            format!("{found} found ({checked})\n{}", check.backup.as_ref().map(contents).unwrap_or_default())
        });
        shown.await?;
        for problem in problems.iter().take(PROBLEMS_MAX) {
            Failure::new(problem.clone().map_text(&|text| printable(text, &[]))).print();
        }
        if problems.len() > PROBLEMS_MAX {
            print_error(&format!("{} more", problems.len() - PROBLEMS_MAX), Some("`--json` lists all"));
        }
        if problems.is_empty() { Ok(()) } else { Err(Failure::AlreadyPrinted) }
    }
}

/// Restore topics or a whole cluster from a backup
///
/// Creates the topics with their old offsets, settings and schemas, and with the offsets of all groups unless `--groups`
/// selects some. Without names, it restores the whole cluster, including its settings, quotas and ACLs, but not its
/// users. The target can have any number of nodes.
///
/// Records and groups return to the last recovery point, or with `--at` to the last one before that time.
///
/// Topics are read-only until the end, when open transactions are aborted and reported. They stay read-only if their
/// retention would delete restored records, until `--topic-config` sets it. After an interruption, run the same command
/// again. Existing topics are never overwritten.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater restore ./backup",
    "headwater restore s3://backups/shop orders --topic-config retention.ms=-1",
    "headwater restore ./backup orders --at 2026-07-01T10:15Z --prefix before-",
))]
pub(crate) struct Restore {
    /// A directory, or a URL with `s3://`, `gs://`, `az://` or `abfss://`
    location: String,
    #[command(flatten)]
    storage: StorageFlags,
    /// Names of the topics, or patterns in which `*` stands for any text [default: the whole cluster]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    state: StateFlags,
    /// What to do with records beyond the recovery point: `discard` leaves them in the backup, and `keep` restores them,
    /// so that groups may repeat work
    #[arg(long, value_name = "ACTION", default_value = "discard", help_heading = "Recovery point")]
    beyond: Beyond,
    /// Which topics to restore if the backup has several with one name; `backup describe` lists the ids
    #[arg(
        long,
        value_name = "ID[,…]",
        value_delimiter = ',',
        allow_hyphen_values = true,
        help_heading = "What to copy"
    )]
    topic_ids: Vec<String>,
    #[command(flatten)]
    copy: CopyFlags,
    /// Keep the topics read-only, so that a later run can add to them
    #[arg(long, help_heading = "Target topics")]
    read_only: bool,
    #[command(flatten)]
    output: JobFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Restore {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let options = Options {
            read_only: self.read_only,
            beyond: Some(self.beyond),
            topic_ids: self.topic_ids.clone(),
            ..self.copy.options(&self.topics)?
        };
        let bucket = open(session, &self.location, &self.storage)?;
        let job = Job::new(&session.env, false);
        let target = session.unless_interrupted(self.client.admin(session)).await?;
        let summary = |report: &RestoreReport, progress: &Progress| {
            let applied = &report.administration;
            let time = timestamp::show(report.time_ms);
            let rest =
                listed(&[(applied.settings, "setting"), (applied.quotas, "quota"), (applied.acls, "ACL")]);
            format!(
                "restored from manifest {} of {time}{rest}\n{}{}",
                report.manifest,
                report.recovery_point.map(show_point).unwrap_or_default(),
                summary(&report.copy, progress)
            )
        };
        let work = restore(bucket, self.state.at(), &target, &options, &job);
        self.output.run(session, &job, work, summary).await
    }
}

#[derive(Debug, Args)]
struct StateFlags {
    /// Use an earlier state: a date and time (UTC by default), `@MILLISECONDS`, or the number of a manifest
    #[arg(long, value_name = "TIME|MANIFEST", value_parser = parse_at, help_heading = "Recovery point")]
    at: Option<At>,
}

impl StateFlags {
    fn at(&self) -> At {
        self.at.unwrap_or(At::Latest)
    }
}

fn parse_at(text: &str) -> Result<At, &'static str> {
    if let Ok(manifest) = text.parse() {
        return Ok(At::Manifest(manifest));
    }
    let time = timestamp::parse(text).map(At::Time);
    time.ok_or("expected a time such as `2026-07-01T10:15Z`, or the number of a manifest")
}

fn open(session: &Session, location: &str, storage: &StorageFlags) -> Result<Arc<dyn Bucket>, Failure> {
    bucket_at(&session.env, location, &storage.storage_option).map_err(Failure::usage)
}

/// Returns `, 2 groups, 1 schema`, without the counts that are zero.
fn listed(counts: &[(usize, &str)]) -> String {
    counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| format!(", {}", counted(*count, noun)))
        .collect()
}

fn show_point(point: RestoredPoint) -> String {
    format!(
        "the recovery point is {} old and {}; {} {} beyond it\n",
        HumanDuration(Duration::from_millis(point.age_ms.unsigned_abs())),
        if point.exact { "exact" } else { "not exact" },
        if point.kept { "also restored" } else { "the backup has" },
        counted(point.records_beyond, "record")
    )
}

fn contents(stored: &BackupDescription) -> String {
    format!(
        "manifest {} of {}{} has {} ({}){}",
        stored.manifest,
        timestamp::show(stored.time_ms),
        if stored.complete { "" } else { " is incomplete, and" },
        counted(stored.topics.len(), "topic"),
        DecimalBytes(stored.size_bytes),
        listed(&[
            (stored.groups.len(), "group"),
            (stored.schemas, "schema"),
            (stored.quotas, "quota"),
            (stored.acls, "ACL")
        ])
    )
}

fn show(stored: &BackupDescription) -> String {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "RECORDS", "SIZE", "DELETED", "ID"]);
    let mut notes = String::new();
    for topic in &stored.topics {
        table.row([
            topic.topic.clone(),
            topic.partitions.len().to_string(),
            topic.records.to_string(),
            DecimalBytes(topic.size_bytes).to_string(),
            table::or_dash(topic.deleted_ms.map(timestamp::show)),
            topic.topic_id.clone(),
        ]);
        for one in &topic.partitions {
            if let Some(reason) = &one.stopped {
                notes += &format!("stopped: {reason}\n");
            }
            notes.extend(one.gaps.iter().map(|gap| {
                format!("gap: {}-{}: offsets {} to {}\n", topic.topic, one.partition, gap.start, gap.end - 1)
            }));
        }
    }
    format!(
        "backup of the cluster {}\n{}\nlast recovery point: {}\n\n{}{notes}",
        stored.cluster_id,
        contents(stored),
        stored.recovery_point.map_or("none".into(), |point| timestamp::show(point.time_ms)),
        table.render()
    )
}
