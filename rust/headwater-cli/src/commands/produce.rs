//! `headwater produce`: sends lines of stdin as records.
//!
//! ```text
//!  stdin ─ Input (bounded) ─ Lines (bounded) ─ key, value, headers ─ Producer (buffer.memory) ─ Tally
//! ```
//!
//! Every step has bounded memory, so input may be endless. Records of one partition are delivered in the order of their
//! lines. The command stops at the first failure, so that no record is missing in the middle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use headwater_client::{
    BatchReport, ClientError, DeliverySink, ProduceError, ProduceRecord, Producer, TopicHandle,
};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_record::{Compression, RecordHeader};

use crate::client_flags::ClientFlags;
use crate::escape::Unescaped;
use crate::failure::{Failure, larger_record, print_to_stderr};
use crate::input::{Input, Lines};
use crate::options::{examples, key_value};
use crate::record_text::{JsonRecord, LineFormat, OwnedHeader, json_line_bytes_max};
use crate::session::Session;
use crate::table::counted;
use crate::{escape, timestamp};

/// Time allowed after an interruption for delivering the records already read.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Write lines of stdin to a topic, one record each
///
/// Each line is sent as a value, without its line ending; an empty line is an empty value. `--key-separator` splits
/// lines into key and value. With `--json` each line is an object as printed by `headwater consume --json`: `value` or
/// `value_base64`, and optionally `key` or `key_base64`, `headers`, `timestamp` in ms and `partition`. A key or value
/// that is an object, a list, a number or a boolean is sent as its JSON text.
///
/// Records with the same key go to the same partition. Records of one partition keep the order of their lines, even if
/// requests are retried. The command ends when all records are acknowledged, and stops reading at the first failure.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "echo hello | headwater produce greetings",
    "headwater produce flights --key-separator '\\t' < flights.tsv",
    "jq -c '{key: .carrier, value: .}' flights.json | headwater produce flights --json",
    "headwater consume flights --json -X isolation.level=read_committed | headwater produce copy --json",
))]
pub(crate) struct Produce {
    /// Name of the topic
    topic: String,
    /// Text between key and value; lines are split at its first occurrence
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = escape::separator, conflicts_with_all = ["json", "key"], help_heading = "Input")]
    key_separator: Option<Unescaped>,
    /// Key of every record
    #[arg(short, long, help_heading = "Records")]
    key: Option<String>,
    /// Header of every record; without `=` its value is null; may be repeated
    #[arg(short = 'H', long = "header", visible_alias = "headers", value_name = "NAME=VALUE", value_parser = header, help_heading = "Records")]
    headers: Vec<OwnedHeader>,
    /// Partition of every record
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..), help_heading = "Records")]
    partition: Option<i32>,
    /// Timestamp of every record: `@MILLISECONDS` or a date and time [default: now]
    #[arg(long, value_name = "TIME", value_parser = timestamp, help_heading = "Records")]
    timestamp: Option<i64>,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, value_name = "CODEC", value_parser = codec, help_heading = "Records")]
    compression: Option<Compression>,
    /// Send null for a key or value that is exactly this text
    #[arg(short = 'Z', long, value_name = "TEXT", value_parser = escape::argument, conflicts_with = "json", help_heading = "Input")]
    null: Option<Unescaped>,
    /// Byte that ends a line; `\n` also removes a `\r` before it
    #[arg(short = 'D', long, value_name = "BYTE", default_value = "\\n", value_parser = escape::delimiter, help_heading = "Input")]
    delimiter: u8,
    /// Read each line as a JSON object
    #[arg(long, help_heading = "Input")]
    json: bool,
    /// Do not print a summary
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    client: ClientFlags,
}

fn header(text: &str) -> Result<OwnedHeader, String> {
    if !text.contains('=') && !text.is_empty() {
        return Ok((text.as_bytes().to_vec(), None));
    }
    let (name, value) = key_value(text).map_err(|_| "expected NAME=VALUE or NAME".to_owned())?;
    Ok((name.into_bytes(), Some(value.into_bytes())))
}

fn timestamp(text: &str) -> Result<i64, String> {
    let ms = timestamp::parse(text).filter(|ms| *ms >= 0);
    ms.ok_or_else(|| "expected a time like 2013-01-01T10:15:00Z or @1357035300000".to_owned())
}

