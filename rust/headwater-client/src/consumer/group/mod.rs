//! Membership in a group. `member/reconcile.rs` describes the consumer protocol (KIP-848). This is the classic one:
//!
//! ```text
//!            ┌── revoke (eager: all) ──▶ join ──▶ [leader: assign] ──▶ sync ──▶ take over ──┐
//!  subscribe ┤                             ▲                                                │
//!            │      rebalance, new topics  │   cooperative: something was revoked           ▼
//!            └─────────────────────────────┴──────────────────────────────────────────── steady: heartbeats
//! ```
//!
//! One task per consumer with a group id. It reports changes to the polling thread as events, and continues when the
//! next poll confirms them; heartbeats continue in the meantime.

mod member;
mod protocol;

pub(super) use member::Member;
#[cfg(fuzzing)]
pub(crate) use protocol::read_group_bytes;
pub(crate) use protocol::{assignment_bytes, assignment_of};
