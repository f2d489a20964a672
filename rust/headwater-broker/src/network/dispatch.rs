//! Routes a frame to its handler: decodes the header, checks the version, and catches panics.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use headwater_access::{Operation, QuotaKind, ResourceKind};
use headwater_env::{Env, panic_message};
use headwater_protocol::frame::decode_request;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::{ApiKey, Reader, RequestHeader, Str};

use super::{ConnectionError, Frame, faults};
use crate::budgets::{Lease, OverBudget, Share, Usage, User};
use crate::handlers;
use crate::request::call::Call;
use crate::request::context::{ConnectionContext, Order, PeerAddress, RequestContext};
use crate::request::reply::{HandlerError, Reply};
use crate::security::session::Session;
use crate::server::Server;

/// What a decoded request and its handler are assumed to keep for each byte of the frame.
const KEPT_PER_BYTE: usize = 32;

/// The reply to a request, or the error that closes the connection.
pub(super) type Outcome = Result<Reply, ConnectionError>;

/// Returns a future that decodes the header and runs the handler. Nothing runs before the first poll.
pub(super) fn begin(
    server: &Arc<Server>,
    connection: &Arc<ConnectionContext>,
    frame: Frame,
    order: Order,
) -> Pin<Box<dyn Future<Output = Outcome> + Send>> {
    let server = server.clone();
    let connection = connection.clone();
    Box::pin(guard(async move {
        let reply = handle(server, &connection, frame, order).await?;
        // Counts until the connection has sent it.
        connection.usage().add(reply.bytes_in_memory())?;
        Ok(reply)
    }))
}

/// Converts a panic into an error that closes the connection. Shared state stays consistent, because locks are held for
/// single steps only.
async fn guard<T>(
    request: impl Future<Output = Result<T, HandlerError>> + Send,
) -> Result<T, ConnectionError> {
    match AssertUnwindSafe(request).catch_unwind().await {
        Ok(outcome) => outcome.map_err(ConnectionError::from),
        Err(payload) => Err(ConnectionError::Panic(panic_message(payload.as_ref()))),
    }
}

async fn handle(
    server: Arc<Server>,
    connection: &Arc<ConnectionContext>,
    frame: Frame,
    order: Order,
) -> Result<Reply, HandlerError> {
    let HeaderStart { key, version } = peek(&frame.bytes)?;
    let api_key = ApiKey::from_i16(key).ok_or(HandlerError::UnknownApi { key, version })?;
    if let Some(session) = &connection.session {
        check_session(&server.env, session, api_key)?;
    }
    if is_from_monitor(&frame.bytes) {
        connection.set_monitor();
    }
    if !is_always_served(connection, api_key) {
        check_serving(&server, connection)?;
    }
    if handlers::is_rejected_produce(api_key, version) {
        let (call, reader) = open(&server, connection.clone(), &[], frame, order)?;
        return handlers::reject_produce(&call, reader);
    }
    let row = handlers::row(api_key).ok_or(HandlerError::UnsupportedApi { api: api_key.name(), version })?;
    if !(row.min..=row.max).contains(&version) {
        // As in Kafka, only ApiVersions gets a response.
        return match api_key {
            ApiKey::ApiVersions => handlers::unsupported_version(&frame.bytes),
            _ => Err(HandlerError::UnsupportedVersion {
                api: api_key.name(),
                version,
                min: row.min,
                max: row.max,
            }),
        };
    }
    let usage = connection.usage();
    let turns = turns_for(api_key, &usage.user);
    let is_urgent = matches!(
        api_key,
        ApiKey::Produce
            | ApiKey::Heartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::ShareAcknowledge
            | ApiKey::ApiVersions
    );
    let _turn = match turns.is_none() && usage.has_room(is_urgent) {
        true => None,
        false => Box::pin(admit(usage, turns, &order)).await?,
    };
    let (mut call, reader) = open(&server, connection.clone(), row.needs, frame, order)?;
    // The APIs for records count their partitions instead.
    if !matches!(api_key, ApiKey::AppendToMirrors | ApiKey::Produce | ApiKey::Fetch) {
        call.keep((reader.remaining() * KEPT_PER_BYTE).min(4 * server.limits.lists_bytes_max))?;
    }
    let started = server.env.now();
    let run = |call| faults::handle(&server, row, call, reader);
    let outcome = match call.context.quota(QuotaKind::Requests).is_none() || is_exempt(&call.context) {
        true => run(call).await,
        false => server.quotas.time(call, run).await,
    };
    server.metrics.request_latencies(api_key).record(server.env.now() - started);
    outcome
}

/// Returns the budget that limits how many requests of this API a user may run at a time. Only APIs for which a small
/// request can cause much work in a task that all users share have one.
fn turns_for(api_key: ApiKey, user: &User) -> Option<&Share> {
    use ApiKey::*;
    match api_key {
        SchemaRegistry => Some(&user.registry),
        OffsetFetch
        | DescribeGroups
        | ConsumerGroupDescribe
        | ListGroups
        | DescribeTransactions
        | ListTransactions
        | DescribeMirrors
        | TakeRecoveryPoint
        | DescribeLogDirs
        | ShareGroupDescribe
        | DescribeShareGroupOffsets => Some(&user.lookups),
        CreateTopics
        | CreatePartitions
        | DeleteTopics
        | AlterConfigs
        | AlterMirror
        | IncrementalAlterConfigs => Some(&user.changes),
        _ => None,
    }
}

