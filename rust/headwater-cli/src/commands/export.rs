//! `headwater export`: writes a topic to Parquet files, over the network or from a stopped server's data directory.
//!
//! The exporter runs on a blocking thread. A signal sets its cancel flag, and the command waits until it has cleaned
//! up.

mod lake;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use headwater_arrow::source::{ClusterSources, ReadOnlySources, SCAN_SETTINGS, Sources, StoppedDirError};
use headwater_arrow::{
    BytesLayout, CancelFlag, Coverage, DecodeError, ExportError, ExportOptions, ExportProgress, ExportReport,
    Interruption, OnDataLoss, ScanBound, ScanError, ScanPlan, Schemas, SourceError, export,
};
use headwater_client::{Bootstrap, ClientError, Consumer, ConsumerConfig, IsolationLevel};
use headwater_env::{Disk, Env};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use tokio::runtime::Handle;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, counted};
use crate::values::ValueFlags;

/// Write a topic to Parquet files, an Iceberg table or a Delta table
///
/// Writes one directory per partition (`partition=0/`, `partition=1/`, …) with columns for key, value, topic, offset,
/// timestamp, timestamp type and headers, compressed with zstd. DuckDB, Polars, Spark and pyarrow read the whole
/// target and derive a `partition` column from the directory names. With `--value-format json` each field of the
/// values becomes its own column.
///
/// Exports the committed records that exist when the command starts, and prints the `--start` with which a next export
/// continues, unless `--end` is a time. Files are written next to the target and renamed at the end, so the target is
/// never incomplete. With `--data` no server is needed: the data directory of a stopped one is read and not changed.
///
/// Inferred columns match those of the topic's other exports in the same parent directory. If the directories are named
/// like `day=1` and `day=2`, earlier exports are rewritten when a field is new or needs a wider type.
///
/// A second export to the same target continues where the first one ended, and turns it into a table. So does every
/// later one: a table gets each record exactly once, also after a crash. `--follow`, `--format` or an `s3://` target
/// create a table at once. Tables need the wheel's extra `lake`, `iceberg`, `delta` or `s3`.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater export flights --to flights.parquet",
    "headwater export flights --to july.parquet --start 2013-07-01 --end 2013-08-01",
    "headwater export flights --to flights/run=2 --start 0:1200,1:1180",
    "headwater export flights --to flights.parquet --value-format json --value-schema 'carrier string, delay long'",
    "headwater export flights --to flights.parquet --data ./data --overwrite",
    "headwater export flights --to lake/flights --follow --value-format json --partition-by timestamp",
    "headwater export flights --to s3://lake/flights --format iceberg --merge",
))]
pub(crate) struct Export {
    /// Name of the topic
    topic: String,
    /// Directory to write, or `s3://BUCKET/PREFIX`
    #[arg(short = 'o', long = "to", value_name = "DIR")]
    target: PathBuf,
    /// Replace an existing export
    #[arg(long)]
    overwrite: bool,
    /// Rewrite the topic's other exports in the same parent directory if the inferred columns have grown
    #[arg(long)]
    widen_earlier: bool,
    /// Partitions to export [default: all]
    #[arg(
        short,
        long,
        visible_alias = "partition",
        value_name = "N[,N…]",
        value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..)
    )]
    partitions: Vec<i32>,
    /// Columns to write, in this order; `value` selects all fields of typed values [default: all]
    #[arg(long, value_name = "NAME[,NAME…]", value_delimiter = ',')]
    columns: Vec<String>,
    /// Where to start: an offset, offsets by partition (`0:17,1:4`, or the `end_offsets` of `--json`), a date and time
    /// (UTC by default), or `@MILLISECONDS`; give it twice for both offsets and a time [default: the first retained
    /// record]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true)]
    start: Vec<ScanBound>,
    /// Where to stop (exclusive), in the same forms [default: after the last record]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true)]
    end: Vec<ScanBound>,
    /// What to do if `--start` or `--end` names offsets that the topic does not hold: `fail`, or `warn` and export the
    /// records that exist
    #[arg(long, value_name = "HOW", default_value = "fail", hide_possible_values = true)]
    on_data_loss: OnDataLoss,
    /// `read_committed`, or `read_uncommitted` to include records of open and aborted transactions [default:
    /// read_committed]
    #[arg(long, value_name = "LEVEL", value_parser = ["read_committed", "read_uncommitted"], hide_possible_values = true)]
    isolation_level: Option<String>,
    /// zstd compression level
    #[arg(long, value_name = "LEVEL", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=22))]
    zstd_level: i32,
    /// Read the data directory of a stopped server instead of connecting to a running one
    #[arg(short, long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    /// Do not show progress or a summary
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    lake: lake::LakeFlags,
    #[command(flatten)]
    values: ValueFlags,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Report {
    target: PathBuf,
    rows: u64,
    bytes_read: u64,
    bytes_written: u64,
    partitions: Vec<PartitionRow>,
    end_offsets: BTreeMap<i32, i64>,
    widened: Vec<PathBuf>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i32,
    start: i64,
    end: i64,
    rows: u64,
    file: PathBuf,
}

