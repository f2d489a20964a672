//! `headwater start`: runs a server in the foreground.
//!
//! The configuration is assembled and checked before the runtime starts, because it sets the number of runtime threads.
//! Later sources override earlier ones: `--config-file`, `--from-env`, each `-c`, and then the other options.

use std::path::{Path, PathBuf};

use clap::Args;
use headwater_broker::config::{PLAINTEXT, settings_without_file};
use headwater_broker::{Broker, BrokerConfig, BrokerFailure, FaultSource, Listener, StartError};
use headwater_client::config::properties;
use headwater_env::{Disk, crashsafe};
use headwater_error::Explain;

use crate::environment;
use crate::failure::{Failure, print_to_stderr};
use crate::http::HttpOptions;
use crate::options::{examples, key_value};
use crate::session::Session;

const DEFAULT_LISTEN: &str = "127.0.0.1:9092";
const DEFAULT_DATA: &str = "./headwater-data";
/// Configuration files are short; a longer file is a mistake.
const CONFIG_BYTES_MAX: usize = 1 << 20;

/// Run a server
///
/// Runs in the foreground until Ctrl-C or SIGTERM shuts it down cleanly; a second signal ends it immediately. After a
/// crash the next start recovers all acknowledged records. When the server is ready, it prints a line to stdout that
/// ends with its address, and a second one with the URL of its web console and REST API; logs go to stderr.
///
/// Settings use the names of Kafka's server.properties. Unknown settings are ignored with a warning, unless they concern
/// security. By default, any client that can reach the port has full access; `headwater secure init` creates the
/// settings for TLS, passwords and ACLs.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater start --data ./data",
    "headwater start --listen 127.0.0.1:0",
    "headwater start --config-file server.properties -c log.retention.hours=24",
    "headwater start --listen :9092 --advertise events.example:9092",
    "headwater start --data ./node1 --listen 127.0.0.1:9092 --join 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094",
))]
pub(crate) struct Start {
    /// Data directory, created if missing [default: `log.dirs` of the configuration, else ./headwater-data]
    #[arg(short, long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Address to listen on; port 0 picks a free port, an empty host means all interfaces [default: `listeners` of the
    /// configuration, else 127.0.0.1:9092]
    #[arg(short, long, value_name = "HOST:PORT", help_heading = "Network")]
    listen: Option<String>,
    /// Address that clients should connect to [default: the listen address]
    #[arg(short, long, value_name = "HOST:PORT", help_heading = "Network")]
    advertise: Option<String>,
    /// Addresses of the cluster's nodes, separated by commas. Start every node of a new cluster with the same list,
    /// which includes its own address. To join a running cluster, one address is enough
    #[arg(long, value_name = "HOST:PORT,...", help_heading = "Cluster")]
    join: Option<String>,
    /// Id of this node in its cluster [default: assigned when it joins]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    node_id: Option<i32>,
    /// Settings file, in the syntax of Kafka's server.properties. Relative paths of key and trust stores can also be
    /// relative to this file
    #[arg(long = "config-file", value_name = "FILE", help_heading = "Settings")]
    file: Option<PathBuf>,
    /// Read settings from environment variables, which override the file: `KAFKA_NUM_PARTITIONS` sets `num.partitions`.
    /// A variable that ends in `_FILE` names a file with the value
    #[arg(long, help_heading = "Settings")]
    from_env: bool,
    /// Setting by its Kafka name; may be repeated, overrides the file and the environment
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = setting, help_heading = "Settings")]
    config: Vec<(String, String)>,
    #[command(flatten)]
    http: HttpOptions,
    /// Listener whose certificate and logins HTTP uses [default: the most secure one]
    #[arg(long, value_name = "NAME", help_heading = "HTTP")]
    http_listener: Option<String>,
    /// Open no HTTP port
    #[arg(long, conflicts_with_all = ["http", "http_host", "http_prefix", "http_insecure", "http_listener"], help_heading = "HTTP")]
    no_http: bool,
}

/// Parses the value of `--config`, which is easily mistaken for `--config-file`.
fn setting(text: &str) -> Result<(String, String), String> {
    key_value(text).map_err(|why| format!("{why}; to read a file, use `--config-file`"))
}

/// A server with a valid configuration, ready to start.
#[derive(Debug)]
pub(crate) struct Server {
    config: BrokerConfig,
    http: Option<HttpOptions>,
    http_listener: Option<String>,
}

