//! Checks the free space of each data directory (KIP-827).

use futures_util::future::join_all;
use headwater_client::admin::ClusterHealth;
use headwater_client::{Admin, ClientError};
use headwater_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;

use crate::Severity::{Error, Warning};
use crate::{Findings, accepted, ask, serving};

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
    let request = || DescribeLogDirsRequest { topics: Some(Vec::new()) };
    let answers =
        join_all(serving(health).map(|node| async move { (node, ask(admin, node, request()).await) }));
    for (node, answer) in answers.await {
        let answer = answer?;
        accepted(answer.error_code, format_args!("node {node}"))?;
        for directory in answer.results {
            let place = format!("the data directory {} of node {node}", directory.log_dir);
            let (total, usable) = (directory.total_bytes, directory.usable_bytes);
            if let Err(error) = accepted(directory.error_code, &place) {
                let remedy = "check its disk and the log of the node, then restart the node";
                findings.push(Error.finding("disk_failed", error.to_string(), remedy));
            } else if total < 0 {
                let feature = "reporting the size of its disks".to_owned();
                return Err(ClientError::Unsupported { node: format!("node {node}"), feature });
            } else if usable < (total / 100 * LOW_PERCENT).clamp(FULL_BYTES, AMPLE_BYTES) {
                let (severity, state) =
                    if usable < FULL_BYTES { (Error, "full") } else { (Warning, "almost full") };
                findings.push(severity.finding(
                    "disk_full",
                    format!("{place} is {state}: {} of {} MB are free", usable / 1_000_000, total / 1_000_000),
                    "free some space, lower `retention.ms` or `retention.bytes` of large topics, or move replicas to \
                     other nodes. Never delete files in the data directory",
                ));
            }
        }
    }
    Ok(())
}
