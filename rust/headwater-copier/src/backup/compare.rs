//! Compares a backup with the cluster that it was taken from.

use std::sync::Arc;

use headwater_bucket::State;
use headwater_client::{Admin, counted};
use headwater_error::{Explain, Explanation};

use super::records::position_after;
use crate::cluster::ClusterSource;
use crate::error::{Cause, Result};
use crate::job::Job;
use crate::reader::{Event, Reader};
use crate::selection::Selection;
use crate::source::{Position, Source};

/// Returns why the next round could not continue the backup. Warns of what it only lacks so far.
pub(super) async fn compare(
    admin: &Admin,
    cluster_id: &str,
    state: &State,
    job: &Job,
) -> Result<Vec<Explanation>> {
    let source = Arc::new(ClusterSource::new(admin.clone(), None, job));
    let found_id = source.cluster_id().await?;
    if found_id != cluster_id {
        let problem = format!("the backup is of the cluster {cluster_id}, but the source is {found_id}");
        return Ok(vec![problem.with_hint("check the address of the source")]);
    }
    let mut reader = Reader::new(source.clone(), job, None);
    for topic in source.topics(&Selection::of(&["*"])).await? {
        let Some((_, stored)) =
            state.topic(&topic.name).filter(|(id, _)| topic.id.is_zero() || *id == topic.id)
        else {
            job.warn(format!("the backup lacks the topic `{}` of the source", topic.name));
            continue;
        };
        for (name, partition) in topic.partition_names().zip(&stored.partitions) {
            if source.queue(&name) < 0 {
                job.warn(format!("{name} has no leader, so it was not compared"));
            } else if partition.stopped.is_none()
                && let Some(position) = position_after(&topic, partition)
            {
                reader.assign(name, Position { end: position.offset, ..position });
            }
        }
    }
    let mut problems = Vec::new();
    let mut lag = 0_u64;
    while !reader.is_empty() {
        for (_, event) in reader.next().await? {
            match event {
                Event::Read(read) => lag += (read.log.end - read.from.offset).max(0) as u64,
                Event::Stopped { stop, .. } if matches!(stop.cause, Cause::Deleted | Cause::Recreated) => {}
                Event::Stopped { stop, .. } => {
                    problems.push(stop.with_hint("the next backup stops this partition"))
                }
            }
        }
    }
    if lag > 0 {
        job.warn(format!("the source is {} ahead of the backup", counted(lag, "offset")));
    }
    Ok(problems)
}
