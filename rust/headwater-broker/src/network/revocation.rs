//! Ends a connection when the password or the certificate with which it has authenticated is no longer valid.

use headwater_security::{AUDIT, Actor, Chain};

use crate::request::context::ConnectionContext;
use crate::server::Server;

/// Waits until the connection must close. `chain` has the certificates of its client.
pub(super) async fn revoked(server: &Server, context: &ConnectionContext, chain: Option<Chain>) {
    let password = async { context.session.as_ref()?.revoked(&server.cluster.controller).await };
    let certificate = async {
        context.tls.as_ref()?.distrusted(chain.as_ref()?).await;
        Some(())
    };
    let reason = tokio::select! { biased;
        Some(()) = password => "its password was replaced or deleted",
        Some(()) = certificate => "its certificate is no longer trusted",
        else => std::future::pending().await,
    };
    let principal = context.principal();
    let peer = context.peer;
    if context.audit.admits(Actor::Principal(principal), (peer.ip(), reason)) {
        tracing::warn!(target: AUDIT, principal, %peer, reason, listener = &*context.listener, "access ended");
    }
}
