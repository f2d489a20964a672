//! Serves a range of a topic as a table. A blocking thread scans and encodes, one piece ahead of the client.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{StatusCode, Version};
use axum::response::{AppendHeaders, IntoResponse, Response};
use futures_util::{StreamExt, stream};
use headwater_arrow::source::ClusterSources;
use headwater_arrow::{
    BadRows, BatchLimits, BytesAsText, DecodeError, Decoding, Download, DownloadError, FieldSource,
    FileFormat, Format, InferError, Interruption, ScanBound, ScanError, ScanPlan, SourceError, TableOptions,
    ValueSchema,
};
use headwater_client::{ErrorCode, IsolationLevel};
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::consumer_config;
use super::range::Partitions;
use crate::error::{Error, Result};
use crate::login::Call;

const DURATION_MAX: Duration = Duration::from_secs(3600);
const BATCH_LIMITS: BatchLimits = BatchLimits { rows: 8192, bytes: 1 << 20, decompressed: 32 << 20 };
const WARNING_CHARACTERS_MAX: usize = 1000;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Parameters {
    partitions: Option<Partitions>,
    start: ScanBound,
    end: ScanBound,
    columns: Option<String>,
    value_schema: Option<String>,
    value_format: Option<String>,
    key_format: Option<String>,
    envelope: Option<String>,
    bad_rows: Option<BadRows>,
    encoding: BytesAsText,
    isolation_level: IsolationLevel,
}

fn parsed<T: std::str::FromStr<Err = String>>(name: &str, text: &Option<String>) -> Result<Option<T>> {
    text.as_deref().map(str::parse).transpose().map_err(|reason| Error::invalid(format!("`{name}` {reason}")))
}

impl Parameters {
    fn table(&self, call: &Call) -> Result<TableOptions> {
        let envelope = parsed("envelope", &self.envelope)?;
        let format = parsed("value_format", &self.value_format)?.or(envelope.and(Some(Format::Auto)));
        let decoding = Decoding {
            value: format.unwrap_or_default().into(),
            key: parsed::<Format>("key_format", &self.key_format)?.map(Into::into),
            envelope,
            registry: Some(super::decoders::schemas(call)),
            ..Decoding::default()
        };
        let fields = match self.value_schema.as_deref() {
            None if format.is_none() => None,
            None | Some("infer") => Some(FieldSource::Records { sample: None }),
            Some(schema) => Some(FieldSource::Chosen(ValueSchema::parse(schema).map_err(Error::invalid)?)),
        };
        if self.bad_rows.is_some() && fields.is_none() && decoding.key.is_none() {
            return Err(Error::invalid("`bad_rows` needs typed values").hint("add `value_format`"));
        }
        let columns =
            self.columns.as_ref().map(|names| names.split(',').map(|name| name.trim().to_owned()).collect());
        Ok(TableOptions { columns, fields, bad_rows: self.bad_rows, decoding })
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
        "csv" => (FileFormat::Csv(parameters.encoding), "text/csv; charset=utf-8"),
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
    let table = parameters.table(&call)?;
    call.topic(&topic).await?;
    let slot = call.app.limits.downloads.take().await?;
    let (env, (sender, pieces)) = (call.app.env.clone(), mpsc::channel(1));
    let (own_env, client, deadline) = (env.clone(), sender.clone(), env.now() + DURATION_MAX);
    let plan = ScanPlan {
        start: parameters.start,
        end: parameters.end,
        partitions: parameters.partitions.map(|partitions| partitions.0.into_iter().collect()),
        limits: BATCH_LIMITS,
        interrupt: Arc::new(move || match own_env.now() < deadline {
            _ if client.is_closed() => Err(Interruption::Cancelled),
            true => Ok(()),
            false => Err(Interruption::DeadlinePassed),
        }),
        ..ScanPlan::default()
    };
    let disposition = format!("attachment; filename=\"{topic}.{extension}\"");
    // Encode the first piece before responding, so that an early error can still set the HTTP status.
    let begin = move || {
        let mut download = begin(&call, &topic, parameters.isolation_level, plan, &table, format)?;
        Ok::<_, Error>((download.next_piece()?, download, slot))
    };
    let (first, mut download, slot) = env.blocking(begin).await?;
    let warnings: Vec<_> =
        download.warnings.iter().map(|warning| ("headwater-warning", ascii(warning))).collect();
    drop(env.blocking(move || {
        while sender.blocking_send(download.next_piece().map_err(Error::from)).is_ok() {}
        drop(slot);
    }));
    // Only the explicit end completes the response. A closed channel means that the thread has panicked.
    let others = stream::try_unfold(pieces, |mut pieces| async {
        let piece = pieces.recv().await.unwrap_or_else(|| Err(Error::not_ready("the scan has stopped")));
        let piece = piece.inspect_err(|error| tracing::warn!(reason = error.message, "download failed"))?;
        Ok::<_, Error>(piece.map(|piece| (piece, pieces)))
    });
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(others));
    let headers = [(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, &disposition)];
    Ok((headers, AppendHeaders(warnings), body).into_response())
}

fn begin(
    call: &Call,
    topic: &str,
    isolation_level: IsolationLevel,
    plan: ScanPlan,
    table: &TableOptions,
    format: FileFormat,
) -> Result<Download> {
    let interrupt = Arc::clone(&plan.interrupt);
    let open = || {
        let consumer = ClusterSources::consumer(
            call.env.clone(),
            call.brokers(),
            consumer_config(call, isolation_level),
        );
        let consumer = consumer.map_err(|error| ScanError::Open(error.into()))?;
        let sources = ClusterSources::new(consumer, Handle::current()).of_topic(topic, &*interrupt);
        sources
            .map_err(|error| ScanError::Open(error.into()))?
            .ok_or_else(|| ScanError::Open("the topic is gone".into()))
    };
    Ok(Download::begin(plan, &open, table, format)?)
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
            DownloadError::Scan(error) | DownloadError::Infer(InferError::Scan(error)) => error.into(),
            DownloadError::NotText(_) => {
                Self::unprocessable(error).hint("add `encoding=base64`, or download Arrow or Parquet")
            }
            _ => Self::invalid(error).hint("check `columns` and `value_schema`, or choose another format"),
        }
    }
}

impl From<ScanError> for Error {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Source { source: SourceError::Client(error), .. } => error.into(),
            ScanError::Source { .. } | ScanError::DataLoss { .. } | ScanError::Recreated { .. } => {
                Self::kafka(ErrorCode::OffsetOutOfRange, error)
            }
            ScanError::Decode(DecodeError::BadValue { .. }) => {
                Self::unprocessable(error).hint("correct `value_schema`, set it to `infer`, or add `bad_rows=column`")
            }
ScanError::Decode(DecodeError::Registry(_)) => Self::unprocessable(error).hint("check that you may read the schemas, or download the values as bytes"),
            ScanError::Decode(_) => Self::kafka(ErrorCode::CorruptMessage, error)
                .hint("`headwater export` reads batches that expand to over 32 MiB; otherwise see the log of the broker"),
            ScanError::UnknownPartitions { .. } => {
                Self::new(StatusCode::NOT_FOUND, "UNKNOWN_PARTITION", error)
            }
            ScanError::Reversed => Self::invalid(error),
            ScanError::Open(_) | ScanError::Interrupted(_) => Self::not_ready(error),
        }
    }
}
