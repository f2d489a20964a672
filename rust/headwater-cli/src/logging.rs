//! The log on stderr. A warning or error that repeats is logged once per interval, whichever crate it comes from.
//!
//! Two lines are repeats if they come from the same statement and concern the same thing, such as a partition or a
//! client. The first line of the next interval has the field `suppressed`, the number of lines that were left out.
//! The audit log has its own limits, and no line about lost records is left out.

use std::collections::{HashMap, HashSet};
use std::fmt::{self, Write as _};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use headwater_broker::DATA_LOSS;
use headwater_env::sync::Mutex;
use headwater_error::printable;
use headwater_security::AUDIT;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{self, DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::failure::print_to_stderr;

const INTERVAL: Duration = Duration::from_secs(30);
/// The number of different lines that one statement may log in an interval.
const SUBJECTS_MAX: usize = 20;
/// The fields that say what a line is about. The others, such as offsets, differ between repeats.
const SUBJECT_FIELDS: [&str; 16] = [
    "message",
    "node_id",
    "leader",
    "budget",
    "peer",
    "user",
    "principal",
    "operation",
    "resource",
    "topic",
    "partition",
    "group",
    "path",
    "file",
    "folder",
    "segment",
];

/// Logs to stderr, unless this process already has a log subscriber. `filter` has the syntax of `--log`.
pub fn log_to_stderr(filter: &str) {
    let filter = EnvFilter::builder().parse(filter).unwrap_or_else(|error| {
        print_to_stderr(&format!("warning: invalid log level `{filter}`, logging warnings only: {error}"));
        EnvFilter::new("warn")
    });
    let has_colors =
        std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(has_colors)
        .fmt_fields(PrintableFields)
        .event_format(WithoutRepeats {
            format: format::format().with_ansi(has_colors),
            statements: Mutex::default(),
        })
        .finish();
    // Fails if an earlier run or the host has installed a subscriber, which then receives the log lines.
    drop(tracing::subscriber::set_global_default(subscriber));
}

/// The usual fields, on one line and without escape codes.
struct PrintableFields;

impl<'a> FormatFields<'a> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text, &[]))
    }
}

/// The usual format, without the repeats of warnings and errors.
struct WithoutRepeats {
    format: format::Format,
    statements: Mutex<HashMap<Identifier, Interval>>,
}

impl<S, N> FormatEvent<S, N> for WithoutRepeats
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if *event.metadata().level() > Level::WARN || [AUDIT, DATA_LOSS].contains(&event.metadata().target())
        {
            return self.format.format_event(context, writer, event);
        }
        let subject = subject(event);
        #[expect(clippy::disallowed_methods, reason = "the log belongs to the process, which has no `Env`")]
        let now = Instant::now();
        let statement = event.metadata().callsite();
        let admitted =
            self.statements.lock().entry(statement).or_insert_with(|| Interval::new(now)).admit(subject, now);
        match admitted {
            None => Ok(()),
            Some(0) => self.format.format_event(context, writer, event),
            Some(suppressed) => {
                let mut line = String::new();
                self.format.format_event(context, Writer::new(&mut line), event)?;
                writeln!(writer, "{} suppressed={suppressed}", line.trim_end())
            }
        }
    }
}

/// Returns what a line is about. Digits are removed from errors and from the messages of other projects, because they
/// change between repeats.
fn subject(event: &Event<'_>) -> String {
    let is_ours = event.metadata().target().contains("headwater");
    let mut subject = String::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        if is_ours && SUBJECT_FIELDS.contains(&field.name()) {
            let _ = write!(subject, "{value:?}");
        } else if matches!(field.name(), "message" | "error") {
            subject.extend(format!("{value:?}").chars().filter(|character| !character.is_ascii_digit()));
        }
    });
    subject
}

/// What one statement has logged in the current interval.
struct Interval {
    began: Instant,
    subjects: HashSet<String>,
    suppressed: u64,
}

impl Interval {
    fn new(began: Instant) -> Interval {
        Interval { began, subjects: HashSet::new(), suppressed: 0 }
    }

    /// Returns `None` if a line must be suppressed, and otherwise the number of suppressed lines to report with it.
    fn admit(&mut self, subject: String, now: Instant) -> Option<u64> {
        let is_over = now.saturating_duration_since(self.began) >= INTERVAL;
        let to_report = if is_over { std::mem::replace(self, Interval::new(now)).suppressed } else { 0 };
        if self.subjects.len() < SUBJECTS_MAX && self.subjects.insert(subject) {
            return Some(to_report);
        }
        self.suppressed += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_counted_until_the_next_interval() {
        #[expect(clippy::disallowed_methods, reason = "any time will do")]
        let began = Instant::now();
        let mut interval = Interval::new(began);
        let mut admit = |subject: &str, after: Duration| interval.admit(subject.to_owned(), began + after);
        assert_eq!(
            [admit("a", Duration::ZERO), admit("a", INTERVAL / 2), admit("b", INTERVAL / 2)],
            [Some(0), None, Some(0)]
        );
        let logged = (0..100).filter_map(|number| admit(&number.to_string(), INTERVAL / 2)).count();
        assert_eq!(logged, SUBJECTS_MAX - 2);
        assert_eq!([admit("a", INTERVAL), admit("a", INTERVAL)], [Some(101 - logged as u64), None]);
    }
}
