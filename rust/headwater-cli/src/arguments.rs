//! The command tree and the global options.
//!
//! Each command declares its arguments in its own file under `commands/`; this file combines them.

use clap::{Parser, Subcommand};

use crate::commands;
use crate::options::examples;

/// The headings of the main help text, with their commands.
const SUBJECTS: [(&str, &[&str]); 7] = [
    ("Server", &["start", "console"]),
    ("Topic", &["topic", "produce", "consume", "copy", "group", "schema"]),
    ("Analytics and integration", &["sql", "export", "lake", "connect"]),
    ("Cluster", &["cluster", "config"]),
    ("Security", &["secure", "user", "acl", "quota"]),
    ("Backup and disaster recovery", &["backup", "restore", "clone", "mirror"]),
    ("Troubleshooting", &["doctor", "verify", "repair"]),
];

/// Lists the commands by subject in the help text. clap has headings only for options.
pub(crate) fn with_subjects(root: clap::Command) -> clap::Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (subject, names) in SUBJECTS {
        template += &format!("\n{header}{subject} commands:{header:#}\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().unwrap_or_default();
            template += &format!("  {literal}{name:7}{literal:#}  {about}\n");
        }
    }
    root.help_template(format!("{template}\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

#[derive(Debug, Parser)]
#[command(
    name = "headwater",
    version,
    about = "An event log that speaks the Kafka protocol",
    long_about = "An event log that speaks the Kafka protocol\n\n\
        `headwater start` runs a server. The other commands work with any server that speaks the Kafka protocol, \
        including Apache Kafka; `verify`, `repair` and `export --data` use the data directory of a stopped \
        server.\n\n\
        Data goes to stdout, everything else to stderr. With `--json`, an error is one line with a JSON object. \
        Exit codes: 0 success, 1 failure, 2 invalid usage, \
        130 interrupted. `cluster status` exits with 3 if the cluster is degraded and 4 if it is unavailable; `doctor` \
        exits with 3 for warnings and 4 for errors.",
    after_help = examples!(
        "headwater start --data ./data",
        "headwater topic create flights --partitions 6",
        "seq 10 | headwater produce flights",
        "headwater consume flights --start -5",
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
    Copy(Box<commands::copy::CopyRecords>),
    Sql(Box<commands::sql::Sql>),
    Export(Box<commands::export::Export>),
    #[command(subcommand)]
    Lake(commands::lake::Lake),
    #[command(subcommand)]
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
    Clone(Box<commands::clone::CloneTopics>),
    Mirror(Box<commands::mirror::Mirror>),
    Backup(Box<commands::backup::Backup>),
    Restore(Box<commands::backup::Restore>),
    Verify(commands::verify::Verify),
    Repair(commands::repair::Repair),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_accepts_the_command_tree() {
        <Arguments as clap::CommandFactory>::command().debug_assert();
    }
}
