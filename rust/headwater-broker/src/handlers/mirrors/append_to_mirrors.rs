//! AppendToMirrors: appends the batches of another log with their offsets, and answers like Produce with `acks=all`.
//!
//! ```text
//!   find the log ─▶ check the batches ─▶ append if the end is as expected ─▶ wait for the commit ─▶ move the log start
//! ```
//!
//! A gap between batches is normal, because compaction leaves them. So only the expected end tells a lost or repeated
//! request from the next one.

use std::sync::Arc;
use std::time::Duration;

use headwater_access::QuotaKind;
use headwater_controller::Controller;
use headwater_env::Env;
use headwater_log::{CheckedCopy, Log, Progress};
use headwater_mirror::{MirrorPartition, Report};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::append_to_mirrors::{
    AppendToMirrorsRequest, AppendToMirrorsResponse, MirrorAppend, MirrorAppendResult,
};
use headwater_record::BatchHeader;
use tokio::time::Instant;

use super::{Rejection, authorize_copier, rejection};
use crate::budgets::TopicLedger;
use crate::cluster::isolation::SessionExpiry;
use crate::handlers::{HandlerResult, error_codes};
use crate::metrics::Metrics;
use crate::partition::{LocalPartitions, Partition};
use crate::request::call::Call;
use crate::server::quotas::QuotaUsage;

/// The memory that a request keeps for each partition until it is answered, with a usual error message.
const PARTITION_BYTES: usize = 512;

/// The parts of the broker that AppendToMirrors uses.
pub(crate) struct Parts<'a> {
    pub(crate) env: &'a Env,
    pub(crate) controller: &'a Controller,
    pub(crate) partitions: &'a LocalPartitions,
    pub(crate) topic_ledger: &'a TopicLedger,
    pub(crate) quotas: &'a QuotaUsage,
    pub(crate) metrics: &'a Metrics,
    pub(crate) session_expiry: &'a SessionExpiry,
}

/// The log for one append.
struct Target {
    partition: Arc<Partition>,
    epoch: i32,
    /// Whether the log has the expected end.
    is_accepted: bool,
    /// Whether the append jumps over an accepted gap.
    skips_gap: bool,
    /// Where the log should start.
    start: i64,
    /// Where the log ends.
    end: i64,
}

/// Handles an AppendToMirrors request.
pub(crate) async fn handle(
    mut call: Call,
    request: AppendToMirrorsRequest,
    parts: &Parts<'_>,
) -> HandlerResult {
    let deadline = parts.env.now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let bytes: usize = request.partitions.iter().map(|append| append.batches.len()).sum();
    call.throttle(parts.quotas.charge(call.context.quota(QuotaKind::Produce), bytes as f64));
    call.keep(request.partitions.len() * PARTITION_BYTES)?;
    let mut outcomes = Vec::with_capacity(request.partitions.len());
    {
        let _hold = call.order.hold();
        let mut is_confirmed = None;
        for requested in request.partitions {
            let mut found = find(&call, parts, &requested);
            if needs_latest_state(&requested, &found) {
                if is_confirmed.is_none() {
                    is_confirmed = Some(parts.session_expiry.confirm_metadata().await);
                }
                found = match is_confirmed {
                    Some(true) => find(&call, parts, &requested),
                    _ => Err(rejection(ErrorCode::NotLeaderOrFollower)),
                };
            }
            outcomes.push(match found {
                Ok(target) => append(&call, parts, target, requested).await,
                Err(rejection) => Err(rejection),
            });
        }
    }
    call.release_memory();
    for outcome in &mut outcomes {
        if let Ok(target) = &*outcome
            && let Err(code) = committed(target, deadline).await
        {
            *outcome = Err(rejection(code));
        }
    }
    move_log_starts(parts.env, &mut outcomes).await;
    let mut results = Vec::with_capacity(outcomes.len());
    for outcome in outcomes {
        results.push(result(parts.env, outcome).await.unwrap_or_else(rejected));
    }
    call.reply(&AppendToMirrorsResponse { throttle_time_ms: call.throttle_ms(), results })
}

