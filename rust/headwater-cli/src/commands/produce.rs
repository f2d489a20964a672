//! `headwater produce`: sends lines of stdin as records, and hands files over to Python.
//!
//! ```text
//!  stdin ─ Input (bounded) ─ Lines (bounded) ─ key, value, headers ─ Producer (buffer.memory) ─ Tally
//! ```
//!
//! Every step has bounded memory, so input may be endless. Records of one partition are delivered in the order of their
//! lines. The command stops at the first failure, so that no record is missing in the middle.

mod files;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use headwater_client::{
    BatchReport, ClientError, DeliverySink, ProduceError, ProduceRecord, Producer, TopicHandle,
};
use headwater_env::sync::Mutex;
use headwater_error::{Explain, shell_word};
use headwater_record::{Compression, RecordHeader};

use self::files::FileFlags;
use crate::client_flags::ClientFlags;
use crate::escape::Unescaped;
use crate::failure::{Failure, larger_record, print_to_stderr};
use crate::input::{Input, Lines};
use crate::options::{examples, key_value};
use crate::python::PythonCommand;
use crate::record_text::{JsonRecord, LineFormat, OwnedHeader, json_line_bytes_max};
use crate::session::Session;
use crate::table::counted;
use crate::{escape, timestamp};

/// Time allowed after an interruption for delivering the records already read.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Write the rows of files, or the lines of stdin, to a topic
///
/// Each row of CSV, TSV, JSON Lines, a JSON array or Parquet becomes a JSON record, and each line of another file a
/// record of text. Files may be compressed with gzip or zstd. CSV needs the wheel's extra `sql`. Its columns get their
/// types from all rows, and what is ambiguous stops the command before the first record.
///
/// Without a file, each line of stdin that is not blank is sent as a value. `--key-separator` splits lines into key and
/// value. With `--json` each line is an object as printed by `headwater consume --json`: `value` or `value_base64`, and
/// optionally `key` or `key_base64`, `headers`, `timestamp` in ms and `partition`. A key or value that is an object, a
/// list, a number or a boolean is sent as its JSON text. `headwater copy` copies records from another topic.
///
/// Records with the same key go to the same partition. Records of one partition keep the order of their lines, even if
/// requests are retried. The command ends when all records are acknowledged, and stops reading at the first failure.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater produce cars cars.json",
    "headwater produce flights 'flights/*.csv.gz' --key carrier --timestamp time_hour",
    "echo hello | headwater produce greetings",
    "headwater produce flights --key-separator '\\t' < flights.tsv",
    "jq -c '{key: .carrier, value: .}' flights.json | headwater produce flights --json",
))]
pub(crate) struct Produce {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    file_flags: FileFlags,
    /// Text between key and value; lines are split at its first occurrence
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = escape::separator, conflicts_with_all = ["json", "key", "files"], help_heading = "Input")]
    key_separator: Option<Unescaped>,
    /// With files, the field that has the key; with stdin, the key of every record
    #[arg(short, long, help_heading = "Records")]
    key: Option<String>,
    /// Header of every record; without `=` its value is null; may be repeated
    #[arg(short = 'H', long = "header", visible_alias = "headers", value_name = "NAME=VALUE", value_parser = header, conflicts_with = "files", help_heading = "Records")]
    headers: Vec<OwnedHeader>,
    /// Partition of every record
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "files", help_heading = "Records")]
    partition: Option<i32>,
    /// With files, the field that has the timestamp; with stdin, `@MILLISECONDS` or a date and time [default: now]
    #[arg(long, value_name = "FIELD|TIME", help_heading = "Records")]
    timestamp: Option<String>,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, value_name = "CODEC", value_parser = codec, help_heading = "Records")]
    compression: Option<Compression>,
    /// Send null for a key, a value or a field of CSV that is exactly this text
    #[arg(short = 'Z', long, value_name = "TEXT", value_parser = escape::argument, conflicts_with = "json", help_heading = "Input")]
    null: Option<Unescaped>,
    /// With CSV, the character between fields; with stdin, the byte that ends a line [default: `\n` or `\r\n`]
    #[arg(short = 'D', long, value_name = "BYTE", value_parser = escape::delimiter, help_heading = "Input")]
    delimiter: Option<u8>,
    /// Also send the blank lines of stdin
    #[arg(long, conflicts_with_all = ["json", "files"], help_heading = "Input")]
    keep_blank_lines: bool,
    /// Read each line of stdin as a JSON object with the parts of a record
    #[arg(long, conflicts_with = "files", help_heading = "Input")]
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

fn timestamp(text: &str) -> Result<i64, Failure> {
    timestamp::parse(text).filter(|ms| *ms >= 0).ok_or_else(|| {
        Failure::usage(format!(
            "`--timestamp`: expected a time like 2013-01-01T10:15:00Z or @1357035300000, got `{text}`"
        ))
        .hint("to take it from a field, name the file as an argument, without `<`")
    })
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
    timestamp: Option<i64>,
    line: u64,
    has_records: bool,
}

