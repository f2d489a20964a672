//! Finds groups whose members read partitions without ever committing, so that their lag is unknown.

use std::time::Duration;

use futures_util::future::try_join_all;
use headwater_client::admin::{GroupLag, PartitionLag};
use headwater_client::{Admin, ClientError};

use crate::Severity::Warning;
use crate::{CALL_TIMEOUT, CALLS_MAX, Findings, named};

pub(crate) async fn check(
    admin: &Admin,
    observe: Duration,
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let running = admin.list_groups().await?.into_iter().filter(|group| group.state != "Empty");
    let suspects = without_commits(admin, running.map(|group| group.group_id).collect()).await?;
    if suspects.is_empty() {
        return Ok(());
    }
    // A consumer that has just started commits within 5 seconds by default.
    tokio::time::sleep(observe).await;
    for group in without_commits(admin, suspects.into_iter().map(|group| group.id).collect()).await? {
        let partitions =
            named(group.partitions.iter().filter(|(_, one)| one.lacks_commit()).map(|(name, _)| name));
        findings.push(Warning.finding(
            "no_commits",
            format!("group {} reads {partitions}, but has committed no offset there; its lag is {}", group.id, group.total()),
            "after a restart, its consumers repeat or skip these records according to `auto.offset.reset`. Look for a \
             consumer that is stuck, or that has `enable.auto.commit=false` and does not commit",
        ));
    }
    Ok(())
}

async fn without_commits(admin: &Admin, ids: Vec<String>) -> Result<Vec<GroupLag>, ClientError> {
    let mut groups = Vec::new();
    for some in ids.chunks(CALLS_MAX / 2) {
        groups.extend(try_join_all(some.iter().map(|id| admin.group_positions(id.clone()))).await?);
    }
    // Ignore the partitions whose offsets are unknown, because the check of the partitions reports them.
    admin.measure_lag(&*admin.client().refresh_all_metadata(CALL_TIMEOUT).await?, &mut groups).await?;
    groups.retain(|group| group.partitions.values().any(PartitionLag::lacks_commit));
    Ok(groups)
}