/// Returns whether the answer may depend on a change that the copier has just made, and that this broker may not know
/// yet: a start, a gap, the end of a stop, or a cleared log.
fn needs_latest_state(requested: &MirrorAppend, found: &Result<Target, Rejection>) -> bool {
    let end = requested.expected_end;
    match (found, BatchHeader::parse(&requested.batches)) {
        (Err((code, _)), _) => matches!(code, ErrorCode::PolicyViolation | ErrorCode::OffsetOutOfRange),
        (Ok(target), _) if !target.is_accepted => true,
        (Ok(_), Ok(first)) => end == 0 || first.base_offset > end,
        (Ok(_), Err(_)) => requested.next_offset > end,
    }
}

async fn append(
    call: &Call,
    parts: &Parts<'_>,
    target: Target,
    requested: MirrorAppend,
) -> Result<Target, Rejection> {
    let MirrorAppend { expected_end, next_offset, batches, .. } = requested;
    if !target.is_accepted || (batches.is_empty() && next_offset <= expected_end) {
        return Ok(target);
    }
    let partition = target.partition.clone();
    let epoch = target.epoch;
    let skips_gap = target.skips_gap;
    let user = call.user();
    let rules = partition.settings().rules.clone();
    let bytes = batches.len() as u64;
    // Compaction will decompress the records, so they must be valid and of limited size.
    let size_max = rules.compacted.then_some(rules.decompressed_size_max);
    let turns = if rules.compacted { &user.expansions } else { &user.compute };
    let check = move || CheckedCopy::new(batches.into(), expected_end..next_offset, epoch, size_max);
    let copy = turns.run(parts.env, check).await.map_err(|reason| (ErrorCode::InvalidRecord, reason))?;
    let new_producers = copy.open.iter().filter(|id| !partition.log().has_producer(**id)).count();
    let paid = parts.topic_ledger.pay_producers(user, &partition, new_producers);
    paid.map_err(|error| (ErrorCode::PolicyViolation, error.to_string()))?;
    let records = copy.records;
    let write = move || partition.append_copy(epoch, expected_end, &copy, skips_gap);
    let is_accepted = match user.compute.run(parts.env, write).await {
        Ok(is_accepted) => is_accepted,
        Err(error) => {
            // On a full disk, only following the source's log start makes room.
            move_log_starts(parts.env, &mut [Ok(target)]).await;
            let message = format!("cannot store the records from offset {expected_end} on: {error}");
            return Err((error_codes::write(&error), message));
        }
    };
    if is_accepted {
        parts.metrics.produced_records.inc_by(records);
        parts.metrics.produced_bytes.inc_by(bytes);
        target.partition.topic_metrics().records_in.inc_by(records);
        target.partition.topic_metrics().bytes_in.inc_by(bytes);
    }
    Ok(Target { is_accepted, end: target.partition.log().log_end(), ..target })
}

/// Checks everything but the batches, and records the copier's report.
fn find(call: &Call, parts: &Parts<'_>, requested: &MirrorAppend) -> Result<Target, Rejection> {
    let image = parts.controller.image();
    let index = requested.partition;
    let topic = image.topics.by_id(requested.topic_id).ok_or_else(|| rejection(ErrorCode::UnknownTopicId))?;
    authorize_copier(&call.context, &topic.name)?;
    let retry = || rejection(ErrorCode::NotLeaderOrFollower);
    let mirror = image
        .mirrors
        .get(topic.id)
        .ok_or_else(|| (ErrorCode::InvalidRequest, format!("`{}` is not a mirror", topic.name)))?;
    if requested.generation > mirror.generation {
        // The metadata of this broker is behind.
        return Err(retry());
    }
    mirror
        .check_copier(requested.generation)
        .map_err(|reason| (ErrorCode::ProducerFenced, reason.to_string()))?;
    let partition = parts
        .partitions
        .led(&topic.name, index)
        .map_err(|error| rejection(error_codes::unavailable(error)))?;
    let (assigned, state) = topic.partition(index).zip(mirror.partition(index)).ok_or_else(retry)?;
    if state.truncation.is_some() || partition.topic_id() != topic.id {
        return Err(retry());
    }
    if requested.source_end >= 0 {
        partition.set_report(Report { source_end: requested.source_end, time_ms: parts.env.wall_ms() });
    }
    let end = partition.log().log_end();
    let is_accepted = end == requested.expected_end;
    let skips_gap = is_accepted && check_continuation(state, requested)?;
    let start = requested.source_start.max(state.start.unwrap_or(0));
    Ok(Target { partition, epoch: assigned.leader_epoch, is_accepted, skips_gap, start, end })
}

