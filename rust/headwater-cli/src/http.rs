//! Starts the HTTP server for a node, or for any cluster. The command and the Python module share this.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use clap::Args;
use headwater_broker::{BrokerConfig, BrokerHandle, Listener};
use headwater_client::{Bootstrap, ClientConfig};
use headwater_env::Env;
use headwater_env::net::{self, TcpListener};
use headwater_error::{Explain, Explanation};
use headwater_http::{Backend, Config, Login, Node, Server, StartError};
use headwater_macros::boxed;
use headwater_registry::Registry;
use headwater_security::memory::Memory;
use headwater_security::{Certificates, ListenerSettings, SecurityProtocol};

use crate::failure::Failure;

/// The port of Confluent's REST Proxy.
const FIRST_PORT: u16 = 8082;
const FIRST_KAFKA_PORT: u16 = 9092;
const PORTS_TRIED: u16 = 100;
const CLIENT_ID: &str = "headwater-http";

/// Where an HTTP server listens, and under which names.
#[derive(Debug, Clone, Default, Args)]
#[command(about = None, long_about = None)]
pub struct HttpOptions {
    /// Address of the web console, the REST API and the metrics; port 0 picks a free port, an empty host means all
    /// interfaces [default: 127.0.0.1:8082, or a later free port]
    #[arg(long, value_name = "HOST:PORT", help_heading = "HTTP")]
    pub http: Option<String>,
    /// Host name in the URLs of this server, besides IP addresses, `localhost` and the names of the node; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = "HTTP")]
    pub http_host: Vec<String>,
    /// Also serve everything below this path, for a reverse proxy that does not remove it
    #[arg(long, value_name = "PATH", value_parser = prefix, help_heading = "HTTP")]
    pub http_prefix: Option<String>,
    /// Serve other machines even without a login or TLS
    #[arg(long, help_heading = "HTTP")]
    pub http_insecure: bool,
    /// Whether changes are rejected. Only `headwater console` has this option.
    #[arg(skip)]
    pub read_only: bool,
    /// Another registry than that of the cluster. Only `headwater console` has this option.
    #[arg(skip)]
    pub registry: Option<Registry>,
    /// Whether callers without a login need the token even if the cluster has no security.
    #[arg(skip)]
    pub needs_token: bool,
}

/// Returns the path with a slash before each segment.
fn prefix(text: &str) -> Result<String, &'static str> {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || "-._~".contains(one);
    let mut path = String::new();
    for segment in text.split('/').filter(|segment| !segment.is_empty()) {
        if !segment.chars().all(is_plain) || segment.starts_with('.') {
            return Err("expected a path like `/kafka`");
        }
        path.push('/');
        path.push_str(segment);
    }
    Ok(path)
}

/// Why an HTTP server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// Correct the options.
    #[error("{0}")]
    Invalid(Explanation),
    /// Choose another address.
    #[error("cannot serve HTTP at `{0}`: {1}")]
    Listen(String, io::Error),
    /// See the inner error.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Explain for HttpError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Invalid(error) => error.explain(),
            Self::Start(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::Listen(..) => Self::new(error).hint("choose another address with `--http HOST:PORT`"),
            HttpError::Start(StartError::Insecure { .. }) => Self::usage(error).hint(
                "listen on 127.0.0.1, set up TLS and logins, or accept the risk with `--http-insecure`",
            ),
            _ => Self::usage(error),
        }
    }
}

fn invalid(error: impl Explain) -> HttpError {
    HttpError::Invalid(error.explain())
}

/// The HTTP server of a node that may still be starting.
pub struct NodeServer {
    env: Env,
    server: Server,
    /// The Kafka listener through which it works.
    listener: Option<(String, ListenerSettings)>,
}

