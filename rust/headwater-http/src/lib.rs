//! The HTTP port: a REST API, a web console, metrics and health checks, for any cluster that speaks the Kafka protocol.
//!
//! ```text
//!  connection ─► origin ─► routes ─┬► console, health
//!  TLS, limits   Host and Origin   └► login ─► callers ─► records/, admin/, proxy_v2, metrics ─► headwater-client
//!                                              Kafka clients with the caller's credentials
//! ```
//!
//! Brokers decide what a caller may do. Only the metrics and the readiness of a [`Node`] do not come through a client.
//! Without callers, the server only waits for connections. `openapi.yaml` describes the API.
//!
//! Even inside a node, the server is a Kafka client. `headwater-cli/src/http.rs` chooses the listener that it connects
//! to, and never gives it the node's own login. HTTP needs byte streams, so it does not run in the simulation.
//!
//! Deliberately absent: cookies, which browsers also send to other ports of a host; CORS; and consumers that the server
//! keeps between requests.

mod admin;
mod audit;
mod budgets;
mod callers;
mod connection;
mod console;
mod error;
mod lag;
mod login;
mod metrics;
mod metrics_server;
mod origin;
mod proxy_v2;
mod records;
mod registry;
mod request;
pub mod reset;
mod routes;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_client::{Bootstrap, ClientConfig};
use headwater_env::Env;
use headwater_env::net::TcpListener;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use headwater_registry::Registry;
use headwater_security::memory::Memory;
use headwater_security::{Audit, Certificates, ListenerSettings, SettingsError};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::budgets::Budgets;
use crate::callers::Callers;
use crate::connection::Certificate;
pub use crate::error::Error;
use crate::login::Tokens;
pub use crate::metrics_server::MetricsServer;

/// How long running requests may continue after a stop.
const STOP_WAIT: Duration = Duration::from_secs(2);

/// Who may use a server.
pub struct Config {
    /// How callers identify themselves.
    pub login: Login,
    /// The certificate and key; `None`, or settings without TLS, for plain HTTP. Changed files are reloaded.
    pub tls: Option<ListenerSettings>,
    /// The names that `Host` may have, besides IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// Whether other machines may connect although TLS or a login is missing.
    pub allow_insecure: bool,
    /// A path such as `/kafka` below which everything is also served, or nothing.
    pub prefix: String,
    /// Whether calls that change the cluster or the registry are rejected.
    pub read_only: bool,
    /// The memory of the process, which sizes the budgets and the limits of requests.
    pub memory: Memory,
}

/// How callers identify themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// Not at all. The backend must have no more rights than everyone has at the Kafka port.
    Anonymous,
    /// With [`Server::token`]. All callers get the rights of the backend.
    Token,
    /// With the credentials of a Kafka user, for one of these SASL mechanisms.
    User(Vec<String>),
    /// With a client certificate. It cannot be passed on to brokers, so only the node's own metrics are served.
    Certificate,
}

/// The cluster behind a server.
pub struct Backend {
    /// The environment of the clients.
    pub env: Env,
    /// Where they find the cluster.
    pub bootstrap: Bootstrap,
    /// Their settings. With [`Login::User`], they must select SASL and have no credentials.
    pub client: ClientConfig,
    /// A registry that all callers use instead of that of the cluster.
    pub registry: Option<Registry>,
    /// The node in this process, if any.
    pub node: Option<Arc<dyn Node>>,
}

