//! DescribeMirrors: the state of the mirrors that the client may describe, and of their logs that this broker leads.

use std::collections::BTreeSet;

use headwater_controller::Controller;
use headwater_env::Env;
use headwater_protocol::messages::describe_mirrors::{
    DescribeMirrorsRequest, DescribeMirrorsResponse, DescribedMirror, MirrorLog,
};

use crate::cluster::isolation::SessionExpiry;
use crate::handlers::HandlerResult;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;

/// Handles a DescribeMirrors request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeMirrorsRequest,
    env: &Env,
    controller: &Controller,
    partitions: &LocalPartitions,
    session_expiry: &SessionExpiry,
) -> HandlerResult {
    let image = controller.image();
    let table = partitions.table();
    let now_ms = env.wall_ms();
    let wanted: Option<BTreeSet<&str>> =
        request.topics.as_ref().map(|names| names.iter().map(|name| &**name).collect());
    let mut mirrors = Vec::new();
    for mirror in image.mirrors.iter() {
        let name = mirror.topic.as_str();
        if wanted.as_ref().is_some_and(|wanted| !wanted.contains(name))
            || !is_allowed(&call.context, Operation::Describe, Resource::Topic(name))
        {
            continue;
        }
        let logs = (0..).zip(&mirror.partitions).filter_map(|(index, state)| {
            let replica = table.replica(mirror.topic_id, index)?;
            // In an earlier epoch, a write that the state forbids could still arrive.
            let is_current = replica.leader_epoch() == image.topics.partition(name, index)?.leader_epoch;
            let progress = replica.log().progress();
            let report = replica.report(state);
            (is_current && state.truncation.is_none() && session_expiry.still_leads(name, index)).then(|| {
                MirrorLog {
                    partition: index,
                    log_start: progress.log_start,
                    log_end: progress.log_end,
                    high_watermark: progress.high_watermark,
                    last_stable: progress.last_stable,
                    source_end: report.map_or(-1, |report| report.source_end),
                    report_age_ms: report.map_or(-1, |report| now_ms.saturating_sub(report.time_ms).max(0)),
                }
            })
        });
        let is_visible = |resource: Resource<'_>| is_allowed(&call.context, Operation::Describe, resource);
        let encoded = if request.only_logs { Vec::new() } else { super::encode_visible(mirror, &is_visible) };
        let topic = name.into();
        let state = mirror.state.name().into();
        mirrors.push(DescribedMirror { topic, state, mirror: encoded.into(), logs: logs.collect() });
    }
    call.reply(&DescribeMirrorsResponse { throttle_time_ms: call.throttle_ms(), mirrors })
}
