//! `headwater console`: the HTTP server on its own, for any cluster.

use std::path::PathBuf;

use clap::Args;
use headwater_client::AdminConfig;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::http::HttpOptions;
use crate::options::examples;
use crate::session::Session;
use crate::values::RegistryFlags;

/// Serve the web console, the REST API and metrics for any cluster
///
/// Works with Headwater and Apache Kafka, and runs until Ctrl-C. It prints the link to open. A Headwater server has the
/// same built in.
///
/// With TLS or SASL in the client settings, or a login for the schema registry, the link contains a token, and everyone
/// who has it acts with those settings. To share the console with a team, use `--login` and `--certificate`.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater console --bootstrap kafka.example:9092",
    "headwater console -F client.properties",
    "headwater console --read-only --schema-registry http://registry.example:8081",
    "headwater console -F client.properties --login --certificate console.pem --http console.example:8443",
))]
pub(crate) struct Console {
    /// Let each person log in as a Kafka user, instead of using the credentials in the client settings
    #[arg(long)]
    login: bool,
    /// Serve HTTPS with the key and the certificates in this PEM file
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Reject every change to the cluster and the schema registry, even from administrators
    #[arg(long)]
    read_only: bool,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    http: HttpOptions,
    #[command(flatten)]
    client: ClientFlags,
}

impl Console {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        headwater_env::descriptors::raise_limit();
        let servers = self.client.servers()?;
        let config = AdminConfig::from_pairs(self.client.admin_settings())?.client;
        let admin = if self.login { None } else { Some(self.client.unchecked_admin(session)?) };
        let http = HttpOptions {
            read_only: self.read_only,
            registry: self.registry.open(session, &config.security)?,
            needs_token: self.registry.has_login(&config.security),
            ..self.http.clone()
        };
        let certificate = self.certificate.as_deref();
        let server = http.serve_cluster(&session.env, (servers, config), self.login, certificate).await?;
        session.print(format!("console and REST API at {}\n", server.link())).await?;
        if let Some(admin) = admin
            && let Err(Failure::Failed { reason, .. }) =
                session.unless_interrupted(self.client.check_reachable(session, admin.client())).await
        {
            print_to_stderr(&format!("warning: {reason}"));
        }
        session.interrupt.cancelled().await;
        server.stop().await;
        Ok(())
    }
}
