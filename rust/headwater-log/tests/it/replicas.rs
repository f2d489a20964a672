//! Comparing the replicas of a partition across several data directories.

use std::path::{Path, PathBuf};

use headwater_env::{Disk, Env};
use headwater_log::verify::{Severity, VerifyReport, compare_replicas};
use headwater_log::{Log, LogDir, LogDirOptions, Origin};
use tempfile::TempDir;

use crate::support::{batch, identity, small};

/// The directories of a cluster's nodes.
struct Nodes {
    _root: TempDir,
    directories: Vec<PathBuf>,
}

impl Nodes {
    /// Creates a directory for each node, and calls `write` with the node's number and its log.
    async fn write(count: i32, write: impl Fn(i32, &Log)) -> Nodes {
        let root = tempfile::tempdir().unwrap();
        let mut directories = Vec::new();
        for node in 0..count {
            let path = root.path().join(format!("node-{node}"));
            let directory = LogDir::open(Env::real(), &path, LogDirOptions::new(node)).unwrap();
            let log = directory.create_log(identity(), small()).unwrap();
            write(node, &log);
            log.flush().unwrap();
            drop(log);
            directory.close().await.unwrap();
            directories.push(path);
        }
        Nodes { _root: root, directories }
    }

    fn compare(&self) -> VerifyReport {
        compare_replicas(&Disk::REAL, &self.directories).unwrap()
    }

    fn folder(&self, node: usize) -> PathBuf {
        self.directories[node].join("flights-0")
    }
}

fn append(log: &Log, timestamps: std::ops::Range<i64>, epoch: i32) {
    for timestamp in timestamps {
        log.append_as_leader(batch(timestamp, 10), epoch, Origin::Client, 0).unwrap();
    }
}

fn is_below(path: &Path, folder: &Path) -> bool {
    path.starts_with(folder)
}

#[tokio::test]
async fn equal_replicas_have_no_findings() {
    let nodes = Nodes::write(3, |_, log| append(log, 0..50, 0)).await;
    let report = nodes.compare();
    assert_eq!((report.partitions, report.findings), (1, vec![]));
}

#[tokio::test]
async fn a_replica_that_is_behind_is_a_note() {
    let nodes = Nodes::write(3, |node, log| append(log, 0..50 - i64::from(node) * 5, 0)).await;
    let findings = nodes.compare().findings;
    assert_eq!(findings.len(), 2, "{findings:?}");
    assert!(findings.iter().all(|finding| finding.severity == Severity::Note));
    assert_eq!(findings[0].file, nodes.folder(2));
    let expected = format!("flights-0 ends at offset 400, at 500 in `{}`", nodes.folder(0).display());
    assert_eq!(findings[0].what, expected);
}

#[tokio::test]
async fn another_batch_in_the_same_epoch_is_an_error() {
    let nodes = Nodes::write(3, |node, log| {
        append(log, 0..30, 0);
        append(log, if node == 1 { 1000..1010 } else { 30..40 }, 0);
    })
    .await;
    let findings = nodes.compare().findings;
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].severity, Severity::Error);
    assert!(is_below(&findings[0].file, &nodes.folder(1)) && findings[0].position.is_some());
    let expected = format!("flights-0 differs from `{}` at offset 300: ", nodes.folder(0).display());
    assert!(findings[0].what.starts_with(&expected), "{}", findings[0].what);
}

#[tokio::test]
async fn a_tail_that_was_never_replicated_is_an_error_only_if_it_was_committed() {
    for (high_watermark, severity) in [(100, Severity::Note), (110, Severity::Error)] {
        let nodes = Nodes::write(2, |node, log| {
            append(log, 0..10, 0);
            // The leader of epoch 0 failed with records that no other node had.
            append(log, 10 + i64::from(node)..20, node);
            log.set_high_watermark(high_watermark);
        })
        .await;
        let findings = nodes.compare().findings;
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(findings[0].severity, severity, "{findings:?}");
    }
}

#[tokio::test]
async fn only_what_all_retain_is_compared() {
    let nodes = Nodes::write(2, |node, log| {
        append(log, 0..50, 0);
        log.set_high_watermark(500);
        if node == 1 {
            log.delete_records_before(255).unwrap();
        }
    })
    .await;
    assert_eq!(nodes.compare().findings, vec![]);
}
