//! Turns the rows of a user's files into records. `headwater._files` opens the files, and DuckDB splits CSV.
//!
//! ```text
//!  bytes of JSON or text ─► Splitter ───────────────┐
//!  text fields of CSV ────► CsvTypes: survey, encode ├─► one value per row ─► key and timestamp ─► Records
//!  typed rows of Parquet ─► encode_typed ───────────┘
//! ```
//!
//! A row that cannot become a record is kept with its problem, so the caller can stop or set it aside. Numbers are
//! copied as text, and never pass through a float.

mod cells;
mod csv;
mod csv_rows;
mod records;
mod splitter;
mod typed;

pub use cells::DateOrder;
pub use csv::{ColumnType, CsvTypes};
pub use csv_rows::Header;
pub use records::{Key, RecordFields, Records};
pub use splitter::{Splitter, TextFormat};
pub use typed::encode_typed;
