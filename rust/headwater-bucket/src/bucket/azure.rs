//! The settings of Azure's Blob Storage, Data Lake Storage and OneLake.
//!
//! Without a login in the settings, it tries the managed identity and then the Azure CLI, as Azure's libraries do.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use headwater_env::Env;
use hyper::{Request, StatusCode};
use object_store::azure::{
    AzureAuthorizer, AzureCredential, AzureCredentialProvider, MicrosoftAzure, MicrosoftAzureBuilder,
};
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::path::Path;
use object_store::{CredentialProvider, Error as StoreError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::cloud::Cloud;
use super::http::{Connector, check_endpoint, no_retries};
use super::settings::{Settings, fits_header, invalid, variable};
use super::vendor::VendorLogin;
use crate::Result;

const LOGINS: [&str; 10] = [
    "account_key",
    "sas_token",
    "bearer_token",
    "client_secret",
    "federated_token_file",
    "fabric_session_token",
    "credential_type",
    "use_azure_cli",
    "use_emulator",
    "skip_signature",
];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');

/// Completes the `settings` of the user, and returns the clients of a container. `host` is that of an `abfss://` URL.
pub(super) fn open(
    env: &Env,
    container: &str,
    host: Option<&str>,
    settings: &mut Settings,
) -> Result<object_store::Result<(MicrosoftAzure, Deleter)>> {
    let endpoint = resolve(host, settings)?;
    let connector = Connector::new(env, settings);
    let mut builder = MicrosoftAzureBuilder::new().with_allow_http(true);
    for (key, value) in settings.of_library() {
        builder = builder.with_config(key, value);
    }
    let builder =
        builder.with_container_name(container).with_endpoint(endpoint.clone()).with_retry(no_retries());
    let builder = builder.with_http_connector(connector.clone());
    let cli = |failure| VendorLogin::new(env, Cloud::Azure, None, parse, failure).map(Arc::new);
    let store = if settings.has("use_azure_cli") {
        builder.with_credentials(cli("the Azure CLI gives no token")?).build()
    } else if settings.has_any(&LOGINS) {
        builder.build()
    } else {
        let cli =
            cli("found no credentials: there is no managed identity, and the Azure CLI gives no token")?;
        builder.clone().build().and_then(|managed| {
            let logins = [Arc::clone(managed.credentials()), cli];
            builder.with_credentials(Arc::new(FirstLogin { logins, chosen: OnceLock::new() })).build()
        })
    };
    Ok(store.map(|store| {
        let deleter = Deleter {
            client: connector.client(true),
            container_url: format!("{endpoint}/{container}"),
            account: settings.get("account_name").unwrap_or_default().to_owned(),
            login: (!settings.has("skip_signature")).then(|| Arc::clone(store.credentials())),
        };
        (store, deleter)
    }))
}

/// Completes the settings, and returns the URL of the account.
fn resolve(host: Option<&str>, settings: &mut Settings) -> Result<String> {
    let mut variables = Settings::of_variables(Cloud::Azure);
    read_connection_string(settings)?;
    read_connection_string(&mut variables)?;
    if let Some((account, _)) = host.and_then(|host| host.split_once('.')) {
        if settings.get("account_name").is_some_and(|name| name != account) {
            return Err(invalid(
                "the URL and the options name different accounts",
                "remove one of the names",
            ));
        }
        settings.fill("account_name", Some(account));
    }
    if let Some(own) = settings.get("account_name")
        && let Some(other) = variables.get("account_name")
        && own != other
    {
        // These belong to the other account.
        variables.remove(&["account_key", "sas_token", "endpoint"]);
    }
    settings.complete(variables, &LOGINS);
    settings.fill("msi_endpoint", variable("IDENTITY_ENDPOINT"));
    if let Some(authority) = settings.take("authority_host") {
        // Kubernetes sets it with a final slash, and Azure's libraries also accept a host name.
        let scheme = if authority.contains("://") { "" } else { "https://" };
        settings.fill("authority_host", Some(format!("{scheme}{}", authority.trim_end_matches('/'))));
    }
    settings.check_headers(&["azure_storage_account_name", "azure_storage_token"])?;
    if settings.has_any(&["client_secret", "federated_token_file"])
        && !settings.has_any(&["account_key", "bearer_token", "sas_token"])
        && !(settings.has("client_id") && settings.has("tenant_id"))
    {
        return Err(invalid(
            "the login with Entra ID is incomplete",
            "set AZURE_TENANT_ID and AZURE_CLIENT_ID",
        ));
    }
    let endpoint = if settings.has("use_emulator") {
        settings.fill("account_name", Some("devstoreaccount1"));
        let server = variable("AZURITE_BLOB_STORAGE_URL").unwrap_or("http://127.0.0.1:10000".into());
        format!("{}/{}", server.trim_end_matches('/'), settings.get("account_name").unwrap_or_default())
    } else {
        let account = settings.get("account_name").ok_or_else(|| {
            invalid(
                "the storage account is unknown",
                "set AZURE_STORAGE_ACCOUNT_NAME, or write `abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX`",
            )
        })?;
        let domain =
            if settings.has("use_fabric_endpoint") { "fabric.microsoft.com" } else { "core.windows.net" };
        let usual = format!("https://{}", host.map_or(format!("{account}.blob.{domain}"), str::to_owned));
        // The library speaks the protocol of blobs, which a data lake serves under this name.
        settings.get("endpoint").unwrap_or(&usual).trim_end_matches('/').replacen(".dfs.", ".blob.", 1)
    };
    check_endpoint(Cloud::Azure, Some(&endpoint))?;
    Ok(endpoint)
}

/// Replaces the connection string by its parts.
fn read_connection_string(settings: &mut Settings) -> Result<()> {
    let Some(text) = settings.take("connection_string") else { return Ok(()) };
    let part = |wanted: &str| {
        let mut parts = text.split(';').filter_map(|part| part.trim().split_once('='));
        parts.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    };
    let host = part("BlobEndpoint").and_then(|url| url.split_once("://")?.1.split_once(".blob."));
    let account = part("AccountName").or(host.map(|(account, _)| account));
    if account.or(part("BlobEndpoint")).or(part("UseDevelopmentStorage")).is_none() {
        return Err(invalid(
            "the connection string names no account",
            "copy it from the access keys of the account",
        ));
    }
    let protocol = part("DefaultEndpointsProtocol").unwrap_or("https");
    let usual = account
        .zip(part("EndpointSuffix"))
        .map(|(name, suffix)| format!("{protocol}://{name}.blob.{suffix}"));
    // An emulator has the account at the end of its path.
    let in_path = part("BlobEndpoint").and_then(|url| url.trim_end_matches('/').rsplit('/').next());
    settings.fill("account_name", account.or(in_path));
    settings.fill("account_key", part("AccountKey"));
    settings.fill("sas_token", part("SharedAccessSignature"));
    settings.fill("use_emulator", part("UseDevelopmentStorage"));
    settings.fill("endpoint", part("BlobEndpoint").map(str::to_owned).or(usual));
    Ok(())
}

fn parse(token: &str) -> Option<AzureCredential> {
    fits_header(token).then(|| AzureCredential::BearerToken(token.to_owned()))
}

/// Keeps to the first of two logins that works, so that an outage never changes the identity.
#[derive(Debug)]
struct FirstLogin {
    logins: [AzureCredentialProvider; 2],
    chosen: OnceLock<usize>,
}

impl CredentialProvider for FirstLogin {
    type Credential = AzureCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AzureCredential>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            if let Some(index) = self.chosen.get() {
                return self.logins[*index].get_credential().await;
            }
            let (index, credential) = match self.logins[0].get_credential().await {
                Ok(credential) => (0, credential),
                Err(_) => (1, self.logins[1].get_credential().await?),
            };
            self.chosen.get_or_init(|| index);
            Ok(credential)
        })
    }
}

/// Deletes single blobs. The library only deletes in batches, which not every service and login allows.
pub(super) struct Deleter {
    client: HttpClient,
    container_url: String,
    account: String,
    login: Option<AzureCredentialProvider>,
}

impl Deleter {
    pub(super) async fn delete(&self, path: &Path) -> object_store::Result<()> {
        let failed = |source| StoreError::Generic { store: "Azure", source };
        let url = format!("{}/{}", self.container_url, utf8_percent_encode(path.as_ref(), ESCAPED));
        let mut request =
            Request::delete(url).body(HttpRequestBody::empty()).map_err(|error| failed(error.into()))?;
        if let Some(login) = &self.login {
            AzureAuthorizer::new(&*login.get_credential().await?, &self.account)
                .try_authorize(&mut request)?;
        }
        let response = self.client.execute(request).await.map_err(|error| failed(error.into()))?;
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        let body = response.into_body().bytes().await.unwrap_or_default();
        Err(failed(format!("{status}: {}", String::from_utf8_lossy(&body)).into()))
    }
}
