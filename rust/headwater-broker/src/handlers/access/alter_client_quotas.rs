//! AlterClientQuotas (KIP-546): sets and removes quotas.

use headwater_access::{AccessRequest, Entity, EntityKind, Operation, QuotaKind, Rate, Rejection};
use headwater_controller::Controller;
use headwater_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, OpData, RequestEntryData,
    ResponseEntryData,
};

use super::{Failure, check_cluster, invalid, status, submit};
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::{Occurrence, Occurrences};
use crate::request::call::Call;

/// Handles an AlterClientQuotas request.
pub(crate) async fn handle(
    call: Call,
    request: AlterClientQuotasRequest,
    controller: &Controller,
) -> HandlerResult {
    let allowed = check_cluster(&call, Operation::AlterConfigs);
    let entities: Vec<Result<Entity, Failure>> =
        request.entries.iter().map(|entry| allowed.clone().and_then(|()| Ok(entity(entry)?))).collect();
    let mut occurrences = Occurrences::of(entities.iter().flatten().cloned());
    let to_request = |(entity, entry): (Result<Entity, Failure>, RequestEntryData)| {
        let rates = || entry.ops.iter().map(rate).collect::<Result<_, _>>();
        let request = match entity.map(|entity| (occurrences.next(&entity), entity)) {
            Ok((Occurrence::Only, entity)) => {
                rates().map(|rates| AccessRequest::AlterQuotas(entity, rates)).map_err(Failure::from)
            }
            Ok((Occurrence::First, _)) => Err(invalid("the request changes this entity twice")),
            Ok((Occurrence::Repeated, _)) => return None,
            Err(failure) => Err(failure),
        };
        Some((request, entry))
    };
    let (requests, entries): (_, Vec<_>) =
        entities.into_iter().zip(request.entries).filter_map(to_request).unzip();
    let outcomes = submit(&call, controller, requests, request.validate_only).await;
    let entries = entries.into_iter().zip(&outcomes).map(|(entry, outcome)| {
        let (error_code, error_message) = status(outcome);
        ResponseEntryData { error_code, error_message, entity: entry.entity }
    });
    call.reply(&AlterClientQuotasResponse {
        throttle_time_ms: call.throttle_ms(),
        entries: entries.collect(),
    })
}

fn entity(entry: &RequestEntryData) -> Result<Entity, Rejection> {
    let part = |part: &EntityData| {
        Ok((EntityKind::from_name(&part.entity_type)?, part.entity_name.as_ref().map(ToString::to_string)))
    };
    Entity::new(entry.entity.iter().map(part).collect::<Result<_, Rejection>>()?)
}

fn rate(operation: &OpData) -> Result<(QuotaKind, Option<Rate>), Rejection> {
    Ok((QuotaKind::from_name(&operation.key)?, (!operation.remove).then(|| Rate::new(operation.value))))
}
