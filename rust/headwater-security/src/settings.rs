//! The security settings, under the names of the Java client, librdkafka and kafka-python.
//!
//! Values stay text until [`ClientSecurity::load`](crate::ClientSecurity::load) takes those that it needs from
//! [`Unread`]. Every setting that remains unread has no effect, and causes a warning.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use headwater_error::{Explain, Explanation};

use crate::Tls;
use crate::cloud::{CLOUDS, CloudLogin};
use crate::files::Content;
use crate::token::TokenCallback;

/// Selects the login of a cloud.
pub(crate) const LOGIN: &str = "headwater.login";
pub(crate) const RETRY_FIRST_TOKEN: &str = "headwater.retry.first.token";
/// Java's login module for GSSAPI, without its package.
pub(crate) const KERBEROS_MODULE: &str = "Krb5LoginModule";
/// The settings in which a vendor's file names the Java class of its login.
pub(crate) const HANDLERS: [&str; 2] =
    ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"];
/// Prefixes of the settings of a schema registry. All of them may also follow the first one.
const OF_REGISTRY: [&str; 3] = ["schema.registry.", "basic.auth.", "bearer.auth."];

/// Each row has the names of one setting. The code uses the first.
const NAMES: &[&[&str]] = &[
    &["security.protocol"],
    &["ssl.truststore.location", "ssl.ca.location", "ssl.cafile"],
    &["ssl.truststore.certificates", "ssl.ca.pem"],
    &["ssl.truststore.password"],
    &["ssl.truststore.type"],
    &["ssl.keystore.location"],
    &["ssl.keystore.password"],
    &["ssl.keystore.type"],
    &["ssl.certificate.location", "ssl.certfile"],
    &["ssl.keystore.certificate.chain", "ssl.certificate.pem"],
    &["ssl.key.location", "ssl.keyfile"],
    &["ssl.keystore.key", "ssl.key.pem"],
    &["ssl.key.password", "ssl.password"],
    &["ssl.crl.location", "ssl.crlfile"],
    &["ssl.endpoint.identification.algorithm", "ssl.check.hostname"],
    &["enable.ssl.certificate.verification"],
    &["ssl.protocol"],
    &["ssl.enabled.protocols"],
    &["ssl.cipher.suites"],
    &["sasl.mechanism", "sasl.mechanisms"],
    &["sasl.username", "sasl.plain.username"],
    &["sasl.password", "sasl.plain.password"],
    &["sasl.jaas.config"],
    &["sasl.kerberos.service.name"],
    &["sasl.kerberos.domain.name"],
    &["sasl.kerberos.principal"],
    &["sasl.kerberos.keytab"],
    &["sasl.login.callback.handler.class"],
    &["sasl.oauthbearer.method"],
    &["sasl.oauthbearer.token.endpoint.url"],
    &["sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"],
    &["sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"],
    &["sasl.oauthbearer.scope"],
    &["sasl.oauthbearer.extensions"],
    &["sasl.oauthbearer.header.urlencode"],
    &["sasl.oauthbearer.grant.type"],
    &["sasl.oauthbearer.jwt.retriever.class"],
    &["sasl.oauthbearer.metadata.authentication.type"],
    &["sasl.oauthbearer.config"],
    &["https.ca.location"],
    &["https.ca.pem"],
    &[LOGIN],
    &[RETRY_FIRST_TOKEN],
];

/// Prefixes of settings that only tune other clients, or belong to logins that `sasl.jaas.config` cannot select here.
const WITHOUT_EFFECT: [&str; 13] = [
    "sasl.client.callback.handler.class",
    "sasl.kerberos.",
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "ssl.client.auth",
    "ssl.keymanager.algorithm",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
];

/// An unusable setting. The message names it, and says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub(crate) Explanation);

impl Explain for SettingsError {
    fn explain(&self) -> Explanation {
        self.0.clone()
    }
}

/// What a listener requires of its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Nothing.
    Plaintext,
    /// TLS.
    Ssl,
    /// A login.
    SaslPlaintext,
    /// TLS, then a login.
    SaslSsl,
}

