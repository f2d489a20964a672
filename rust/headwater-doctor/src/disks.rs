//! Checks the free space of each data directory (KIP-827). Nodes of Headwater subtract their reserve, and warn
//! of little space themselves. They also report the expired records that wait for groups.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use headwater_client::admin::{ClusterHealth, LogDirDescription, RetentionHold};
use headwater_client::{Admin, ClientError};

use crate::Severity::{Error, Warning};
use crate::{Findings, is_headwater, named, serving};

/// A disk is almost full with less than this share left, and less than [`AMPLE_BYTES`].
const LOW_PERCENT: i64 = 5;
const AMPLE_BYTES: i64 = 5_000_000_000;
/// A disk with less is full: a batch of the default maximum size does not fit.
const FULL_BYTES: i64 = 1 << 20;

pub(crate) async fn check(
    admin: &Admin,
    health: &ClusterHealth,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    // Holds are only reported for the requested partitions, and only by Headwater.
    let partitions = if is_headwater(health) { None } else { Some(&[][..]) };
    let ask = |node| async move { (node, admin.describe_log_dirs(node, partitions).await) };
    let mut outcome = Ok(());
    let mut all = Vec::new();
    for (node, answer) in join_all(serving(health).map(ask)).await {
        all.extend(answer.iter().flatten().cloned());
        let checked = match answer {
            Ok(directories) => check_node(health, node, directories, findings),
            Err(error) => Err(error),
        };
        // Keep the first error, but check the other nodes too.
        outcome = outcome.and(checked);
    }
    check_holds(&all, findings);
    outcome
}

fn check_holds(directories: &[LogDirDescription], findings: &mut Findings) {
    for total in RetentionHold::of_topics(directories, |_| true) {
        let holds = directories.iter().flat_map(|directory| &directory.holds);
        let of_group = holds.filter(|(_, hold)| hold.group == total.group);
        let topics = BTreeSet::from_iter(of_group.map(|(partition, _)| &*partition.topic));
        let problem = format!("{total} in {}", named(topics));
        findings.push(Warning.finding("retention_held", problem, RetentionHold::REMEDY));
    }
}

fn check_node(
    health: &ClusterHealth,
    node: i32,
    directories: Vec<LogDirDescription>,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    for LogDirDescription { path, error, total_bytes, usable_bytes, .. } in directories {
        if let Some(error) = error {
            let remedy = "check its disk and the log of the node, then restart the node";
            findings.push(Error.finding("disk_failed", error.to_string(), remedy));
            continue;
        }
        let Some((total, usable)) = total_bytes.zip(usable_bytes) else {
            let feature = "reporting the size of its disks".to_owned();
            return Err(ClientError::Unsupported { node: format!("node {node}"), feature, hint: None });
        };
        let has_reserve = is_headwater(health);
        let low_bytes =
            if has_reserve { 1 } else { (total / 100 * LOW_PERCENT).clamp(FULL_BYTES, AMPLE_BYTES) };
        if usable < low_bytes {
            let place = format!("the data directory {path} of node {node}");
            let (severity, state) =
                if usable < FULL_BYTES { (Error, "full") } else { (Warning, "almost full") };
            // Shorter retention and moves both change the metadata, which needs the quorum and room on the disk.
            let others = match serving(health).count() {
                _ if health.controller.is_none() || (usable < FULL_BYTES && !has_reserve) => "",
                1 => ", or lower `retention.ms` or `retention.bytes` of large topics",
                _ => {
                    ", lower `retention.ms` or `retention.bytes` of large topics, or move replicas to other nodes"
                }
            };
            findings.push(severity.finding(
                "disk_full",
                format!("{place} is {state}: {} of {} MB are free", usable / 1_000_000, total / 1_000_000),
                format!(
                    "free some space or enlarge the disk{others}. Never delete files in the data directory"
                ),
            ));
        }
    }
    Ok(())
}