impl Export {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let table = self.values.table(&self.columns, session, self.data.is_none().then_some(&self.client))?;
        table.known().map_err(Failure::usage)?;
        let cancel = CancelFlag::new();
        let job = Job {
            topic: self.topic.clone(),
            plan: self.plan(&cancel)?,
            origin: session.unless_interrupted(self.origin(session)).await?,
            target: self.target.clone(),
            options: ExportOptions {
                table,
                overwrite: self.overwrite,
                widen_earlier: self.widen_earlier,
                zstd_level: self.zstd_level,
                stored_options: Some(self.stored_options()),
                ..ExportOptions::default()
            },
            progress: self.progress(),
            env: session.env.clone(),
        };
        let working = session.env.blocking(move || job.run());
        tokio::pin!(working);
        let outcome = tokio::select! {
            biased;
            outcome = &mut working => outcome,
            () = session.interrupt.cancelled() => {
                cancel.cancel();
                working.await
            }
        };
        self.print_summary(session, &outcome?).await
    }

    async fn origin(&self, session: &Session) -> Result<Origin, Failure> {
        let isolation = self.isolation_level.as_deref().map(|level| ("isolation.level", level));
        let settings: Vec<_> = SCAN_SETTINGS.into_iter().chain(isolation).collect();
        let config = self.client.consumer_config(&settings)?;
        if let Some(data) = &self.data {
            return Ok(Origin::Directory(data.clone(), config.isolation_level));
        }
        let cluster = Cluster { env: session.env.clone(), servers: self.client.servers()?, config };
        self.client.check_reachable(session, cluster.consumer()?.client()).await?;
        Ok(Origin::Cluster(Box::new(cluster)))
    }

    fn plan(&self, cancel: &CancelFlag) -> Result<ScanPlan, Failure> {
        let combined = |flag: &str, bounds: &[ScanBound]| {
            let bound = bounds.iter().cloned().try_fold(ScanBound::default(), ScanBound::and);
            bound.map_err(|error| Failure::usage(format!("`{flag}` is given more than once: {error}")))
        };
        Ok(ScanPlan {
            start: combined("--start", &self.start)?,
            end: combined("--end", &self.end)?,
            partitions: (!self.partitions.is_empty()).then(|| self.partitions.clone()),
            on_data_loss: self.on_data_loss,
            interrupt: Arc::new(cancel.clone()),
            ..ScanPlan::default()
        })
    }

    fn progress(&self) -> ProgressBar {
        let shown = !self.quiet && std::io::stderr().is_terminal();
        let target = if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(Some(0), target);
        let template = "{bar:30} {percent:>3} %  {human_pos} of {human_len}  {per_sec}  {eta} left";
        bar.with_style(
            ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()),
        )
    }

    async fn print_summary(&self, session: &Session, report: &ExportReport) -> Result<(), Failure> {
        report.warnings.iter().for_each(|warning| print_to_stderr(&format!("warning: {warning}")));
        if !self.quiet {
            if let Some(inferred) = &report.inferred {
                print_to_stderr(&format!("value schema, {}", inferred.summary(Coverage::All)));
            }
            for earlier in &report.widened {
                print_to_stderr(&format!("rewrote `{}` with the wider columns", earlier.display()));
            }
        }
        if self.json {
            return session.print(table::json(&Report::from(report))).await;
        }
        if !self.quiet {
            let (records, megabytes) =
                (counted(report.rows(), "record"), report.bytes_written() as f64 / 1e6);
            let (topic, target) = (&self.topic, self.target.display());
            print_to_stderr(&format!("exported {records} of `{topic}` to `{target}`, {megabytes:.1} MB"));
            // After an end time, late records would be exported twice.
            if self.end.iter().all(|end| end.time_ms.is_none()) {
                let ends = report.extent.end_offsets().into_iter();
                let ends: Vec<String> =
                    ends.map(|(partition, offset)| format!("{partition}:{offset}")).collect();
                print_to_stderr(&format!("continue with `--start {}`", ends.join(",")));
            }
        }
        Ok(())
    }
}

impl From<&ExportReport> for Report {
    fn from(report: &ExportReport) -> Self {
        let rows = report.partitions.iter().map(|partition| PartitionRow {
            partition: partition.partition,
            start: partition.start,
            end: partition.end,
            rows: partition.rows,
            file: partition.file.clone(),
        });
        Self {
            target: report.target.clone(),
            rows: report.rows(),
            bytes_read: report.bytes_read(),
            bytes_written: report.bytes_written(),
            partitions: rows.collect(),
            end_offsets: report.extent.end_offsets(),
            widened: report.widened.clone(),
            warnings: report.warnings.clone(),
        }
    }
}

