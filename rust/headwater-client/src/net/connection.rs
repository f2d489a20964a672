//! One connection: requests are sent in order, and responses arrive in the same order.

mod tasks;

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::net::{Arrivals, Frame};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse, NodeStatus};
use headwater_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, Request, Str, Writer, frame};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) use self::tasks::Route;
use self::tasks::{Path, read, write};
use super::login::Session;
use super::throttle::throttle_time;
use super::transport::{FrameReader, FrameWriter};
use crate::config::ClientConfig;
use crate::error::ClientError;

/// After this time without a response, a broker may be paused or cut off.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(1);

/// An open connection to one broker.
pub(crate) struct Connection {
    shared: Arc<Shared>,
    outgoing: mpsc::Sender<Outgoing>,
    pub(crate) arrivals: Arrivals,
    versions: HashMap<i16, RangeInclusive<i16>>,
    /// The cluster's level of the feature `transaction.version`.
    transaction_version: i16,
    local_name: Option<Str>,
    /// Passes the SASL session to the writer task.
    session: Option<oneshot::Sender<Session>>,
}

struct Shared {
    env: Env,
    node: String,
    client_id: Str,
    next_correlation_id: AtomicI32,
    pending: Mutex<VecDeque<Pending>>,
    closed: CancellationToken,
    reason: OnceLock<String>,
    read_error: OnceLock<io::Error>,
    /// The end of the last throttle time, which may have passed.
    throttle_end: Mutex<Option<Instant>>,
}

struct Outgoing {
    frame: Frame,
    pending: Option<Pending>,
    written: Option<oneshot::Sender<()>>,
}

struct Pending {
    correlation_id: i32,
    queued_at: Instant,
    timeout: Duration,
    is_fetch: bool,
    answer: oneshot::Sender<Answer>,
}

/// The frame of a response.
type Answer = Result<Bytes, ClientError>;

/// Identifies a connection. Two responses with the same id are from the same run of a broker.
#[derive(Clone, Debug)]
pub struct ConnectionId(Weak<Shared>);

impl PartialEq for ConnectionId {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Connection {
    pub(crate) fn id(&self) -> ConnectionId {
        ConnectionId(Arc::downgrade(&self.shared))
    }
}

/// A decoded response and its version.
pub(crate) struct Reply<T> {
    pub(crate) version: i16,
    pub(crate) body: T,
    pub(crate) connection: ConnectionId,
}

/// A request of any type. The code that sends it is compiled once, not for each type.
pub(crate) trait AnyRequest {
    fn api(&self) -> ApiKey;
    fn to_frame(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Writer, EncodeError>;
}

impl<R: Request> AnyRequest for R {
    fn api(&self) -> ApiKey {
        R::API_KEY
    }

    fn to_frame(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Writer, EncodeError> {
        frame::encode_request(self, version, correlation_id, Some(client_id))
    }
}

impl Shared {
    fn pending(&self) -> MutexGuard<'_, VecDeque<Pending>> {
        self.pending.lock()
    }

    fn close(&self, reason: impl FnOnce() -> String) {
        self.reason.get_or_init(reason);
        self.closed.cancel();
        // Dropping the senders fails all pending requests.
        self.pending().clear();
    }

    fn disconnected(&self, api: &'static str) -> ClientError {
        let reason = self.reason.get().cloned().unwrap_or_else(|| "closed".into());
        ClientError::Disconnected { node: self.node.clone(), api, reason }
    }

    /// Encodes a request, and returns it with the receiver of its response.
    fn prepare(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        timeout: Duration,
    ) -> Result<(Outgoing, oneshot::Receiver<Answer>), ClientError> {
        let (correlation_id, frame) = self.encode(request, version)?;
        let (answer, answered) = oneshot::channel();
        let is_fetch = request.api() == ApiKey::Fetch;
        let pending = Pending { correlation_id, queued_at: self.env.now(), timeout, is_fetch, answer };
        Ok((Outgoing { frame, pending: Some(pending), written: None }, answered))
    }

    /// Returns the correlation id and the frame of a request.
    fn encode(&self, request: &dyn AnyRequest, version: i16) -> Result<(i32, Frame), ClientError> {
        let id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let encoded = request.to_frame(version, id, self.client_id.clone());
        encoded.map(|frame| (id, frame.into_chunks())).map_err(|error| ClientError::Unsupported {
            node: self.node.clone(),
            feature: format!("this {} request in version {version}: {error}", request.api().name()),
            hint: None,
        })
    }

