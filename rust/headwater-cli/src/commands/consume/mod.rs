//! `headwater consume`: prints records to stdout.
//!
//! Without `--follow` the command looks up the end offsets first and stops when all of them are reached. With a group,
//! offsets are committed only after their records have been written to stdout, so records lost in a broken pipe are
//! read again.

mod decoders;
mod poll_loop;
mod share;

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use decoders::Decoders;
use headwater_arrow::sources::ClusterSources;
use headwater_arrow::{
    BadRows, Extent, Interruption, LossKind, OnDataLoss, ScanBound, ScanError, ScanPlan, SourceError,
};
use headwater_client::{AutoOffsetReset, ClientConfig, Consumer, ConsumerConfig};
use headwater_record::TopicPartition;
use poll_loop::Reading;
use tokio::runtime::Handle;

use crate::client_flags::ClientFlags;
use crate::escape::{self, Unescaped};
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::output::Output;
use crate::record_text::{Format, LocatedRecord, PLACEHOLDERS, printable_data, write_json};
use crate::session::Session;
use crate::values::FormatFlags;

/// Time allowed after an interruption for flushing output, committing and leaving the group.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

const EXAMPLES: &str = examples!(
    "headwater consume flights",
    "headwater consume flights --follow --start latest",
    "headwater consume flights --start -5 --format '%p/%o %k: %v\\n'",
    "headwater consume flights --start 2013-07-04 -n 100 --json",
    "headwater consume flights --follow --group dashboard",
    "headwater consume tasks --follow --share-group workers",
    "headwater consume orders --value-format avro",
);

