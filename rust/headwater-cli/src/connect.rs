//! Options that select a cluster, and a quick check that it is reachable.

use std::time::Duration;

use clap::Args;
use headwater_client::admin::Verdict;
use headwater_client::{Admin, AdminConfig, Bootstrap, Client, ClientError, ConsumerConfig, ProducerConfig};

use crate::arguments::key_value;
use crate::escape::printable;
use crate::failure::{Failure, print_error, print_to_stderr};
use crate::session::Session;

/// How long to wait for the first response. Long enough for a server that is just starting.
const ANSWER_WAIT: Duration = Duration::from_secs(4);
/// Timeout of a whole operation, retries included. Kafka's default of one minute is too long at a terminal.
const OPERATION_TIMEOUT_MS: &str = "15000";

#[derive(Debug, Clone, Args)]
pub(crate) struct Connect {
    /// Bootstrap servers; one reachable server is enough
    #[arg(
        short,
        long,
        value_name = "HOST:PORT[,…]",
        env = "HEADWATER_BOOTSTRAP",
        hide_env_values = true,
        default_value = "127.0.0.1:9092",
        help_heading = "Connection"
    )]
    pub(crate) bootstrap: String,

    /// Client setting by its Kafka name, for example `request.timeout.ms=5000`; may be repeated
    #[arg(short = 'X', long = "client-config", value_name = "KEY=VALUE", value_parser = key_value, help_heading = "Connection")]
    pub(crate) client_config: Vec<(String, String)>,
}

impl Connect {
    pub(crate) fn servers(&self) -> Result<Bootstrap, Failure> {
        Bootstrap::parse(&self.bootstrap)
            .map_err(|_| Failure::usage(format!("`--bootstrap` expects HOST:PORT, got `{}`", self.bootstrap)))
    }

    /// Returns `base` with the user's settings after it, which override it.
    fn settings<'a>(&'a self, base: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let given = self.client_config.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        base.iter().copied().chain(given).collect()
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
        let config =
            AdminConfig::from_pairs(self.settings(&[("default.api.timeout.ms", OPERATION_TIMEOUT_MS)]))?;
        Ok(Admin::new(session.runtime(), self.servers()?, config)?)
    }

    pub(crate) fn producer_config(&self, base: &[(&str, &str)]) -> Result<ProducerConfig, Failure> {
        Ok(ProducerConfig::from_pairs(self.settings(base))?)
    }

    pub(crate) fn consumer_config(&self, base: &[(&str, &str)]) -> Result<ConsumerConfig, Failure> {
        let mut settings = vec![("default.api.timeout.ms", OPERATION_TIMEOUT_MS)];
        settings.extend_from_slice(base);
        Ok(ConsumerConfig::from_pairs(self.settings(&settings))?)
    }

    /// Fails within seconds if no server responds. The operations themselves would retry for much longer.
    pub(crate) async fn check_reachable(&self, session: &Session, client: &Client) -> Result<(), Failure> {
        let servers = self.servers()?;
        session.cluster.get_or_init(|| servers);
        match client.refresh_metadata(&[], ANSWER_WAIT).await {
            Ok(_) => Ok(()),
            Err(error) => Err(self.unreachable(&error)),
        }
    }

    fn unreachable(&self, error: &ClientError) -> Failure {
        let why = match error {
            ClientError::Unreachable { reason, .. } => reason.clone(),
            ClientError::TimedOut { .. } => format!("no response within {} s", ANSWER_WAIT.as_secs()),
            other => return other.clone().into(),
        };
        Failure::new(format!("no server answers at `{}`: {why}", self.bootstrap))
            .hint("`headwater start` runs a server; `--bootstrap HOST:PORT` selects another one")
    }
}

/// Adds the state of the cluster to the error of a command that has waited in vain, unless it is healthy.
pub(crate) async fn explain_outage(session: &Session) -> Result<(), Failure> {
    let Some(servers) = session.cluster.get() else { return Ok(()) };
    let health =
        Admin::new(session.runtime(), servers.clone(), AdminConfig::default())?.cluster_health().await;
    if health.verdict != Verdict::Healthy && !health.nodes.is_empty() {
        print_to_stderr(&format!("hint: the cluster is {}", printable(&health.headline(), &[])));
    }
    Ok(())
}
