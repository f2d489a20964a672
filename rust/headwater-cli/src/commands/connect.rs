//! `headwater connect …`, which the Python package carries out.

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::options::examples;

/// Move data between topics and databases, files, MQTT and lake tables (experimental)
#[derive(Debug, Subcommand, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
#[command(
    after_help = examples!(
        "headwater connect check pipelines.toml",
        "headwater connect run pipelines.toml",
        "headwater connect status",
    )
)]
pub(crate) enum Pipelines {
    /// Move the data that exists now, and take the pipelines over from any other runner
    #[command(after_help = examples!(
        "headwater connect run pipelines.toml",
        "headwater connect run pipelines.toml orders --follow",
    ))]
    Run {
        /// Keep moving new data until Ctrl-C
        #[arg(short, long)]
        follow: bool,

        #[command(flatten)]
        #[serde(flatten)]
        selection: Selection,
    },

    /// Test settings and connections without moving data
    #[command(after_help = examples!("headwater connect check pipelines.toml"))]
    Check(Selection),

    /// Show the progress and lag of all pipelines; exits with 1 if one has failed or is lost
    #[command(after_help = examples!("headwater connect status --json"))]
    Status(Options),

    /// Stop pipelines and remove their positions and replication slots; the next run moves all data again
    #[command(
        mut_arg("names", |names| names.required(true).help("The pipelines to reset")),
        after_help = examples!("headwater connect reset pipelines.toml orders")
    )]
    Reset(Selection),
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct Selection {
    /// A TOML file with one table per pipeline
    file: String,

    /// Only these pipelines [default: all]
    #[arg(value_name = "PIPELINE")]
    names: Vec<String>,

    #[command(flatten)]
    #[serde(flatten)]
    options: Options,
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct Options {
    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    #[serde(flatten)]
    client: ClientFlags,
}
