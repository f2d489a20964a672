//! The registry inside a node with ACLs. Clients send it their calls, so they need no access to `_schemas`.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use headwater_client::Admin;
use headwater_env::sync::Mutex;
use headwater_error::Explain;

use crate::error::{Code, Error, Result};
use crate::state::{USER_BYTES_MAX, weight};
use crate::topic::{CALL_TIMEOUT, Topic};
use crate::{BODY_MEMORY_BYTES_MAX, Cache, Caller, Request, parse_json_within};

/// The limits of a call, as at the HTTP port.
const BODY_BYTES_MAX: usize = 2 << 20;
const TARGET_BYTES_MAX: usize = 64 << 10;

/// Boxed, so that callers do not compile the registry again.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs the calls of many users.
pub struct Service {
    admin: Admin,
    cache: Arc<Cache>,
    /// The calls of one principal take turns, so it cannot fill the queues that all share.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Service {
    /// Creates the service. No ACLs may apply to `admin`.
    pub fn new(admin: Admin) -> Self {
        Self { admin, cache: Arc::default(), turns: Mutex::default() }
    }

    /// Runs a call with this method, target and body. Returns the status and the body of the answer, or `None` if the
    /// node must create the topic first.
    pub fn call<'a>(
        &'a self,
        caller: Arc<dyn Caller>,
        call: (&'a str, &'a str, &'a [u8]),
        has_topic: bool,
    ) -> Boxed<'a, Option<(i32, String)>> {
        let answering = async move {
            let _turn = self.turn_of(caller.principal()).lock_owned().await;
            let topic = self.topic(Some(caller));
            let outcome = match parse(call) {
                Err(error) => Err(error),
                Ok(request) if has_topic => topic.call(request).await,
                Ok(request) => match topic.decide_on_nothing(request).await {
                    Ok(decision) if !decision.records.is_empty() => return None,
                    outcome => outcome.map(|decision| decision.reply),
                },
            };
            match outcome {
                Ok(reply) => Some((200, reply.to_string())),
                Err(error) => Some(answer(error)),
            }
        };
        // The wait for the turn counts too.
        let late = |_| {
            let reason = format!("no result in {CALL_TIMEOUT:?}").with_hint("a change may still take effect");
            Some(answer(Code::Timeout.error(reason)))
        };
        Box::pin(async move { tokio::time::timeout(CALL_TIMEOUT, answering).await.unwrap_or_else(late) })
    }

    /// Returns the answer to a call that the node cannot complete.
    pub fn failure(message: &str) -> (i32, String) {
        answer(Code::Store.error(message))
    }

    /// Returns whether this registry has made the last change of the topic; `None` if the topic is unreadable.
    pub fn is_in_use(&self) -> Boxed<'_, Option<bool>> {
        Box::pin(async { self.topic(None).is_in_use().await.ok() })
    }

    fn topic(&self, caller: Option<Arc<dyn Caller>>) -> Topic {
        Topic { admin: self.admin.clone(), cache: Arc::clone(&self.cache), caller }
    }

    fn turn_of(&self, principal: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(principal).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(principal.to_owned(), Arc::downgrade(&turn));
        turn
    }
}

fn answer(Error { code, reason }: Error) -> (i32, String) {
    (code.cast_signed(), reason.into())
}

fn parse((method, target, body): (&str, &str, &[u8])) -> Result<Request> {
    let too_large = || {
        Code::TooLarge.fail(
            "the call is too large for the schema registry".with_hint("split the schema with references"),
        )
    };
    if target.len() > TARGET_BYTES_MAX || body.len() > BODY_BYTES_MAX {
        return too_large();
    }
    let body = parse_json_within(body, BODY_MEMORY_BYTES_MAX)
        .map_err(|error| Code::InvalidBody.error(error.to_string()))?;
    if weight(&body) > USER_BYTES_MAX / 2 {
        return too_large();
    }
    Ok(Request::of_target(method, target).with_body(body))
}
