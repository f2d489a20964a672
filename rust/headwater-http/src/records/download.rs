//! Serves a range of a topic as a table. A blocking thread scans and encodes, one piece ahead of the client.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Path, Query};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, TRAILER};
use axum::http::{HeaderMap, HeaderName, StatusCode, Version};
use axum::response::{IntoResponse, Response};
use headwater_arrow::sources::{ClusterSources, Source};
use headwater_arrow::{
    Ambiguity, BadRows, BatchLimits, BytesAsText, DecodeError, Download, DownloadError, Envelope,
    FieldSource, FileFormat, Format, Interruption, PartArguments, ReadAs, ReadCache, Recognizer, ScanBound,
    ScanError, ScanPlan, Search, SearchIn, Selector, SourceError, TableArguments, TableOptions, sample_topic,
};
use headwater_client::{ClientError, ErrorCode, IsolationLevel};
use hyper::body::Frame;
use serde::Deserialize;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::consumer_config;
use super::range::Partitions;
use crate::budgets::DOWNLOAD_BYTES;
use crate::error::{Error, Result};
use crate::login::Call;

const DURATION_MAX: Duration = Duration::from_secs(3600);
const BATCH_ROWS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;
const WARNING_FIELD: &str = "headwater-warning";
const WARNING_CHARACTERS_MAX: usize = 1000;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Parameters {
    partitions: Option<Partitions>,
    start: ScanBound,
    end: ScanBound,
    search: Option<String>,
    search_in: SearchIn,
    filter: Option<String>,
    columns: Option<String>,
    value_schema: Option<String>,
    value_format: Option<String>,
    key_format: Option<String>,
    envelope: Option<String>,
    bad_rows: Option<BadRows>,
    encoding: BytesAsText,
    exact_text: bool,
    isolation_level: IsolationLevel,
    /// Appends a line with the warnings and the error, because scripts in a browser cannot read trailers.
    report: bool,
}

fn parsed<T: std::str::FromStr<Err = String>>(name: &str, text: &Option<String>) -> Result<Option<T>> {
    text.as_deref().map(str::parse).transpose().map_err(|reason| Error::invalid(format!("`{name}` {reason}")))
}

impl Parameters {
    fn table(&self, call: &Call) -> Result<TableOptions> {
        let envelope = match &self.envelope {
            Some(name) => {
                Envelope::parse(name).map_err(|reason| Error::invalid(format!("`envelope` {reason}")))?
            }
            None => None,
        };
        let implied = match (envelope, &self.value_schema) {
            (Some(_), _) => Some(Format::Auto),
            (None, schema) => schema.as_ref().map(|_| Format::Json),
        };
        let format = parsed::<ReadAs>("value_format", &self.value_format)?.or(implied.map(ReadAs::Decoded));
        let schema = self.value_schema.as_deref().filter(|schema| *schema != "infer");
        let types = schema.map(FieldSource::parse).transpose().map_err(Error::invalid)?;
        let columns =
            self.columns.as_ref().map(|names| names.split(',').map(|name| name.trim().to_owned()).collect());
        let arguments = TableArguments {
            columns,
            value: PartArguments { format, definition: None, types },
            key: PartArguments {
                format: parsed("key_format", &self.key_format)?,
                definition: None,
                types: None,
            },
            envelope,
            bad_rows: self.bad_rows,
            surveys: self.value_format.is_some(),
            ..TableArguments::default()
        };
        let mut table = arguments.into_options().map_err(Error::invalid)?;
        if self.bad_rows.is_some() && table.fields.is_none() && table.decoding.key.is_none() {
            return Err(Error::invalid("`bad_rows` needs typed values").hint("add `value_format`"));
        }
        table.decoding.registry = Some(super::decoders::schemas(call));
        table.decoding.limit = super::decoders::limit(call);
        Ok(table)
    }
}

