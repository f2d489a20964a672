//! Whether the schema registry can accept schemas.

use headwater_client::Admin;
use headwater_client::admin::ClusterHealth;
use headwater_registry::{Registry, TOPIC};

use crate::{Findings, Severity};

pub(crate) async fn check(admin: &Admin, health: &ClusterHealth) -> Findings {
    let is_visible = health.topics.iter().any(|topic| topic.name == TOPIC);
    if !is_visible && !admin.has_registry().await.unwrap_or(false) {
        return Findings::new();
    }
    let Err(error) = Registry::in_cluster(admin.clone()).check_health().await else { return Findings::new() };
    let is_headwater = health.nodes.iter().any(|node| node.traffic.is_some());
    let (severity, kind, what) = match error.status() {
        403 => (Severity::Warning, "incomplete", "the check of schemas is incomplete"),
        // Other clusters usually have another registry.
        _ if error.is_foreign() && !is_headwater => return Findings::new(),
        _ if error.is_foreign() => {
            (Severity::Warning, "registry_foreign", "the schema registry is read-only")
        }
        _ => (Severity::Error, "registry_broken", "the schema registry cannot work"),
    };
    let message = error.reason.message();
    let hint = error.reason.hint().map(str::to_owned);
    let remedy = hint.unwrap_or_else(|| format!("check the topic with `headwater topic describe {TOPIC}`"));
    vec![severity.finding(kind, format!("{what}: {message}"), remedy)]
}
