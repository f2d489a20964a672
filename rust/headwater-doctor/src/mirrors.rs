//! Finds mirrors that no longer follow their source.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_client::Admin;
use headwater_client::mirror::{MirrorDescription, MirrorState, MirrorStatus, Stopped};

use crate::Severity::{Error, Warning};
use crate::{Finding, Report, counted, named};

/// A running copier reports every few seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(120);
/// How long a mirror may lack records without catching up once.
const BEHIND_MAX: Duration = Duration::from_secs(600);

/// Adds the check to the report, and returns the topics whose transactions belong to another cluster.
pub(crate) async fn check(admin: &Admin, now_ms: i64, report: &mut Report) -> BTreeSet<String> {
    let outcome = admin.describe_mirrors(None).await;
    let mirrors = || outcome.iter().flat_map(|found| found.values());
    let findings = mirrors().filter_map(|one| problem(one, now_ms)).collect();
    let copies =
        mirrors().filter(|one| one.mirror.state.is_copy()).map(|one| one.mirror.topic.clone()).collect();
    report.add_outcome("mirrors", findings, outcome.map(drop));
    copies
}

/// Returns the most serious problem of a mirror.
fn problem(described: &MirrorDescription, now_ms: i64) -> Option<Finding> {
    let mirror = &described.mirror;
    let topic = &described.mirror.topic;
    let partitions = || (0..).map(|index: i32| format!("{topic}-{index}")).zip(&mirror.partitions);
    if mirror.state == MirrorState::Promoting {
        let waiting = named(partitions().filter(|(_, one)| one.promotion.is_none()).map(|(name, _)| name));
        return Some(Warning.finding(
            "promotion_waits",
            format!("the promotion of {topic} waits for {waiting}, and the topic is not writable yet"),
            "it completes by itself once these partitions have a leader, enough replicas in sync, and disk space",
        ));
    }
    if mirror.state != MirrorState::Mirroring {
        return None;
    }
    if let Some(Stopped { message, hint, .. }) = mirror.partitions.iter().find_map(|one| one.stopped.as_ref())
    {
        let stopped = named(partitions().filter(|(_, one)| one.stopped.is_some()).map(|(name, _)| name));

        let remedy = hint.as_deref().unwrap_or("run the copy again with `--recopy`");
        return Some(Error.finding(
            "mirror_stopped",
            format!("copying to {stopped} has stopped: {message}"),
            remedy,
        ));
    }
    if mirror.is_continuous {
        return delay(described, now_ms).or_else(|| recovery(described, now_ms));
    }
    described.logs.iter().flatten().any(|log| log.last_stable < log.high_watermark).then(|| {
        Warning.finding(
            "copied_transaction",
            format!("the copy {topic} ends inside a transaction, which `read_committed` consumers wait for"),
            "copy more records, or run `headwater mirror promote`, which aborts it",
        )
    })
}

fn delay(described: &MirrorDescription, now_ms: i64) -> Option<Finding> {
    let mirror = &described.mirror;
    let topic = &described.mirror.topic;
    let duration = |ms: i64| Duration::from_millis(ms.max(0).unsigned_abs());
    if let Some(age) = described.report_age_ms().map(duration).filter(|age| *age > REPORT_AGE_MAX) {
        return Some(Error.finding(
            "mirror_silent",
            format!(
                "no copier has reported on the source of {topic} for {} s, so its lag is unknown",
                age.as_secs()
            ),
            "start `headwater mirror`, and check that it reaches both clusters. If the source is lost, run \
             `headwater mirror promote --force`",
        ));
    }
    let lag = described.lag().filter(|lag| *lag > 0)?;
    let behind =
        duration(now_ms.saturating_sub(mirror.partitions.iter().filter_map(|one| one.caught_up_ms).min()?));
    (behind > BEHIND_MAX).then(|| {
        Warning.finding(
            "mirror_behind",
            format!("the mirror {topic} lacks up to {}, and has been behind for {} s", counted(lag, "record"), behind.as_secs()),
            "raise the copier's `--throttle`, or give it a faster connection, before the source deletes these records",
        )
    })
}

