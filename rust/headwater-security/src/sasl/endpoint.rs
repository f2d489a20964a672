//! Requests to an OAuth server, one per connection: for tokens with client credentials (RFC 6749, section 4.4;
//! KIP-768), for the tokens of a managed identity on Azure, and for its public keys.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use serde_json::Value;

use super::LoginError;
use super::source::options_in;
use crate::http::{Api, Headers, Proxy, Response, Url, percent_encoded};
use crate::settings::{Given, SettingsError, Unread};
use crate::tls::Tls;
use crate::token::{Token, without_secret};

/// Shorter than the default of `socket.connection.setup.timeout.ms`, so that the error names the endpoint.
const TIMEOUT: Duration = Duration::from_secs(8);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// How many characters of the endpoint's explanation an error shows.
const EXPLANATION_MAX: usize = 300;
const AZURE_METADATA_URL: &str = "http://169.254.169.254/metadata/identity/oauth2/token";

pub(crate) struct Endpoint {
    api: Api,
    method: &'static str,
    body: String,
    /// The forms in which a request has the secret.
    secrets: Vec<String>,
}

impl Endpoint {
    pub(super) fn for_tokens(
        env: &Env,
        url: &Given,
        settings: &mut Unread,
        proxy: Option<&str>,
    ) -> Result<Self, SettingsError> {
        settings.one_of("sasl.oauthbearer.grant.type", &["client_credentials"])?;
        let is_encoded = settings.flag("sasl.oauthbearer.header.urlencode")?.unwrap_or(false);
        let mut credential = |key: &str, option| match settings.take_either(key, option)? {
            Some(given) => Ok(if is_encoded { percent_encoded(&given.value) } else { given.value }),
            None => Err(SettingsError(
                format!("`{}` needs client credentials", url.name).with_hint(&format!("set `{key}`")),
            )),
        };
        let id = credential("sasl.oauthbearer.client.id", "jaas.clientId")?;
        let secret = credential("sasl.oauthbearer.client.secret", "jaas.clientSecret")?;
        let scope = settings.take_either("sasl.oauthbearer.scope", "jaas.scope")?;
        let mut body = "grant_type=client_credentials".to_owned();
        for (name, given) in [("scope", scope), ("audience", settings.take("jaas.audience"))] {
            if let Some(given) = given {
                body += &format!("&{name}={}", percent_encoded(&given.value));
            }
        }
        let login = BASE64_STANDARD.encode(format!("{id}:{secret}"));
        let headers = vec![
            ("authorization", format!("Basic {login}")),
            ("content-type", "application/x-www-form-urlencoded".into()),
        ];
        let mut api = Self::api(env, url, headers, settings)?;
        if let Some(proxy) = proxy {
            api.proxy = Proxy::named(&api.url, "`proxy`", proxy).map_err(SettingsError)?;
        }
        Ok(Self { api, method: "POST", body, secrets: vec![login, secret] })
    }

    /// Asks the metadata service of an Azure machine, as librdkafka does for `azure_imds`.
    pub(super) fn for_azure_metadata(
        env: &Env,
        url: Option<Given>,
        settings: &mut Unread,
    ) -> Result<Self, SettingsError> {
        let options = match settings.take("sasl.oauthbearer.config") {
            Some(given) => options_in(&given)?,
            None => Default::default(),
        };
        let mut url = url.unwrap_or_else(|| Given::new("sasl.oauthbearer.config", AZURE_METADATA_URL));
        if let Some(query) = options.get("query") {
            url.value = format!("{}?{query}", url.value.split('?').next().unwrap_or_default());
        }
        if !url.value.contains('?') {
            return Err(SettingsError("`azure_imds` needs a query".with_hint(
                "set `sasl.oauthbearer.config` to `query=api-version=2018-02-01&resource=…&client_id=…`",
            )));
        }
        let mut endpoint = Self::for_document(env, &url, settings)?;
        endpoint.api.headers.push(("metadata", "true".into()));
        Ok(endpoint)
    }

    pub(crate) fn for_document(env: &Env, url: &Given, settings: &mut Unread) -> Result<Self, SettingsError> {
        let api = Self::api(env, url, Headers::new(), settings)?;
        Ok(Self { api, method: "GET", body: String::new(), secrets: Vec::new() })
    }

