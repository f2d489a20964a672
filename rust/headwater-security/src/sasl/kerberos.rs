//! The settings of GSSAPI (Kerberos), under the names of the Java client, librdkafka and kafka-python.
//!
//! The messages come from the system's Kerberos library, which a Python package loads. So the program that has it
//! installs a function with [`KerberosLogin::provide`], and this crate links no Kerberos.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_env::Env;
use headwater_error::{Explain, Explanation};

use super::LoginError;
use super::source::path_of;
use crate::settings::{Given, RETRY_FIRST_TOKEN, SettingsError, Unread, at_most_one};

/// Options of the login module that select no identity.
const WITHOUT_EFFECT: [&str; 9] = [
    "client",
    "debug",
    "doNotPrompt",
    "isInitiator",
    "refreshKrb5Config",
    "renewTGT",
    "renewTicket",
    "storeKey",
    "useTicketCache",
];
/// How long a login waits for a ticket. It is below the timeout of a connection, whose error would not name the KDC.
const TICKET_WAIT: Duration = Duration::from_secs(5);

/// One login at a broker. Takes the broker's answer, which is empty at first, and returns the next message and whether
/// it is the last. It may block.
pub type KerberosExchange = Box<dyn FnMut(&[u8]) -> Result<(Vec<u8>, bool), LoginError> + Send + Sync>;
/// Returns an exchange with `service@host`, without blocking.
pub type KerberosExchanges = Box<dyn Fn(String) -> KerberosExchange + Send + Sync>;

type Provider = fn(&KerberosLogin) -> Result<KerberosExchanges, Explanation>;

static PROVIDER: OnceLock<Provider> = OnceLock::new();

/// Where the tickets of a client come from.
#[derive(Debug)]
pub struct KerberosLogin {
    /// `None` is that of the ticket cache, or the first one in the keytab.
    pub principal: Option<String>,
    /// The path of a keytab, which replaces the ticket cache.
    pub keytab: Option<String>,
    /// `None` is the default ticket cache.
    pub cache: Option<String>,
    /// Whether a missing ticket is retried even if no login has worked yet.
    pub retries_first: bool,
}

impl KerberosLogin {
    /// Installs the function that checks a login and returns its exchanges. Only the first call has an effect.
    pub fn provide(provider: Provider) {
        PROVIDER.get_or_init(|| provider);
    }

    fn read(settings: &mut Unread) -> Result<Self, SettingsError> {
        if let Some(given) = settings.take("sasl.password") {
            return Err(SettingsError(
                format!("`{}` does not fit `sasl.mechanism=GSSAPI`", given.name)
                    .with_hint("remove it, and run `kinit` or set `sasl.kerberos.keytab`"),
            ));
        }
        for option in WITHOUT_EFFECT {
            settings.take(&format!("jaas.{option}"));
        }
        let flag = settings.flag("jaas.useKeyTab")?;
        let uses_keytab = flag == Some(true);
        let of_module = settings.take("jaas.keyTab");
        // Java would ignore the keytab, and log in with whatever the ticket cache has.
        if flag.is_none() && of_module.is_some() {
            return Err(SettingsError(
                "`sasl.jaas.config` has `keyTab`, but no `useKeyTab`".with_hint("add `useKeyTab=true`"),
            ));
        }
        let of_module = of_module.filter(|_| uses_keytab);
        let keytab = agreed([settings.take("sasl.kerberos.keytab"), of_module])?;
        if uses_keytab && keytab.is_none() {
            return Err(SettingsError(
                "`sasl.jaas.config` has `useKeyTab=true`, but no keytab".with_hint("add the option `keyTab`"),
            ));
        }
        let cache = if keytab.is_none() { settings.take("jaas.ticketCache") } else { None };
        Ok(Self {
            principal: agreed([settings.take("sasl.kerberos.principal"), settings.take("jaas.principal")])?,
            keytab: keytab.map(|name| path_of(&name).map_or(name, |path| path.display().to_string())),
            cache: cache.map(|given| given.value),
            retries_first: settings.flag(RETRY_FIRST_TOKEN)?.unwrap_or(false),
        })
    }
}

/// Returns the value of a setting that has two names. Java's files often have both.
fn agreed(both: [Option<Given>; 2]) -> Result<Option<String>, SettingsError> {
    let given = match both {
        [Some(one), Some(other)] if one.value == other.value => Some(one),
        both => at_most_one(both)?,
    };
    Ok(given.map(|given| given.value))
}

/// The Kerberos logins of one client.
pub(super) struct Kerberos {
    service: String,
    /// Replaces the host of each broker in its principal.
    host: Option<String>,
    exchanges: KerberosExchanges,
    /// Held while the library gets a ticket, so that a KDC that hangs occupies only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Kerberos {
    pub(super) fn read(settings: &mut Unread) -> Result<Self, SettingsError> {
        let login = KerberosLogin::read(settings)?;
        let service =
            agreed([settings.take("sasl.kerberos.service.name"), settings.take("jaas.serviceName")])?;
        if let Some(principal) = service.as_ref().filter(|name| name.contains(['/', '@'])) {
            return Err(SettingsError(
                format!("the Kerberos service name `{principal}` is a whole principal")
                    .with_hint("give only its first part, such as `kafka`"),
            ));
        }
        let provider = PROVIDER.get().ok_or_else(|| {
            SettingsError(
                "Kerberos needs the Python package, and this program was built without it"
                    .with_hint("use the `headwater` command of the Python wheel"),
            )
        })?;
        Ok(Self {
            service: service.unwrap_or_else(|| "kafka".to_owned()),
            host: settings.take("sasl.kerberos.domain.name").map(|given| given.value),
            exchanges: provider(&login).map_err(SettingsError)?,
            turn: Arc::default(),
        })
    }

    /// Starts a login at `host`.
    pub(super) async fn begin(&self, env: &Env, host: &str) -> Result<Progress, LoginError> {
        let exchange = (self.exchanges)(format!("{}@{}", self.service, self.host.as_deref().unwrap_or(host)));
        let first = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            // The work continues after a timeout, so the ticket of a slow KDC serves the next login.
            let work = move || {
                let _turn = turn;
                step(exchange, &[])
            };
            env.blocking(work).await
        };
        tokio::time::timeout(TICKET_WAIT, first).await.unwrap_or_else(|_| {
            Err(LoginError::Unavailable(
                format!("no answer from the KDC within {TICKET_WAIT:?}")
                    .with_hint("check the network, and the realm in `krb5.conf`"),
            ))
        })
    }
}

/// The rest of an exchange, which is `None` after its last message, and the next message.
pub(super) type Progress = (Option<KerberosExchange>, Vec<u8>);

/// Passes the broker's answer to the library. Blocks.
pub(super) fn step(mut exchange: KerberosExchange, answer: &[u8]) -> Result<Progress, LoginError> {
    let (message, is_last) = exchange(answer)?;
    Ok(((!is_last).then_some(exchange), message))
}