/// Finds what a forced promotion would lack, although the records are being copied.
fn recovery(described: &MirrorDescription, now_ms: i64) -> Option<Finding> {
    let MirrorStatus { topic, recovery_point, stopped_groups, stopped_topics, .. } = described.status();
    if !stopped_topics.is_empty() {
        return Some(Error.finding(
            "mirror_stopped",
            format!("the copier of {topic} cannot copy {}", named(stopped_topics.into_iter())),
            "if the topic is offline in the source, repair it there. If one of that name was created in this cluster by \
             mistake, delete it. The copier's output names other causes",
        ));
    }
    let age_ms = recovery_point.map(|point| now_ms.saturating_sub(point.time_ms));
    if age_ms.is_none_or(|age_ms| age_ms > BEHIND_MAX.as_millis() as i64) {
        let since = age_ms.map_or("yet".into(), |age_ms| format!("for {} s", age_ms / 1000));
        return Some(Warning.finding(
            "old_recovery_point",
            format!("the mirror {topic} has reached no recovery point {since}, so group offsets are not copied"),
            "a point needs all topics of the copier. Read its output, and check the source for offline partitions \
             and hanging transactions",
        ));
    }
    (!stopped_groups.is_empty()).then(|| {
        Warning.finding(
            "mirror_group_stopped",
            format!("the offsets of {} in {topic} are not copied", named(stopped_groups.into_iter())),
            "if a group was only tried in this cluster, delete it here. The copier's output names other causes",
        )
    })
}

#[cfg(test)]
mod tests {
    use headwater_client::mirror::StopKind;
    use headwater_client::mirror::{LogStatus, Mirror, MirrorPartition, PointGroup, RecoveryPoint};

    use super::*;

    #[test]
    fn each_problem_has_its_own_kind() {
        let kind = |change: fn(&mut Mirror, &mut LogStatus)| {
            let partitions = vec![MirrorPartition { caught_up_ms: Some(900_000), ..Default::default() }];
            let groups = vec![PointGroup::default()];
            let recovery_point = Some(RecoveryPoint { time_ms: 900_000, groups, ..Default::default() });
            let mut mirror = Mirror { is_continuous: true, partitions, recovery_point, ..Mirror::default() };
            let source_end = Some(9);
            let report_age_ms = Some(0);
            let mut log =
                LogStatus { start: 0, end: 5, high_watermark: 5, last_stable: 4, source_end, report_age_ms };
            change(&mut mirror, &mut log);
            problem(&MirrorDescription { mirror, logs: vec![Some(log)] }, 1_000_000)
                .map(|finding| finding.kind)
        };
        assert_eq!(kind(|_, _| {}), None);
        assert_eq!(kind(|mirror, _| mirror.recovery_point = None), Some("old_recovery_point"));
        assert_eq!(
            kind(|mirror, _| mirror.recovery_point.as_mut().unwrap().groups[0].is_stopped = true),
            Some("mirror_group_stopped")
        );
        assert_eq!(kind(|_, log| log.report_age_ms = Some(121_000)), Some("mirror_silent"));
        assert_eq!(kind(|mirror, _| mirror.partitions[0].caught_up_ms = Some(0)), Some("mirror_behind"));
        assert_eq!(
            kind(|mirror, _| mirror.partitions[0].stopped =
                Some(Stopped::new(StopKind::Removed, &"why".into()))),
            Some("mirror_stopped")
        );
        assert_eq!(kind(|mirror, _| mirror.is_continuous = false), Some("copied_transaction"));
        assert_eq!(kind(|mirror, _| mirror.state = MirrorState::Promoting), Some("promotion_waits"));
        assert_eq!(
            kind(|mirror, log| (mirror.state, log.report_age_ms) = (MirrorState::Promoted, Some(1 << 40))),
            None
        );
    }
}
