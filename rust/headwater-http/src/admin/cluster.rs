//! The health of this server and of the cluster.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query};
use axum::{Extension, Json};
use futures_util::future::join_all;
use headwater_client::ErrorCode;
use headwater_client::admin::ClusterHealth;
use headwater_doctor::{Options, Report, examine};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, partition_list};
use crate::Login;
use crate::error::{Error, Result, Warnings};
use crate::login::AdminCall;
use crate::request::{Peer, read_duration};

const OBSERVE_DEFAULT: Duration = Duration::from_secs(5);
const OBSERVE_MAX: Duration = Duration::from_secs(30);
const LONG_TRANSACTION: Duration = Duration::from_secs(60);

pub(crate) async fn live() -> Json<Value> {
    Json(json!({ "status": "ok" }))
}

/// A server without a node is always ready, because its console is most useful when the cluster is not.
pub(crate) async fn ready(Extension(peer): Extension<Arc<Peer>>) -> Answer {
    let Some(node) = &peer.app.callers()?.backend.node else { return Ok(live().await) };
    match node.not_ready_reason() {
        None => Ok(live().await),
        Some(reason) if peer.app.config.login == Login::Anonymous => Err(Error::not_ready(reason)),
        // Hide the reason: it can name paths and other nodes, and this call needs no login.
        Some(_) => Err(Error::not_ready("the node is not ready")),
    }
}

pub(crate) async fn health(call: AdminCall) -> Json<ClusterHealth> {
    Json(call.admin.cluster_health().await)
}

pub(crate) async fn disks(call: AdminCall, Path(node): Path<i32>) -> Answer {
    if !call.nodes().await?.contains(&node) {
        return Err(Error::kafka(ErrorCode::ResourceNotFound, format!("there is no active node {node}")));
    }
    let disks = call.admin.describe_log_dirs(node, None).await?.into_iter().map(|directory| {
        json!({
            "path": directory.path,
            "total_bytes": directory.total_bytes,
            "free_bytes": directory.usable_bytes,
            "replica_bytes": directory.error.is_none().then(|| directory.sizes.values().sum::<i64>()),
            "error": directory.error.map(|error| error.to_string()),
        })
    });
    Ok(Json(json!({ "disks": Value::from_iter(disks) })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Examination {
    observe: Option<String>,
}

pub(crate) async fn doctor(call: AdminCall, Query(examination): Query<Examination>) -> Result<Json<Report>> {
    let observe = read_duration("observe", examination.observe, OBSERVE_MAX)?.unwrap_or(OBSERVE_DEFAULT);
    let options = Options { observe, transaction_age: LONG_TRANSACTION, now_ms: call.app.env.wall_ms() };
    Ok(Json(examine(&call.admin, &options).await))
}

pub(crate) async fn transactions(call: AdminCall) -> Answer {
    let admin = call.briefly();
    let mut warnings = Warnings::default();
    let outcomes = join_all(call.nodes().await?.into_iter().map(|node| admin.open_transactions(node))).await;
    let mut open = Vec::new();
    for outcome in outcomes {
        if let Some(transactions) = warnings.known("transactions", outcome) {
            open.extend(transactions);
        }
    }
    open.sort_by_key(|transaction| transaction.start_time_ms);
    let now_ms = call.app.env.wall_ms();
    let transactions = open.iter().map(|transaction| {
        json!({
            "id": transaction.transactional_id,
            "state": transaction.state,
            "producer_id": transaction.producer_id,
            "age_seconds": now_ms.saturating_sub(transaction.start_time_ms).max(0) as f64 / 1000.0,
            "timeout_seconds": f64::from(transaction.timeout_ms) / 1000.0,
            "partitions": partition_list(&transaction.partitions),
        })
    });
    Ok(Json(json!({ "transactions": Value::from_iter(transactions), "warnings": warnings })))
}
