//! The security of a node, as its settings define it: TLS and SASL of each listener, its own login at other nodes, and
//! the super users. Users, ACLs and quotas are in the metadata.

pub(crate) mod identity;
pub(crate) mod session;
pub(crate) mod users;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use headwater_access::Access;
use headwater_env::Env;
use headwater_security::{Audit, Certificates, ClientSecurity, ScramCredential, ServerSasl, SettingsError};
use identity::Authorizer;
use session::Session;

use crate::config::{BrokerConfig, ConfigError};

/// The security of one node.
pub(crate) struct Security {
    /// In the order of the setting `listeners`.
    pub(crate) listeners: Vec<Arc<SecuredListener>>,
    pub(crate) between_nodes: Arc<BetweenNodes>,
    pub(crate) authorizer: Authorizer,
    pub(crate) audit: Arc<Audit>,
    /// `headwater.initial.users`.
    pub(crate) initial_users: Vec<(String, ScramCredential)>,
}

/// What a listener requires of its connections.
pub(crate) struct SecuredListener {
    pub(crate) name: Arc<str>,
    /// Whether other nodes connect here.
    pub(crate) is_between_nodes: bool,
    pub(crate) tls: Option<Arc<Certificates>>,
    sasl: Option<ServerSasl>,
    failure_delay: Duration,
}

/// How this node connects to others.
pub(crate) struct BetweenNodes {
    /// The name of their listener.
    pub(crate) listener: String,
    /// The certificates of this node at that listener.
    pub(crate) tls: Option<Arc<Certificates>>,
    /// How long TLS and the login may take.
    pub(crate) login_timeout: Duration,
    /// A node that is alone needs no credentials, so an error only matters when it connects.
    credentials: ArcSwap<Result<ClientSecurity, SettingsError>>,
}

impl Security {
    /// Checks the settings, and reads the files that they name.
    pub(crate) async fn load(env: &Env, config: &BrokerConfig) -> Result<Self, ConfigError> {
        if !config.has_secured_listener() {
            // There are no keys to read, so avoid the blocking pool, which a hanging disk may occupy.
            return Self::read(env, config);
        }
        let own_env = env.clone();
        let config = config.clone();
        env.blocking(move || Self::read(&own_env, &config)).await
    }

    /// Logs a warning if the settings do not fit the users and ACLs of the cluster.
    pub(crate) fn warn_of_mismatch(&self, config: &BrokerConfig, access: &Access) {
        let needs_users =
            |listener: &&Arc<SecuredListener>| listener.sasl.as_ref().is_some_and(ServerSasl::needs_users);
        if access.users.is_empty() {
            for listener in self.listeners.iter().filter(needs_users) {
                tracing::warn!(
                    listener = &*listener.name,
                    "no client can log in, because the cluster has no users; set `headwater.initial.users`, or the \
                     listener's `sasl.jaas.config`"
                );
            }
        } else if !config.has_secured_listener() {
            tracing::warn!(
                "the cluster has users, but this node requires no login; is `--config-file` missing?"
            );
        }
        if access.acls.iter().next().is_some() && !config.has_authorizer() {
            tracing::warn!(
                "the cluster has ACLs, but this node ignores them, because `authorizer.class.name` is not set"
            );
        }
    }

    fn read(env: &Env, config: &BrokerConfig) -> Result<Self, ConfigError> {
        config.check_listener_names()?;
        let between_nodes = config.listener_between_nodes();
        let mut credentials = Ok(ClientSecurity::default());
        let mut node_tls = None;
        let mut listeners = Vec::new();
        for name in config.listeners().iter().map(|listener| listener.name.as_str()) {
            let failed = |error| ConfigError::Listener { name: name.to_owned(), error };
            let settings = config.listener_settings(name)?;
            let is_between_nodes = name == between_nodes;
            let tls = settings.load_tls(env).map_err(failed)?;
            if is_between_nodes {
                credentials =
                    tls.as_ref().map_or_else(|| settings.load_client(env), |tls| tls.current().load_client());
                node_tls.clone_from(&tls);
            }
            listeners.push(Arc::new(SecuredListener {
                name: name.into(),
                is_between_nodes,
                tls,
                sasl: settings.load_sasl(env, is_between_nodes).map_err(failed)?,
                failure_delay: config.duration("connection.failed.authentication.delay.ms"),
            }));
        }
        Ok(Security {
            listeners,
            between_nodes: Arc::new(BetweenNodes {
                listener: between_nodes,
                tls: node_tls,
                login_timeout: config.duration("headwater.login.timeout.ms"),
                credentials: ArcSwap::from_pointee(credentials),
            }),
            authorizer: Authorizer::new(config)?,
            audit: Arc::default(),
            initial_users: users::initial(env, config)?,
        })
    }
}

impl SecuredListener {
    /// Returns the SASL session of a new connection, if the listener requires a login.
    pub(crate) fn session(&self, audit: &Arc<Audit>) -> Option<Session> {
        Some(Session::new(self.sasl.clone()?, self.failure_delay, audit.clone()))
    }
}

impl BetweenNodes {
    /// Replaces the credentials for new connections.
    pub(crate) fn set_credentials(&self, credentials: Result<ClientSecurity, SettingsError>) {
        self.credentials.store(Arc::new(credentials));
    }

    /// Returns a copy with other credentials, to try them.
    pub(crate) fn with_credentials(&self, credentials: Result<ClientSecurity, SettingsError>) -> Self {
        Self {
            listener: self.listener.clone(),
            tls: None,
            login_timeout: self.login_timeout,
            credentials: ArcSwap::from_pointee(credentials),
        }
    }

    /// Returns the current credentials of this node.
    pub(crate) fn credentials(&self) -> io::Result<ClientSecurity> {
        let Self { listener, credentials, .. } = self;
        let unusable =
            |error| format!("this node cannot use the listener `{listener}` of other nodes: {error}");
        Result::clone(&credentials.load()).map_err(|error| io::Error::other(unusable(error)))
    }
}