impl SecurityProtocol {
    /// Returns the protocol with Kafka's name, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Returns Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns whether connections are encrypted.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns whether clients must log in.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// `security.protocol`, `ssl.*`, `sasl.*` and the settings of the schema registry, as the user gave them.
/// The default is `PLAINTEXT`.
#[derive(Clone, Default, PartialEq)]
pub struct SecuritySettings {
    given: BTreeMap<String, Given>,
    registry: BTreeMap<String, String>,
    /// Takes the place of `ssl.*` for the clients inside a node.
    pub(crate) tls: Option<Tls>,
    /// Provides the tokens of OAUTHBEARER.
    pub token_callback: Option<TokenCallback>,
}

impl SecuritySettings {
    /// Returns all names of all settings.
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.iter().flat_map(|names| names.iter().copied())
    }

    /// Sets a setting by any of its names, in lower case with dots. Returns false if there is no such setting. An empty
    /// value unsets it, except where Kafka gives it a meaning.
    pub fn set(&mut self, name: &str, value: &str) -> bool {
        if OF_REGISTRY.iter().any(|prefix| name.starts_with(prefix)) {
            let key = name.trim_start_matches(OF_REGISTRY[0]);
            if value.is_empty() && !key.starts_with("ssl.") {
                self.registry.remove(key);
            } else {
                self.registry.insert(key.to_owned(), value.to_owned());
            }
            return true;
        }
        let key = match NAMES.iter().find(|names| names.contains(&name)) {
            Some(names) => names[0],
            None if WITHOUT_EFFECT.iter().any(|prefix| name.starts_with(prefix)) => name,
            None => return false,
        };
        let value = if key.ends_with("password") { value } else { value.trim() };
        if value.is_empty() && key != "ssl.endpoint.identification.algorithm" {
            self.given.remove(key);
        } else {
            self.given.insert(key.to_owned(), Given::new(name, value));
        }
        true
    }

    /// Returns whether an option overrides the setting `other` of a file, although their names differ.
    pub fn overrides((name, value): (&str, &str), other: &str) -> bool {
        let key = |name: &str| NAMES.iter().find(|names| names.contains(&name)).map_or("", |names| names[0]);
        let is_key = |key: &str| matches!(key, "ssl.key.location" | "ssl.keystore.key");
        let is_chain =
            |key: &str| matches!(key, "ssl.certificate.location" | "ssl.keystore.certificate.chain");
        let other = key(other);
        match key(name) {
            "security.protocol" => SecurityProtocol::from_name(value).is_some_and(|protocol| {
                ((other.starts_with("sasl.") || other == LOGIN) && !protocol.has_sasl())
                    || (other.starts_with("ssl.") && !protocol.has_tls())
            }),
            "ssl.truststore.location" => other == "ssl.truststore.certificates",
            "ssl.truststore.certificates" => other == "ssl.truststore.location",
            "ssl.keystore.location" => is_key(other) || is_chain(other),
            "sasl.username" => other == "sasl.jaas.config",
            "sasl.jaas.config" => matches!(other, "sasl.username" | "sasl.password"),
            own if is_key(own) => is_key(other) || other == "ssl.keystore.location",
            own => is_chain(own) && is_chain(other),
        }
    }

    /// Removes the credentials for SASL, so that those of another user can be set, and returns the mechanism. Returns
    /// `None` and changes nothing if the settings do not use SASL.
    pub fn take_login(&mut self) -> Option<String> {
        let completed = self.completed();
        let mechanism = completed.mechanism()?;
        *self = completed;
        self.given.retain(|key, _| !is_about_login(key) || key == "sasl.oauthbearer.extensions");
        self.token_callback = None;
        Some(mechanism)
    }

    /// Returns whether `security.protocol` asks for neither TLS nor SASL.
    pub fn is_plaintext(&self) -> bool {
        match self.given.get("security.protocol") {
            Some(given) => given.value.eq_ignore_ascii_case("PLAINTEXT"),
            None => !self.given.contains_key(LOGIN),
        }
    }

