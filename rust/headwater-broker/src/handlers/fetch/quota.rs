//! The `consumer_byte_rate` of a consumer. Followers have no quota.

use std::sync::atomic::Ordering;

use headwater_access::QuotaKind;

use crate::request::call::Call;
use crate::server::quotas::QuotaUsage;

/// Returns how many bytes a response may have: no more than the quota of one window, so that throttle times stay short.
///
/// Returns 0 while the quota is exceeded, so that a client cannot avoid its throttle time by reconnecting. A connection
/// that has just waited for its throttle time is exempt, or others that share the quota could starve it.
pub(in crate::handlers) fn allowance(call: &Call, usage: &QuotaUsage) -> u64 {
    let Some(quota) = call.context.quota(QuotaKind::Fetch) else { return u64::MAX };
    let has_waited = call.context.connection.was_fetch_throttled.load(Ordering::Relaxed);
    match has_waited || usage.charge(Some(quota), 0.0).is_zero() {
        true => (quota.per_second * usage.window.as_secs_f64()) as u64,
        false => 0,
    }
}

/// Counts the bytes of a response, and sets its throttle time.
pub(in crate::handlers) fn charge(call: &mut Call, usage: &QuotaUsage, bytes: u64) {
    let time = usage.charge(call.context.quota(QuotaKind::Fetch), bytes as f64);
    call.throttle(time);
    call.context.connection.was_fetch_throttled.store(!time.is_zero(), Ordering::Relaxed);
}