    /// Decodes a response, and starts its throttle time.
    fn decode<R: Request>(&self, frame: Bytes, version: i16) -> Result<R::Response, ClientError> {
        match frame::decode_response::<R>(frame, version) {
            Ok((_, answer)) => {
                self.start_throttling(R::API_KEY, &answer, version);
                Ok(answer)
            }
            Err(error) => Err(self.malformed(R::API_KEY, &error)),
        }
    }

    fn malformed(&self, api: ApiKey, error: &DecodeError) -> ClientError {
        ClientError::Malformed { node: self.node.clone(), api: api.name(), reason: error.to_string() }
    }

    fn start_throttling(&self, api: ApiKey, response: &dyn Any, version: i16) {
        if let Some(time) = throttle_time(response, version) {
            tracing::debug!(node = self.node, api = api.name(), ?time, "throttled by a quota");
            let mut end = self.throttle_end.lock();
            *end = (*end).max(Some(self.env.now() + time));
        }
    }

    fn throttle_end(&self) -> Option<Instant> {
        *self.throttle_end.lock()
    }

    fn throttled_until(&self) -> Option<Instant> {
        self.throttle_end().filter(|end| *end > self.env.now())
    }

    /// Returns whether the oldest request has waited longer than `limit` since it was queued and the throttle time ended.
    fn has_waited(&self, limit: impl FnOnce(&Pending) -> Duration) -> bool {
        let oldest = self.pending().front().map(|oldest| (oldest.queued_at, limit(oldest)));
        let Some((queued_at, limit)) = oldest else { return false };
        let is_long_ago = |time| self.env.now().saturating_duration_since(time) > limit;
        is_long_ago(queued_at) && self.throttle_end().is_none_or(is_long_ago)
    }

    /// Waits until a request is written or answered. Closes the connection on a timeout, which starts again at the end
    /// of each throttle time.
    async fn wait_for<T>(
        &self,
        mut outcome: oneshot::Receiver<T>,
        api: &'static str,
        timeout: Duration,
    ) -> Result<T, ClientError> {
        // A request that is queued just as the connection closes can remain in the queue, with its sender.
        let outcome = async {
            tokio::select! {
                biased;
                outcome = &mut outcome => outcome.ok(),
                () = self.closed.cancelled() => outcome.try_recv().ok(),
            }
        };
        tokio::pin!(outcome);
        let mut left = timeout;
        loop {
            if let Ok(outcome) = tokio::time::timeout(left, &mut outcome).await {
                return outcome.ok_or_else(|| self.disconnected(api));
            }
            let now = self.env.now();
            match self.throttle_end() {
                Some(end) if end + timeout > now => left = end + timeout - now,
                _ => break,
            }
        }
        self.close(|| format!("{api} took longer than {timeout:?}"));
        Err(ClientError::TimedOut { operation: format!("{api} to {}", self.node), after: timeout })
    }
}

impl Connection {
    /// Performs the version handshake. A monitor also gets the status of a Headwater node, even of one that is starting.
    pub(crate) async fn negotiate(
        &mut self,
        timeout: Duration,
        is_monitor: bool,
    ) -> Result<Option<NodeStatus>, ClientError> {
        self.negotiate_followed_by(timeout, is_monitor, &mut |_| {}).await
    }

    /// Like [`negotiate`](Self::negotiate). `next` can queue a request that shares the round trip of the handshake.
    pub(super) async fn negotiate_followed_by(
        &mut self,
        timeout: Duration,
        is_monitor: bool,
        next: &mut (dyn FnMut(&Self) + Send),
    ) -> Result<Option<NodeStatus>, ClientError> {
        let offer = self.handshake(timeout, is_monitor, next).await?;
        let keys = offer.api_keys.iter();
        self.versions = keys.map(|key| (key.api_key, key.min_version..=key.max_version)).collect();
        let mut features = offer.finalized_features.iter();
        let transactions = features.find(|feature| *feature.name == *"transaction.version");
        self.transaction_version = transactions.map_or(0, |feature| feature.max_version_level);
        self.local_name = offer.local_name.as_ref().map(Str::detach);
        Ok(offer.node_status)
    }

    /// Starts the tasks of a new connection without a version handshake.
    pub(crate) fn start(
        env: &Env,
        config: &ClientConfig,
        node: String,
        (writer, reader): (FrameWriter, FrameReader),
        parent: &CancellationToken,
    ) -> Self {
        let shared = Arc::new(Shared {
            env: env.clone(),
            node,
            client_id: Str::from(config.client_id.as_str()),
            next_correlation_id: AtomicI32::new(0),
            pending: Mutex::default(),
            closed: parent.child_token(),
            reason: OnceLock::new(),
            read_error: OnceLock::new(),
            throttle_end: Mutex::default(),
        });
        let (outgoing, queue) = mpsc::channel(config.headwater_connection_queue_requests_max);
        let idle = Duration::from_millis(config.connections_max_idle_ms);
        let (session, logged_in) = oneshot::channel();
        let arrivals = reader.arrivals();
        env.spawn("client-connection-writer", write(Arc::clone(&shared), writer, queue, logged_in, idle));
        env.spawn("client-connection-reader", read(Arc::clone(&shared), reader));
        Self {
            shared,
            outgoing,
            arrivals,
            versions: HashMap::new(),
            transaction_version: 0,
            local_name: None,
            session: Some(session),
        }
    }