pub(crate) async fn download(
    call: Call,
    Path((topic, extension)): Path<(String, String)>,
    Query(parameters): Query<Parameters>,
    version: Version,
) -> Result<Response> {
    let (format, media_type) = match extension.as_str() {
        "arrow" => (FileFormat::Arrow, "application/vnd.apache.arrow.stream"),
        "parquet" => (FileFormat::Parquet, "application/vnd.apache.parquet"),
        "csv" => (
            FileFormat::Csv { bytes: parameters.encoding, exact_text: parameters.exact_text },
            "text/csv; charset=utf-8",
        ),
        "jsonl" => (FileFormat::JsonLines(parameters.encoding), "application/jsonl; charset=utf-8"),
        _ => {
            return Err(Error::invalid(format!("unknown format `{extension}`"))
                .hint("use arrow, parquet, csv or jsonl"));
        }
    };
    if version < Version::HTTP_11 {
        return Err(Error::invalid("with HTTP/1.0, a download that fails would look complete")
            .hint("use HTTP/1.1; for nginx, set `proxy_http_version 1.1`"));
    }
    // Reserve the memory before parsing, because parsed columns and schemas are much larger than their text.
    let slot = call.reserve(DOWNLOAD_BYTES).await?;
    let mut table = parameters.table(&call)?;
    let search =
        Search::new(parameters.search.as_deref(), parameters.search_in, parameters.filter.as_deref())
            .map_err(Error::invalid)?;
    call.topic(&topic).await?;
    let env = call.app.env.clone();
    let (sender, pieces) = mpsc::channel(1);
    let own_env = env.clone();
    let client = sender.clone();
    let deadline = env.now() + DURATION_MAX;
    let mut plan = ScanPlan {
        start: parameters.start,
        end: parameters.end,
        partitions: parameters.partitions.map(|partitions| partitions.0.into_iter().collect()),
        limits: BatchLimits { rows: BATCH_ROWS, bytes: BATCH_BYTES, decompressed: table.decoding.limit.0 },
        piece_bytes: BATCH_BYTES,
        interrupt: Arc::new(move || {
            if client.is_closed() {
                Err(Interruption::Cancelled)
            } else if own_env.now() >= deadline {
                Err(Interruption::DeadlinePassed)
            } else {
                Ok(())
            }
        }),
        ..ScanPlan::default()
    };
    table.decoding.registry =
        table.decoding.registry.map(|schemas| schemas.with_interrupt(plan.interrupt.clone()));
    // As in a page, a record that cannot be decoded is searched as bytes.
    let bad_rows = parameters.bad_rows.or(Some(BadRows::Column));
    plan.selector = search.map(|search| Selector::new(search, &table.decoding, bad_rows));
    let disposition = format!("attachment; filename=\"{topic}.{extension}\"");
    // Encode the first piece before responding, so that an early error can still set the HTTP status.
    let begin = move || {
        let mut source = open(&call, &topic, parameters.isolation_level, &plan)?;
        if parameters.value_format.is_some() {
            table = recognized(table, &plan, &mut source)?;
        }
        let mut download = Download::begin(plan, source, &table, format)?;
        Ok::<_, Error>((download.next_piece()?, download, slot))
    };
    let (first, mut download, slot) = env.blocking(begin).await?;
    let warnings = if parameters.report { HeaderMap::new() } else { take_warnings(&mut download) };
    drop(env.blocking(move || {
        let mut piece = Ok(first);
        while let Ok(Some(bytes)) = piece {
            if sender.blocking_send(Ok(Frame::data(bytes.into()))).is_err() {
                return;
            }
            piece = download.next_piece();
        }
        let mut outcome = piece.map(drop).map_err(Error::from);
        if parameters.report {
            let report = json!({ "warnings": download.take_warnings(), "error": outcome.err() });
            sender.blocking_send(Ok(Frame::data(format!("\n{report}").into()))).ok();
            outcome = Ok(());
        }
        sender.blocking_send(outcome.map(|()| Frame::trailers(take_warnings(&mut download)))).ok();
        drop(slot);
    }));
    let headers = [(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, &disposition), (TRAILER, WARNING_FIELD)];
    Ok((headers, warnings, Body::new(Pieces { pieces, is_complete: false })).into_response())
}

/// The body of a download. It ends with the warnings that arose after its first piece.
struct Pieces {
    pieces: mpsc::Receiver<Result<Frame<Bytes>>>,
    is_complete: bool,
}

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>>>> {
        if self.is_complete {
            return Poll::Ready(None);
        }
        // Only the trailers complete the response. A closed channel means that the thread has panicked.
        let piece = ready!(self.pieces.poll_recv(context))
            .unwrap_or_else(|| Err(Error::not_ready("the scan has stopped")));
        let piece = piece.inspect_err(|error| tracing::warn!(reason = error.message, "download failed"))?;
        self.is_complete = piece.is_trailers();
        if piece.trailers_ref().is_some_and(HeaderMap::is_empty) {
            return Poll::Ready(None);
        }
        Poll::Ready(Some(Ok(piece)))
    }
}