/// Print the records of a topic
///
/// Prints the records that exist when the command starts, then exits; with `--follow` it keeps waiting for new records.
/// Without `--group` it reads all partitions and commits no offsets. With `--group` it shares the partitions with the
/// other members, starts at the committed offsets, and commits offsets after their records have been printed.
///
/// It leaves out the records of open and aborted transactions, unless `-X` or the file of `-F` sets
/// `isolation.level=read_uncommitted`.
///
/// With `--share-group` it takes records from a queue, and accepts them after they have been printed. Without
/// `--follow` it then exits when no record has been available for a second.
///
/// By default each value is followed by a newline. `--format '%v'` prints only the raw bytes of the values. On a
/// terminal, control characters in records are escaped. With `--value-format`, Avro and Protobuf are printed as JSON.
#[derive(Debug, Args)]
#[command(
    after_help = EXAMPLES,
    after_long_help = format!("{PLACEHOLDERS}\n\n{EXAMPLES}")
)]
pub(crate) struct Consume {
    /// Name of the topic
    topic: String,
    /// Where to start: `earliest`, `latest`, an offset, `-COUNT` before the end, offsets by partition (`0:17,1:4`), a
    /// date and time, or `@MILLISECONDS`; with `--group`, only `earliest` or `latest`, for partitions without a
    /// committed offset [default: `auto.offset.reset` from `-X` or `-F`, or earliest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "Records to read")]
    start: Option<ScanBound>,
    /// Where to stop (exclusive), in the forms of `--start`
    #[arg(long, value_name = "WHERE", default_value = "latest", allow_negative_numbers = true, conflicts_with_all = ["follow", "group"], help_heading = "Records to read")]
    end: ScanBound,
    /// What to do if requested records no longer exist: `fail`, `warn` and continue, or a list of the causes to accept:
    /// `deleted,truncated,recreated,not-copied`
    #[arg(
        long,
        value_name = "HOW",
        default_value = "fail",
        conflicts_with = "group",
        help_heading = "Records to read"
    )]
    on_data_loss: OnDataLoss,
    /// Partitions to read [default: all]
    #[arg(
        short,
        long,
        value_name = "N[,N…]",
        value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..),
        conflicts_with = "group",
        help_heading = "Records to read"
    )]
    partitions: Vec<i32>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "COUNT", help_heading = "Records to read")]
    count: Option<u64>,
    /// Read as a member of this group
    #[arg(short, long, help_heading = "Groups")]
    group: Option<String>,
    /// Take records as a member of this share group; a new group starts at `--start`, `earliest` or `latest`
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "end", "on_data_loss", "partitions"], help_heading = "Groups")]
    share_group: Option<String>,
    /// Keep waiting for new records
    #[arg(short, long, help_heading = "Records to read")]
    follow: bool,
    /// How to print a record; `--help` lists the placeholders
    #[arg(long, value_name = "FORMAT", default_value = "%v\\n", value_parser = Format::parse, help_heading = "Output")]
    format: Format,
    /// What to print for a key or value that is null
    #[arg(short = 'Z', long, value_name = "TEXT", default_value = "", value_parser = escape::argument, help_heading = "Output")]
    null: Unescaped,
    /// Print one JSON object per line
    #[arg(long, conflicts_with_all = ["format", "null"], help_heading = "Output")]
    json: bool,
    #[command(flatten)]
    formats: FormatFlags,
    /// What to do with a key or value that cannot be decoded: `fail`, or `column` to print its bytes, with the reason
    /// on stderr [default: column]
    #[arg(long, value_name = "HOW")]
    bad_rows: Option<BadRows>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Consume {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        if let Some(group) = &self.share_group {
            return Box::pin(self.run_in_share_group(session, group)).await;
        }
        let (config, start) = self.config_and_start(session)?;
        let consumer = Consumer::new(session.env.clone(), self.client.servers()?, config)?;
        session.unless_interrupted(self.client.check_reachable(session, consumer.client())).await?;
        unless_overdue(session, self.read_and_close(session, &consumer, start)).await
    }

    async fn read_and_close(
        &self,
        session: &Session,
        consumer: &Consumer,
        start: ScanBound,
    ) -> Result<(), Failure> {
        let mut output = Output::stdout(&session.env);
        let outcome = self.read(session, consumer, start, &mut output).await;
        let written = output.close().await;
        let closed = match &self.group {
            Some(_) => consumer.close(SHUTDOWN_TIMEOUT).await.map_err(Failure::from),
            None => Ok(()),
        };
        outcome.and(written).and(closed)
    }

    /// Returns the settings of the group that `option` names, with `--start` as its reset policy.
    fn group_settings<'a>(&self, option: &str, group: &'a str) -> Result<Vec<(&'a str, &'a str)>, Failure> {
        let mut settings = vec![("group.id", group)];
        match &self.start {
            None => {}
            Some(start) if *start == ScanBound::EARLIEST => settings.push(("auto.offset.reset", "earliest")),
            Some(start) if *start == ScanBound::LATEST => settings.push(("auto.offset.reset", "latest")),
            Some(_) => {
                return Err(Failure::usage(format!(
                    "with `{option}`, `--start` can only be `earliest` or `latest`"
                ))
                .hint(format!("without `{option}`, `--start` accepts any offset or time")));
            }
        }
        Ok(settings)
    }

    fn decoders(&self, session: &Session, config: &ClientConfig) -> Result<Decoders, Failure> {
        let mut table = self.formats.table(session, &self.client)?;
        table.decoding.limit = headwater_arrow::DecodeLimit::of(config);
        Decoders::new(&table, self.bad_rows)
    }

    /// Returns the settings of the consumer, and the first records that it may print.
    fn config_and_start(&self, session: &Session) -> Result<(ConsumerConfig, ScanBound), Failure> {
        let mut settings = vec![("allow.auto.create.topics", "false")];
        if let Some(group) = &self.group {
            settings.extend(self.group_settings("--group", group)?);
            // Offsets are committed by hand, after their records have been written to stdout.
            settings.push(("enable.auto.commit", "false"));
            return Ok((self.client.consumer_config(&settings)?, ScanBound::EARLIEST));
        }
        let mut config = self.client.consumer_config(&settings)?;
        let start = match (&self.start, config.auto_offset_reset) {
            (Some(start), _) => start.clone(),
            (None, AutoOffsetReset::Earliest) => ScanBound::EARLIEST,
            (None, AutoOffsetReset::Latest) => ScanBound::LATEST,
            (None, AutoOffsetReset::ByDuration(ms)) => ScanBound::time(session.env.wall_ms() - ms),
            (None, AutoOffsetReset::None) => {
                return Err(Failure::usage("with `auto.offset.reset=none`, there is no offset to start at")
                    .hint("pass `--start`, or a `--group` that has committed offsets"));
            }
        };
        let skips_deleted = self.on_data_loss.accepts(LossKind::Deleted);
        config.auto_offset_reset =
            if skips_deleted { AutoOffsetReset::Earliest } else { AutoOffsetReset::None };
        Ok((config, start))
    }

    async fn read(
        &self,
        session: &Session,
        consumer: &Consumer,
        start: ScanBound,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let decoders = self.decoders(session, &consumer.config().client)?;
        let reading = session.unless_interrupted(self.begin(session, consumer, start, decoders)).await?;
        reading.run(session, output).await
    }

    async fn begin<'a>(
        &'a self,
        session: &Session,
        consumer: &'a Consumer,
        start: ScanBound,
        decoders: Decoders,
    ) -> Result<Reading<'a>, Failure> {
        let signal = session.interrupt.clone();
        let plan = ScanPlan {
            start,
            end: self.end.clone(),
            partitions: (!self.partitions.is_empty()).then(|| self.partitions.clone()),
            on_data_loss: self.on_data_loss,
            interrupt: Arc::new(
                move || if signal.is_cancelled() { Err(Interruption::Cancelled) } else { Ok(()) },
            ),
            ..ScanPlan::default()
        };
        let topic = self.topic.clone();
        let times = plan.times();
        let sources = ClusterSources::new(consumer.clone(), Handle::current());
        let mut extent = session.env.blocking(move || find_extent(&sources, &topic, &plan)).await?;
        if self.follow {
            // The records that are held back now are printed later.
            extent.shortfalls.clear();
        }
        for warning in extent.warnings() {
            print_to_stderr(&format!("warning: {warning}"));
        }
        let ranges = extent
            .partitions
            .iter()
            .map(|at| (TopicPartition::new(self.topic.as_str(), at.partition), &at.range));
        let ends = ranges.clone().map(|(partition, range)| (partition, range.end)).collect();
        let mut reading = Reading::new(self, consumer, decoders, ends, times);
        if self.group.is_some() {
            consumer.subscribe(&[&self.topic])?;
            return Ok(reading);
        }
        consumer.assign(&Vec::from_iter(ranges.clone().map(|(partition, _)| partition)))?;
        for (partition, range) in ranges {
            consumer.seek(&partition, range.start)?;
            reading.advance(&partition, range.start);
        }
        Ok(reading)
    }

    /// Appends one record as text to `output`.
    fn print(&self, output: &mut Vec<u8>, record: &LocatedRecord<'_>, to_terminal: bool) {
        if self.json && to_terminal {
            // JSON only escapes the first 32 control characters.
            let mut line = Vec::new();
            write_json(&mut line, record);
            printable_data(output, &line);
        } else if self.json {
            write_json(output, record);
        } else {
            self.format.write(output, record, &self.null.0, to_terminal);
        }
    }
}