    fn api(
        env: &Env,
        url: &Given,
        mut headers: Headers,
        settings: &mut Unread,
    ) -> Result<Api, SettingsError> {
        // The URL is not shown, because it may hold a password.
        let parts = Url::parse(&url.value).ok_or_else(|| {
            SettingsError(
                format!("`{}` expects https://host[:port]/path, http://… or file:…", url.name).into(),
            )
        })?;
        headers.push(("accept", "application/json".into()));
        let tls = if parts.is_https { Some(Tls::for_token_endpoint(env, settings)?) } else { None };
        let proxy = Proxy::for_url(&parts).map_err(SettingsError)?;
        Ok(Api { url: parts, tls, proxy, headers, body_bytes_max: RESPONSE_BYTES_MAX })
    }

    async fn send(&self, env: &Env) -> io::Result<Response> {
        tokio::time::timeout(TIMEOUT, self.api.send(env, self.method, "", &[], self.body.clone())).await?
    }

    /// Returns the body of the response, or why there is none.
    pub(crate) async fn document(&self, env: &Env) -> Result<Vec<u8>, String> {
        match self.send(env).await.map_err(|error| error.to_string())? {
            Response { status: 200, body } => Ok(body),
            response => Err(format!("HTTP status {}", response.status)),
        }
    }

    pub(super) async fn request(&self, env: &Env) -> Result<Token, LoginError> {
        let about = |why: Explanation| {
            why.context(&format!("no token from the OAuth endpoint {}", self.api.authority()))
        };
        let asked_at_ms = env.wall_ms();
        match self.send(env).await {
            Ok(response) if matches!(response.status, 408 | 429) || response.status >= 500 => {
                Err(LoginError::Unavailable(about(format!("HTTP status {}", response.status).into())))
            }
            Ok(response) => {
                response.token(asked_at_ms, &self.secrets).map_err(|why| LoginError::Failed(about(why)))
            }
            Err(error) if is_final(&error) => Err(LoginError::Failed(about(error.explain()))),
            Err(error) => Err(LoginError::Unavailable(about(error.explain()))),
        }
    }
}

/// Returns whether the certificate, the answer or the proxy is wrong.
fn is_final(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied)
}

impl Response {
    pub(crate) fn token(&self, now_ms: i64, secrets: &[String]) -> Result<Token, Explanation> {
        let json: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let (200, Some(value)) = (self.status, json["access_token"].as_str()) else {
            // Show only the fields of RFC 6749, section 5.2, because the rest may hold a token.
            let fields = ["error", "error_description"].into_iter().filter_map(|field| json[field].as_str());
            let hidden =
                |text: &str| secrets.iter().fold(text.to_owned(), |text, one| without_secret(&text, one));
            let explanation: String =
                fields.map(|text| format!(", {}", hidden(text).escape_debug())).collect();
            return Err(format!(
                "HTTP status {} without `access_token`{explanation:.EXPLANATION_MAX$}",
                self.status
            )
            .with_hint("check the URL, the client id, the secret and the scope"));
        };
        // Some providers send the number as a string.
        let lifetime = &json["expires_in"];
        let seconds = lifetime.as_i64().or_else(|| lifetime.as_str()?.parse().ok());
        let expires_at_ms = seconds.map(|seconds| now_ms.saturating_add(seconds.saturating_mul(1000)));
        let token = Token { value: value.to_owned(), expires_at_ms, ..Token::default() };
        Ok(Token { expires_at_ms: token.expiry_ms(), ..token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lifetime_may_be_text() {
        let body = br#"{"access_token":"t","expires_in":"2"}"#.to_vec();
        let token = Response { status: 200, body }.token(5, &[]).unwrap();
        assert_eq!((token.value.as_str(), token.expires_at_ms), ("t", Some(2005)));
    }

    #[test]
    fn errors_show_only_the_explanation() {
        let body =
            br#"{"error":"invalid_client","error_description":"no\nsuch hunter2","id_token":"hidden"}"#;
        let error = Response { status: 401, body: body.to_vec() }
            .token(0, &["hunter2".into()])
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains(r"401 without `access_token`, invalid_client, no\nsuch ***;"), "{error}");
        assert!(!error.contains("hidden"));
    }
}
