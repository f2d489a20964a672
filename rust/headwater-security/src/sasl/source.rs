//! Where tokens come from: an endpoint, a file, a cloud's library, or a callback of the application.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};

use super::LoginError;
use super::endpoint::Endpoint;
use crate::cloud::{CLOUDS, CloudLogin, without_package};
use crate::files;
use crate::settings::{Given, HANDLERS, LOGIN, SettingsError, Unread};
use crate::token::{Token, TokenCallback};

/// Java's default of `unsecuredLoginLifetimeSeconds`.
const UNSECURED_LIFETIME_SECONDS: i64 = 3600;
/// The classes of Kafka and Strimzi that do what the other settings say.
const STANDARD_CLASSES: [&str; 6] = [
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
    "FileJwtRetriever",
    "JaasClientOauthLoginCallbackHandler",
    "OAuthBearerLoginCallbackHandler",
    "OAuthBearerUnsecuredLoginCallbackHandler",
];

/// The server that gets the tokens.
#[derive(Default)]
pub(crate) struct Recipient<'a> {
    /// Empty if it is unknown.
    pub(crate) host: &'a str,
    pub(crate) is_registry: bool,
    /// The proxy in its settings, which also leads to the token endpoint.
    pub(crate) proxy: Option<&'a str>,
}

pub(super) enum Source {
    Callback(TokenCallback),
    Cloud(TokenCallback),
    File(TokenCallback),
    Endpoint(Box<Endpoint>),
}

impl Source {
    pub(super) fn read(env: &Env, settings: &mut Unread, to: &Recipient<'_>) -> Result<Self, SettingsError> {
        settings.one_of("sasl.oauthbearer.method", &["default", "oidc"])?;
        let callback = settings.take_callback();
        let cloud = settings.one_of(LOGIN, &CLOUDS)?;
        let url = settings.take_either("sasl.oauthbearer.token.endpoint.url", "jaas.token.endpoint.uri")?;
        let names = [
            callback.as_ref().map(|callback| callback.name),
            cloud.map(|_| LOGIN),
            url.as_ref().map(|url| url.name.as_str()),
        ];
        if let [one, other, ..] = Vec::from_iter(names.into_iter().flatten())[..] {
            return Err(SettingsError(format!("both `{one}` and `{other}` are set").with_hint("remove one")));
        }
        if let Some(callback) = callback {
            return Ok(Self::Callback(callback));
        }
        if let Some(cloud) = cloud {
            return of_cloud(cloud, settings, to).map(Self::Cloud);
        }
        check_classes(settings)?;
        if settings.one_of("sasl.oauthbearer.metadata.authentication.type", &["none", "azure_imds"])?
            == Some("azure_imds")
        {
            return Ok(Self::Endpoint(Box::new(Endpoint::for_azure_metadata(env, url, settings)?)));
        }
        Ok(match url {
            Some(url) if let Some(path) = path_of(&url.value) => Self::File(from_file(env, path)),
            Some(url) => Self::Endpoint(Box::new(Endpoint::for_tokens(env, &url, settings, to.proxy)?)),
            None => Self::Callback(unsecured(env, settings)?),
        })
    }

    /// Returns a token that can be sent.
    pub(super) async fn request(&self, env: &Env) -> Result<Token, LoginError> {
        let token = match self {
            Self::Endpoint(endpoint) => endpoint.request(env).await?,
            Self::Callback(callback) | Self::Cloud(callback) | Self::File(callback) => {
                let TokenCallback { name, call, .. } = callback.clone();
                let outcome = env.blocking(move || call()).await;
                outcome.map_err(|why| LoginError::Failed(why.context(&format!("no token from `{name}`"))))?
            }
        };
        if token.value.is_empty() || !token.value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(LoginError::Failed(
                "the OAuth token is empty, or has spaces or special characters".into(),
            ));
        }
        check_extensions(&token.extensions).map_err(LoginError::Failed)?;
        Ok(token)
    }
}

