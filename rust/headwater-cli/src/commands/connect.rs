//! `headwater connect …`, which the Python package carries out.

use clap::{Args, Subcommand};
use serde_json::json;

use crate::arguments::examples;
use crate::connect::Connect;
use crate::python::PythonCommand;

/// Move data between topics and databases, files, MQTT and lake tables
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater connect check pipelines.toml",
        "headwater connect run pipelines.toml",
        "headwater connect status",
    )
)]
pub(crate) struct Pipelines {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Run pipelines until Ctrl-C, and take them over from any other runner
    #[command(after_help = examples!(
        "headwater connect run pipelines.toml",
        "headwater connect run pipelines.toml orders --until-caught-up",
    ))]
    Run {
        /// Stop after moving the data that exists now
        #[arg(long)]
        until_caught_up: bool,

        #[command(flatten)]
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

#[derive(Debug, Args)]
struct Selection {
    /// A TOML file with one table per pipeline
    file: String,

    /// Only these pipelines [default: all]
    #[arg(value_name = "PIPELINE")]
    names: Vec<String>,

    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: Connect,
}

impl Pipelines {
    pub(crate) fn for_python(&self) -> PythonCommand {
        let (action, selection, options) = match &self.action {
            Action::Run { selection, .. } => ("run", Some(selection), &selection.options),
            Action::Check(selection) => ("check", Some(selection), &selection.options),
            Action::Reset(selection) => ("reset", Some(selection), &selection.options),
            Action::Status(options) => ("status", None, options),
        };
        let arguments = json!({
            "action": action,
            "file": selection.map(|selection| &selection.file),
            "names": selection.map(|selection| &selection.names),
            "until_caught_up": matches!(self.action, Action::Run { until_caught_up: true, .. }),
            "json": options.json,
            "connection": options.connect.for_python(),
        });
        PythonCommand::new("headwater connect", "headwater.connect._cli", &arguments)
    }
}