/// Waits until the user's budgets allow a request to start. Later requests of the connection wait behind it.
async fn admit(usage: &Usage, turns: Option<&Share>, order: &Order) -> Result<Option<Lease>, OverBudget> {
    let _hold = order.hold();
    usage.room().await?;
    let Some(turns) = turns else { return Ok(None) };
    Ok(Some(turns.take(1).await))
}

/// Returns whether a request does not count against `request_percentage`: it is part of a login, or comes from a node.
fn is_exempt(RequestContext { connection, api_key, access, .. }: &RequestContext) -> bool {
    matches!(api_key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
        || connection.is_from_node()
        || (*api_key == ApiKey::Peer && connection.may_act_as_node(access))
}

/// Fails if the client must log in again before it can send this request (KIP-368).
fn check_session(env: &Env, session: &Session, api_key: ApiKey) -> Result<(), HandlerError> {
    let is_login = matches!(api_key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
    if session.has_failed() || (!is_login && session.has_expired(env)) {
        return Err(HandlerError::Disconnect(
            "the SASL session has ended, and the client has not logged in again",
        ));
    }
    Ok(())
}

/// Returns whether a request is also served while the broker starts or is cut off.
fn is_always_served(connection: &ConnectionContext, api_key: ApiKey) -> bool {
    match api_key {
        ApiKey::Peer => !is_provisional(connection),
        ApiKey::ApiVersions
        | ApiKey::DescribeCluster
        | ApiKey::DescribeConfigs
        | ApiKey::ListPartitionReassignments
        | ApiKey::Metadata => connection.is_from_monitor(),
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
            connection.is_from_monitor() || connection.is_from_node()
        }
        _ => false,
    }
}

fn is_provisional(connection: &ConnectionContext) -> bool {
    connection.session.as_ref().is_some_and(Session::is_provisional)
}

/// Fails if the broker does not serve Kafka requests on this connection now.
fn check_serving(server: &Server, connection: &ConnectionContext) -> Result<(), HandlerError> {
    if !server.is_ready.load(Ordering::Acquire) || is_provisional(connection) {
        return Err(HandlerError::NotRunning);
    }
    let is_tcp_client = || matches!(connection.peer, PeerAddress::Tcp(_)) && !connection.is_from_node();
    if server.tcp_clients.are_rejected() && is_tcp_client() {
        return Err(HandlerError::Isolated);
    }
    Ok(())
}

/// Decodes the request header and returns the arguments for the handler.
fn open(
    server: &Server,
    connection: Arc<ConnectionContext>,
    needs: &'static [(Operation, ResourceKind)],
    frame: Frame,
    order: Order,
) -> Result<(Call, Reader), HandlerError> {
    let mut reader = Reader::new(frame.bytes).with_memory_limit(server.limits.lists_bytes_max);
    let header = RequestHeader::decode(&mut reader)?;
    server.metrics.count_request(header.api_key.name(), header.api_version);
    let context = RequestContext {
        connection,
        api_key: header.api_key,
        api_version: header.api_version,
        correlation_id: header.correlation_id,
        // Copied, because a slice would keep the whole frame in memory.
        client_id: header.client_id.as_ref().map(Str::detach),
        access: server.cluster.controller.image().access.clone(),
        needs,
    };
    Ok((Call::new(context, order, frame.memory), reader))
}

/// Returns whether the frame is a request of this API.
pub(super) fn has_key(frame: &Bytes, key: ApiKey) -> bool {
    peek(frame).is_ok_and(|start| start.key == key as i16)
}

/// Returns whether the frame is the request with which a monitor asks for the status of this node.
pub(super) fn is_from_monitor(frame: &Bytes) -> bool {
    has_key(frame, ApiKey::ApiVersions)
        && decode_request::<ApiVersionsRequest>(frame.clone()).is_ok_and(|(_, request)| request.is_monitor)
}

/// The first fields in all versions of the request header.
struct HeaderStart {
    key: i16,
    version: i16,
}

fn peek(frame: &Bytes) -> Result<HeaderStart, HandlerError> {
    match frame[..] {
        [key_high, key_low, version_high, version_low, ..] => Ok(HeaderStart {
            key: i16::from_be_bytes([key_high, key_low]),
            version: i16::from_be_bytes([version_high, version_low]),
        }),
        _ => Err(HandlerError::Disconnect("the request has no header")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_an_error_of_its_connection() {
        let text = |error: ConnectionError| match error {
            ConnectionError::Panic(text) => text,
            other => panic!("{other}"),
        };
        let plain = guard(async { panic!("plain") }).await;
        assert_eq!(plain.map(|(): ()| ()).map_err(text), Err("plain".to_owned()));
        let number = 7;
        let formatted = guard(async move { panic!("formatted {number}") }).await;
        assert_eq!(formatted.map(|(): ()| ()).map_err(text), Err("formatted 7".to_owned()));
        assert!(matches!(guard(async { Ok(1) }).await, Ok(1)));
    }
}