    /// Returns the route for the first login.
    pub(super) fn route(&self) -> Route<'_> {
        Route { shared: &self.shared, path: Path::Queue(self) }
    }

    /// Makes the writer task renew `session` before it expires.
    pub(super) fn keep_alive(&mut self, session: Session) {
        if let Some(writer) = self.session.take() {
            // Fails only if the connection is closed.
            writer.send(session).ok();
        }
    }

    /// Returns the error that has ended the reader task.
    pub(super) fn read_error(&self) -> Option<&io::Error> {
        self.shared.read_error.get()
    }

    async fn handshake(
        &self,
        timeout: Duration,
        is_monitor: bool,
        next: &mut (dyn FnMut(&Self) + Send),
    ) -> Result<ApiVersionsResponse, ClientError> {
        let request = api_versions_request(is_monitor);
        // Version 5 adds nothing that this client uses, and older brokers would not report their features for it.
        let mut version = 4;
        let answer = self.enqueue(&request, version, timeout)?;
        next(self);
        let mut frame = answer.await?;
        if api_versions_error(&frame) == Some(ErrorCode::UnsupportedVersion.code()) {
            // A broker that does not support this version answers in version 0: repeat the request in version 0.
            version = 0;
            frame = self.enqueue(&request, version, timeout)?.await?;
        }
        let answer: ApiVersionsResponse = self.shared.decode::<ApiVersionsRequest>(frame, version)?;
        ClientError::check(answer.error_code, || format!("ApiVersions of {}", self.shared.node))?;
        Ok(answer)
    }

    /// Returns the cluster's finalized `transaction.version` (KIP-890), or 0 if the broker does not report it.
    pub(crate) fn transaction_version(&self) -> i16 {
        self.transaction_version
    }

    /// Returns the name of the broker's local socket, if it offers one.
    pub(super) fn local_name(&self) -> Option<&str> {
        self.local_name.as_deref()
    }

    /// Returns the node's name for error messages.
    pub(crate) fn node(&self) -> &str {
        &self.shared.node
    }

    /// Returns whether the connection was closed because of invalid data.
    pub(super) fn received_invalid_data(&self) -> bool {
        self.read_error().is_some_and(|error| error.kind() == io::ErrorKind::InvalidData)
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.shared.closed.is_cancelled()
    }

    /// Waits until the connection is closed, and returns why.
    pub(crate) async fn closed(&self) -> ClientError {
        self.shared.closed.cancelled().await;
        let reason = self.shared.reason.get().cloned().unwrap_or_else(|| "closed".into());
        ClientError::Unreachable { node: self.shared.node.clone(), reason }
    }

    /// Returns whether a request has waited longer than [`LATE_AFTER`] for its response.
    pub(crate) fn is_late(&self) -> bool {
        self.shared.has_waited(|_| LATE_AFTER)
    }

    /// Returns the end of the throttle time, while there is one.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.shared.throttled_until()
    }

    /// Closes the connection if its oldest request has timed out. Normally the caller of that request does this, but it
    /// may have stopped waiting.
    pub(crate) fn close_if_overdue(&self) {
        if self.shared.has_waited(|oldest| oldest.timeout) {
            self.close("an earlier request timed out");
        }
    }

    pub(crate) fn close(&self, reason: &str) {
        self.shared.close(|| reason.to_owned());
    }

    /// Returns the newest version of `R`, at most `newest`, that both sides support.
    pub(crate) fn version_of<R: Request>(&self, newest: i16) -> Result<i16, ClientError> {
        self.common_version(R::API_KEY, R::MIN_VERSION, newest.min(R::MAX_VERSION))
    }

    fn common_version(&self, api: ApiKey, oldest: i16, newest: i16) -> Result<i16, ClientError> {
        let offered = self.versions.get(&(api as i16)).cloned();
        let unsupported = |what: String| ClientError::Unsupported {
            node: self.shared.node.clone(),
            feature: what,
            hint: None,
        };
        let name = api.name();
        let (oldest_there, newest_there) = offered.ok_or_else(|| unsupported(name.to_owned()))?.into_inner();
        let version = newest.min(newest_there);
        if version < oldest || version < oldest_there {
            return Err(unsupported(format!(
                "{name} versions {oldest} to {newest} (it supports {oldest_there} to {newest_there})"
            )));
        }
        Ok(version)
    }