fn codec(text: &str) -> Result<Compression, String> {
    text.parse().map_err(|_| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

/// Counts delivered and failed records. The token of a record is its line number.
#[derive(Debug, Default)]
struct Tally {
    delivered: AtomicU64,
    failed: AtomicU64,
    stop: AtomicBool,
    first_failure: Mutex<Option<(u64, ClientError)>>,
}

impl DeliverySink for Tally {
    fn on_delivery(&self, report: BatchReport) {
        let count = report.len() as u64;
        let Some(error) = report.error() else {
            self.delivered.fetch_add(count, Ordering::Relaxed);
            return;
        };
        let mut first_failure = self.first_failure.lock();
        let line = report.records().map(|record| record.token).min().unwrap_or(u64::MAX);
        if first_failure.as_ref().is_none_or(|(earlier, _)| line < *earlier) {
            *first_failure = Some((line, error.clone()));
        }
        self.failed.fetch_add(count, Ordering::Relaxed);
        self.stop.store(true, Ordering::Release);
    }
}

/// Turns lines into records and sends them.
struct Writer<'a> {
    producer: &'a Producer,
    topic: TopicHandle,
    options: &'a Produce,
    format: LineFormat,
    line: u64,
}

impl Produce {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let compression = self.compression.map(|codec| codec.to_string());
        let compression = compression.as_deref().map(|codec| ("compression.type", codec));
        let config = self.client.producer_config(compression.as_slice())?;
        let record_bytes_max = config.max_request_size;
        let length_max = if self.json { json_line_bytes_max(record_bytes_max) } else { record_bytes_max };
        let tally = Arc::new(Tally::default());
        let sink: Arc<dyn DeliverySink> = Arc::clone(&tally) as _;
        let producer = Producer::with_sink(session.env.clone(), self.client.servers()?, config, sink)?;
        session.unless_interrupted(self.client.check_reachable(session, producer.client())).await?;

        let bytes = |argument: &Option<Unescaped>| argument.clone().map(|Unescaped(bytes)| bytes);
        let format = LineFormat { key_separator: bytes(&self.key_separator), null: bytes(&self.null) };
        let topic = producer.topic(&self.topic)?;
        let mut writer = Writer { producer: &producer, topic, options: self, format, line: 0 };
        let lines = Lines::new(self.delimiter, length_max);
        let read = writer.read(session, &tally, lines).await;
        let timeout = session.interrupt.is_cancelled().then_some(SHUTDOWN_TIMEOUT);
        let flushed = producer.flush(timeout).await;
        let closed = producer.close(if timeout.is_some() { Duration::ZERO } else { SHUTDOWN_TIMEOUT }).await;
        self.print_summary(&tally, read, flushed.and(closed))
    }

    /// Prints the summary and returns the first failure.
    fn print_summary(
        &self,
        tally: &Tally,
        read: Result<(), Failure>,
        finished: Result<(), ClientError>,
    ) -> Result<(), Failure> {
        let delivered = tally.delivered.load(Ordering::Relaxed);
        let failed = tally.failed.load(Ordering::Relaxed);
        if !self.quiet {
            let records = counted(delivered, "record");
            let failures = if failed > 0 { format!(", {failed} failed") } else { String::new() };
            print_to_stderr(&format!("produced {records} to `{}`{failures}", self.topic));
        }
        if let Some((line, error)) = tally.first_failure.lock().take() {
            return Err(at_line(line, error.into()));
        }
        read?;
        finished.map_err(Failure::from)
    }
}

/// Returns a line without what programs on Windows add to a text: a carriage return, and a byte order mark at its start.
fn text_of(line: &[u8], is_first: bool) -> Result<&[u8], Failure> {
    let line = match line {
        [0xff, 0xfe, _, 0, ..] if is_first => {
            let hint = "convert it to UTF-8; in PowerShell, write files with `Out-File -Encoding utf8`";
            return Err(Failure::new("the input is UTF-16").hint(hint));
        }
        [0xef, 0xbb, 0xbf, rest @ ..] if is_first => rest,
        _ => line,
    };
    Ok(line.strip_suffix(b"\r").unwrap_or(line))
}