impl Produce {
    pub(crate) fn has_files(&self) -> bool {
        !self.file_flags.files.is_empty()
    }

    pub(crate) fn for_python(&self) -> Result<PythonCommand, Failure> {
        let compression = self.compression.map(|codec| codec.to_string());
        let compression = compression.as_deref().map(|codec| ("compression.type", codec));
        let settings: serde_json::Value =
            self.client.producer_settings(compression.as_slice()).into_iter().collect();
        let mut arguments =
            serde_json::to_value(&self.file_flags).map_err(|error| Failure::usage(error.to_string()))?;
        arguments["topic"] = self.topic.clone().into();
        arguments["key"] = self.key.clone().into();
        arguments["timestamp"] = self.timestamp.clone().into();
        arguments["delimiter"] = self.delimiter.map(|byte| char::from(byte).to_string()).into();
        arguments["null"] =
            self.null.as_ref().map(|null| String::from_utf8_lossy(&null.0).into_owned()).into();
        arguments["quiet"] = self.quiet.into();
        arguments["settings"] = settings;
        arguments["connection"] = serde_json::json!(self.client);
        PythonCommand::new("produce TOPIC FILE", &arguments)
    }

    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let timestamp = self.timestamp.as_deref().map(timestamp).transpose()?;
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
        let mut writer = Writer {
            producer: &producer,
            topic,
            options: self,
            format,
            timestamp,
            line: 0,
            has_records: false,
        };
        let lines = Lines::new(self.delimiter.unwrap_or(b'\n'), length_max);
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
fn text_of(line: &[u8], is_first: bool) -> &[u8] {
    let line = line.strip_prefix(b"\xef\xbb\xbf").filter(|_| is_first).unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns whether a line begins a JSON array or object that it does not end.
fn begins_indented_json(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let is_unfinished =
        || serde_json::from_slice::<serde::de::IgnoredAny>(line).is_err_and(|error| error.is_eof());
    line == b"{" || (line.starts_with(b"[") && is_unfinished())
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

    /// Returns whether a line is blank, and no option gives it a meaning.
    fn skips(&self, line: &[u8]) -> bool {
        let separates_key = self.format.key_separator.as_deref().is_some_and(|separator| separator == line);
        let has_meaning = separates_key || self.format.null.as_deref() == Some(line);
        line.trim_ascii().is_empty() && !self.options.keep_blank_lines && !has_meaning
    }

    /// Refuses the first line of a file whose lines are not its records.
    fn check_is_text(&self, line: &[u8]) -> Result<(), Failure> {
        let (what, file) = match line {
            [0x1f, 0x8b, 0x08, ..] => ("compressed with gzip", "FILE.gz"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => ("compressed with zstd", "FILE.zst"),
            [b'P', b'A', b'R', b'1', 0x15, ..] => ("Parquet", "FILE.parquet"),
            _ if begins_indented_json(line) => ("JSON with several lines", "FILE.json"),
            _ => return Ok(()),
        };
        Err(Failure::new(format!("stdin is {what}, so its lines are not records")).hint(format!(
            "name the file as an argument, without `<`: `headwater produce {} {file}`",
            shell_word(&self.options.topic, "TOPIC")
        )))
    }

    fn too_long(&self) -> Failure {
        let limit = self.producer.config().max_request_size;
        Failure::new(format!("longer than max.request.size={limit}")).hint(larger_record("max.request.size"))
    }

    async fn write(&mut self, session: &Session, line: &[u8]) -> Result<(), Failure> {
        self.line += 1;
        let line = match self.options.delimiter {
            None | Some(b'\n') => {
                let line = text_of(line, self.line == 1);
                if self.skips(line) {
                    return Ok(());
                }
                if !std::mem::replace(&mut self.has_records, true) {
                    self.check_is_text(line)?;
                }
                line
            }
            Some(_) => line,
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
            timestamp: self.timestamp,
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
    fn only_unfinished_json_is_refused() {
        for line in ["[", "{", " [ {", "[{\"a\": 1},"] {
            assert!(begins_indented_json(line.as_bytes()), "{line}");
        }
        for line in ["[{\"a\": 1}]", "{\"a\": 1}", "[INFO] started", "[{main}] started"] {
            assert!(!begins_indented_json(line.as_bytes()), "{line}");
        }
    }

    #[test]
    fn headers_may_be_null() {
        assert_eq!(header("a=b=c"), Ok((b"a".to_vec(), Some(b"b=c".to_vec()))));
        assert_eq!(header("a="), Ok((b"a".to_vec(), Some(Vec::new()))));
        assert_eq!(header("a"), Ok((b"a".to_vec(), None)));
        assert!(header("").is_err());
        assert!(header("=b").is_err());
    }
}
