//! `headwater consume`: prints records to stdout.
//!
//! Without `--follow` the command looks up the end offsets first and stops when all of them are reached. With a group,
//! offsets are committed only after their records have been written to stdout, so records lost in a broken pipe are
//! read again.

mod decoders;
mod poll_loop;
mod start;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use decoders::Decoders;
use headwater_client::{Consumer, ConsumerConfig};
use headwater_record::TopicPartition;
use poll_loop::Reading;
use start::From;

use crate::arguments::examples;
use crate::connect::Connect;
use crate::escape::{self, Unescaped};
use crate::failure::Failure;
use crate::output::Output;
use crate::record_text::{Format, LocatedRecord, PLACEHOLDERS, write_json};
use crate::session::Session;
use crate::values::FormatFlags;

/// Time allowed after an interruption for flushing output, committing and leaving the group.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

const EXAMPLES: &str = examples!(
    "headwater consume flights",
    "headwater consume flights --follow --from end",
    "headwater consume flights --from -5 --format '%p/%o %k: %v\\n'",
    "headwater consume flights --from 2013-07-04 -n 100 --json",
    "headwater consume flights --follow --group dashboard",
    "headwater consume orders --value-format avro",
);

/// Print the records of a topic
///
/// Prints the records that exist when the command starts, then exits; with `--follow` it keeps waiting for new records.
/// Without `--group` it reads all partitions and commits no offsets. With `--group` it shares the partitions with the
/// other members, starts at the committed offsets, and commits offsets after their records have been printed.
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
    /// Where to start: `beginning`, `end`, an offset, `-COUNT` before the end, a date and time, or `@MILLISECONDS`;
    /// with `--group`, only `beginning` or `end`, for partitions without a committed offset
    #[arg(long, value_name = "WHERE", default_value = "beginning", value_parser = From::parse, allow_hyphen_values = true)]
    from: From,
    /// Partitions to read [default: all]
    #[arg(
        short,
        long = "partition",
        value_name = "N[,N…]",
        value_delimiter = ',',
        value_parser = clap::value_parser!(i32).range(0..),
        conflicts_with = "group"
    )]
    partitions: Vec<i32>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,
    /// Read as a member of this group
    #[arg(short, long)]
    group: Option<String>,
    /// Keep waiting for new records
    #[arg(short, long)]
    follow: bool,
    /// How to print a record; `--help` lists the placeholders
    #[arg(long, value_name = "FORMAT", default_value = "%v\\n", value_parser = Format::parse)]
    format: Format,
    /// What to print for a key or value that is null
    #[arg(short = 'Z', long, value_name = "TEXT", default_value = "", value_parser = escape::argument)]
    null: Unescaped,
    /// Print one JSON object per line
    #[arg(short, long, conflicts_with_all = ["format", "null"])]
    json: bool,
    #[command(flatten)]
    formats: FormatFlags,
    #[command(flatten)]
    connect: Connect,
}

impl Consume {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let consumer = Consumer::new(session.env.clone(), self.connect.servers()?, self.config()?)?;
        session.unless_interrupted(self.connect.check_reachable(session, consumer.client())).await?;
        // The reader of stdout may have stopped reading, which would block the shutdown forever.
        let overdue = async {
            session.interrupt.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = self.read_and_close(session, &consumer) => outcome,
            () = overdue => Err(Failure::Interrupted),
        }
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

    fn config(&self) -> Result<ConsumerConfig, Failure> {
        let reset = match (&self.group, self.from) {
            (_, From::End) => "latest",
            (None, _) | (Some(_), From::Beginning) => "earliest",
            (Some(_), _) => {
                return Err(Failure::usage("with `--group`, `--from` can only be `beginning` or `end`")
                    .hint("without `--group`, `--from` accepts any offset or time"));
            }
        };
        let mut settings = vec![("allow.auto.create.topics", "false"), ("auto.offset.reset", reset)];
        if let Some(group) = &self.group {
            // Offsets are committed by hand, after their records have been written to stdout.
            settings.extend([("group.id", group.as_str()), ("enable.auto.commit", "false")]);
        }
        self.connect.consumer_config(&settings)
    }

    async fn read(&self, session: &Session, consumer: &Consumer, output: &mut Output) -> Result<(), Failure> {
        let decoders = Decoders::new(&self.formats.table(session, Some(&self.connect))?)?;
        let reading = session.unless_interrupted(self.begin(consumer, decoders)).await?;
        reading.run(session, output).await
    }

    async fn begin<'a>(&'a self, consumer: &'a Consumer, decoders: Decoders) -> Result<Reading<'a>, Failure> {
        let partitions = self.partitions(consumer).await?;
        let ends = consumer.end_offsets(&partitions).await?;
        if self.group.is_some() {
            consumer.subscribe(&[&self.topic])?;
            return Ok(Reading::new(self, consumer, decoders, ends, BTreeMap::new()));
        }
        let starts = self.from.offsets(consumer, &partitions, &ends).await?;
        consumer.assign(&partitions)?;
        for (partition, offset) in &starts {
            consumer.seek(partition, *offset)?;
        }
        Ok(Reading::new(self, consumer, decoders, ends, starts))
    }

    async fn partitions(&self, consumer: &Consumer) -> Result<Vec<TopicPartition>, Failure> {
        let known = consumer.partitions_for(&self.topic).await?.ok_or_else(|| {
            Failure::new(format!("there is no topic `{}`", self.topic))
                .hint("`headwater topic list` shows the topics")
        })?;
        let known: Vec<i32> = known.iter().map(|partition| partition.partition).collect();
        if let Some(missing) = self.partitions.iter().find(|partition| !known.contains(partition)) {
            return Err(Failure::usage(format!(
                "`{}` has {} partitions, there is no partition {missing}",
                self.topic,
                known.len()
            )));
        }
        let requested = if self.partitions.is_empty() { &known } else { &self.partitions };
        let mut requested = requested.clone();
        requested.sort_unstable();
        requested.dedup();
        Ok(requested
            .into_iter()
            .map(|partition| TopicPartition::new(self.topic.as_str(), partition))
            .collect())
    }

    /// Appends one record as text to `output`.
    fn print(&self, output: &mut Vec<u8>, record: &LocatedRecord<'_>, to_terminal: bool) {
        if self.json {
            write_json(output, record);
        } else {
            self.format.write(output, record, &self.null.0, to_terminal);
        }
    }
}