impl Writer<'_> {
    async fn read(&mut self, session: &Session, tally: &Tally, mut lines: Lines) -> Result<(), Failure> {
        let mut input = Input::stdin(&session.env);
        loop {
            let chunk = tokio::select! {
                biased;
                () = session.interrupt.cancelled() => return Err(Failure::Interrupted),
                chunk = input.chunk() => chunk.map_err(|error| Failure::io("cannot read stdin", &error))?,
            };
            let Some(chunk) = chunk else { break };
            let mut rest = chunk.as_slice();
            loop {
                let next = lines.next(&mut rest).map_err(|_| at_line(self.line + 1, self.too_long()))?;
                let Some(line) = next else { break };
                self.write(session, line).await?;
                if tally.stop.load(Ordering::Acquire) {
                    return Ok(());
                }
            }
        }
        match lines.last() {
            Some(line) => self.write(session, &line).await,
            None => Ok(()),
        }
    }

    fn too_long(&self) -> Failure {
        let limit = self.producer.config().max_request_size;
        Failure::new(format!("longer than max.request.size={limit}")).hint(larger_record("max.request.size"))
    }

    async fn write(&mut self, session: &Session, line: &[u8]) -> Result<(), Failure> {
        self.line += 1;
        let line = match self.options.delimiter {
            b'\n' => text_of(line, self.line == 1).map_err(|failure| at_line(self.line, failure))?,
            _ => line,
        };
        let outcome = if self.options.json {
            match JsonRecord::parse(line) {
                Ok(record) => self.send_json(session, &record).await,
                Err(why) => Err(Failure::new(why).hint(
                    "`--json` expects the output of `consume --json`; without it, each line is sent as a value",
                )),
            }
        } else {
            match self.format.split(line) {
                Ok((key, value)) => {
                    let defaults = self.defaults();
                    let record = ProduceRecord { key: key.or(defaults.key), value, ..defaults };
                    self.send(session, record, &[]).await
                }
                Err(why) => Err(Failure::new(why)),
            }
        };
        outcome.map_err(|failure| at_line(self.line, failure))
    }

    async fn send_json(&self, session: &Session, record: &JsonRecord<'_>) -> Result<(), Failure> {
        let defaults = self.defaults();
        let produced = ProduceRecord {
            partition: record.partition.or(defaults.partition),
            timestamp: record.timestamp.or(defaults.timestamp),
            key: record.key.as_deref().or(defaults.key),
            value: record.value.as_deref(),
            ..defaults
        };
        self.send(session, produced, &record.headers).await
    }

    /// Returns a record with the values from the command line options.
    fn defaults(&self) -> ProduceRecord<'_> {
        ProduceRecord {
            partition: self.options.partition,
            timestamp: self.options.timestamp,
            key: self.options.key.as_deref().map(str::as_bytes),
            token: Some(self.line),
            ..ProduceRecord::default()
        }
    }

    async fn send(
        &self,
        session: &Session,
        record: ProduceRecord<'_>,
        headers: &[OwnedHeader],
    ) -> Result<(), Failure> {
        let all = self.options.headers.iter().chain(headers);
        let headers: Vec<RecordHeader<'_>> =
            all.map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
        let record = ProduceRecord { headers: &headers, ..record };
        loop {
            match self.producer.produce(&self.topic, &record) {
                Ok(_) => return Ok(()),
                Err(ProduceError::WouldBlock(_)) => tokio::select! {
                    biased;
                    () = session.interrupt.cancelled() => return Err(Failure::Interrupted),
                    ready = self.producer.ready(&self.topic, &record) => ready?,
                },
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Prefixes the message of a failure with the line number.
fn at_line(line: u64, failure: Failure) -> Failure {
    match failure {
        Failure::Failed { reason, hint } => {
            Failure::Failed { reason: reason.context(&format!("line {line}")), hint }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_may_be_null() {
        assert_eq!(header("a=b=c"), Ok((b"a".to_vec(), Some(b"b=c".to_vec()))));
        assert_eq!(header("a="), Ok((b"a".to_vec(), Some(Vec::new()))));
        assert_eq!(header("a"), Ok((b"a".to_vec(), None)));
        assert!(header("").is_err());
        assert!(header("=b").is_err());
    }
}
