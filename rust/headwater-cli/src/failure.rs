//! Why a command fails: message, hint and exit code.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_client::admin::ItemResults;
use headwater_client::{ClientError, ConfigError, ErrorCode, ProduceError};
use headwater_error::{Explain, Explanation, LAYOUT, printable};

/// Exit code for success.
pub(crate) const EXIT_SUCCESS: i32 = 0;
/// Exit code for a failed command.
pub(crate) const FAILED: i32 = 1;
/// Exit code for invalid arguments.
pub(crate) const USAGE: i32 = 2;
/// Exit code of `cluster status` for a degraded cluster, and of `doctor` for warnings.
pub(crate) const DEGRADED: i32 = 3;
/// Exit code of `cluster status` for an unavailable cluster, and of `doctor` for errors.
pub(crate) const UNAVAILABLE: i32 = 4;
/// Exit code after Ctrl-C or SIGTERM.
pub(crate) const INTERRUPTED: i32 = 130;

/// Whether the running command has `--json`. Like stderr, this belongs to the process.
static PRINTS_JSON: AtomicBool = AtomicBool::new(false);

/// Why a command ends early.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The command failed. `hint` is specific to the command line, and follows that of `reason`.
    Failed { reason: Explanation, hint: Option<String> },
    /// The arguments, or the files they name, are invalid.
    Usage { reason: Explanation, hint: Option<String> },
    /// The failure has already been printed; only the exit code is left.
    AlreadyPrinted,
    /// The command has printed a result that has its own exit code.
    Exit(i32),
    /// A signal interrupted the command.
    Interrupted,
    /// The reader of stdout closed the pipe, for example `head`. Not an error.
    OutputClosed,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed { reason, .. } | Self::Usage { reason, .. } => reason.fmt(formatter),
            other => write!(formatter, "{other:?}"),
        }
    }
}

impl std::error::Error for Failure {}

impl Failure {
    pub(crate) fn new(reason: impl Explain) -> Self {
        Self::Failed { reason: reason.explain(), hint: None }
    }

    pub(crate) fn usage(reason: impl Explain) -> Self {
        Self::Usage { reason: reason.explain(), hint: None }
    }

    /// Adds a hint, unless there already is one.
    pub(crate) fn hint(mut self, text: impl Into<String>) -> Self {
        if let Self::Failed { hint, .. } | Self::Usage { hint, .. } = &mut self {
            hint.get_or_insert_with(|| text.into());
        }
        self
    }

    /// Reports an I/O error; `what` describes the failed operation.
    pub(crate) fn io(what: impl fmt::Display, error: &io::Error) -> Self {
        Self::new(format!("{what}: {error}"))
    }

    pub(crate) fn exit_code(&self) -> i32 {
        match self {
            Self::Failed { .. } | Self::AlreadyPrinted => FAILED,
            Self::Usage { .. } => USAGE,
            Self::Exit(code) => *code,
            Self::Interrupted => INTERRUPTED,
            Self::OutputClosed => EXIT_SUCCESS,
        }
    }

    /// Prints the message and the hint to stderr.
    pub(crate) fn print(&self) {
        if let Self::Failed { reason, hint } | Self::Usage { reason, hint } = self {
            let reason = reason.clone().and_hint(hint.as_deref());
            print_error(reason.message(), reason.hint());
        }
    }
}

/// Chooses the format of errors. The arguments are not parsed, because they may be invalid.
pub(crate) fn choose_error_format(arguments: &[OsString]) {
    let has_json = arguments.iter().take_while(|one| *one != "--").any(|one| one == "--json");
    PRINTS_JSON.store(has_json, Ordering::Relaxed);
}

/// Returns whether errors are printed as JSON.
pub(crate) fn prints_json() -> bool {
    PRINTS_JSON.load(Ordering::Relaxed)
}

/// Writes `error: …` and `hint: …` to stderr, or one line with a JSON object that has these fields.
pub(crate) fn print_error(message: &str, hint: Option<&str>) {
    let message = message.trim_end_matches('.');
    if prints_json() {
        return print_to_stderr(&serde_json::json!({"error": message, "hint": hint}).to_string());
    }
    print_to_stderr(&format!("error: {message}"));
    if let Some(hint) = hint {
        print_to_stderr(&format!("hint: {hint}"));
    }
}

/// Prints why the arguments are invalid, or the help or the version, which clap also returns as errors.
pub(crate) fn print_usage_error(error: &clap::Error) {
    if !(prints_json() && error.use_stderr()) {
        // Ignore a closed stdout.
        return drop(error.print());
    }
    let text = error.render().to_string();
    let mut paragraphs = text.split("\n\n").map(|lines| Vec::from_iter(lines.split_whitespace()).join(" "));
    let message = paragraphs.next().unwrap_or_default();
    let hint = Vec::from_iter(paragraphs).join("; ");
    print_error(message.trim_start_matches("error: "), Some(hint.as_str()).filter(|hint| !hint.is_empty()));
}