impl HttpOptions {
    /// Serves a node with the TLS and the logins of its listener `chosen`, by default those of the most secure one.
    ///
    /// # Errors
    /// [`HttpError`].
    #[boxed]
    pub async fn serve_node(
        &self,
        env: &Env,
        config: &BrokerConfig,
        chosen: Option<&str>,
    ) -> Result<NodeServer, HttpError> {
        let listener = choose_listener(config, chosen)?;
        let login = match listener.as_ref().map(|(_, settings)| settings) {
            // A broker without a port is private to its process. The token keeps other users of the machine out.
            None => Login::Token,
            Some(settings) if settings.protocol().has_sasl() => {
                Login::User(settings.mechanisms().map_err(invalid)?.into_iter().map(str::to_owned).collect())
            }
            Some(settings) if settings.requires_certificate() => Login::Certificate,
            Some(_) => Login::Anonymous,
        };
        let own = config.listeners();
        let advertised = own.iter().filter_map(|listener| config.advertised(&listener.name));
        let tls = listener.as_ref().map(|(_, settings)| settings.clone());
        let server = self
            .start(env, config.memory_in(env), login, tls, own.iter().chain(advertised).cloned().collect())
            .await?;
        Ok(NodeServer { env: env.clone(), server, listener })
    }

    /// Serves any cluster. With `each_user`, callers log in as Kafka users. Otherwise they get the rights of `client`,
    /// and need a token if it uses TLS or SASL. `certificate` is a file with a key and its certificates.
    ///
    /// # Errors
    /// [`HttpError`].
    #[boxed]
    pub async fn serve_cluster(
        &self,
        env: &Env,
        (bootstrap, mut client): (Bootstrap, ClientConfig),
        each_user: bool,
        certificate: Option<&Path>,
    ) -> Result<Server, HttpError> {
        let login = if each_user {
            let Some(mechanism) = client.security.take_login() else {
                return Err(invalid("a login needs `security.protocol` with SASL, and `sasl.mechanism`"));
            };
            if mechanism == "GSSAPI" {
                return Err(invalid(
                    "callers log in with a password or an OAuth token, which GSSAPI cannot check",
                ));
            }
            Login::User(vec![mechanism])
        } else if client.security.is_plaintext() && !self.needs_token {
            Login::Anonymous
        } else {
            Login::Token
        };
        let tls = certificate.map(|file| {
            let values = [("ssl.keystore.location".to_owned(), file.to_string_lossy().into_owned())];
            ListenerSettings::new("HTTP", SecurityProtocol::Ssl, values.into())
        });
        let server = self.start(env, Memory(env.memory_limit()), login, tls, Vec::new()).await?;
        server.attach(Backend {
            env: env.clone(),
            bootstrap,
            client,
            registry: self.registry.clone(),
            node: None,
        });
        Ok(server)
    }

    async fn start(
        &self,
        env: &Env,
        memory: Memory,
        login: Login,
        tls: Option<ListenerSettings>,
        mut addresses: Vec<Listener>,
    ) -> Result<Server, HttpError> {
        if let Some(name) = self.http_host.iter().find(|name| name.contains([':', '/', '*'])) {
            return Err(invalid(format!("`--http-host` expects a host name without a port, got `{name}`")));
        }
        let socket = match &self.http {
            Some(text) => {
                let address = Listener::parse("listeners", &format!("HTTP://{text}"));
                let address =
                    address.map_err(|_| invalid(format!("expected HOST:PORT for HTTP, got `{text}`")))?;
                addresses.push(address.clone());
                listen(&address).await.map_err(|error| HttpError::Listen(text.clone(), error))?
            }
            None => listen_beside(&addresses)
                .await
                .map_err(|error| HttpError::Listen("127.0.0.1".into(), error))?,
        };
        let names = addresses.into_iter().map(|address| address.host).chain(self.http_host.clone());
        let hosts = names.filter(|name| !name.is_empty()).collect();
        let prefix = self.http_prefix.clone().unwrap_or_default();
        let read_only = self.read_only;
        Ok(Server::start(
            env,
            socket,
            Config { login, tls, hosts, allow_insecure: self.http_insecure, prefix, read_only, memory },
        )?)
    }
}

async fn listen(address: &Listener) -> io::Result<TcpListener> {
    match net::listen(address.bind_address()).await {
        // The machine may not have IPv6.
        Err(error) if address.host.is_empty() && error.kind() != io::ErrorKind::AddrInUse => {
            net::listen((Ipv4Addr::UNSPECIFIED, address.port)).await
        }
        outcome => outcome,
    }
}