impl Start {
    /// Assembles and checks the configuration.
    pub(crate) fn prepare(&self) -> Result<Server, Failure> {
        let mut pairs = match &self.file {
            Some(path) => read_properties(path)?,
            None => settings_without_file(),
        };
        if self.from_env {
            pairs.extend(environment::settings()?);
        } else if let Some(variable) = environment::first_variable() {
            print_to_stderr(&format!(
                "warning: ignoring variables such as `{variable}` without `--from-env`"
            ));
        }
        pairs.extend(self.config.iter().cloned());
        let is_set = |pairs: &[(String, String)], name: &str| pairs.iter().any(|(key, _)| key == name);
        if self.listen.is_some() || self.advertise.is_some() {
            let (given, _) =
                BrokerConfig::from_properties(Some(PathBuf::new()), pairs.clone()).map_err(Failure::usage)?;
            if given.listeners().iter().any(|listener| listener.name != PLAINTEXT)
                && given.has_secured_listener()
            {
                return Err(Failure::usage(
                    "`--listen` and `--advertise` would replace the secured listeners",
                )
                .hint("change the settings `listeners` and `advertised.listeners` instead"));
            }
        }
        let listen = match &self.listen {
            None if is_set(&pairs, "listeners") => None,
            None => Some(plaintext("--listen", DEFAULT_LISTEN)?),
            Some(address) => Some(plaintext("--listen", address)?),
        };
        if let Some(listener) = listen {
            pairs.push(("listeners".to_owned(), listener));
        }
        if let Some(address) = &self.advertise {
            pairs.push(("advertised.listeners".to_owned(), plaintext("--advertise", address)?));
        }
        if let Some(addresses) = &self.join {
            pairs.push(("controller.quorum.bootstrap.servers".to_owned(), addresses.clone()));
        }
        if let Some(node_id) = self.node_id {
            pairs.push(("node.id".to_owned(), node_id.to_string()));
        }
        let data = match &self.data {
            None if is_set(&pairs, "log.dirs") || is_set(&pairs, "log.dir") => None,
            None => Some(PathBuf::from(DEFAULT_DATA)),
            Some(data) => Some(data.clone()),
        };
        let (mut config, unknown) = BrokerConfig::from_properties(data, pairs).map_err(Failure::usage)?;
        if self.from_env
            && let Some(text) = environment::jaas_file()?
        {
            for section in config.add_jaas_file(&text).map_err(Failure::usage)? {
                print_to_stderr(&format!(
                    "warning: no listener uses the section `{section}` of the JAAS file"
                ));
            }
        }
        for key in unknown {
            print_to_stderr(&format!("warning: ignoring unknown setting `{key}`"));
        }
        for warning in config.security_warnings() {
            print_to_stderr(&format!("warning: {warning}"));
        }
        Ok(Server {
            config,
            http: (!self.no_http).then(|| self.http.clone()),
            http_listener: self.http_listener.clone(),
        })
    }
}

fn plaintext(option: &str, address: &str) -> Result<String, Failure> {
    let listener = format!("PLAINTEXT://{address}");
    match Listener::parse("listeners", &listener) {
        Ok(_) => Ok(listener),
        Err(_) => Err(Failure::usage(format!("`{option}` expects HOST:PORT, got `{address}`"))),
    }
}

/// Reads a settings file. A store that exists next to it takes precedence over one in the working directory.
pub(crate) fn read_properties(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    let bytes = crashsafe::read_file(&Disk::REAL, path, CONFIG_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read `{}`: {error}", path.display())))?;
    let name = format!("`{}`", path.display());
    let text = properties::decode(&bytes).map_err(|why| Failure::usage(why.context(&name)))?;
    let mut pairs = properties::parse(text).map_err(|why| Failure::usage(why.context(&name)))?;
    for (key, value) in &mut pairs {
        if !key.ends_with("store.location") || value.is_empty() {
            continue;
        }
        let beside = crashsafe::parent(path).join(&value);
        if Disk::REAL.exists(&beside).unwrap_or(false) {
            *value = beside.to_string_lossy().into_owned();
        }
    }
    Ok(pairs)
}

impl Server {
    /// Returns the number of runtime threads, if it is configured.
    pub(crate) fn worker_threads(&self) -> Option<usize> {
        let text = self.config.values().get("headwater.worker.threads")?;
        text.parse().ok().filter(|threads| *threads > 0)
    }

    /// Runs the server until a signal arrives or the broker fails.
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        prepare_process();
        let data = self.config.data_dir().to_owned();
        // Start HTTP before the broker, so that liveness checks pass during a long recovery.
        let http = match &self.http {
            Some(http) => {
                Some(http.serve_node(&session.env, &self.config, self.http_listener.as_deref()).await?)
            }
            None => None,
        };
        let memory_bytes = self.config.memory_in(&session.env).0;
        let starting = Broker::start(session.env.clone(), self.config, None);
        let Some(started) = session.interrupt.run_until_cancelled(starting).await else {
            tracing::info!(signal = session.signal.get().copied(), "stopped during the start");
            return Ok(());
        };
        let broker = started.map_err(|error| start_failure(&error, &data))?;
        tracing::info!(node_id = broker.node_id(), data = %data.display(), cluster_id = %broker.cluster_id(), memory_bytes, "started");
        // `headwater.Cluster` sets this variable for its nodes.
        let fault_file = std::env::var_os("HEADWATER_FAULT_FILE");
        broker.set_fault_source(fault_file.map(|path| FaultSource::File(path.into())));
        let http = http.map(|http| http.attach(&broker));
        crate::address_file::write_address(
            &data,
            broker.local_address().map(|address| address.to_string()).as_deref(),
        );
        if let Some(address) = broker.local_address() {
            let link = http.as_ref().map(|http| format!("console and REST API at {}\n", http.link()));
            let text = format!("headwater is serving at {address}\n{}", link.unwrap_or_default());
            // Ignore a closed stdout.
            drop(session.print(text).await);
        }
        let failure = tokio::select! {
            biased;
            () = session.interrupt.cancelled() => None,
            failure = broker.failed() => Some(failure),
        };
        if let Some(signal) = session.signal.get().copied() {
            tracing::info!(signal, "stopping");
        }
        if let Some(http) = http {
            http.stop().await;
        }
        broker.stop().await.map_err(|error| {
            Failure::new(format!("the data directory was not closed cleanly: {error}"))
                .hint("the next start recovers it")
        })?;
        tracing::info!("stopped");
        let stopped = |failure: BrokerFailure| {
            Failure::new(failure.context(&format!("{}: the server has stopped", data.display())))
        };
        match failure {
            Some(failure) => Err(stopped(failure)),
            None => Ok(()),
        }
    }
}

