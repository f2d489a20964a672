//! The settings of a registry at a URL, under the names of Confluent's clients for Java and Python.
//!
//! Those for tokens are translated to the names for brokers, so that both have the same sources and the same renewal.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use headwater_security::http::Headers;
use headwater_security::{CloudLogin, SecuritySettings, Token, TokenCallback, Tokens};

const USER_INFO: &str = "basic.auth.user.info";
const SOURCE: &str = "bearer.auth.credentials.source";
/// Confluent's name of a setting, and its name for brokers.
const FOR_TOKENS: [(&str, &str); 4] = [
    ("bearer.auth.issuer.endpoint.url", "sasl.oauthbearer.token.endpoint.url"),
    ("bearer.auth.client.id", "sasl.oauthbearer.client.id"),
    ("bearer.auth.client.secret", "sasl.oauthbearer.client.secret"),
    ("bearer.auth.scope", "sasl.oauthbearer.scope"),
];
/// Prefixes of settings that only tune Confluent's clients.
const WITHOUT_EFFECT: [&str; 9] = [
    "bearer.auth.cache.",
    "bearer.auth.scope.claim.name",
    "bearer.auth.sub.claim.name",
    "cache.",
    "http.connect.timeout.ms",
    "http.read.timeout.ms",
    "max.retries",
    "retries.",
    "timeout",
];

type Given = BTreeMap<String, String>;

/// How to connect to a registry and log in. Not `Debug`, because it holds secrets.
pub(crate) struct Login {
    pub(crate) tls: SecuritySettings,
    pub(crate) proxy: Option<String>,
    /// The value of `Authorization`, for a password or a fixed token.
    pub(crate) authorization: Option<String>,
    pub(crate) routing: Routing,
    /// The settings of the source of tokens, if there is one.
    tokens: Option<SecuritySettings>,
}

/// What Confluent Cloud needs in addition to a token.
pub(crate) struct Routing {
    cluster: Option<String>,
    pool: Option<String>,
    /// Whether the tokens are those of the brokers, whose extension names another logical cluster.
    is_inherited: bool,
}

