//! What the commands that copy topics share: their options, the progress bar and the summary.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use headwater_arrow::{LossKind, OnDataLoss, ScanBound};
use headwater_client::mirror::MirrorState;
use headwater_copier::{Bound, Error, Job, Options, Progress, Report, Selection};
use indicatif::{DecimalBytes, ProgressBar};
use serde::Serialize;
use serde_json::json;

use crate::failure::{Failure, print_to_stderr};
use crate::options::{key_value, parse_rate};
use crate::session::Session;
use crate::table::{self, counted};

const DISPLAY_INTERVAL: Duration = Duration::from_millis(100);
const JSON_WARNINGS_MAX: usize = 10_000;

#[derive(Debug, Args)]
pub(crate) struct CopyFlags {
    /// Topics to leave out, as names or patterns
    #[arg(long, value_name = "TOPIC[,…]", value_delimiter = ',', help_heading = "What to copy")]
    exclude: Vec<String>,
    /// Groups whose offsets to copy, as names or patterns; a mirror remembers them
    #[arg(short, long, value_name = "GROUP[,…]", value_delimiter = ',', help_heading = "What to copy")]
    groups: Vec<String>,
    /// Do not copy schemas
    #[arg(long, help_heading = "What to copy")]
    no_schemas: bool,
    /// Give a topic another name; may be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = key_value, help_heading = "Target topics")]
    rename: Vec<(String, String)>,
    /// Put this before the names of all other topics
    #[arg(long, value_name = "TEXT", help_heading = "Target topics")]
    prefix: Option<String>,
    /// Where a new copy starts: `earliest`, `latest`, an offset, `-5` for five before the end, offsets by partition
    /// (`0:17,1:4`), a date and time (UTC by default), or `@MILLISECONDS` [default: earliest]
    #[arg(long, value_name = "WHERE", allow_negative_numbers = true, help_heading = "What to copy")]
    start: Option<ScanBound>,
    /// Topic setting that replaces the source's, such as `retention.ms=-1`; may be repeated
    #[arg(short = 'c', long, value_name = "KEY=VALUE", value_parser = key_value, help_heading = "Target topics")]
    topic_config: Vec<(String, String)>,
    /// Number of replicas of new topics [default: that of the target cluster]
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..), help_heading = "Target topics")]
    replication_factor: Option<i16>,
    /// Limit in bytes per second, such as `50MB`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// What to do if the source has lost records before they were copied: `fail` stops the partition, and `warn` records
    /// the gap and continues
    #[arg(long, value_name = "HOW", default_value = "fail", help_heading = "Lost records")]
    on_data_loss: OnDataLoss,
    /// Empty the partitions that an earlier run has stopped, and copy them again
    #[arg(long, help_heading = "Lost records")]
    recopy: bool,
}

impl CopyFlags {
    pub(crate) fn options(&self, topics: &[String]) -> Result<Options, Failure> {
        Ok(Options {
            topics: Selection { include: topics.to_vec(), exclude: self.exclude.clone() },
            groups: Selection::of(&self.groups),
            skips_schemas: self.no_schemas,
            rename: self.rename.iter().cloned().collect(),
            prefix: self.prefix.clone().unwrap_or_default(),
            start: copy_bound(self.start.clone().unwrap_or_default()),
            topic_config: self.topic_config.iter().cloned().collect(),
            replication_factor: self.replication_factor,
            rate: self.throttle,
            accepts_loss: self.on_data_loss.accepts(LossKind::Deleted),
            recopies: self.recopy,
            ..Options::default()
        })
    }
}

/// Converts a position for the copier, whose crate does not depend on that of scans.
pub fn copy_bound(bound: ScanBound) -> Bound {
    let mut converted = Bound { offset: None, time_ms: bound.time_ms };
    if bound.offsets.is_some() {
        converted.offset = Some(Arc::new(move |partition, log: &Range<i64>| bound.offset_in(partition, log)));
    }
    converted
}