/// Gives `work` a limited time after a signal. The reader of stdout may have stopped, which would block it forever.
async fn unless_overdue(
    session: &Session,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let overdue = async {
        session.interrupt.cancelled().await;
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        outcome = work => outcome,
        () = overdue => Err(Failure::Interrupted),
    }
}

fn no_such_topic(topic: &str) -> Failure {
    Failure::new(format!("there is no topic `{topic}`")).hint("`headwater topic list` shows the topics")
}

/// Looks up the offsets to read, as a scan does. Blocking.
fn find_extent(cluster: &ClusterSources, topic: &str, plan: &ScanPlan) -> Result<Extent, Failure> {
    let failed =
        |error| if let SourceError::Client(error) = error { error.into() } else { Failure::new(error) };
    let mut source =
        cluster.of_topic(topic, &*plan.interrupt).map_err(failed)?.ok_or_else(|| no_such_topic(topic))?;
    Extent::of(plan, &mut *source).map_err(|error| match error {
        ScanError::Source { source, .. } => failed(source),
        ScanError::DataLoss { accepted_by, .. } => {
            Failure::new(error).hint(format!("`--on-data-loss {accepted_by}` accepts this loss"))
        }
        ScanError::NotReached(error) => Failure::new(error.to_string()).hint(error.place.remedy()),
        ScanError::UnknownPartitions { partitions, .. } => {
            let count = source.topic().partitions.len();
            let missing = partitions[0];
            Failure::usage(format!("`{topic}` has {count} partitions, there is no partition {missing}"))
        }
        error => Failure::usage(error),
    })
}
