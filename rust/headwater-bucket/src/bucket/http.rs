//! Gives `object_store` the HTTP client of `headwater-security`. Connections are reused.
//!
//! It also decides which failures are temporary, because the library's errors hide the status code.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_security::http::{Body, Connection, Proxy, Url};
use headwater_security::{ClientSecurity, SecuritySettings, Tls};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::header::CONTENT_LENGTH;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions, RetryConfig};
use tokio::time::{Instant, timeout};

use super::READ_BYTES_MAX;
use super::cloud::Cloud;
use super::settings::{Settings, invalid, is_off, variable};
use crate::{Error, Result};

/// How long a server may take to accept a connection, to answer, or to continue its answer.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Replaces [`SILENCE_MAX`] while the server copies an object or joins the parts of an upload.
const WORK_TIME_MAX: Duration = Duration::from_secs(300);
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Servers and firewalls drop idle connections, sometimes without a notice.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);
/// What the library requests from the metadata service of EC2 if it finds no other credentials.
const INSTANCE_TOKEN_PATH: &str = "/latest/api/token";
const INSTANCE_ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";
/// The headers of its requests to the metadata services of Azure and Google.
const INSTANCE_HEADERS: [&str; 2] = ["metadata", "metadata-flavor"];
const INSTANCE_WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Connector {
    env: Env,
    settings: Settings,
}

impl Connector {
    pub(super) fn new(env: &Env, settings: &Settings) -> Self {
        let mut settings = settings.clone();
        settings.fill("ca_bundle", variable(settings.cloud.ca_variable()));
        Self { env: env.clone(), settings }
    }

    pub(super) fn client(&self, allows_http: bool) -> HttpClient {
        HttpClient::new(Client {
            connector: self.clone(),
            allows_http,
            tls: OnceLock::new(),
            idle: Mutex::default(),
            has_succeeded: AtomicBool::new(false),
        })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connector")
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        Ok(self.client(allows_http.is_some_and(|value| !is_off(&value))))
    }
}

pub(super) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// The message does not quote the URL, which may contain credentials.
pub(super) fn check_endpoint(cloud: Cloud, url: Option<&str>) -> Result<()> {
    if url.is_some_and(|url| url.contains('?') || Url::parse(url).is_none()) {
        let problem = format!("{} is invalid", cloud.endpoint_variable());
        return Err(invalid(&problem, "write a URL such as `https://host:9000`"));
    }
    Ok(())
}

struct Client {
    connector: Connector,
    allows_http: bool,
    tls: OnceLock<Result<Option<Tls>>>,
    idle: Mutex<Vec<Idle>>,
    has_succeeded: AtomicBool,
}

struct Idle {
    url: Url,
    since: Instant,
    connection: Connection,
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Client")
    }
}

impl HttpService for Client {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, std::result::Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let lists_roles = request.uri().path() == INSTANCE_ROLES_PATH;
            let asks_instance = request.uri().path() == INSTANCE_TOKEN_PATH
                || INSTANCE_HEADERS.iter().any(|name| request.headers().contains_key(*name));
            let response = if asks_instance && !self.has_succeeded.load(Ordering::Relaxed) {
                self.probe_instance(request).await
            } else {
                match self.exchange(request).await {
                    Ok(response) if lists_roles && response.status() == 404 => {
                        Err(no_credentials(self.cloud()))
                    }
                    other => other,
                }
            };
            response.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
        })
    }
}

impl Client {
    fn cloud(&self) -> Cloud {
        self.connector.settings.cloud
    }

