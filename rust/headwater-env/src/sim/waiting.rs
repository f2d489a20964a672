//! Waits for a condition in a test. The time is virtual in a scenario, and real on any other runtime.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(100);
/// Only ends a test that hangs.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Waits until `holds` returns true. `what` completes the sentence "timed out waiting until".
///
/// # Panics
/// After ten minutes.
pub async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    until_within(WAIT_MAX, what, holds).await;
}

/// Waits like [`until`], for a test that also checks how long that takes.
///
/// # Panics
/// After `limit`.
pub async fn until_within(limit: Duration, what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(PAUSE).await;
        }
    };
    assert!(timeout(limit, waiting).await.is_ok(), "timed out waiting until {what}");
}