/// What only the broker in this process knows.
pub trait Node: Send + Sync {
    /// Returns its id.
    fn id(&self) -> i32;
    /// Returns its metrics in the text format of Prometheus. May block.
    fn metrics(&self) -> String;
    /// Returns whether an authenticated user, or the anonymous one, may see them.
    fn may_see_metrics(&self, user: Option<&str>, address: IpAddr) -> bool;
    /// Returns a number that changes with the password of a user; `None` if the cluster has no such user.
    fn password_version(&self, user: &str) -> Option<u64>;
    /// Returns the certificates of the listener that the server shares. The node reloads them.
    fn certificates(&self) -> Option<Arc<Certificates>>;
    /// Returns why it does not serve clients, or has not caught up yet.
    fn not_ready_reason(&self) -> Option<String>;
}

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Listen on loopback, secure the server, or set [`Config::allow_insecure`].
    #[error("HTTP at {address} would be open to other machines without {missing}")]
    Insecure {
        /// The address of the listener.
        address: SocketAddr,
        /// `a login` or `TLS`.
        missing: &'static str,
    },
    /// Fix the certificate or the key.
    #[error(transparent)]
    Tls(#[from] SettingsError),
    /// The socket is unusable.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Explain for StartError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Tls(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

/// A running HTTP server. Dropping it stops it.
pub struct Server {
    app: Arc<App>,
    url: String,
    _stops: DropGuard,
}

/// What all requests share.
struct App {
    env: Env,
    config: Config,
    /// Empty while the node starts.
    callers: OnceLock<Arc<Callers>>,
    tokens: Tokens,
    audit: Audit,
    budgets: Budgets,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Serves `listener`. Until [`attach`](Self::attach), the server is live but not ready.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(env: &Env, listener: TcpListener, config: Config) -> Result<Self, StartError> {
        let certificate = match &config.tls {
            Some(tls) => Certificate::load(env, tls, &config.hosts)?,
            None => None,
        };
        let mut address = listener.local_addr()?;
        let missing = match config.login {
            Login::Anonymous => Some("a login"),
            _ if certificate.is_none() => Some("TLS"),
            _ => None,
        };
        let public = listener.local_addrs()?.into_iter().find(|address| !address.ip().is_loopback());
        if let Some((missing, address)) = missing.zip(public) {
            if !config.allow_insecure {
                return Err(StartError::Insecure { address, missing });
            }
            tracing::warn!(%address, "HTTP is open to other machines without {missing}");
        }
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let url =
            format!("{}://{address}{}", if certificate.is_some() { "https" } else { "http" }, config.prefix);
        let budgets = Budgets::new(config.memory);
        let app = Arc::new(App {
            env: env.clone(),
            config,
            callers: OnceLock::new(),
            tokens: Tokens::new(env),
            audit: Audit::default(),
            budgets,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        app.spawn("http-accept", connection::accept(Arc::clone(&app), listener, certificate));
        let own = Arc::clone(&app);
        app.spawn("http-audit", async move { _ = own.stop.run_until_cancelled(own.audit.run()).await });
        Ok(Self { _stops: app.stop.clone().drop_guard(), app, url })
    }

    /// Starts to serve a cluster. Later calls do nothing.
    pub fn attach(&self, backend: Backend) {
        if let Some(shared) = backend.node.as_ref().and_then(|node| node.certificates()) {
            for host in &self.app.config.hosts {
                shared.add_host(host);
            }
        }
        self.app.callers.get_or_init(|| Callers::new(&self.app, backend));
    }

    /// Returns the base URL, without a slash at the end.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the secret of the server's owner. [`Login::Token`] requires it. With [`Login::Anonymous`], it admits
    /// requests through a proxy whose name is unknown here.
    pub fn token(&self) -> Option<&str> {
        matches!(self.app.config.login, Login::Anonymous | Login::Token).then(|| self.app.tokens.of_owner())
    }

    /// Returns the link that opens the console.
    pub fn link(&self) -> String {
        match self.app.config.login {
            Login::Token => format!("{}/#token={}", self.url, self.app.tokens.of_owner()),
            _ => format!("{}/", self.url),
        }
    }

    /// Closes the port, and gives running requests two seconds to finish.
    #[boxed]
    pub async fn stop(self) {
        self.app.stop.cancel();
        self.app.tasks.close();
        self.app.tasks.wait().await;
        self.app.audit.end_interval();
    }
}

impl App {
    fn node(&self) -> Option<&dyn Node> {
        self.callers.get()?.backend.node.as_deref()
    }

    /// Spawns a task that ends soon after [`App::stop`] is cancelled.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.env.spawn(name, self.tasks.track_future(task)));
    }
}
