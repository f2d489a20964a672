//! UnregisterBroker: permanently removes a broker from the cluster.

use headwater_controller::Controller;
use headwater_protocol::messages::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Handles an UnregisterBroker request. A broker that is still running stops.
pub(crate) async fn handle(
    call: Call,
    request: UnregisterBrokerRequest,
    controller: &Controller,
) -> HandlerResult {
    let (code, message) = if !authorize(&call.context, Operation::Alter, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        (code.code(), Some(Str::from(code.message())))
    } else {
        match controller.unregister_broker(request.broker_id).await {
            Ok(()) => (ErrorCode::None.code(), None),
            Err(error) => (error.kafka_code(), Some(Str::from(error.to_string()))),
        }
    };
    let throttle_time_ms = call.throttle_ms();
    call.reply(&UnregisterBrokerResponse { throttle_time_ms, error_code: code, error_message: message })
}