/// Listens on loopback. The nodes at 9092, 9093 and so on get 8082, 8083 and so on, in whatever order they start.
async fn listen_beside(kafka: &[Listener]) -> io::Result<TcpListener> {
    let kafka_port = kafka.first().map_or(FIRST_KAFKA_PORT, |listener| listener.port);
    let first =
        FIRST_PORT + kafka_port.checked_sub(FIRST_KAFKA_PORT).filter(|step| *step < PORTS_TRIED).unwrap_or(0);
    if kafka_port != 0 {
        for port in first..first + PORTS_TRIED {
            if kafka.iter().all(|listener| listener.port != port)
                && let Ok(socket) = net::listen((Ipv4Addr::LOCALHOST, port)).await
            {
                return Ok(socket);
            }
        }
    }
    net::listen((Ipv4Addr::LOCALHOST, 0)).await
}

fn choose_listener(
    config: &BrokerConfig,
    chosen: Option<&str>,
) -> Result<Option<(String, ListenerSettings)>, HttpError> {
    let mut candidates = Vec::new();
    for Listener { name, .. } in config.listeners() {
        if chosen.is_none_or(|chosen| chosen.eq_ignore_ascii_case(name)) {
            candidates.push((name.clone(), config.listener_settings(name).map_err(invalid)?));
        }
    }
    if let Some(chosen) = chosen
        && candidates.is_empty()
    {
        return Err(invalid(format!("there is no listener `{chosen}` in `listeners`")));
    }
    let between_nodes = config.listener_between_nodes();
    Ok(candidates.into_iter().min_by_key(|(name, settings)| {
        let protocol = settings.protocol();
        // Prefer SASL, then TLS. Without SASL, prefer the listener between nodes, at which the other nodes are
        // certain to be reachable. With SASL, avoid it, because its logins may only be for nodes.
        (!protocol.has_sasl(), !protocol.has_tls(), (*name == between_nodes) == protocol.has_sasl())
    }))
}

impl NodeServer {
    /// Starts to serve the broker, which is ready.
    pub fn attach(self, broker: &BrokerHandle) -> Server {
        let mut client = ClientConfig { client_id: CLIENT_ID.into(), ..ClientConfig::default() };
        let certificates = self.listener.as_ref().and_then(|(name, _)| broker.certificates(name));
        let (env, bootstrap) = match self.listener {
            None => (self.env, Bootstrap::Memory(broker.memory_network().unwrap_or_default())),
            Some((name, settings)) => {
                let bound = broker.local_addresses().into_iter().find(|(listener, _)| *listener == name);
                let (_, mut local) = bound.expect("a broker listens on all its listeners");
                if local.ip().is_unspecified() {
                    local.set_ip(Ipv4Addr::LOCALHOST.into());
                }
                let metadata = broker.metadata();
                let endpoint = metadata.brokers.get(broker.node_id()).and_then(|own| own.endpoint(&name));
                let (host, port) = match endpoint {
                    Some(own) => (own.host.clone(), own.port),
                    None => (local.ip().to_string(), local.port()),
                };
                client.security = settings.settings_for_users(certificates.as_deref());
                let bootstrap = Bootstrap::Servers(vec![Listener::plaintext(&host, port).bind_address()]);
                (self.env.with_redirect((host, port), local), bootstrap)
            }
        };
        self.server.attach(Backend {
            env,
            bootstrap,
            client,
            registry: None,
            node: Some(Arc::new(LocalNode(broker.clone(), certificates))),
        });
        self.server
    }
}

struct LocalNode(BrokerHandle, Option<Arc<Certificates>>);

impl Node for LocalNode {
    fn id(&self) -> i32 {
        self.0.node_id()
    }

    fn metrics(&self) -> String {
        self.0.scrape()
    }

    fn may_see_metrics(&self, user: Option<&str>, address: IpAddr) -> bool {
        self.0.may_describe_cluster(user, address)
    }

    fn password_version(&self, user: &str) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        for verifier in self.0.metadata().access.users.get(user)?.values() {
            verifier.0.hash(&mut hasher);
        }
        Some(hasher.finish())
    }

    fn certificates(&self) -> Option<Arc<Certificates>> {
        self.1.clone()
    }

    fn not_ready_reason(&self) -> Option<String> {
        self.0.not_ready_reason()
    }
}