    /// Outside of the cloud, this failure means that there are no credentials. Retries would only delay that message.
    async fn probe_instance(&self, request: HttpRequest) -> Result<HttpResponse> {
        if self.cloud() == Cloud::Aws
            && variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| !is_off(&value))
        {
            return Err(no_credentials(Cloud::Aws));
        }
        match timeout(INSTANCE_WAIT_MAX, self.exchange(request)).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(response),
            _ => Err(no_credentials(self.cloud())),
        }
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse> {
        let cloud = self.cloud();
        let url = Url::parse(&request.uri().to_string()).ok_or_else(|| {
            Error::Failed("an endpoint is invalid".with_hint("check the URLs in the settings"))
        })?;
        let size = request.body().content_length();
        if [Method::PUT, Method::POST].contains(request.method()) {
            request.headers_mut().entry(CONTENT_LENGTH).or_insert(size.into());
        }
        let is_work = (request.method() == Method::POST && size > 0)
            || ["x-amz-copy-source", "x-goog-copy-source"]
                .iter()
                .any(|name| request.headers().contains_key(*name));
        let request = request.map(|body| Body::new(body.map_err(io::Error::other)));
        let mut connection = timeout(SILENCE_MAX, self.connection(&url))
            .await
            .map_err(|late| failure(cloud, &url, &late.into()))??;
        let response =
            connection.send(request, READ_BYTES_MAX, if is_work { WORK_TIME_MAX } else { SILENCE_MAX }).await;
        let (head, body) = response.map_err(|error| failure(cloud, &url, &error))?.into_parts();
        if matches!(head.status.as_u16(), 301 | 307 | 400)
            && let Some(region) =
                head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok())
            && let Some(used) = self.connector.settings.get("aws_region").filter(|used| *used != region)
        {
            let problem = format!("the bucket is not in the region {used}");
            return Err(Error::Failed(problem.with_hint(&format!("set AWS_REGION={region}"))));
        }
        let is_temporary = matches!(head.status.as_u16(), 408 | 429 | 500 | 502..=504)
            // Another write of the same key is still running, and that one may fail. At Azure, it has succeeded.
            || head.status == 409 && cloud != Cloud::Azure
            || head.status == 400
                && element(&String::from_utf8_lossy(&body), "Code") == Some("RequestTimeout");
        if is_temporary {
            return Err(Error::Unavailable(format!("{} answers {}", url.authority, head.status).into()));
        }
        if head.status.is_success() {
            self.has_succeeded.store(true, Ordering::Relaxed);
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX {
                idle.push(Idle { url, since: self.connector.env.now(), connection });
            }
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    fn take_idle(&self, url: &Url) -> Option<Connection> {
        let mut all = self.idle.lock();
        all.retain(|idle| self.connector.env.now() < idle.since + IDLE_TIME_MAX);
        let index = all
            .iter()
            .rposition(|idle| idle.url.is_https == url.is_https && idle.url.authority == url.authority)?;
        Some(all.remove(index).connection)
    }

    async fn connection(&self, url: &Url) -> Result<Connection> {
        while let Some(mut connection) = self.take_idle(url) {
            if connection.is_reusable().await {
                return Ok(connection);
            }
        }
        if !url.is_https && !self.allows_http {
            return Err(Error::Failed(
                format!("{} would get a secret without TLS", url.authority).with_hint("use https"),
            ));
        }
        let tls =
            if url.is_https { self.tls.get_or_init(|| load_tls(&self.connector)).clone()? } else { None };
        let proxy = match self.connector.settings.get("proxy_url") {
            Some(value) => Proxy::named(url, "`proxy_url`", value),
            None => Proxy::for_url(url),
        };
        let proxy = proxy.map_err(Error::Failed)?;
        Connection::open(&self.connector.env, url, tls, proxy).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => rejected(self.cloud(), url, &error),
            _ => failure(self.cloud(), url, &error),
        })
    }
}

fn load_tls(Connector { env, settings: store }: &Connector) -> Result<Option<Tls>> {
    let mut settings = SecuritySettings::default();
    settings.set("security.protocol", "SSL");
    settings.set("ssl.ca.location", store.get("ca_bundle").unwrap_or_default());
    if store.has("allow_invalid_certificates") {
        settings.set("enable.ssl.certificate.verification", "false");
    }
    match ClientSecurity::load(env, &settings) {
        Ok(security) => Ok(security.tls),
        Err(error) => Err(Error::Failed(
            error.explain().map_text(&|text| text.replace("ssl.ca.location", store.cloud.ca_variable())),
        )),
    }
}

fn failure(cloud: Cloud, url: &Url, error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported => {
            Error::Failed(error.context(&url.authority))
        }
        _ => Error::Unavailable(
            error
                .context(&format!("no answer from {}", url.authority))
                .with_hint(&format!("check the URL, {} and the network", cloud.endpoint_variable())),
        ),
    }
}

fn no_credentials(cloud: Cloud) -> Error {
    Error::Failed("found no credentials".with_hint(cloud.login_hint()))
}

fn rejected(cloud: Cloud, url: &Url, error: &io::Error) -> Error {
    // The hint of `error` is dropped, because it names the settings of a Kafka client.
    let problem = error.explain().message().replace("ssl.ca.location", cloud.ca_variable());
    Error::Failed(format!("TLS with {} failed: {problem}", url.authority).with_hint(&format!(
        "check {} and {}",
        cloud.endpoint_variable(),
        cloud.ca_variable()
    )))
}

/// Returns the text of an element in an error document.
pub(super) fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once('<')?;
    Some(text)
}