fn of_cloud(
    cloud: &'static str,
    settings: &mut Unread,
    to: &Recipient<'_>,
) -> Result<TokenCallback, SettingsError> {
    for key in HANDLERS {
        // Any other class stays unread, and so causes a warning.
        if let Some(class) = settings.take(key)
            && CloudLogin::cloud_of_class(&class.value) != Some(cloud)
        {
            settings.put(key, class);
        }
    }
    let mut options = BTreeMap::from_iter(settings.take_all("jaas."));
    for (key, option) in [
        ("sasl.oauthbearer.client.id", "clientId"),
        ("sasl.oauthbearer.client.secret", "clientSecret"),
        ("sasl.oauthbearer.scope", "scope"),
    ] {
        if let Some(given) = settings.take(key) {
            options.insert(option.to_owned(), given.value);
        }
    }
    if let Some(given) = settings.take("sasl.oauthbearer.config") {
        options.extend(options_in(&given)?);
    }
    let login = CloudLogin { cloud, host: to.host.to_owned(), is_for_registry: to.is_registry, options };
    login.callback().map_err(SettingsError)
}

/// Parses `sasl.oauthbearer.config`. The error does not show it, because it may hold a secret.
pub(super) fn options_in(given: &Given) -> Result<BTreeMap<String, String>, SettingsError> {
    let mut options = BTreeMap::new();
    for pair in given.value.split([',', ' ']).filter(|pair| !pair.is_empty()) {
        let Some((name, value)) = pair.split_once('=') else {
            return Err(SettingsError(format!("`{}` expects a list of name=value", given.name).into()));
        };
        options.insert(name.to_owned(), value.to_owned());
    }
    Ok(options)
}

/// Rejects Java classes that would get the token in another way than Kafka's own.
fn check_classes(settings: &mut Unread) -> Result<(), SettingsError> {
    for key in ["sasl.login.callback.handler.class", "sasl.oauthbearer.jwt.retriever.class"] {
        if let Some(class) = settings.take(key)
            && !STANDARD_CLASSES.contains(&without_package(&class.value))
        {
            return Err(SettingsError(
                format!("`{}` names the Java class `{}`, which cannot run here", class.name, class.value)
                    .with_hint(
                        "set `headwater.login` to aws, azure or google; or remove the class, and set \
                         `sasl.oauthbearer.token.endpoint.url` or pass a token callback",
                    ),
            ));
        }
    }
    Ok(())
}

pub(super) fn check_extensions(extensions: &BTreeMap<String, String>) -> Result<(), Explanation> {
    for (name, value) in extensions {
        let is_name =
            !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        if !is_name || !value.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
            return Err(format!(
                "invalid SASL extension `{name}`: its name must be letters other than `auth`, its value ASCII text"
            ).into());
        }
    }
    Ok(())
}

/// Returns the path of a `file:` URL.
pub(crate) fn path_of(url: &str) -> Option<PathBuf> {
    headwater_env::path_of_file_url(url).map(PathBuf::from)
}

/// Reads the token from a file at each login, so that another program can replace it.
fn from_file(env: &Env, path: PathBuf) -> TokenCallback {
    let env = env.clone();
    TokenCallback::new("sasl.oauthbearer.token.endpoint.url", move || {
        let bytes =
            files::read(&env, &path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
        Ok(Token { value: String::from_utf8_lossy(&bytes).trim().to_owned(), ..Token::default() })
    })
}

/// Creates the unsigned tokens that Kafka uses for development if nothing else is configured.
fn unsecured(env: &Env, settings: &mut Unread) -> Result<TokenCallback, SettingsError> {
    let claims = settings.take_all("jaas.unsecuredLoginStringClaim_");
    if claims.is_empty() {
        return Err(SettingsError("OAUTHBEARER needs tokens".with_hint(
            "set `sasl.oauthbearer.token.endpoint.url` or `headwater.login`, or pass a token callback",
        )));
    }
    let lifetime_seconds = match settings.take("jaas.unsecuredLoginLifetimeSeconds") {
        Some(given) => given.value.parse::<u32>().map_err(|_| given.expects("a number of seconds"))?.into(),
        None => UNSECURED_LIFETIME_SECONDS,
    };
    let env = env.clone();
    Ok(TokenCallback::new("sasl.jaas.config", move || {
        let now = env.wall_ms() / 1000;
        let mut claims = serde_json::Value::from_iter(claims.iter().cloned());
        claims["iat"] = now.into();
        claims["exp"] = (now + lifetime_seconds).into();
        let header = BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
        let claims = BASE64_URL_SAFE_NO_PAD.encode(claims.to_string());
        Ok(Token { value: format!("{header}.{claims}."), ..Token::default() })
    }))
}
