//! Converts records to and from text: formats with placeholders, JSON lines, and lines with a key separator.

mod format;
mod json;
mod line;

pub(crate) use format::{Format, PLACEHOLDERS};
use headwater_record::RecordView;
pub(crate) use json::{JsonRecord, json_line_bytes_max, write_json};
pub(crate) use line::LineFormat;

/// A record with its topic and partition.
#[derive(Clone, Copy)]
pub(crate) struct LocatedRecord<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) record: RecordView<'a>,
}

/// A header to produce. Its name is bytes, since Kafka does not enforce UTF-8.
pub(crate) type OwnedHeader = (Vec<u8>, Option<Vec<u8>>);