/// Checks that the append does not skip records that the source has removed, unless their loss was accepted. Returns
/// whether it jumps over such an accepted gap.
fn check_continuation(state: &MirrorPartition, requested: &MirrorAppend) -> Result<bool, Rejection> {
    if let Some(reason) = state.stopped.as_ref().map(|stop| stop.reason()) {
        return Err((ErrorCode::PolicyViolation, format!("copying has stopped: {reason:.300}")));
    }
    let MirrorAppend { expected_end: end, source_start, next_offset, .. } = *requested;
    let first = BatchHeader::parse(&requested.batches).ok();
    let needed = state.next_needed(end);
    if end > 0 && source_start > needed && first.is_none_or(|first| first.base_offset > needed) {
        let message = format!(
            "the source has removed the offsets {needed} to {} before they were copied",
            source_start - 1
        );
        return Err((ErrorCode::OffsetOutOfRange, message));
    }
    // The source's start can be inside its first batch. A log that ends inside a gap has records from there, so the gap
    // only lacks what compaction has removed. That never includes the marker of a transaction with records.
    Ok(state.has_gap_from(end) && first.map_or(next_offset >= needed, |first| first.last_offset() >= needed))
}

async fn committed(target: &Target, deadline: Instant) -> Result<(), ErrorCode> {
    match tokio::time::timeout_at(deadline, target.partition.committed(target.epoch, target.end)).await {
        Ok(outcome) => outcome.map_err(|_| ErrorCode::NotLeaderOrFollower),
        Err(_) if target.is_accepted => Err(ErrorCode::RequestTimedOut),
        // After a crash in a very large jump, followers can only reach the end with the next batch. So report the end.
        Err(_) => Ok(()),
    }
}

/// Moves the log starts with a single write.
async fn move_log_starts(env: &Env, outcomes: &mut [Result<Target, Rejection>]) {
    let next_start = |target: &Target| {
        // A repeated request is not accepted, but its first attempt may have ended before this step.
        let is_reached = target.is_accepted || target.start <= target.end;
        if is_reached { target.partition.next_log_start(target.start) } else { None }
    };
    let mut starts = Vec::new();
    let mut moved = Vec::new();
    for outcome in outcomes {
        if let Ok(target) = &*outcome
            && let Some(start) = next_start(target)
        {
            starts.push((target.partition.log().clone(), start));
            moved.push((target.partition.clone(), outcome));
        }
    }
    if starts.is_empty() {
        return;
    }
    let deleted = env.blocking(move || Log::delete_records_of_all(&starts)).await;
    for (partition, outcome) in moved {
        partition.notify_followers();
        if let Err(error) = &deleted {
            *outcome = Err((ErrorCode::KafkaStorageError, format!("cannot move the log start: {error}")));
        }
    }
}

async fn result(env: &Env, outcome: Result<Target, Rejection>) -> Result<MirrorAppendResult, Rejection> {
    let Target { partition, is_accepted, end, .. } = outcome?;
    let Progress { log_start, high_watermark, .. } = partition.log().progress();
    let last_record = match is_accepted {
        true => Ok(None),
        false => env.blocking(move || partition.log().record_before(end)).await,
    };
    let last_record = last_record.map_err(|error| (ErrorCode::KafkaStorageError, error.to_string()))?;
    Ok(MirrorAppendResult {
        last_record: last_record.map(|record| record.to_string().into()),
        is_accepted,
        log_start,
        log_end: end,
        high_watermark: high_watermark.min(end),
        ..Default::default()
    })
}

fn rejected((code, message): Rejection) -> MirrorAppendResult {
    MirrorAppendResult { error_code: code.code(), error_message: Some(message.into()), ..Default::default() }
}
