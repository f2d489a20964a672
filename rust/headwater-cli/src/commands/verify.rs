//! `headwater verify`: checks the data directories of stopped servers and reports damage with file and position.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_env::{DirLock, Disk, LockError};
use headwater_log::lock_to_keep;
use headwater_log::verify::{Finding, Severity, VerifyReport, compare_replicas, verify_directory};
use serde::Serialize;

use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, counted};

/// Check the data directories of stopped servers
///
/// Compares every checksum, index entry, offset, snapshot and checkpoint with the records, and changes nothing. Each
/// finding is one line on stdout with file and position. The exit code is 1 if there are errors. Damage that the next
/// start repairs, such as a write cut short by a crash, is reported as a note, not as an error.
///
/// Given the data directories of several nodes of one cluster, it also compares the replicas of each partition. A
/// replica that is only behind the others is reported as a note.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater verify ./data",
    "headwater verify ./data --json | jq '.findings[]'",
    "headwater verify ./node-1 ./node-2 ./node-3",
))]
pub(crate) struct Verify {
    /// Data directories; several if they belong to nodes of one cluster
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report<'a> {
    /// Set only if a single directory was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<&'a Path>,
    directories: &'a [PathBuf],
    ok: bool,
    partitions: u64,
    segments: u64,
    batches: u64,
    records: u64,
    bytes: u64,
    /// Partitions whose replicas were compared with each other.
    compared: u64,
    findings: Vec<Row<'a>>,
}

/// The combined result for all directories.
struct Verified {
    report: VerifyReport,
    compared: u64,
}

#[derive(Serialize)]
struct Row<'a> {
    severity: &'static str,
    file: &'a Path,
    position: Option<u64>,
    what: &'a str,
}

impl Verify {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let directories = self.directories.clone();
        let verified = session.env.blocking(move || verify(&directories)).await?;
        let text = if self.json {
            table::json(&Report::new(&self.directories, &verified))
        } else {
            lines(&verified.report)
        };
        session.print(text).await?;
        if !self.json {
            print_to_stderr(&summary(&verified));
        }
        if verified.report.has_no_errors() { Ok(()) } else { Err(Failure::AlreadyPrinted) }
    }
}

fn verify(directories: &[PathBuf]) -> Result<Verified, Failure> {
    // Held until the end: no server may start during the check.
    let _locks: Vec<DirLock> =
        directories.iter().map(|directory| lock(directory)).collect::<Result<_, _>>()?;
    let mut report = VerifyReport::default();
    for directory in directories {
        let found =
            verify_directory(&Disk::REAL, directory).map_err(|error| unreadable(directory, &error))?;
        report.merge(found);
    }
    let replicas = compare_replicas(&Disk::REAL, directories)
        .map_err(|error| Failure::io("cannot compare the replicas".to_owned(), &error))?;
    report.findings.extend(replicas.findings);
    Ok(Verified { report, compared: replicas.partitions })
}

fn lock(directory: &Path) -> Result<DirLock, Failure> {
    if !Disk::REAL.exists(directory).map_err(|error| unreadable(directory, &error))? {
        return Err(Failure::new(format!("there is no directory `{}`", directory.display())));
    }
    lock_to_keep(&Disk::REAL, directory).map_err(|error| match error {
        LockError::Held { holder, .. } => {
            Failure::new(format!("`{}` is in use by {holder}", directory.display()))
                .hint("only the directory of a stopped server can be checked")
        }
        LockError::Io { .. } => Failure::new(error.to_string()),
    })
}

fn unreadable(directory: &Path, error: &std::io::Error) -> Failure {
    Failure::io(format!("cannot read `{}`", directory.display()), error)
}

fn severity(finding: &Finding) -> &'static str {
    match finding.severity {
        Severity::Note => "note",
        Severity::Error => "error",
    }
}

fn lines(report: &VerifyReport) -> String {
    let mut text = String::new();
    for finding in &report.findings {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}: {finding}", severity(finding));
    }
    text
}

fn summary(Verified { report, compared }: &Verified) -> String {
    let errors = report.findings.iter().filter(|finding| finding.severity == Severity::Error).count();
    let notes = report.findings.len() - errors;
    let verdict = match (errors, notes) {
        (0, 0) => "no errors".to_owned(),
        (0, notes) => format!("no errors, notes: {notes} (repaired by the next start)"),
        (errors, notes) => format!("errors: {errors}, notes: {notes}"),
    };
    let compared = match compared {
        0 => String::new(),
        compared => format!(", compared the replicas of {}", counted(*compared, "partition")),
    };
    format!(
        "checked {}, {}, {}, {}{compared}; {verdict}",
        counted(report.partitions, "partition"),
        counted(report.segments, "segment"),
        counted(report.batches, "batch"),
        counted(report.records, "record"),
    )
}

impl<'a> Report<'a> {
    fn new(directories: &'a [PathBuf], Verified { report, compared }: &'a Verified) -> Self {
        let rows = report.findings.iter().map(|finding| Row {
            severity: severity(finding),
            file: &finding.file,
            position: finding.position,
            what: &finding.what,
        });
        Self {
            directory: match directories {
                [only] => Some(only),
                _ => None,
            },
            directories,
            compared: *compared,
            ok: report.has_no_errors(),
            partitions: report.partitions,
            segments: report.segments,
            batches: report.batches,
            records: report.records,
            bytes: report.bytes,
            findings: rows.collect(),
        }
    }
}
