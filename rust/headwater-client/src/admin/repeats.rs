//! Tells a conflict from the effect of a call's own earlier attempt.
//!
//! An attempt can take effect although it fails, for example if its node stops before it responds. The next attempt then
//! gets "already exists" or "unknown topic", and Kafka's protocol has no request id that would show why. So such a call
//! first looks at what it is going to change. A conflict that was there before is reported. One that appears after an
//! attempt with an unknown outcome is the effect of that attempt. If the user may not look, nobody can tell, and the
//! conflict becomes [`ClientError::OutcomeUnknown`].
//!
//! Looking only after a failure would save a request, but could not recognize a topic that has never existed.

use headwater_env::sync::Mutex;
use headwater_protocol::ErrorCode;

use crate::error::ClientError;

/// The attempts of one change. `S` describes what it changes.
pub(super) struct Attempts<S>(Mutex<State<S>>);

struct State<S> {
    before: Before<S>,
    may_have_changed: bool,
}

/// The result of the look.
enum Before<S> {
    Seen(S),
    /// There was nothing to change, such as no group.
    Missing,
    /// The cluster does not reveal it.
    Hidden,
}

impl<S: Send> Attempts<S> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { before: Before::Hidden, may_have_changed: false }))
    }

    /// Makes one attempt of `change`, after a `look` unless an earlier attempt may have taken effect.
    pub(super) async fn run<T>(
        &self,
        look: impl Future<Output = Result<S, ClientError>> + Send,
        change: impl Future<Output = Result<T, ClientError>> + Send,
    ) -> Result<T, ClientError> {
        let may_have_changed = self.0.lock().may_have_changed;
        if !may_have_changed {
            let before = match look.await {
                Ok(before) => Before::Seen(before),
                Err(error) if error.is(ErrorCode::GroupIdNotFound) => Before::Missing,
                // The change may be allowed anyway. If not, it has the better error.
                Err(error @ (ClientError::Rejected { .. } | ClientError::Unsupported { .. }))
                    if !error.retriable() =>
                {
                    Before::Hidden
                }
                Err(error) => return Err(error),
            };
            self.0.lock().before = before;
        }
        let outcome = change.await;
        if outcome.as_ref().is_err_and(has_unknown_outcome) {
            self.0.lock().may_have_changed = true;
        }
        outcome
    }

    /// Applies `read` to the state before the first attempt that may have taken effect, if there was such an attempt.
    pub(super) fn before<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        let state = self.0.lock();
        match &state.before {
            Before::Seen(before) if state.may_have_changed => Some(read(before)),
            _ => None,
        }
    }

    /// Returns whether `outcome` is the `conflict` that an earlier attempt causes if it `could_succeed`. If that
    /// is hidden, or `None`, it changes the error to say so.
    pub(super) fn explain<T>(
        &self,
        outcome: &mut Result<T, ClientError>,
        conflict: ErrorCode,
        could_succeed: impl FnOnce(&S) -> Option<bool>,
    ) -> bool {
        let state = self.0.lock();
        let Err(error) = outcome else { return false };
        if !state.may_have_changed || !error.is(conflict) {
            return false;
        }
        let is_own_effect = match &state.before {
            Before::Seen(before) => could_succeed(before),
            Before::Missing => Some(false),
            Before::Hidden => None,
        };
        if is_own_effect.is_none() {
            *error = ClientError::OutcomeUnknown(Box::new(error.clone()));
        }
        is_own_effect == Some(true)
    }
}

/// Also true for NOT_CONTROLLER and NOT_COORDINATOR: a successor can commit what the node has already written.
fn has_unknown_outcome(error: &ClientError) -> bool {
    let was_not_sent = matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::Advertised(_) | ClientError::NoToken { .. }
    );
    error.retriable() && !was_not_sent
}
