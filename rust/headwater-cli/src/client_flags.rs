//! Options that select a cluster, and a quick check that it is reachable.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use headwater_client::admin::{NodeState, Verdict};
use headwater_client::{
    Admin, AdminConfig, Bootstrap, Client, ClientError, ConfigError, ConfigFile, ConfigKey, ConsumerConfig,
    ProducerConfig, SecuritySettings, ShareConsumerConfig,
};
use headwater_error::{Explain, printable};
use serde::{Serialize, Serializer};

use crate::failure::{Failure, print_error, print_to_stderr};
use crate::input::read_file_blocking;
use crate::options::key_value;
use crate::session::Session;

/// How long to wait for the first response. Long enough for a server that is just starting.
const ANSWER_WAIT: Duration = Duration::from_secs(4);
/// How long to wait for the first token. A cloud's library may ask several services, and start a program.
const TOKEN_WAIT: Duration = Duration::from_secs(60);
/// How long `cluster status` can still wait after its own check.
const LOGIN_WAIT: Duration = Duration::from_millis(800);
/// Timeout of a whole operation, retries included. Kafka's default of one minute is too long at a terminal.
const OPERATION_TIMEOUT: [(&str, &str); 1] = [("default.api.timeout.ms", "15000")];
const PRODUCE_TIMEOUTS: [(&str, &str); 2] =
    [("request.timeout.ms", "10000"), ("delivery.timeout.ms", "30000")];
const FILE_BYTES_MAX: usize = 1 << 20;
const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

#[derive(Debug, Clone, Args)]
pub(crate) struct ClientFlags {
    /// Bootstrap servers; one reachable server is enough [default: `bootstrap.servers` from `--client-config-file`, or
    /// 127.0.0.1:9092]
    #[arg(
        short,
        long,
        value_name = "HOST:PORT[,…]",
        env = "HEADWATER_BOOTSTRAP",
        hide_env_values = true,
        help_heading = "Connection"
    )]
    bootstrap: Option<String>,

    /// Client settings in a `client.properties` file, for example for TLS and SASL
    #[arg(
        short = 'F',
        long,
        alias = "command-config",
        value_name = "FILE",
        env = ConfigFile::VARIABLE,
        hide_env_values = true,
        value_parser = read_file,
        help_heading = "Connection"
    )]
    client_config_file: Option<Arc<ConfigFile>>,

    /// Client setting by its Kafka name, for example `request.timeout.ms=5000`; may be repeated
    #[arg(short = 'X', long = "client-config", value_name = "KEY=VALUE", value_parser = key_value, help_heading = "Connection")]
    pub(crate) client_config: Vec<(String, String)>,
}

// The source gets none of the cluster's settings, so the credentials of one cluster are never sent to the other.
#[derive(Debug, Args)]
#[command(next_help_heading = "Source")]
pub(crate) struct SourceFlags {
    /// Bootstrap servers of the source cluster [default: `bootstrap.servers` from `--source-config-file`]
    #[arg(short, long, value_name = "HOST:PORT[,…]")]
    source: Option<String>,
    /// Client settings for the source in a `client.properties` file, for example for TLS and SASL
    #[arg(long, value_name = "FILE", value_parser = read_file)]
    source_config_file: Option<Arc<ConfigFile>>,
    /// Client setting for the source by its Kafka name; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    source_config: Vec<(String, String)>,
}

impl SourceFlags {
    pub(crate) fn is_given(&self) -> bool {
        self.source.is_some() || self.source_config_file.is_some() || !self.source_config.is_empty()
    }

    /// Returns an admin client that has not connected yet.
    pub(crate) fn unchecked_admin(&self, session: &Session) -> Result<Admin, Failure> {
        self.client_flags()?.unchecked_admin(session)
    }

    pub(crate) fn client_flags(&self) -> Result<ClientFlags, Failure> {
        let of_file = || self.source_config_file.as_ref()?.bootstrap_servers.clone();
        let servers = self.source.clone().or_else(of_file);
        let servers = servers.ok_or_else(|| {
            Failure::usage("the source is missing".with_hint("name it with `--source HOST:PORT`"))
        })?;
        Bootstrap::parse(&servers)
            .map_err(|_| Failure::usage(format!("`--source` expects HOST:PORT, got `{servers}`")))?;
        let client_config_file = self.source_config_file.clone();
        let client_config = self.source_config.clone();
        Ok(ClientFlags { bootstrap: Some(servers), client_config_file, client_config })
    }

    /// Returns an admin client after checking that the source is reachable.
    pub(crate) async fn admin(&self, session: &Session) -> Result<Admin, Failure> {
        let admin = self.unchecked_admin(session)?;
        wait_for_token(admin.client()).await.map_err(|error| Failure::new(error.context("source")))?;
        admin.client().refresh_metadata(&[], ANSWER_WAIT).await.map_err(|error| {
            Failure::new(
                error
                    .context("source")
                    .with_hint("check `--source`, and `--source-config-file` for TLS and SASL"),
            )
        })?;
        Ok(admin)
    }
}

