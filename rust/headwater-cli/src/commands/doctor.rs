//! `headwater doctor`: prints what [`examine`] has found.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use headwater_arrow::parse_duration;
use headwater_doctor::{Options, Report, Severity, examine};
use headwater_error::printable;

use crate::client_flags::{ClientFlags, wait_for_token};
use crate::failure::{DEGRADED, Failure, UNAVAILABLE, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, counted};

/// The number of findings in the text. JSON has all of them.
const FINDINGS_MAX: usize = 30;

/// Find out what is wrong with a cluster, and what to do about it
///
/// Checks a Headwater or Apache Kafka cluster as a client on this machine sees it: the login, advertised addresses, the
/// metadata quorum, nodes, partitions, disks, coordinators, replication settings, groups that keep rebalancing, never
/// commit or fall behind retention, and transactions that block consumers. Run it where the failing client runs, with
/// the same settings. It repairs nothing.
///
/// Exit codes: 0 no problems, 3 only warnings, 4 errors.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater doctor",
    "headwater doctor --bootstrap kafka.example:9093 -F client.properties",
    "headwater doctor --observe 10m",
    "headwater doctor --json | jq '.findings[].kind'",
))]
pub(crate) struct Doctor {
    /// How long to observe groups with members for rebalances and commits; 0 skips these checks
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    observe: Duration,
    /// Report transactions that have been open for this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    transaction_age: Duration,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Doctor {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.unchecked_admin(session)?;
        if std::io::stderr().is_terminal() {
            let servers = self.client.bootstrap();
            let observe = self.observe;
            print_to_stderr(&format!("checking {servers}; groups with members are observed for {observe:?}"));
        }
        // Ignore a failure here, because the report says why there is no token.
        drop(wait_for_token(admin.client()).await);
        let options = Options {
            observe: self.observe,
            transaction_age: self.transaction_age,
            now_ms: session.env.wall_ms(),
        };
        let report = examine(&admin, &options).await;
        let printed = session.print(if self.json { table::json(&report) } else { show(&report) }).await;
        match report.severity() {
            None => printed,
            Some(Severity::Warning) => Err(Failure::Exit(DEGRADED)),
            Some(Severity::Error) => Err(Failure::Exit(UNAVAILABLE)),
        }
    }
}

fn show(report: &Report) -> String {
    let mut lines = Vec::new();
    for finding in report.findings.iter().take(FINDINGS_MAX) {
        let severity = if finding.severity == Severity::Error { "error" } else { "warning" };
        lines.extend([
            format!("{severity}: {}", finding.problem),
            format!("hint: {}", finding.remedy),
            String::new(),
        ]);
    }
    lines.push(match report.findings.len() {
        0 => "no problems found".to_owned(),
        count @ ..=FINDINGS_MAX => format!("{} found", counted(count, "problem")),
        count => format!("{count} problems found; `--json` lists all"),
    });
    for (label, checks) in [("passed", &report.passed), ("skipped", &report.skipped)] {
        if !checks.is_empty() {
            lines.push(format!("{label}: {}", checks.join(", ")));
        }
    }
    lines.iter().map(|line| printable(line, &[]) + "\n").collect()
}
