//! Sends a request about several partitions to their leaders, and follows leaders that move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::Scope;

/// The result for each partition of a request.
pub(crate) type Outcomes<T> = BTreeMap<TopicPartition, Result<T, ClientError>>;

/// Calls `ask` for each leader with its part of `specs`, which has an offset or a timestamp per partition. Partitions
/// with a retriable error are asked for again until `timeout`.
pub(crate) async fn ask_each<T, A: Future<Output = Outcomes<T>>>(
    client: &Client,
    specs: &BTreeMap<TopicPartition, i64>,
    timeout: Duration,
    operation: &str,
    ask: impl Fn(i32, Vec<(TopicPartition, i64)>) -> A,
) -> Result<Outcomes<T>, ClientError> {
    let mut outcomes = Outcomes::new();
    let mut open = specs.clone();
    let began = client.env().now();
    let deadline = began + timeout;
    let mut backoff = client.backoff();
    while !open.is_empty() {
        let left = deadline.saturating_duration_since(client.env().now());
        let answered = ask_once(client, &open, left, &ask).await;
        for partition in open.keys().filter(|partition| !answered.contains_key(partition)) {
            // Keep the error of an earlier round: it is more informative than this timeout.
            let operation = format!("{operation} {partition}");
            outcomes
                .entry(partition.clone())
                .or_insert(Err(ClientError::TimedOut { operation, after: timeout }));
        }
        for (partition, outcome) in answered {
            // Report the timeout of the whole call, not what was left of it for this round.
            let outcome = outcome.map_err(|error| match error {
                ClientError::TimedOut { operation, .. } => {
                    ClientError::TimedOut { operation, after: timeout }
                }
                error => error,
            });
            let waited = client.env().now() - began;
            if !outcome.as_ref().is_err_and(|error| error.is_worth_retrying(waited)) {
                open.remove(&partition);
            }
            outcomes.insert(partition, outcome);
        }
        if open.is_empty() {
            break;
        }
        let pause = backoff.next(client.env());
        if client.closed().is_cancelled() {
            return Err(ClientError::Closed);
        }
        if client.env().now() + pause >= deadline {
            break;
        }
        tokio::time::sleep(pause).await;
        let topics: BTreeSet<Arc<str>> = open.keys().map(|partition| Arc::clone(&partition.topic)).collect();
        // A failure shows up in the results of the next round.
        client.fetch_metadata(Scope::Topics(topics), left).await.ok();
    }
    Ok(outcomes)
}

/// The result lacks the partitions whose leader has not answered within `left`.
async fn ask_once<T, A: Future<Output = Outcomes<T>>>(
    client: &Client,
    specs: &BTreeMap<TopicPartition, i64>,
    left: Duration,
    ask: &impl Fn(i32, Vec<(TopicPartition, i64)>) -> A,
) -> Outcomes<T> {
    let deadline = client.env().now() + left;
    let mut outcomes = Outcomes::new();
    let image = client.metadata();
    let unknown: BTreeSet<Arc<str>> = specs
        .keys()
        .filter(|key| image.topic(&key.topic).is_none())
        .map(|key| Arc::clone(&key.topic))
        .collect();
    let image = if unknown.is_empty() {
        image
    } else {
        match client.fetch_metadata(Scope::Topics(unknown), left).await {
            Ok(image) => image,
            Err(error) => {
                return specs.keys().map(|partition| (partition.clone(), Err(error.clone()))).collect();
            }
        }
    };
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i64)>> = BTreeMap::new();
    for (partition, spec) in specs {
        match image.topics.get(&partition.topic) {
            Some(Err(error)) => {
                outcomes.insert(partition.clone(), Err(error.clone()));
            }
            _ => match image.leader(&partition.topic, partition.partition) {
                Some(leader) => by_leader.entry(leader).or_default().push((partition.clone(), *spec)),
                None => {
                    let known = image.partition(&partition.topic, partition.partition).is_some();
                    let code = if known {
                        ErrorCode::LeaderNotAvailable
                    } else {
                        ErrorCode::UnknownTopicOrPartition
                    };
                    outcomes
                        .insert(partition.clone(), Err(ClientError::rejected(code, partition.to_string())));
                }
            },
        }
    }
    let calls = by_leader
        .into_iter()
        .map(|(leader, requested)| tokio::time::timeout_at(deadline, ask(leader, requested)));
    // A leader that has not answered in time adds nothing.
    for answered in join_all(calls).await.into_iter().flatten() {
        outcomes.extend(answered);
    }
    outcomes
}
