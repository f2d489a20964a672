//! The command tree and the global options.
//!
//! Each command declares its arguments in its own file under `commands/`; this file combines them.

use clap::{Parser, Subcommand};

use crate::commands;

/// Formats the list of examples at the end of a help text.
macro_rules! examples {
    ($($line:literal),+ $(,)?) => { concat!("Examples:", $("\n  ", $line),+) };
}
pub(crate) use examples;

#[derive(Debug, Parser)]
#[command(
    name = "headwater",
    version,
    about = "An event log that speaks the Kafka protocol",
    long_about = "An event log that speaks the Kafka protocol\n\n\
        `headwater start` runs a server. The other commands work with any server that speaks the Kafka protocol, \
        including Apache Kafka; `verify`, `repair` and `export --data` use the data directory of a stopped \
        server.\n\n\
        Data goes to stdout, everything else to stderr. Exit codes: 0 success, 1 failure, 2 invalid usage, \
        130 interrupted; `cluster status` and `doctor` have two more.",
    after_help = examples!(
        "headwater start --data ./data",
        "headwater topic create flights --partitions 6",
        "seq 10 | headwater produce flights",
        "headwater consume flights --from beginning",
    ),
    disable_help_subcommand = true,
    arg_required_else_help = true,
    subcommand_required = true,
    max_term_width = 100
)]
pub(crate) struct Arguments {
    /// What to log to stderr: `error`, `warn`, `info`, `debug`, `trace`, or a list like `warn,headwater_log=debug`
    /// [default: `warn`, for `start` `info`]
    #[arg(
        long,
        global = true,
        value_name = "LEVEL",
        env = "HEADWATER_LOG",
        hide_env_values = true,
        // After the command's own options.
        display_order = 900
    )]
    pub(crate) log: Option<String>,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Start(commands::start::Start),
    #[command(flatten)]
    Tool(ToolCommand),
    Connect(commands::connect::Pipelines),
}

/// The commands that need no preparation before the runtime starts.
#[derive(Debug, Subcommand)]
pub(crate) enum ToolCommand {
    Console(commands::console::Console),
    Topic(commands::topic::Topic),
    Group(commands::group::Group),
    Schema(commands::schema::Schema),
    Cluster(commands::cluster::Cluster),
    Doctor(commands::doctor::Doctor),
    Config(commands::config::Config),
    Secure(commands::secure::Secure),
    User(commands::user::User),
    Acl(commands::acl::Acls),
    Quota(commands::quota::Quota),
    Produce(commands::produce::Produce),
    Consume(Box<commands::consume::Consume>),
    Export(Box<commands::export::Export>),
    Verify(commands::verify::Verify),
    Repair(commands::repair::Repair),
}

/// Reads `KEY=VALUE`.
pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Parses bytes per second, such as `50000`, `50MB` or `1.5GiB/s`.
pub(crate) fn parse_rate(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_ascii_lowercase();
    let lower = lower.trim_end_matches("/s").trim_end_matches('b');
    let (number, unit) = lower.split_at(lower.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(lower.len()));
    let units = [
        ("", 1e0),
        ("k", 1e3),
        ("m", 1e6),
        ("g", 1e9),
        ("ki", 1024.0),
        ("mi", 1_048_576.0),
        ("gi", 1_073_741_824.0),
    ];
    let factor = units.iter().find(|(name, _)| *name == unit).map(|(_, factor)| factor);
    let rate = number.trim().parse::<f64>().ok().zip(factor).map(|(number, factor)| number * factor);
    let rate = rate.filter(|rate| (1.0..1e18).contains(rate));
    rate.map(|rate| rate as u64)
        .ok_or_else(|| "expected bytes per second, such as `50MB` or `1GiB`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_accepts_the_command_tree() {
        <Arguments as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn values_may_contain_equals_signs() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(key_value("a="), Ok(("a".to_owned(), String::new())));
        assert!(key_value("a").is_err());
        assert!(key_value("=b").is_err());
    }
}