/// Where the records come from.
enum Origin {
    Directory(PathBuf, IsolationLevel),
    Cluster(Box<Cluster>),
}

/// What a consumer is made from. Each pass over the records has its own.
struct Cluster {
    env: Env,
    servers: Bootstrap,
    config: ConsumerConfig,
}

impl Cluster {
    fn consumer(&self) -> Result<Consumer, ClientError> {
        ClusterSources::consumer(self.env.clone(), self.servers.clone(), self.config.clone())
    }
}

/// An export, ready to run on the blocking thread.
struct Job {
    topic: String,
    origin: Origin,
    plan: ScanPlan,
    target: PathBuf,
    options: ExportOptions,
    progress: ProgressBar,
    env: Env,
}

impl Job {
    fn run(mut self) -> Result<ExportReport, Failure> {
        let decoding = &mut self.options.table.decoding;
        decoding.registry =
            decoding.registry.take().map(|registry| registry.with_interrupt(self.plan.interrupt.clone()));
        if let Origin::Directory(directory, isolation) = &self.origin
            && decoding.uses_registry()
            && decoding.registry.is_none()
        {
            let all = ReadOnlySources::open(self.env.clone(), directory);
            decoding.registry = match all
                .and_then(|all| all.of_topic("_schemas", *isolation, BytesLayout::Binary))
            {
                Err(StoppedDirError::UnknownTopic { .. }) => None,
                found => Some(
                    Schemas::stored(found.map_err(Failure::new)?, Handle::current()).map_err(Failure::new)?,
                ),
            };
        }
        let bar = &self.progress;
        let mut show = |progress: ExportProgress| {
            bar.set_length(progress.offsets_total);
            bar.set_position(progress.offsets_done);
        };
        let open = || self.sources().map_err(|failure| ScanError::Open(Box::new(failure)));
        let outcome = export(&Disk::REAL, &self.plan, &open, &self.target, &self.options, &mut show);
        bar.finish_and_clear();
        outcome.map_err(export_failure)
    }

    fn sources(&self) -> Result<Sources, Failure> {
        match &self.origin {
            Origin::Directory(directory, isolation) => self.directory_sources(directory, *isolation),
            Origin::Cluster(cluster) => {
                let cluster = ClusterSources::new(cluster.consumer()?, Handle::current());
                let sources =
                    cluster.of_topic(&self.topic, &*self.plan.interrupt).map_err(|error| match error {
                        SourceError::Client(error) => error.into(),
                        SourceError::Interrupted(_) => Failure::Interrupted,
                        other => Failure::new(other),
                    })?;
                sources.ok_or_else(|| {
                    Failure::new(format!("there is no topic `{}`", self.topic))
                        .hint("`headwater topic list` shows the topics")
                })
            }
        }
    }

    fn directory_sources(&self, directory: &Path, isolation: IsolationLevel) -> Result<Sources, Failure> {
        let sources = ReadOnlySources::open(self.env.clone(), directory)
            .and_then(|sources| sources.of_topic(&self.topic, isolation, BytesLayout::Binary));
        sources.map_err(|error| {
            Failure::new(error).hint(
                "`--data` reads the directory of a stopped server; omit it to export from a running one",
            )
        })
    }
}

fn export_failure(error: ExportError) -> Failure {
    let hint = match error {
        ExportError::Scan(ScanError::Open(error)) => {
            return error.downcast().map_or_else(Failure::new, |own| *own);
        }
        ExportError::Scan(ScanError::Interrupted(Interruption::Cancelled)) => return Failure::Interrupted,
        ExportError::Scan(ScanError::Reversed) | ExportError::Columns(_) => return Failure::usage(error),
        ExportError::Exists { .. } => {
            "`--overwrite` replaces it; without `--start`, `--end` and `--widen-earlier`, an earlier export is continued"
        }
        ExportError::Scan(ScanError::UnknownPartitions { .. }) => {
            "`headwater topic describe` shows the partitions"
        }
        ExportError::Scan(ScanError::DataLoss { .. }) => {
            "`--on-data-loss warn` exports the records that exist"
        }
        ExportError::Scan(ScanError::Decode(DecodeError::BadValue { .. })) => {
            "`--bad-rows column` keeps such a value in the column `value_raw`, with the reason in `value_error`"
        }
        ExportError::Infer(_) => "set the fields with `--value-schema`",
        ExportError::Narrower { .. } => {
            "`--widen-earlier` rewrites the earlier export, and `--value-schema` chooses the types"
        }
        ExportError::Incompatible { .. } => {
            "pass it as `--value-schema` with `--bad-rows column`, or export into another parent directory"
        }
        other => return Failure::new(other),
    };
    Failure::new(error).hint(hint)
}