    /// Returns the cloud whose library provides the tokens: `aws`, `azure` or `google`.
    pub fn cloud(&self) -> Option<&'static str> {
        let completed = self.completed();
        if completed.mechanism()? != "OAUTHBEARER" {
            return None;
        }
        let given = completed.given.get(LOGIN)?;
        CLOUDS.into_iter().find(|cloud| cloud.eq_ignore_ascii_case(&given.value))
    }

    /// Returns whether the login uses Kerberos.
    pub fn has_kerberos(&self) -> bool {
        self.completed().mechanism().as_deref() == Some("GSSAPI")
    }

    /// Returns the settings of the schema registry, without the prefix `schema.registry.`.
    pub fn registry_settings(&self) -> &BTreeMap<String, String> {
        &self.registry
    }

    /// Returns the settings from which those for the tokens of a registry start. They only have the credentials for
    /// brokers if the registry `inherits` them.
    pub fn for_registry(&self, inherits: bool) -> Self {
        let Self { mut given, token_callback, .. } = self.completed();
        given.retain(|key, _| key == RETRY_FIRST_TOKEN || (inherits && is_about_login(key)));
        let token_callback = if inherits { token_callback } else { None };
        Self { given, token_callback, ..Self::default() }
    }

    /// Returns the mechanism in upper case, if the protocol has SASL.
    fn mechanism(&self) -> Option<String> {
        let protocol = SecurityProtocol::from_name(&self.given.get("security.protocol")?.value)?;
        if !protocol.has_sasl() {
            return None;
        }
        Some(self.given.get("sasl.mechanism")?.value.to_ascii_uppercase())
    }

    /// Adds the defaults of `headwater.login` and of Kerberos, or the login that a vendor's settings for Java stand for.
    fn completed(&self) -> Self {
        let mut all = self.clone();
        if self.given.contains_key(LOGIN) {
            for (key, value) in [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "OAUTHBEARER")] {
                all.given.entry(key.to_owned()).or_insert_with(|| Given::new(key, value));
            }
        }
        // GSSAPI is the default of Java and librdkafka, so their files for Kerberos often name no mechanism.
        let is_about_kerberos = |(key, given): (&String, &Given)| {
            key.starts_with("sasl.kerberos.")
                || (key == "sasl.jaas.config" && given.value.contains(KERBEROS_MODULE))
        };
        let protocol =
            self.given.get("security.protocol").and_then(|given| SecurityProtocol::from_name(&given.value));
        if protocol.is_some_and(SecurityProtocol::has_sasl) && self.given.iter().any(is_about_kerberos) {
            let key = "sasl.mechanism";
            all.given.entry(key.to_owned()).or_insert_with(|| Given::new(key, "GSSAPI"));
        }
        let cloud = match all.mechanism().as_deref() {
            // MSK offers both mechanisms on the same port, with the same permissions.
            Some("AWS_MSK_IAM") => {
                all.set("sasl.mechanism", "OAUTHBEARER");
                Some("aws")
            }
            Some("OAUTHBEARER") => {
                HANDLERS.iter().find_map(|key| CloudLogin::cloud_of_class(&self.given.get(*key)?.value))
            }
            _ => None,
        };
        let has_other_source =
            self.token_callback.is_some() || self.given.contains_key("sasl.oauthbearer.token.endpoint.url");
        if !has_other_source && let Some(cloud) = cloud {
            all.given.entry(LOGIN.to_owned()).or_insert_with(|| Given::new(LOGIN, cloud));
        }
        all
    }
}

fn is_about_login(key: &str) -> bool {
    ["sasl.", "https.", "headwater."].iter().any(|prefix| key.starts_with(prefix))
}

impl fmt::Debug for SecuritySettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.given.keys()).finish()
    }
}

/// A setting with the name that the user chose. Not `Debug`, because the value may be secret.
#[derive(Clone, PartialEq)]
pub(crate) struct Given {
    pub(crate) name: String,
    pub(crate) value: String,
    /// For a path: what to use instead of reading it.
    pub(crate) content: Option<Arc<Content>>,
}

