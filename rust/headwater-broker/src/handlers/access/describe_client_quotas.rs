//! DescribeClientQuotas (KIP-546): the quotas of the entities that match a filter.

use headwater_access::{EntityFilter, EntityKind, Name, Operation};
use headwater_protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData,
    ValueData,
};
use headwater_protocol::{ErrorCode, Str};

use super::{Failure, check_cluster, invalid, status};
use crate::handlers::HandlerResult;
use crate::request::call::Call;

const MATCHES_NAME: i8 = 0;
const MATCHES_DEFAULT: i8 = 1;
const MATCHES_ANY: i8 = 2;

/// Handles a DescribeClientQuotas request.
pub(crate) async fn handle(call: Call, request: DescribeClientQuotasRequest) -> HandlerResult {
    let filter = check_cluster(&call, Operation::DescribeConfigs).and_then(|()| {
        let parts = request.components.iter().map(part).collect::<Result<_, _>>()?;
        Ok(EntityFilter::new(parts, request.strict)?)
    });
    let (error_code, error_message) = status(&filter);
    let entries = filter.ok().map(|filter| {
        let matching = call.context.access.quotas.iter().filter(|(entity, _)| filter.matches(entity));
        let part = |(kind, name): &(EntityKind, Name)| EntityData {
            entity_type: Str::from_static(kind.name()),
            entity_name: name.as_ref().map(Str::from),
        };
        let entries = matching.map(|(entity, rates)| {
            let values = rates.iter().map(|(kind, rate)| ValueData {
                key: Str::from_static(kind.name()),
                value: rate.per_second(),
            });
            EntryData { entity: entity.0.iter().map(part).collect(), values: values.collect() }
        });
        entries.collect()
    });
    call.reply(&DescribeClientQuotasResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code,
        error_message,
        entries,
    })
}

fn part(component: &ComponentData) -> Result<(EntityKind, Option<Name>), Failure> {
    // Kafka reports an unknown type as a feature that it lacks.
    let code = if component.entity_type.is_empty() {
        ErrorCode::InvalidRequest
    } else {
        ErrorCode::UnsupportedVersion
    };
    let kind = EntityKind::from_name(&component.entity_type)
        .map_err(|error| Failure(code, error.to_string().into()))?;
    match (component.match_type, &component.r#match) {
        (MATCHES_NAME, Some(name)) => Ok((kind, Some(Some(name.to_string())))),
        (MATCHES_DEFAULT, None) => Ok((kind, Some(None))),
        (MATCHES_ANY, None) => Ok((kind, None)),
        _ => Err(invalid("the match type must be 0 with a name, or 1 or 2 without one")),
    }
}