fn take_warnings(download: &mut Download) -> HeaderMap {
    let values = download.take_warnings().into_iter().filter_map(|warning| ascii(&warning).parse().ok());
    values.map(|value| (HeaderName::from_static(WARNING_FIELD), value)).collect()
}

fn open(call: &Call, topic: &str, isolation_level: IsolationLevel, plan: &ScanPlan) -> Result<Source> {
    let consumer =
        ClusterSources::consumer(call.env.clone(), call.brokers(), consumer_config(call, isolation_level))?;
    let source = ClusterSources::new(consumer, Handle::current()).of_topic(topic, &*plan.interrupt);
    source.map_err(Error::not_ready)?.ok_or_else(|| Error::not_ready("the topic is gone"))
}

/// Lets a sample of the values decide what the options leave open, as a scan in Python does.
fn recognized(table: TableOptions, plan: &ScanPlan, source: &mut Source) -> Result<TableOptions, ScanError> {
    let Some(choices) = table.open_choices() else { return Ok(table) };
    let mut recognizer = Recognizer::new(&table.decoding, choices).of_topic(&source.topic().name);
    sample_topic(&mut recognizer, plan, &mut **source, &mut ReadCache::default())?;
    let ambiguous = |ambiguity| ScanError::Ambiguous { topic: source.topic().name.clone(), ambiguity };
    Ok(table.recognized(&recognizer.finish().map_err(ambiguous)?))
}

fn ascii(text: &str) -> String {
    text.chars()
        .take(WARNING_CHARACTERS_MAX)
        .map(|one| if matches!(one, ' '..='~') { one } else { '?' })
        .collect()
}

impl From<DownloadError> for Error {
    fn from(error: DownloadError) -> Self {
        match error {
            DownloadError::Scan(error) => error.into(),
            DownloadError::UnseenField(problem) => Self::invalid(problem),
            DownloadError::TooLarge(_) => Self::unprocessable(error),
            DownloadError::NotText(_) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "NOT_TEXT", error)
                .hint("add `encoding=base64`, or download Arrow or Parquet"),
            _ => Self::invalid(error).hint("check `columns` and `value_schema`, or choose another format"),
        }
    }
}

impl From<ScanError> for Error {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Source { source: SourceError::Client(error), .. } => error.into(),
            ScanError::Source { .. }
            | ScanError::DataLoss { .. }
            | ScanError::NotReached(_)
            | ScanError::Recreated { .. } => Self::kafka(ErrorCode::OffsetOutOfRange, error),
            ScanError::Decode(DecodeError::BadValue { can_be_kept: false, .. }) => Self::unprocessable(error)
                .hint("correct `value_format` and `value_schema`, or set the schema to `infer`"),
            ScanError::Decode(DecodeError::BadValue { .. }) => Self::unprocessable(error)
                .hint("correct `value_schema`, set it to `infer`, or add `bad_rows=column`"),
            ScanError::Decode(DecodeError::Registry(_)) => Self::unprocessable(error)
                .hint("check that you may read the schemas, or download the values as bytes"),
            ScanError::Decode(DecodeError::TooManyFields | DecodeError::Ambiguous(_)) => Self::invalid(error),
            ScanError::Decode(DecodeError::TooLarge(error)) => ClientError::from(error).into(),
            ScanError::Decode(_) => Self::kafka(ErrorCode::CorruptMessage, error),
            ScanError::UnknownPartitions { .. } => {
                Self::new(StatusCode::NOT_FOUND, "UNKNOWN_PARTITION", error)
            }
            ScanError::Ambiguous { ambiguity: Ambiguity::PartialEvents | Ambiguity::MixedEvents, .. } => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "AMBIGUOUS_ENVELOPE", error)
            }
            ScanError::Ambiguous { .. } => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "AMBIGUOUS_FORMAT", error)
            }
            ScanError::Reversed | ScanError::Columns(_) | ScanError::DamagedPin => Self::invalid(error),
            ScanError::Backup(_) | ScanError::Host(_) | ScanError::Interrupted(_) => Self::not_ready(error),
        }
    }
}