/// Gets the first OAuth token before any request, so that a slow login service is not mistaken for a slow server.
/// Ignores retriable errors, because the requests ask for the token again.
pub(crate) async fn wait_for_token(client: &Client) -> Result<(), ClientError> {
    match tokio::time::timeout(TOKEN_WAIT, client.fetch_token()).await {
        Ok(Err(error)) if error.retriable() => Ok(()),
        Ok(outcome) => outcome,
        Err(_) => {
            Err(ClientError::TimedOut { operation: "getting an OAuth token".into(), after: TOKEN_WAIT })
        }
    }
}

/// Reads the file, unless its name is empty.
fn read_file(path: &str) -> Result<Arc<ConfigFile>, ConfigError> {
    if path.is_empty() {
        return Ok(Arc::default());
    }
    let bytes = read_file_blocking(Path::new(path), FILE_BYTES_MAX)
        .map_err(|error| ConfigError::File { path: path.into(), reason: error.explain() })?;
    let file = ConfigFile::from_bytes(&bytes, Path::new(path))?;
    if let Some(warning) = &file.warning {
        print_to_stderr(&format!("warning: {warning}"));
    }
    Ok(Arc::new(file))
}

/// Writes the Python arguments `source` and `source_config`, which are null without a source.
impl Serialize for SourceFlags {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let flags = self.client_flags().ok();
        let source = flags.as_ref().map(ClientFlags::bootstrap);
        let config = flags.as_ref().map(|flags| serde_json::Value::from_iter(flags.admin_settings()));
        serde_json::json!({ "source": source, "source_config": config }).serialize(to)
    }
}

/// Writes the Python arguments `cluster` and `config`.
impl Serialize for ClientFlags {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let config: serde_json::Value = self.settings(&[], &AdminConfig::keys(), &[]).into_iter().collect();
        serde_json::json!({ "cluster": self.bootstrap(), "config": config }).serialize(to)
    }
}

impl ClientFlags {
    pub(crate) fn bootstrap(&self) -> &str {
        let of_file = self.client_config_file.as_ref().and_then(|file| file.bootstrap_servers.as_deref());
        self.bootstrap.as_deref().or(of_file).unwrap_or(DEFAULT_BOOTSTRAP)
    }

    pub(crate) fn servers(&self) -> Result<Bootstrap, Failure> {
        Bootstrap::parse(self.bootstrap()).map_err(|_| {
            Failure::usage(format!("`--bootstrap` expects HOST:PORT, got `{}`", self.bootstrap()))
        })
    }

    /// Returns the settings, of which later ones override earlier ones: `timeouts`, the file's settings among `keys`,
    /// those of the command's `options`, and `-X`.
    fn settings(
        &self,
        timeouts: &[(&str, &str)],
        keys: &[ConfigKey],
        options: &[(&str, &str)],
    ) -> Vec<(String, String)> {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let mut of_file =
            self.client_config_file.as_ref().map(|file| file.settings(keys)).unwrap_or_default();
        of_file.retain(|(other, _)| {
            !self.client_config.iter().any(|(name, value)| SecuritySettings::overrides((name, value), other))
        });
        // The timeouts must agree with each other, so a file replaces all or none.
        let is_replaced = of_file.iter().any(|(key, _)| timeouts.iter().any(|(timeout, _)| key == timeout));
        let mut settings = Vec::new();
        if !is_replaced {
            settings.extend(timeouts.iter().map(owned));
        }
        settings.extend(of_file);
        settings.extend(options.iter().map(owned));
        settings.extend(self.client_config.iter().cloned());
        settings
    }

    /// Returns an admin client after checking that the cluster is reachable and has a metadata quorum. Without one, a
    /// change would wait until it times out and might still take effect later, no node would coordinate groups, and
    /// leaders and ISRs would be outdated.
    pub(crate) async fn admin(&self, session: &Session) -> Result<Admin, Failure> {
        let admin = self.unchecked_admin(session)?;
        let has_quorum = async {
            let Some(why) = admin.missing_quorum().await else { return Ok(()) };
            // Printed here, because it needs no further explanation.
            print_error(
                &why,
                Some("start the missing nodes or reconnect them; `headwater cluster status` shows each node"),
            );
            Err(Failure::AlreadyPrinted)
        };
        tokio::try_join!(has_quorum, self.check_reachable(session, admin.client()))?;
        Ok(admin)
    }

    /// Returns an admin client for questions that a node can answer without a metadata quorum.
    pub(crate) async fn reading_admin(&self, session: &Session) -> Result<Admin, Failure> {
        let admin = self.unchecked_admin(session)?;
        self.check_reachable(session, admin.client()).await?;
        Ok(admin)
    }

    /// Returns an admin client that has not connected yet.
    pub(crate) fn unchecked_admin(&self, session: &Session) -> Result<Admin, Failure> {
        let config = AdminConfig::from_pairs(self.admin_settings())?;
        Ok(Admin::new(session.env.clone(), self.servers()?, config)?)
    }