impl Routing {
    /// Returns the headers. Where a setting is missing, the extensions of the token apply.
    pub(crate) fn headers(&self, token: Option<&Token>) -> Headers {
        let extension = |name: &str| token?.extensions.get(name).cloned();
        let mut cluster = self.cluster.clone();
        if cluster.is_none() && !self.is_inherited {
            cluster = extension("logicalCluster");
        }
        let pool = self.pool.clone().or(extension("identityPoolId"));
        let headers = [("target-sr-cluster", cluster), ("confluent-identity-pool-id", pool)];
        headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

impl Login {
    pub(crate) fn read(
        urls: &str,
        settings: &[(String, String)],
        token_callback: Option<TokenCallback>,
        cluster: &SecuritySettings,
    ) -> Result<Self, Explanation> {
        let mut given = merged(urls, settings, token_callback.is_some(), cluster);
        let is_invalid = |(name, value): &(&String, &String)| {
            name.starts_with("bearer.") && value.contains(char::is_control)
        };
        if let Some((name, _)) = given.iter().find(is_invalid) {
            return Err(format!("`{name}` contains a control character").into());
        }
        let proxy = take_proxy(&mut given);
        let password = take_password(&mut given, cluster)?;
        let fixed_token = given.remove("bearer.auth.token").map(|token| format!("Bearer {token}"));
        let source = given.remove(SOURCE).unwrap_or_default().to_ascii_uppercase();
        let routing = Routing {
            cluster: given.remove("bearer.auth.logical.cluster"),
            pool: given.remove("bearer.auth.identity.pool.id"),
            is_inherited: source == "SASL_OAUTHBEARER_INHERIT",
        };
        let mut tokens = cluster.for_registry(routing.is_inherited);
        let mut has_tokens = translate_source(&source, &mut given, token_callback.is_some())?;
        if token_callback.is_some() {
            tokens.token_callback = token_callback;
        }
        let mut tls = SecuritySettings::default();
        for (name, value) in &given {
            let name =
                FOR_TOKENS.iter().find(|(own, _)| *own == name.as_str()).map_or(name.as_str(), |row| row.1);
            if WITHOUT_EFFECT.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            let is_for_tokens =
                ["sasl.", "https.", "headwater."].iter().any(|prefix| name.starts_with(prefix));
            let is_for_tls = name.starts_with("ssl.") || name.starts_with("enable.ssl.");
            let is_known = (is_for_tokens || is_for_tls) && tokens.set(name, value);
            if !is_known {
                return Err(format!("unsupported setting `{name}` for the schema registry")
                    .with_hint("use `basic.auth.user.info`, `bearer.auth.*`, `ssl.*` or `proxy`")
                    .mentions(USER_INFO, None));
            }
            if is_for_tls {
                tls.set(name, value);
            }
            if is_for_tokens {
                has_tokens = true;
            }
        }
        let has_password = password.is_some() || (has_tokens && urls.contains('@'));
        if [has_password, fixed_token.is_some(), has_tokens].iter().filter(|is_set| **is_set).count() > 1 {
            return Err("the schema registry has more than one login"
                .with_hint("give either a password, `bearer.auth.token` or a source of tokens"));
        }
        let authorization = password.map(|password| basic(&password)).or(fixed_token);
        Ok(Self { tls, proxy, authorization, routing, tokens: has_tokens.then_some(tokens) })
    }

    /// Returns the source of tokens for the registry at `host`, if it has one.
    pub(crate) fn tokens(&self, env: &Env, host: &str) -> Result<Option<Tokens>, Explanation> {
        let Some(settings) = &self.tokens else { return Ok(None) };
        let with_own_names = |text: &str| {
            let mut text = text.to_owned();
            for (own, for_brokers) in FOR_TOKENS {
                text = text.replace(for_brokers, own);
            }
            text
        };
        match Tokens::for_registry(env, settings, host, self.proxy.as_deref()) {
            Ok(tokens) => Ok(Some(tokens)),
            Err(error) if self.routing.is_inherited => Err(error.context("cannot use the brokers' login")),
            Err(error) => Err(error.explain().map_text(&with_own_names)),
        }
    }
}

/// Returns `settings` over those in the cluster's settings. These only apply to the registry that they name, and their
/// login only if there is no other.
fn merged(
    urls: &str,
    settings: &[(String, String)],
    has_callback: bool,
    cluster: &SecuritySettings,
) -> Given {
    let canonical = |name: &str| name.replace('_', ".").trim_start_matches("schema.registry.").to_owned();
    let given: Given = settings.iter().map(|(name, value)| (canonical(name), value.clone())).collect();
    let is_login = |name: &String| {
        let is_routing = name.ends_with(".logical.cluster") || name.ends_with(".identity.pool.id");
        !is_routing
            && ["basic.", "bearer.", "sasl.", "headwater."].iter().any(|prefix| name.starts_with(prefix))
    };
    let mut all = cluster.registry_settings().clone();
    if all.remove("url").is_some_and(|url| url.trim_end_matches('/') != urls.trim_end_matches('/')) {
        all.clear();
    }
    if has_callback || urls.contains('@') || given.keys().any(is_login) {
        all.retain(|name, _| !is_login(name));
    }
    all.extend(given);
    all.retain(|name, value| !value.is_empty() || name.starts_with("ssl."));
    all
}

fn take_proxy(given: &mut Given) -> Option<String> {
    let port = given.remove("proxy.port").unwrap_or_else(|| "80".into());
    let of_java = given.remove("proxy.host").map(|host| format!("{host}:{port}"));
    given.remove("proxy").or(of_java)
}

/// Returns `user:password`.
fn take_password(given: &mut Given, cluster: &SecuritySettings) -> Result<Option<String>, Explanation> {
    let own = given.remove(USER_INFO);
    match given.remove("basic.auth.credentials.source").unwrap_or_default().to_ascii_uppercase().as_str() {
        "" | "USER_INFO" | "URL" => Ok(own),
        "SASL_INHERIT" => {
            let login =
                cluster.password_login().map_err(|error| error.context("cannot use the brokers' login"));
            login.map(|(user, password)| Some(format!("{user}:{password}")))
        }
        _ => Err("`basic.auth.credentials.source` expects USER_INFO, URL or SASL_INHERIT".into()),
    }
}

/// Replaces the settings that belong to `source` with those for brokers. Returns whether it has tokens.
fn translate_source(source: &str, given: &mut Given, has_callback: bool) -> Result<bool, Explanation> {
    match source {
        "" | "STATIC_TOKEN" => return Ok(has_callback),
        "OAUTHBEARER" | "SASL_OAUTHBEARER_INHERIT" => {}
        "OAUTHBEARER_AZURE_IMDS" => {
            given.insert("sasl.oauthbearer.metadata.authentication.type".into(), "azure_imds".into());
            if let Some(query) = given.remove("bearer.auth.issuer.endpoint.query") {
                given.insert("sasl.oauthbearer.config".into(), format!("query={query}"));
            }
        }
        "CUSTOM" if has_callback => {}
        "CUSTOM" => {
            let class = given.remove("bearer.auth.custom.provider.class").unwrap_or_default();
            let cloud = CloudLogin::cloud_of_class(&class).ok_or_else(|| {
                format!("`bearer.auth.custom.provider.class` names the Java class `{class}`, which cannot run here")
                    .with_hint(&format!("set `{SOURCE}` to OAUTHBEARER, or pass a token callback"))
            })?;
            given.insert("headwater.login".into(), cloud.into());
        }
        _ => {
            return Err(format!(
                "`{SOURCE}` expects STATIC_TOKEN, OAUTHBEARER, OAUTHBEARER_AZURE_IMDS, SASL_OAUTHBEARER_INHERIT or CUSTOM"
            )
            .into());
        }
    }
    Ok(true)
}

pub(crate) fn basic(user_and_password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(user_and_password))
}
