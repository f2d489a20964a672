//! Serves requests while a node does not belong to a cluster yet. It only answers the `Hello` of other nodes; any other
//! request closes the connection.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::join_all;
use headwater_env::{Env, net};
use headwater_protocol::messages::peer::{PeerRequest, PeerResponse};
use headwater_protocol::{ApiKey, Message, Reader, RequestHeader};
use tokio_util::sync::CancellationToken;

use super::memory::MemoryTransport;
use super::tcp::TcpTransport;
use super::{ConnectionError, Transport, listener};
use crate::metrics::Metrics;
use crate::peers::{Hello, Kind, PEER_VERSION, decode, encode};
use crate::request::context::{PeerAddress, RequestContext};
use crate::request::reply::{HandlerError, Reply};
use crate::server::limits::Limits;

/// Answers other nodes on all `listeners` until the future is dropped.
pub(crate) async fn answer_hellos<E: Env>(
    env: &E,
    listeners: &[&net::Listener],
    limits: &Limits,
    hello: &Hello,
) {
    let ended = CancellationToken::new();
    let _end_on_drop = ended.clone().drop_guard();
    join_all(listeners.iter().map(|listener| accept(env, listener, limits, hello, &ended))).await;
    // Only reached without listeners.
    std::future::pending().await
}

async fn accept<E: Env>(
    env: &E,
    listener: &net::Listener,
    limits: &Limits,
    hello: &Hello,
    ended: &CancellationToken,
) {
    loop {
        let Ok((connection, _)) = listener.accept().await else {
            tokio::time::sleep(listener::ACCEPT_BACKOFF).await;
            continue;
        };
        let (env, limits, hello, ended) = (env.clone(), limits.clone(), hello.clone(), ended.clone());
        env.clone().spawn("answer-hello", async move {
            let metrics = Metrics::new();
            let answering = async {
                match connection {
                    net::Connection::Tcp(stream) => {
                        answer(TcpTransport::new(env, stream, limits, metrics), &hello).await
                    }
                    net::Connection::Memory(connection) => {
                        answer(MemoryTransport::new(env, connection, limits, metrics), &hello).await
                    }
                }
            };
            tokio::select! { biased;
                () = ended.cancelled() => {}
                outcome = answering => if let Err(error) = outcome {
                    tracing::debug!(%error, "connection closed while this node has no cluster");
                }
            }
        });
    }
}

async fn answer<E: Env, T: Transport<E>>(mut transport: T, hello: &Hello) -> Result<(), ConnectionError> {
    let connection = listener::context(&"".into(), PeerAddress::Memory, None::<IpAddr>);
    loop {
        let frame = match transport.buffered()? {
            Some(frame) => frame,
            None => match transport.receive().await? {
                Some(frame) => frame,
                None => return Ok(()),
            },
        };
        let [high, low, ..] = frame.bytes[..] else {
            return Err(HandlerError::Disconnect("the request has no header").into());
        };
        if ApiKey::from_i16(i16::from_be_bytes([high, low])) != Some(ApiKey::Peer) {
            return Err(HandlerError::Disconnect("this node does not belong to a cluster yet").into());
        }
        let mut reader = Reader::new(frame.bytes);
        let header = RequestHeader::decode(&mut reader).map_err(HandlerError::from)?;
        let request = PeerRequest::decode(&mut reader, PEER_VERSION).map_err(HandlerError::from)?;
        if request.kind != Kind::Hello.code() {
            return Err(HandlerError::Disconnect("this node does not belong to a cluster yet").into());
        }
        let asker: Option<Hello> = decode(&request.body);
        if let Some(asker) =
            asker.filter(|asker| asker.cluster_id.is_none() && asker.addresses != hello.addresses)
        {
            let (own, other) = (hello.addresses.join(","), asker.addresses.join(","));
            tracing::warn!(own, other, "another node was started with a different list of addresses to join");
        }
        let context = RequestContext {
            connection: Arc::clone(&connection),
            api_key: ApiKey::Peer,
            api_version: PEER_VERSION,
            correlation_id: header.correlation_id,
            client_id: None,
        };
        let response = PeerResponse { error_code: 0, body: encode(hello) };
        let reply = Reply::<E>::message(&context, &response, 0)?;
        transport.send(reply.chunks.into_iter().collect()).await?;
    }
}
