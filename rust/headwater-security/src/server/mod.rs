//! The server's side: TLS and SASL of one listener, configured as in Kafka's `server.properties`.

pub(crate) mod certificates;
pub(crate) mod jwt;
pub(crate) mod principal;
pub(crate) mod sasl;
pub(crate) mod scram;
pub(crate) mod tls;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use headwater_env::Env;

use crate::files::Content;
use crate::settings::{Given, SecurityProtocol, SettingsError, Unread};
use crate::{Certificates, ClientSecurity, SecuritySettings, ServerSasl, Tls};

/// The settings that both ends of a connection between nodes use.
const SHARED_TLS_KEYS: [&str; 14] = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The settings whose files are reloaded.
const STORE_KEYS: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];

/// The content of the files of [`STORE_KEYS`].
type Stores = [Option<Arc<Content>>; 2];

/// The settings of a broker, as one listener sees them: a key with the prefix `listener.name.<listener>.` takes
/// precedence over the key alone.
#[derive(Clone)]
pub struct ListenerSettings {
    protocol: SecurityProtocol,
    prefix: String,
    values: BTreeMap<String, String>,
    /// The content of the stores. It is used instead of the files, which could change after they have been checked.
    stores: Stores,
}

impl ListenerSettings {
    /// `values` are checked settings with names in lower case, including the defaults.
    pub fn new(listener: &str, protocol: SecurityProtocol, values: BTreeMap<String, String>) -> Self {
        Self {
            protocol,
            prefix: format!("listener.name.{}.", listener.to_ascii_lowercase()),
            values,
            stores: [None, None],
        }
    }

    /// Reads the keys and certificates of the listener; `None` if it has no TLS. Blocks for some milliseconds.
    ///
    /// # Errors
    /// If a setting is missing or invalid, a file is unusable, or the certificate has expired.
    pub fn load_tls(&self, env: &Env) -> Result<Option<Arc<Certificates>>, SettingsError> {
        if !self.protocol.has_tls() {
            return Ok(None);
        }
        Ok(Some(Arc::new(Certificates::load(env, self)?)))
    }

    /// Reads the mechanisms of the listener; `None` if it has no SASL. Blocks for some milliseconds.
    ///
    /// `is_between_nodes` makes the user of a SCRAM `sasl.jaas.config` known without metadata.
    ///
    /// # Errors
    /// If a setting is missing or invalid.
    pub fn load_sasl(&self, env: &Env, is_between_nodes: bool) -> Result<Option<ServerSasl>, SettingsError> {
        if !self.protocol.has_sasl() {
            return Ok(None);
        }
        ServerSasl::read(env, self, is_between_nodes).map(Some)
    }

    /// Reads how this node connects to the same listener of other nodes. Blocks for some milliseconds.
    ///
    /// # Errors
    /// If the node has no credentials for that.
    pub fn load_client(&self, env: &Env) -> Result<ClientSecurity, SettingsError> {
        let mut settings = self.tls_settings();
        settings.put("security.protocol", Given::new("security.inter.broker.protocol", self.protocol.name()));
        if self.protocol.has_sasl() {
            let chosen = self.get("sasl.mechanism.inter.broker.protocol").map(|given| given.value);
            let enabled = sasl::mechanisms(self)?;
            let mechanism = chosen.as_deref().unwrap_or(enabled[0]).to_ascii_uppercase();
            if !enabled.contains(&mechanism.as_str()) {
                return Err(SettingsError(format!(
                    "`sasl.mechanism.inter.broker.protocol` is {mechanism}, which is not in `sasl.enabled.mechanisms`"
                ).into()));
            }
            if self.get_for(&mechanism, "sasl.jaas.config").is_none() {
                let name = self.name_for(&mechanism, "sasl.jaas.config");
                return Err(SettingsError(format!("set `{name}` to the login of this node").into()));
            }
            settings.put("sasl.mechanism", Given::new("sasl.mechanism.inter.broker.protocol", &mechanism));
            for key in [
                "sasl.jaas.config",
                "sasl.login.callback.handler.class",
                "sasl.oauthbearer.token.endpoint.url",
            ] {
                if let Some(given) = self.get_for(&mechanism, key) {
                    settings.put(key, given);
                }
            }
        }
        ClientSecurity::read(env, settings, "")
    }

    /// Returns what the listener requires of its connections.
    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    /// Returns the enabled SASL mechanisms.
    ///
    /// # Errors
    /// If there are none, or one is unknown.
    pub fn mechanisms(&self) -> Result<Vec<&'static str>, SettingsError> {
        sasl::mechanisms(self)
    }

    /// Returns whether clients without a certificate are rejected.
    pub fn requires_certificate(&self) -> bool {
        self.protocol.has_tls() && self.client_auth().is_some_and(|given| given.value == "required")
    }

    /// Returns the settings with which this node connects to the listener on behalf of a user, without a login.
    /// Such clients follow the reloads of `certificates`.
    pub fn settings_for_users(&self, certificates: Option<&Certificates>) -> SecuritySettings {
        let mut settings = SecuritySettings::default();
        settings.set("security.protocol", self.protocol.name());
        settings.tls = certificates.and_then(|certificates| certificates.for_users.clone());
        settings
    }

    /// Includes the node's certificate only if the listener requires one and also uses SASL. The SASL login then
    /// determines the principal, so the user never gets the node's rights.
    fn tls_for_users(&self, env: &Env) -> Result<Tls, SettingsError> {
        let mut settings = self.tls_settings();
        if !(self.protocol.has_sasl() && self.requires_certificate()) {
            settings.take_all("ssl.key");
        }
        Tls::for_brokers(env, &mut settings)
    }

    /// Reads the key store and the trust store. If `leader` has the same file, takes the content that it uses.
    fn read_stores(&self, env: &Env, leader: Option<&Self>) -> Stores {
        std::array::from_fn(|index| {
            let path = self.get(STORE_KEYS[index])?.value;
            if let Some(leader) = leader
                && leader.get(STORE_KEYS[index]).is_some_and(|given| given.value == path)
            {
                return leader.stores[index].clone();
            }
            Some(Arc::new(Content::read(env, Path::new(&path))))
        })
    }

    fn client_auth(&self) -> Option<Given> {
        // With SASL, only the listener's own setting counts (KIP-684).
        let given = match self.protocol.has_sasl() {
            true => self.exactly(format!("{}ssl.client.auth", self.prefix)),
            false => self.get("ssl.client.auth"),
        };
        given.filter(|given| given.value != "none")
    }

    fn exactly(&self, name: String) -> Option<Given> {
        Some(Given { value: self.values.get(&name)?.clone(), name, content: None })
    }

    fn get(&self, key: &str) -> Option<Given> {
        self.exactly(format!("{}{key}", self.prefix)).or_else(|| self.exactly(key.to_owned()))
    }

    fn name_for(&self, mechanism: &str, key: &str) -> String {
        format!("{}{}.{key}", self.prefix, mechanism.to_ascii_lowercase())
    }

    /// Like [`get`](Self::get), for a key that can also have the prefix of a SASL mechanism.
    fn get_for(&self, mechanism: &str, key: &str) -> Option<Given> {
        self.exactly(self.name_for(mechanism, key)).or_else(|| self.get(key))
    }

    fn tls_settings(&self) -> Unread {
        let mut settings = Unread::default();
        for key in SHARED_TLS_KEYS {
            let Some(given) = self.get(key) else { continue };
            let store = STORE_KEYS.iter().position(|store| *store == key);
            settings.put(key, Given { content: store.and_then(|index| self.stores[index].clone()), ..given });
        }
        settings
    }
}
