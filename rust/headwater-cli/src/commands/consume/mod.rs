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
use headwater_client::{ClientConfig, Consumer, ConsumerConfig};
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
/// Like Kafka's console consumer, it also prints the records of open and aborted transactions, unless you pass
/// `-X isolation.level=read_committed`.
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
    /// committed offset
    #[arg(
        long,
        value_name = "WHERE",
        default_value = "earliest",
        allow_negative_numbers = true,
        help_heading = "Records to read"
    )]
    start: ScanBound,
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
        let consumer = Consumer::new(session.env.clone(), self.client.servers()?, self.config()?)?;
        session.unless_interrupted(self.client.check_reachable(session, consumer.client())).await?;
        unless_overdue(session, self.read_and_close(session, &consumer)).await
    }

    async fn read_and_close(&self, session: &Session, consumer: &Consumer) -> Result<(), Failure> {
        let mut output = Output::stdout(&session.env);
        let outcome = self.read(session, consumer, &mut output).await;
        let written = output.close().await;
        let closed = match &self.group {
            Some(_) => consumer.close(SHUTDOWN_TIMEOUT).await.map_err(Failure::from),
            None => Ok(()),
        };
        outcome.and(written).and(closed)
    }

    /// Returns `--start` as the reset policy of the group that `option` names.
    fn group_start(&self, option: &str) -> Result<&'static str, Failure> {
        if self.start != ScanBound::EARLIEST && self.start != ScanBound::LATEST {
            return Err(Failure::usage(format!(
                "with `{option}`, `--start` can only be `earliest` or `latest`"
            ))
            .hint(format!("without `{option}`, `--start` accepts any offset or time")));
        }
        Ok(if self.start == ScanBound::LATEST { "latest" } else { "earliest" })
    }

    fn decoders(&self, session: &Session, config: &ClientConfig) -> Result<Decoders, Failure> {
        let mut table = self.formats.table(session, &self.client)?;
        table.decoding.limit = headwater_arrow::DecodeLimit::of(config);
        Decoders::new(&table, self.bad_rows)
    }

    fn config(&self) -> Result<ConsumerConfig, Failure> {
        let reset = match &self.group {
            None if self.on_data_loss.accepts(LossKind::Deleted) => "earliest",
            None => "none",
            Some(_) => self.group_start("--group")?,
        };
        let mut settings = vec![("allow.auto.create.topics", "false"), ("auto.offset.reset", reset)];
        if let Some(group) = &self.group {
            // Offsets are committed by hand, after their records have been written to stdout.
            settings.extend([("group.id", group.as_str()), ("enable.auto.commit", "false")]);
        }
        self.client.consumer_config(&settings)
    }

    async fn read(&self, session: &Session, consumer: &Consumer, output: &mut Output) -> Result<(), Failure> {
        let decoders = self.decoders(session, &consumer.config().client)?;
        let reading = session.unless_interrupted(self.begin(session, consumer, decoders)).await?;
        reading.run(session, output).await
    }

    async fn begin<'a>(
        &'a self,
        session: &Session,
        consumer: &'a Consumer,
        decoders: Decoders,
    ) -> Result<Reading<'a>, Failure> {
        let signal = session.interrupt.clone();
        let plan = ScanPlan {
            start: self.start.clone(),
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
        let extent = session.env.blocking(move || find_extent(&sources, &topic, &plan)).await?;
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
