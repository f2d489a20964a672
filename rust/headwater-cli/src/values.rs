//! Options that turn the values of a topic into typed columns.

use clap::{Args, ValueEnum};
use headwater_arrow::{BadRows, FieldSource, TableOptions, ValueSchema};

/// The encoding of the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ValueFormat {
    Json,
}

/// What to do with values that do not match the schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BadRowsMode {
    Fail,
    Column,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Typed values")]
pub(crate) struct ValueFlags {
    /// Parse each value as a JSON object, and write a column per field instead of `value`
    #[arg(long, value_name = "FORMAT", hide_possible_values = true)]
    value_format: Option<ValueFormat>,
    /// Fields and types, for example `carrier string, delay long` [default: inferred from the records]
    #[arg(long, value_name = "FIELDS", requires = "value_format", value_parser = schema)]
    value_schema: Option<ValueSchema>,
    /// What to do with a value that does not fit the schema: `fail`, or `column` to set its bad fields to null and keep
    /// it in the column `value_raw`, with the reason in `value_error` [default: `column` if inference finds such
    /// values, otherwise `fail`]
    #[arg(long, value_name = "HOW", hide_possible_values = true, requires = "value_format")]
    bad_rows: Option<BadRowsMode>,
    /// Infer the fields from only this many records; a later value that does not fit is bad [default: all records]
    #[arg(
        long,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..),
        requires = "value_format",
        conflicts_with = "value_schema"
    )]
    sample: Option<u32>,
}

fn schema(text: &str) -> Result<ValueSchema, String> {
    ValueSchema::parse(text).map_err(|error| error.to_string())
}

impl ValueFlags {
    /// Returns the options of a table with these `columns`, or with all if there are none.
    pub(crate) fn table(&self, columns: &[String]) -> TableOptions {
        let inferred = FieldSource::Records { sample: self.sample.map(|count| count as usize) };
        TableOptions {
            columns: (!columns.is_empty()).then(|| columns.to_vec()),
            fields: self
                .value_format
                .map(|_| self.value_schema.clone().map_or(inferred, FieldSource::Chosen)),
            bad_rows: self.bad_rows.map(|mode| match mode {
                BadRowsMode::Fail => BadRows::Fail,
                BadRowsMode::Column => BadRows::Column,
            }),
        }
    }
}