    /// Returns the security settings, which every kind of client has.
    pub(crate) fn security(&self) -> SecuritySettings {
        let mut config = AdminConfig::default();
        for (name, value) in self.admin_settings() {
            // The client of the command reports invalid settings.
            drop(config.set(&name, &value));
        }
        config.client.security
    }

    pub(crate) fn admin_settings(&self) -> Vec<(String, String)> {
        self.settings(&OPERATION_TIMEOUT, &AdminConfig::keys(), &[])
    }

    /// Returns an admin client for a command whose settings are those of a consumer.
    pub(crate) fn side_admin(&self, session: &Session) -> Result<Admin, Failure> {
        let config = AdminConfig { client: self.consumer_config(&[])?.client, ..AdminConfig::default() };
        Ok(Admin::new(session.env.clone(), self.servers()?, config)?)
    }

    pub(crate) fn producer_config(&self, options: &[(&str, &str)]) -> Result<ProducerConfig, Failure> {
        Ok(ProducerConfig::from_pairs(self.producer_settings(options))?)
    }

    pub(crate) fn producer_settings(&self, options: &[(&str, &str)]) -> Vec<(String, String)> {
        self.settings(&PRODUCE_TIMEOUTS, &ProducerConfig::keys(), options)
    }

    pub(crate) fn consumer_config(&self, options: &[(&str, &str)]) -> Result<ConsumerConfig, Failure> {
        Ok(ConsumerConfig::from_pairs(self.reader_settings(ConsumerConfig::keys(), options))?)
    }

    pub(crate) fn share_consumer_config(
        &self,
        options: &[(&str, &str)],
    ) -> Result<ShareConsumerConfig, Failure> {
        Ok(ShareConsumerConfig::from_pairs(self.reader_settings(ShareConsumerConfig::keys(), options))?)
    }

    /// Takes from the file the settings of connections, and those among `keys` that select records. Its `group.id` would
    /// move the offsets of an application.
    fn reader_settings(&self, mut keys: Vec<ConfigKey>, options: &[(&str, &str)]) -> Vec<(String, String)> {
        keys.retain(|key| matches!(key.name, "auto.offset.reset" | "isolation.level"));
        keys.extend(AdminConfig::keys());
        self.settings(&OPERATION_TIMEOUT, &keys, options)
    }

    /// Fails within seconds if no server responds. The operations themselves would retry for much longer.
    pub(crate) async fn check_reachable(&self, session: &Session, client: &Client) -> Result<(), Failure> {
        let servers = self.servers()?;
        session.cluster.get_or_init(|| (servers, client.config().clone()));
        wait_for_token(client).await?;
        match client.refresh_metadata(&[], ANSWER_WAIT).await {
            Ok(_) => Ok(()),
            Err(error) => Err(self.unreachable(client, &error)),
        }
    }

    /// Fails if the servers reject the handshake or the login, so that this is not reported as an unhealthy cluster.
    pub(crate) async fn check_login(&self, client: &Client) -> Result<(), Failure> {
        match client.refresh_metadata(&[], LOGIN_WAIT).await {
            Err(error @ ClientError::Authentication { .. }) => Err(self.unreachable(client, &error)),
            _ => Ok(()),
        }
    }

    fn unreachable(&self, client: &Client, error: &ClientError) -> Failure {
        let why = match error {
            ClientError::Unreachable { reason, .. } => reason.clone(),
            ClientError::TimedOut { .. } => format!("no response within {} s", ANSWER_WAIT.as_secs()),
            ClientError::Authentication { .. } if self.client_config_file.is_none() => {
                let hint = format!(
                    "`-F client.properties` or the variable {} names a file with the settings",
                    ConfigFile::VARIABLE
                );
                return Failure::new(error).hint(hint);
            }
            other => return other.clone().into(),
        };
        let hint = if client.config().headwater_address_map.to_string().is_empty() {
            "`headwater start` runs a server; `--bootstrap HOST:PORT` selects another one"
        } else {
            "check `headwater.address.map`, and that its tunnels are running"
        };
        Failure::new(format!("no server answers at `{}`: {why}", self.bootstrap())).hint(hint)
    }
}

/// Returns a hint if the cluster that the command has used is not healthy.
pub(crate) async fn describe_outage(session: &Session) -> Result<Option<String>, Failure> {
    let Some((servers, used)) = session.cluster.get().cloned() else { return Ok(None) };
    let mut config = AdminConfig::default();
    config.client.security = used.security;
    config.client.headwater_address_map = used.headwater_address_map;
    let health = Admin::new(session.env.clone(), servers, config)?.cluster_health().await;
    // If no advertised address works from here, the state of the cluster is unknown.
    let registered = Vec::from_iter(health.nodes.iter().filter(|node| node.id.is_some()));
    let is_out_of_reach =
        !registered.is_empty() && registered.iter().all(|node| node.state == NodeState::Unreachable);
    let has_outage = health.verdict >= Verdict::Degraded && !health.nodes.is_empty() && !is_out_of_reach;
    Ok(has_outage.then(|| format!("the cluster is {}", printable(&health.headline(), &[]))))
}