impl Given {
    pub(crate) fn new(name: &str, value: &str) -> Self {
        Self { name: name.to_owned(), value: value.to_owned(), content: None }
    }

    /// Returns the error for an invalid value, which it shows.
    pub(crate) fn expects(&self, what: &str) -> SettingsError {
        SettingsError(format!("`{}` expects {what}, got `{}`", self.name, self.value).into())
    }
}

/// Returns the one of several alternatives that is set.
pub(crate) fn at_most_one(alternatives: [Option<Given>; 2]) -> Result<Option<Given>, SettingsError> {
    match alternatives {
        [Some(one), Some(other)] => Err(SettingsError(
            format!("both `{}` and `{}` are set", one.name, other.name).with_hint("remove one"),
        )),
        [one, other] => Ok(one.or(other)),
    }
}

/// The settings that have not been used yet.
#[derive(Default)]
pub(crate) struct Unread(SecuritySettings);

impl Unread {
    pub(crate) fn new(settings: &SecuritySettings) -> Self {
        Self(settings.completed())
    }

    pub(crate) fn put(&mut self, key: &str, given: Given) {
        self.0.given.insert(key.to_owned(), given);
    }

    /// Adds an option of `sasl.jaas.config`, under the key `jaas.<option>`.
    pub(crate) fn add_jaas_option(&mut self, option: &str, value: String) {
        let given = Given { name: format!("sasl.jaas.config: {option}"), value, content: None };
        self.0.given.insert(format!("jaas.{option}"), given);
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<Given> {
        self.0.given.remove(key)
    }

    /// Takes a setting that may also be an option of `sasl.jaas.config`.
    pub(crate) fn take_either(&mut self, key: &str, other: &str) -> Result<Option<Given>, SettingsError> {
        at_most_one([self.take(key), self.take(other)])
    }

    /// Takes the settings whose keys start with `prefix`, and returns the rest of each key with its value.
    pub(crate) fn take_all(&mut self, prefix: &str) -> Vec<(String, String)> {
        let found = self.0.given.extract_if(.., |key, _| key.starts_with(prefix));
        found.map(|(key, given)| (key[prefix.len()..].to_owned(), given.value)).collect()
    }

    pub(crate) fn take_tls(&mut self) -> Option<Tls> {
        self.0.tls.take()
    }

    pub(crate) fn take_callback(&mut self) -> Option<TokenCallback> {
        self.0.token_callback.take()
    }

    /// Takes a setting whose value is one of `choices`, in any case.
    pub(crate) fn one_of(
        &mut self,
        key: &str,
        choices: &[&'static str],
    ) -> Result<Option<&'static str>, SettingsError> {
        let Some(given) = self.take(key) else { return Ok(None) };
        match choices.iter().find(|choice| choice.eq_ignore_ascii_case(&given.value)) {
            Some(choice) => Ok(Some(*choice)),
            None => Err(given.expects(&format!("one of {}", choices.join(", ")))),
        }
    }

    pub(crate) fn flag(&mut self, key: &str) -> Result<Option<bool>, SettingsError> {
        Ok(self.one_of(key, &["true", "false"])?.map(|value| value == "true"))
    }

    /// Returns the keys and values of the remaining settings. They include secrets.
    pub(crate) fn values(&self) -> Vec<(&str, &str)> {
        self.0.given.iter().map(|(key, given)| (key.as_str(), given.value.as_str())).collect()
    }

    /// Returns the names of the remaining settings, except the one that suits every protocol.
    pub(crate) fn names(&self) -> Vec<&str> {
        let names = self.0.given.values().map(|given| given.name.as_str());
        let names = names.filter(|name| *name != RETRY_FIRST_TOKEN);
        names.chain(self.0.token_callback.as_ref().map(|callback| callback.name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_has_every_name() {
        let page = include_str!("../../../docs/reference/security.md");
        for name in SecuritySettings::names() {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
