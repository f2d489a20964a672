//! What a handler knows about one request, besides its body.
//!
//! Deliberately absent: the parts of the broker. Each handler names those that it uses in its signature.

use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_controller::BrokerImage;
use headwater_protocol::Message;

use crate::budgets::limits::Reservation;
use crate::budgets::{OverBudget, User};
use crate::request::context::{Order, RequestContext};
use crate::request::reply::{HandlerError, Reply};

/// The memory of a running handler without its request.
const HANDLER_BYTES: usize = 2048;

/// The state of one request. It contains no socket: handlers behave the same over TCP and in memory.
pub(crate) struct Call {
    /// The request's header and its connection.
    pub(crate) context: RequestContext,
    /// Decides when the connection's next request may start.
    pub(crate) order: Order,
    /// The memory that is reserved for the request.
    memory: Option<Reservation>,
    /// What the handler keeps besides, in bytes.
    kept: usize,
    /// How long the client must wait, because it has exceeded a quota.
    throttle: Duration,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.context.connection.usage().remove(self.kept);
    }
}

impl Call {
    /// Creates the state of one request.
    pub(crate) fn new(context: RequestContext, order: Order, memory: Reservation) -> Self {
        Call { context, order, memory: Some(memory), kept: 0, throttle: Duration::ZERO }
    }

    /// Returns the API version of the request.
    pub(crate) fn version(&self) -> i16 {
        self.context.api_version
    }

    /// Releases the memory of the request. For handlers that may wait for long and no longer need the request.
    pub(crate) fn release_memory(&mut self) {
        self.memory = None;
    }

    /// Returns the user whose budgets the request uses.
    pub(crate) fn user(&self) -> &User {
        &self.context.connection.usage().user
    }

    /// Declares how many bytes the handler keeps from now on, besides the frame of its request.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), OverBudget> {
        let usage = self.context.connection.usage();
        let bytes = HANDLER_BYTES + self.context.client_id().len() + bytes;
        match bytes.checked_sub(self.kept) {
            Some(more) => usage.add(more)?,
            None => usage.remove(self.kept - bytes),
        }
        self.kept = bytes;
        Ok(())
    }

    /// Raises the throttle time to at least `time`.
    pub(crate) fn throttle(&mut self, time: Duration) {
        if !time.is_zero() {
            self.throttle = self.throttle.max(time);
            self.order.is_throttled.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the throttle time for responses, in milliseconds, rounded up.
    pub(crate) fn throttle_ms(&self) -> i32 {
        i32::try_from(self.throttle.as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// Encodes `response` in the version of the request.
    pub(crate) fn reply<M: Message>(&self, response: &M) -> Result<Reply, HandlerError> {
        Reply::message(&self.context, response, self.throttle_ms())
    }

    /// Returns the host and port at which the client can reach `broker`.
    pub(crate) fn address_of(&self, broker: &BrokerImage) -> (String, i32) {
        let connection = &self.context.connection;
        let endpoint = broker.endpoint(&connection.listener).or_else(|| broker.endpoints.first());
        let Some(endpoint) = endpoint else {
            // It has no TCP listener; in-memory clients connect by node id.
            return ("localhost".to_owned(), 0);
        };
        let host = match connection.local {
            // The broker listens on all interfaces and advertises no host: return the address that this client
            // has connected to.
            Some(local) if endpoint.host.is_empty() => local.to_string(),
            None if endpoint.host.is_empty() => "localhost".to_owned(),
            _ => endpoint.host.clone(),
        };
        (host, i32::from(endpoint.port))
    }
}