#[derive(Debug, Args)]
pub(crate) struct JobFlags {
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Do not show progress or a summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl JobFlags {
    /// Runs `work`, and shows its progress, its warnings and its result. The first signal stops the job.
    pub(crate) async fn run<T: Serialize>(
        &self,
        session: &Session,
        job: &Job,
        work: impl Future<Output = Result<T, Error>>,
        summary: impl FnOnce(&T, &Progress) -> String,
    ) -> Result<(), Failure> {
        let mut display = Display::new(self.quiet, job);
        let mut work = pin!(work);
        let result = loop {
            let outcome = tokio::time::timeout(DISPLAY_INTERVAL, &mut work).await;
            display.show(job);
            match outcome {
                Ok(result) => break result,
                Err(_) if session.interrupt.is_cancelled() => job.stop(),
                Err(_) => {}
            }
        };
        display.bar.finish_and_clear();
        let result = result?;
        let progress = job.progress();
        if self.json {
            let mut all =
                json!({"records": progress.records, "bytes": progress.bytes, "warnings": display.warnings});
            for (name, value) in json!(result).as_object().into_iter().flatten() {
                all[name] = value.clone();
            }
            session.print(table::json(&all)).await?;
        } else if !self.quiet {
            print_to_stderr(summary(&result, &progress).trim_end());
        }
        Ok(())
    }
}

struct Display {
    bar: ProgressBar,
    is_quiet: bool,
    is_blocked: bool,
    has_caught_up: bool,
    warnings: Vec<String>,
}

impl Display {
    fn new(is_quiet: bool, job: &Job) -> Self {
        let template = if job.follows() { "{spinner} {wide_msg}" } else { "{bar:24} {percent}% {wide_msg}" };
        let bar = if is_quiet { ProgressBar::hidden() } else { crate::progress::bar(template, 1) };
        Self { bar, is_quiet, is_blocked: false, has_caught_up: false, warnings: Vec::new() }
    }

    fn show(&mut self, job: &Job) {
        let Progress { state, records, bytes, lag, blocked_by, .. } = job.progress();
        for warning in job.take_warnings() {
            self.print(&format!("warning: {}", warning.to_lines()));
            if self.warnings.len() < JSON_WARNINGS_MAX {
                self.warnings.push(warning.into());
            }
        }
        let was_blocked = self.is_blocked;
        self.is_blocked = blocked_by.is_some();
        match (was_blocked, blocked_by) {
            (false, Some(error)) => self.print(&format!("warning: retrying: {}", error.to_lines())),
            (true, None) if state == "running" && job.follows() => self.print("the outage has ended"),
            _ => {}
        }
        if job.follows()
            && !self.is_quiet
            && !self.has_caught_up
            && state == "running"
            && job.has_reached(Job::FIRST_GOAL)
        {
            self.has_caught_up = true;
            self.print("caught up; following until Ctrl-C");
        }
        self.bar.set_length(records.saturating_add(lag.unwrap_or(0)).max(1));
        self.bar.set_position(records);
        let records = counted(records, "record");
        let lag = table::or_dash(lag);
        self.bar.set_message(format!("{state}: {records}, {}, lag {lag}", DecimalBytes(bytes)));
    }

    fn print(&self, text: &str) {
        self.bar.suspend(|| print_to_stderr(text));
    }
}

pub(crate) fn summary(report: &Report, progress: &Progress) -> String {
    let mut text =
        format!("copied {} ({})", counted(progress.records, "record"), DecimalBytes(progress.bytes));
    if report.schemas > 0 {
        text += &format!(", {}", counted(report.schemas, "schema"));
    }
    if !report.groups.is_empty() {
        text += &format!(", the offsets of {}", counted(report.groups.len(), "group"));
    }
    text + "\n" + &states(report)
}

/// Returns one line for each topic.
pub(crate) fn states(report: &Report) -> String {
    let state = |state| if state == MirrorState::Mirroring { "a read-only mirror" } else { "writable" };
    report.topics.iter().map(|one| format!("{} is {}\n", one.topic, state(one.state))).collect()
}

/// Returns a hint if `word` looks like a misspelled subcommand of `command`.
pub(crate) fn suggest_subcommand(command: &str, subcommands: &[&str], word: &str) -> Option<String> {
    let similar = headwater_error::nearest(word, subcommands.iter().copied())?;
    Some(format!("did you mean `headwater {command} {similar}`?"))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Interrupted => {
                print_to_stderr(&error.to_string());
                Self::Interrupted
            }
            Error::Invalid(message) => Self::usage(message),
            error => Self::new(error),
        }
    }
}
