//! Converts records to and from text: formats with placeholders, JSON lines, and lines with a key separator.

mod format;
mod line;

pub(crate) use format::{Format, PLACEHOLDERS, printable_data};
pub(crate) use headwater_client::json::{
    JsonRecord, LocatedRecord, OwnedHeader, json_line_bytes_max, write_json,
};
pub(crate) use line::LineFormat;