/// Writes one line to stderr, without escape codes. Errors are ignored: there is no other place to report them.
pub(crate) fn print_to_stderr(line: &str) {
    let line = printable(line, LAYOUT);
    drop(io::Write::write_fmt(&mut io::stderr().lock(), format_args!("{line}\n")));
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        if let ClientError::Config(error) = error {
            return error.into();
        }
        let hint = hint(&error);
        Self::Failed { reason: error.explain(), hint: hint.map(str::to_owned) }
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Failed(error) => error.into(),
            ProduceError::RecordTooLarge { setting, .. } => Self::new(&error).hint(larger_record(setting)),
            other => Self::new(other),
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error)
    }
}

/// Returns the hint for a record that is larger than `setting` allows.
pub(crate) fn larger_record(setting: &str) -> String {
    format!(
        "raise it with `-X {setting}=BYTES`, and the topic's limit with \
         `headwater config alter --topic TOPIC -c max.message.bytes=BYTES`"
    )
}

fn hint(error: &ClientError) -> Option<&'static str> {
    Some(match error {
        _ if error.is_authorization() => {
            "an administrator can allow this with `headwater acl allow`; the broker's log names the missing permission"
        }
        ClientError::CorruptBatch { .. } | ClientError::Rejected { code: ErrorCode::CorruptMessage, .. } => {
            "`headwater cluster status` shows the damage; if there is no intact copy, `headwater repair` skips it"
        }
        ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => {
            "`headwater start` runs a server; `--bootstrap HOST:PORT` selects another one"
        }
        ClientError::Rejected { code, .. } => match code {
            ErrorCode::UnknownTopicOrPartition => {
                "`headwater topic list` shows the topics, `headwater topic create` creates one"
            }
            ErrorCode::TopicAlreadyExists => "`--if-not-exists` accepts topics that already exist",
            ErrorCode::InvalidReplicationFactor => {
                "the replication factor must not exceed the number of brokers"
            }
            ErrorCode::NonEmptyGroup => "stop its members first; `headwater group describe` shows them",
            ErrorCode::SecurityDisabled => "ACLs need the setting `authorizer.class.name` on every broker",
            ErrorCode::ThrottlingQuotaExceeded => "try again later; `headwater quota list` shows the quotas",
            ErrorCode::GroupIdNotFound => "`headwater group list` shows the groups",
            ErrorCode::MessageTooLarge => {
                "`headwater config alter --topic TOPIC -c max.message.bytes=BYTES` allows more"
            }
            _ => return None,
        },
        ClientError::OffsetOutOfRange { .. } => "`headwater topic describe` shows the first and last offsets",
        _ => return None,
    })
}

/// Reports what was deleted. Items that fail with `ignored_code` did not exist, which is not an error.
pub(crate) fn report_deleted(
    kind: &str,
    outcomes: ItemResults<String, ()>,
    ignored_code: Option<ErrorCode>,
) -> Result<(), Failure> {
    let mut results = Vec::new();
    for (name, outcome) in outcomes {
        match outcome {
            Ok(()) => print_to_stderr(&format!("deleted {kind} `{name}`")),
            Err(error) if ignored_code.is_some() && error.code() == ignored_code => {
                print_to_stderr(&format!("{kind} `{name}` does not exist"));
            }
            Err(error) => results.push(Err(error.into())),
        }
    }
    all_or_failure::<()>(results).map(drop)
}

/// Returns all values, or the last failure after printing the earlier ones to stderr.
pub(crate) fn all_or_failure<T>(outcomes: Vec<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let mut good = Vec::with_capacity(outcomes.len());
    let mut failed = None;
    for outcome in outcomes {
        match outcome {
            Ok(value) => good.push(value),
            Err(failure) => {
                if let Some(earlier) = failed.replace(failure) {
                    earlier.print();
                }
            }
        }
    }
    match failed {
        Some(failure) => Err(failure),
        None => Ok(good),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_hint_is_kept() {
        let failure = Failure::new("no").hint("first").hint("second");
        assert!(matches!(failure, Failure::Failed { hint: Some(hint), .. } if hint == "first"));
    }

    #[test]
    fn invalid_settings_are_usage_errors() {
        let error = headwater_client::ProducerConfig::from_pairs([("linger.ms", "soon")]).unwrap_err();
        assert_eq!(Failure::from(ClientError::from(error)).exit_code(), USAGE);
    }
}
