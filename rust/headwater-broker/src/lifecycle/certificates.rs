//! Checks the certificates of the listeners at the start, reloads them when their files change, and warns before they
//! expire.
//!
//! The listener between nodes also tries new files with every node that it reaches now, in both directions. Rejected
//! files are tried again at each check, so the order in which the nodes get them does not matter.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use headwater_controller::Peer;
use headwater_error::Explain;
use headwater_security::{CertificateSet, Certificates, Expiry, NodeCheck};

use crate::cluster::addresses;
use crate::config::{BrokerConfig, ConfigError};
use crate::network::StartupGate;
use crate::security::{SecuredListener, Security};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const DAY_MS: i64 = 24 * 3600 * 1000;
/// From this long before the expiry, a warning is logged once a day.
const WARNING_MS: i64 = 30 * DAY_MS;
/// From this long before the expiry, it is a problem of the node; but only in the last quarter of a short validity.
const PROBLEM_MS: i64 = 7 * DAY_MS;

/// Fails if this node is meant for a cluster, but no other node could work with its certificate.
pub(super) fn check_at_start(security: &Security, config: &BrokerConfig) -> Result<(), ConfigError> {
    let name = &security.between_nodes.listener;
    let Some(tls) = &security.between_nodes.tls else { return Ok(()) };
    if !joins(config) {
        return Ok(());
    }
    let checked = tls.current().check(configured_host(config, name).as_deref(), true);
    checked.map(drop).map_err(|why| {
        ConfigError::Contradiction(why.context(&format!("nodes cannot use the listener {name}")))
    })
}

fn joins(config: &BrokerConfig) -> bool {
    addresses::configured(config).is_ok_and(|all| !all.is_empty())
}

fn configured_host(config: &BrokerConfig, name: &str) -> Option<String> {
    let listener = config.advertised(name).or(config.listeners().iter().find(|one| one.name == name))?;
    (!listener.is_on_all_interfaces()).then(|| listener.host.clone())
}

/// Watches the files of one listener.
pub(super) struct Watch {
    pub(super) gate: Arc<StartupGate>,
    pub(super) config: BrokerConfig,
    pub(super) listener: Arc<SecuredListener>,
    pub(super) tls: Arc<Certificates>,
}

impl Watch {
    pub(super) async fn run(self: Arc<Self>) {
        let env = self.gate.tasks.env();
        let name = &*self.listener.name;
        let mut warned_at_ms = i64::MIN;
        let mut checked = None;
        let mut defect = None;
        let mut reported = None;
        loop {
            let host = self.host();
            let as_node = self.serves_nodes();
            let usage = Some((host.clone(), as_node));
            if checked != usage {
                checked = usage;
                if let Some(host) = &host {
                    self.tls.add_host(host);
                }
                let outcome = self.tls.current().check(host.as_deref(), as_node);
                defect = outcome.err().map(|why| format!("connections to the listener {name} fail: {why}"));
            }
            let Expiry { subject, date, valid_ms } = self.tls.server().expiry().clone();
            let now_ms = env.wall_ms();
            let left_ms = valid_ms.end - env.wall_ms();
            let expires = if left_ms > 0 { "expires" } else { "has expired" };
            let warning =
                format!("the certificate `{subject}` of the listener {name} {expires} on {date}; renew it");
            if left_ms < WARNING_MS && now_ms.saturating_sub(warned_at_ms) >= DAY_MS {
                tracing::warn!("{warning}");
                warned_at_ms = now_ms;
            }
            let is_urgent = left_ms < PROBLEM_MS.min((valid_ms.end - valid_ms.start) / 4);
            let rejection = self
                .tls
                .rejection()
                .map(|why| format!("the listener {name} keeps its previous certificates: {why}"));
            let problem = rejection.or(defect.clone()).or(is_urgent.then_some(warning));
            match (self.gate.server(), problem.clone(), format!("certificates of {name}")) {
                (Some(server), Some(message), subject) => server.cluster.problems.report(subject, message),
                (Some(server), None, subject) => server.cluster.problems.clear(&subject),
                (None, Some(message), _) if problem != reported => tracing::error!("{message}"),
                (None, ..) => {}
            }
            reported = problem;
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.reload().await {
                tracing::info!(listener = name, "loaded new certificates");
                warned_at_ms = i64::MIN;
                checked = None;
            }
        }
    }

    async fn reload(self: &Arc<Self>) -> bool {
        let between_nodes = &self.gate.security.between_nodes;
        if !self.listener.is_between_nodes {
            return self.tls.reload(between_nodes.tls.as_deref(), None).await;
        }
        let own = self.clone();
        let old = self.tls.current();
        let check: &NodeCheck = &move |set| own.clone().try_with_nodes(set).boxed();
        if !self.tls.reload(None, Some(check)).await {
            return false;
        }
        let set = self.tls.current();
        let load = move || (set.load_client(), set.has_principal_of(&old), set);
        let (credentials, is_same_principal, set) = self.gate.tasks.env().blocking(load).await;
        between_nodes.set_credentials(credentials);
        if let Some(server) = self.gate.server() {
            // Open connections keep the previous principal, whose permissions the operator may remove next.
            server.cluster.peers.retain(|chain| is_same_principal && set.check_trusts(chain).is_ok()).await;
        }
        true
    }

    async fn try_with_nodes(self: Arc<Self>, set: Arc<CertificateSet>) -> Result<(), String> {
        if !self.serves_nodes() {
            return Ok(());
        }
        let host = self.host();
        let load = move || set.check(host.as_deref(), true).map(|chain| (chain, set.load_client()));
        let (chain, credentials) = self.gate.tasks.env().blocking(load).await?;
        let Some(server) = self.gate.server() else { return Ok(()) };
        let others = self.others();
        let security = Arc::new(self.gate.security.between_nodes.with_credentials(credentials));
        let trials =
            others.iter().map(|peer| server.cluster.peers.try_certificates(peer, security.clone(), &chain));
        join_all(trials).await.into_iter().collect()
    }

    fn serves_nodes(&self) -> bool {
        self.listener.is_between_nodes && (joins(&self.config) || !self.others().is_empty())
    }

    fn others(&self) -> Vec<Peer> {
        let Some(server) = self.gate.server() else { return Vec::new() };
        let cluster = &server.cluster;
        let image = server.cluster.controller.image();
        let ids = image.brokers.iter().map(|broker| broker.node_id);
        ids.filter(|id| *id != cluster.node_id).filter_map(|id| cluster.peer(id)).collect()
    }

    /// Returns the host that the listener advertises, once it is known.
    fn host(&self) -> Option<String> {
        if let Some(host) = configured_host(&self.config, &self.listener.name) {
            return Some(host);
        }
        let cluster = &self.gate.server()?.cluster;
        let image = cluster.controller.image();
        let host = &image.brokers.get(cluster.node_id)?.endpoint(&self.listener.name)?.host;
        (!host.is_empty()).then(|| host.clone())
    }
}