/// Raises the open file limit to its maximum, as a JVM does, and handles SIGXFSZ, so that a write beyond `ulimit -f`
/// fails instead of killing the process.
fn prepare_process() {
    headwater_env::descriptors::raise_limit();
    if let Err(error) = headwater_env::process::survive_file_size_limit() {
        tracing::debug!(%error, "could not handle SIGXFSZ");
    }
}

fn start_failure(error: &StartError, data: &Path) -> Failure {
    let failure = match error {
        StartError::Config(_) => Failure::usage(error),
        // These concern the whole node, and name no file.
        StartError::Join(_) | StartError::Register(_) => {
            Failure::new(error.context(&data.display().to_string()))
        }
        _ => Failure::new(error),
    };
    match error.hint() {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct OnlyStart {
        #[command(flatten)]
        start: Start,
    }

    fn prepare(arguments: &[&str]) -> Result<BrokerConfig, Failure> {
        let arguments = std::iter::once("start").chain(arguments.iter().copied());
        OnlyStart::try_parse_from(arguments).unwrap().start.prepare().map(|server| server.config)
    }

    fn reason(arguments: &[&str]) -> String {
        match prepare(arguments) {
            Err(Failure::Usage { reason, .. }) => reason.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn options_override_settings_and_settings_override_defaults() {
        let config = prepare(&[]).unwrap();
        assert_eq!(config.listeners(), [Listener::plaintext("127.0.0.1", 9092)]);
        assert_eq!(config.data_dir(), Path::new(DEFAULT_DATA));
        let delay = |config: &BrokerConfig| {
            config.values().get("group.initial.rebalance.delay.ms").map(|value| value.to_string())
        };
        assert_eq!(delay(&config).as_deref(), Some("200"));
        let given = prepare(&["-c", "group.initial.rebalance.delay.ms=7"]).unwrap();
        assert_eq!(delay(&given).as_deref(), Some("7"));
        let settings = ["-c", "listeners=PLAINTEXT://localhost:1", "-c", "log.dirs=/a"];
        let config = prepare(&settings).unwrap();
        assert_eq!(config.listeners(), [Listener::plaintext("localhost", 1)]);
        assert_eq!(config.data_dir(), Path::new("/a"));
        let config = prepare(&[&settings[..], &["--listen", "[::1]:2", "--data", "/b"]].concat()).unwrap();
        assert_eq!(config.listeners(), [Listener::plaintext("::1", 2)]);
        assert_eq!(config.data_dir(), Path::new("/b"));
    }

    #[test]
    fn advertised_addresses_may_be_host_names() {
        let config = prepare(&["--advertise", "events.example:19092"]).unwrap();
        assert_eq!(config.advertised("PLAINTEXT"), Some(&Listener::plaintext("events.example", 19092)));
    }

    #[test]
    fn security_settings_are_never_ignored() {
        assert!(reason(&["-c", "ssl.keystore.path=/k"]).starts_with("`ssl.keystore.path` is not supported"));
        assert!(
            reason(&["-c", "listeners=SSL://:1", "--listen", ":2"]).contains("would replace the secured")
        );
        assert!(prepare(&["-c", "not.a.known.key=1"]).is_ok());
    }

    #[test]
    fn bad_addresses_and_files_are_usage_errors() {
        assert_eq!(reason(&["--listen", "9092"]), "`--listen` expects HOST:PORT, got `9092`");
        assert_eq!(reason(&["--advertise", "a:b"]), "`--advertise` expects HOST:PORT, got `a:b`");
        assert!(setting("server.properties").is_err_and(|why| why.contains("`--config-file`")));
        assert!(reason(&["--config-file", "/does/not/exist"]).starts_with("cannot read `/does/not/exist`"));
    }
}
