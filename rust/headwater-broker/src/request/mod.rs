//! One request, as the network, the handlers and the coordinators see it: its context and its reply.
//!
//! Deliberately absent: sockets, and the parts of the broker that serve the request.

pub(crate) mod authorize;
pub(crate) mod call;
pub(crate) mod context;
pub(crate) mod rejected;
pub(crate) mod reply;