    /// Queues a request immediately, so requests are sent in call order. The returned future waits for the response. A
    /// request that times out closes the connection, because every later response would be delayed as well.
    pub(crate) fn submit<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<R::Response, ClientError>> + Send + 'static, ClientError> {
        let answer = self.enqueue(request, version, timeout)?;
        let shared = Arc::clone(&self.shared);
        Ok(async move { shared.decode::<R>(answer.await?, version) })
    }

    /// Queues a request without a response. The returned future completes when the request has been written, and closes
    /// the connection if that takes longer than `timeout`.
    pub(crate) fn submit_without_response<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<(), ClientError>> + Send + 'static, ClientError> {
        let (written, done) = oneshot::channel();
        let (_, frame) = self.shared.encode(request, version)?;
        self.queue(R::API_KEY, Outgoing { frame, pending: None, written: Some(written) })?;
        let shared = Arc::clone(&self.shared);
        Ok(async move { shared.wait_for(done, R::API_KEY.name(), timeout).await })
    }

    /// Like [`submit`](Self::submit), but returns the frame of the response, for [`decode`](Self::decode).
    pub(crate) fn enqueue(
        &self,
        request: &dyn AnyRequest,
        version: i16,
        timeout: Duration,
    ) -> Result<BoxFuture<'static, Answer>, ClientError> {
        let shared = Arc::clone(&self.shared);
        let api = request.api();
        let (outgoing, answered) = shared.prepare(request, version, timeout)?;
        self.queue(api, outgoing)?;
        Ok(Box::pin(async move { shared.wait_for(answered, api.name(), timeout).await? }))
    }

    /// Decodes the response to a request `R`, and starts its throttle time.
    pub(crate) fn decode<R: Request>(&self, frame: Bytes, version: i16) -> Result<R::Response, ClientError> {
        self.shared.decode::<R>(frame, version)
    }

    fn queue(&self, api: ApiKey, outgoing: Outgoing) -> Result<(), ClientError> {
        self.outgoing.try_send(outgoing).map_err(|rejected| match rejected {
            mpsc::error::TrySendError::Closed(_) => self.shared.disconnected(api.name()),
            mpsc::error::TrySendError::Full(_) => ClientError::Unreachable {
                node: self.shared.node.clone(),
                reason: "its request queue is full (headwater.connection.queue.requests.max)".into(),
            },
        })
    }
}

pub(crate) fn api_versions_request(is_monitor: bool) -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: Str::from_static("headwater"),
        client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
        is_monitor,
        ..ApiVersionsRequest::default()
    }
}

/// Returns the error code of an ApiVersions response. It follows the header in all versions.
fn api_versions_error(frame: &Bytes) -> Option<i16> {
    frame.get(4..6)?.try_into().ok().map(i16::from_be_bytes)
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close("closed locally");
    }
}

#[cfg(test)]
mod tests {
    use headwater_env::net::MemoryConnection;
    use headwater_env::sim::{self, SimEnv};
    use headwater_protocol::messages::produce::ProduceRequest;
    use headwater_record::Recycler;

    use super::*;
    use crate::net::connector::over_memory;

    const LIMIT: Duration = Duration::from_secs(1);

    /// Returns a connection with room for one frame, and the broker's end of it.
    fn connect(env: SimEnv) -> (Connection, MemoryConnection) {
        let (near, far) = MemoryConnection::pair(1);
        let streams = over_memory(near, usize::MAX, Recycler::new(0));
        let config = ClientConfig::default();
        (Connection::start(&env, &config, "a broker".into(), streams, &CancellationToken::new()), far)
    }

    #[test]
    fn writing_to_a_broker_that_does_not_read_times_out() {
        sim::run(1, |env| async move {
            let (connection, _far) = connect(env);
            let request = ProduceRequest::default();
            connection.submit_without_response(&request, 9, LIMIT).unwrap().await.unwrap();
            let error = connection.submit_without_response(&request, 9, LIMIT).unwrap().await.unwrap_err();
            assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
            assert!(!connection.is_open());
        });
    }

    #[test]
    fn closing_fails_a_request_that_remains_in_the_queue() {
        sim::run(1, |env| async move {
            let (connection, _far) = connect(env);
            let (_queued, outcome) = oneshot::channel::<()>();
            connection.close("a test");
            let error = connection.shared.wait_for(outcome, "Produce", LIMIT).await.unwrap_err();
            assert!(matches!(error, ClientError::Disconnected { .. }), "{error}");
        });
    }
}
