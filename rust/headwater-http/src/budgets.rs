//! The budgets of the HTTP port, which its users share by [the same rule](headwater_security::budget) as at a broker.
//!
//! They are separate from the broker's, because a request waits for the broker while it holds them. A request waits for
//! `decoders` last, and `responses` only depend on clients. Health checks use none of them.

use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
pub(crate) use headwater_security::budget::Lease;
use headwater_security::budget::{self, Budget, OverBudget, Share};
use headwater_security::memory::{Memory, Part};

use crate::error::{Error, Result};

/// What one read of each kind reserves: the records that it has fetched, its schemas, and its output. Like the limits
/// of those, it is [less on a small node](Memory::limit).
pub(crate) const PAGE_BYTES: usize = 32 << 20;
pub(crate) const TAIL_BYTES: usize = 16 << 20;
pub(crate) const DOWNLOAD_BYTES: usize = 112 << 20;
/// The first tail of a user, and each one without a login, so that a class of 30 can follow a topic and still read pages.
pub(crate) const USUAL_TAIL_BYTES: usize = 10 << 20;
/// A smaller body or response does not count, so that large ones cannot block it.
pub(crate) const FREE_BYTES: usize = 16 << 10;
/// How long a request waits for a budget.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// The budgets of one server.
pub(crate) struct Budgets {
    /// Bytes of request bodies, and of the records that are being written. Nothing waits for it.
    pub(crate) requests: Budget,
    /// Bytes of complete responses that are not sent yet.
    pub(crate) responses: Budget,
    /// Bytes of pages, tails and downloads.
    pub(crate) reads: Budget,
    /// Threads that decompress, decode and search records.
    pub(crate) decoders: Budget,
    /// Requests that describe or change the cluster or the registry.
    pub(crate) calls: Budget,
    /// Requests that read all groups.
    pub(crate) scrapes: Budget,
    /// Checks of credentials, by address.
    pub(crate) logins: Budget,
}

impl Budgets {
    pub(crate) fn new(memory: Memory) -> Self {
        Self {
            requests: Budget::new(
                "requests",
                memory.of(Part::HttpRequests),
                "try again later, with fewer requests at a time",
            ),
            responses: Budget::for_responses(
                memory.of(Part::HttpResponses),
                "read the responses to earlier requests",
            ),
            reads: Budget::new(
                "reads",
                memory.of(Part::HttpReads),
                "close other tails and downloads, or try again later",
            ),
            decoders: Budget::for_turns(2),
            calls: Budget::for_turns(32),
            scrapes: Budget::for_turns(4),
            logins: Budget::for_turns(16),
        }
    }

    /// Returns the metrics in the text format of Prometheus.
    pub(crate) fn metrics(&self) -> String {
        let Self { requests, responses, reads, decoders, calls, scrapes, logins } = self;
        budget::metrics(
            "headwater_http_budget",
            &[requests, responses, reads, decoders, calls, scrapes, logins],
        )
    }
}

/// Waits for `amount` of a user's share, and fails with status 429 if that takes too long.
pub(crate) async fn take(budget: &Budget, user: &str, amount: usize) -> Result<Lease> {
    Ok(budget.share(user).take_within(amount, WAIT_MAX).await?)
}

impl From<OverBudget> for Error {
    fn from(OverBudget { budget, remedy }: OverBudget) -> Self {
        Self::busy(format!("you have used up your share of the server's budget `{budget}`")).hint(remedy)
    }
}

struct Unsent {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Charges a complete response until it is sent, so that slow readers cannot pile up responses in memory.
pub(crate) async fn charge_unsent(response: Response, share: impl FnOnce() -> Share) -> Response {
    if response.body().size_hint().exact().is_none_or(|size| size <= FREE_BYTES as u64) {
        return response;
    }
    let (parts, body) = response.into_parts();
    // Cannot fail: the body is in memory.
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let unsent = Unsent { _lease: share().charge(bytes.len()), bytes };
    Response::from_parts(parts, Body::from(Bytes::from_owner(unsent)))
}
