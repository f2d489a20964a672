//! The encoding and the metadata of the Parquet files.

use std::ops::Range;
use std::sync::Arc;

use arrow_schema::Schema;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::metadata::{FileMetaData, KeyValue};
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::ColumnPath;
use serde::{Deserialize, Serialize};

use super::{ExportError, ExportOptions};
use crate::typed::VALUE_RAW;
use crate::{Column, Inferred};

/// Version of the file's key-value metadata; increased when its meaning changes.
const METADATA_VERSION: &str = "1";

/// Where the rows of a file come from.
pub(super) struct Origin {
    pub(super) topic: Arc<str>,
    pub(super) topic_id: String,
    pub(super) partition: i32,
    pub(super) range: Range<i64>,
    /// See [`ExportOptions::stored_options`].
    pub(super) options: Option<String>,
}

/// How the columns of a file were inferred.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Inference {
    pub(super) inferred: Inferred,
    /// The columns that the user has selected.
    pub(super) columns: Option<Vec<String>>,
}

impl Origin {
    /// Reads the metadata of a file; `None` unless an export has written it.
    pub(super) fn read(file: &FileMetaData) -> Option<(Origin, Option<Inference>)> {
        let entries = file.key_value_metadata()?;
        let get = |key: &str| {
            entries.iter().find(|entry| entry.key.strip_prefix("headwater.") == Some(key))?.value.as_deref()
        };
        get("version").filter(|version| *version == METADATA_VERSION)?;
        let origin = Origin {
            topic: get("topic")?.into(),
            topic_id: get("topic.id").unwrap_or_default().to_owned(),
            partition: get("partition")?.parse().ok()?,
            range: get("offset.start")?.parse().ok()?..get("offset.end")?.parse().ok()?,
            options: get("options").map(str::to_owned),
        };
        Some((origin, get("inference").and_then(|text| serde_json::from_str(text).ok())))
    }

    fn metadata(&self, inference: Option<&Inference>) -> Vec<KeyValue> {
        let entries = [
            ("version", METADATA_VERSION.to_owned()),
            ("topic", self.topic.to_string()),
            ("topic.id", self.topic_id.clone()),
            ("partition", self.partition.to_string()),
            ("offset.start", self.range.start.to_string()),
            ("offset.end", self.range.end.to_string()),
        ];
        let inference = inference.and_then(|inference| serde_json::to_string(inference).ok());
        let entries = entries.into_iter().chain(inference.map(|text| ("inference", text)));
        let entries = entries.chain(self.options.clone().map(|text| ("options", text)));
        entries.map(|(key, value)| KeyValue::new(format!("headwater.{key}"), value)).collect()
    }
}

/// Returns the properties of one partition's file.
pub(super) fn writer_properties(
    origin: &Origin,
    inference: Option<&Inference>,
    schema: &Schema,
    options: &ExportOptions,
) -> Result<WriterProperties, ExportError> {
    let level = options.zstd_level;
    let level = ZstdLevel::try_new(level).map_err(|_| ExportError::BadLevel { level })?;
    Ok(encodings(schema, level)
        .set_max_row_group_row_count(Some(options.row_group_rows.max(1)))
        .set_max_row_group_bytes(Some(options.row_group_bytes.max(1)))
        .set_key_value_metadata(Some(origin.metadata(inference)))
        .build())
}

/// Returns how the columns are stored.
///
/// Only columns that readers filter by have statistics: offset, timestamp and typed columns. Offsets and timestamps
/// increase almost steadily, so they are stored as deltas. Values rarely repeat, so they have no dictionary. Everything
/// else uses the writer's defaults, for compatibility with older readers.
pub(crate) fn encodings(schema: &Schema, level: ZstdLevel) -> WriterPropertiesBuilder {
    let mut builder = WriterProperties::builder()
        .set_created_by(concat!("headwater version ", env!("CARGO_PKG_VERSION")).to_owned())
        .set_compression(Compression::ZSTD(level))
        .set_statistics_enabled(EnabledStatistics::None);
    for column in [Column::Offset, Column::Timestamp] {
        let path = ColumnPath::from(column.name());
        builder = builder
            .set_column_statistics_enabled(path.clone(), EnabledStatistics::Page)
            .set_column_dictionary_enabled(path.clone(), false)
            .set_column_encoding(path, Encoding::DELTA_BINARY_PACKED);
    }
    let names = schema.fields().iter().map(|field| field.name().as_str());
    for name in names.filter(|name| Column::from_name(name).is_none() && *name != VALUE_RAW) {
        builder = builder.set_column_statistics_enabled(ColumnPath::from(name), EnabledStatistics::Chunk);
    }
    let value = ColumnPath::from(Column::Value.name());
    builder.set_column_dictionary_enabled(value, false)
}
