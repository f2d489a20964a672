//! The settings of Google Cloud Storage, with Google's application default credentials.
//!
//! Deliberately absent: the protocols of identity federation and of impersonation. Google's library runs them for us.

use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::{Env, crashsafe};
use object_store::gcp::{GcpCredential, GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::Value;

use super::cloud::Cloud;
use super::http::{Connector, check_endpoint, no_retries};
use super::settings::{Settings, fits_header, invalid, variable};
use super::vendor::VendorLogin;
use crate::Result;

const FILE_BYTES_MAX: usize = 1 << 20;
const LOGINS: [&str; 5] =
    ["service_account", "service_account_key", "application_credentials", "bearer_token", "skip_signature"];

/// Completes the `settings` of the user, and returns the client of a bucket.
pub(super) fn open(
    env: &Env,
    bucket: &str,
    settings: &mut Settings,
) -> Result<object_store::Result<GoogleCloudStorage>> {
    // This option of gcsfs has many forms.
    match settings.take("token").as_deref() {
        None | Some("google_default" | "cloud") => {}
        Some("anon") => settings.fill("skip_signature", Some("true")),
        Some(file) if file.starts_with('{') || file.ends_with(".json") => {
            settings.fill("service_account", Some(file));
        }
        token => settings.fill("bearer_token", token),
    }
    let is_given = settings.has_any(&LOGINS);
    settings.complete(Settings::of_variables(Cloud::Google), &LOGINS);
    if let (None, Some(server)) = (settings.get("base_url"), variable("STORAGE_EMULATOR_HOST")) {
        let scheme = if server.contains("://") { "" } else { "http://" };
        settings.fill("base_url", Some(format!("{scheme}{server}")));
        if !is_given {
            settings.fill("skip_signature", Some("true"));
        }
    }
    let endpoint = settings.take("base_url");
    settings.fill("base_url", endpoint.as_deref().map(|url| url.trim_end_matches('/')));
    check_endpoint(Cloud::Google, settings.get("base_url"))?;
    settings.check_headers(&["google_bearer_token"])?;

    let login = log_in(env, settings, is_given)?;
    let mut builder = GoogleCloudStorageBuilder::new();
    for (key, value) in settings.of_library() {
        builder = builder.with_config(key, value);
    }
    if let Some(login) = login {
        builder = builder.with_credentials(Arc::new(login));
    }
    let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true).with_retry(no_retries());
    Ok(builder.with_http_connector(Connector::new(env, settings)).build())
}

/// Leaves one login in the settings, or returns that of Google's library. `is_given` says that it is an option.
fn log_in(env: &Env, settings: &mut Settings, is_given: bool) -> Result<Option<VendorLogin<GcpCredential>>> {
    let named =
        ["service_account_key", "service_account", "application_credentials"].map(|name| settings.take(name));
    if settings.has_any(&["bearer_token", "skip_signature"]) {
        // With a token, the library does not read the default file.
        settings.fill("bearer_token", Some("none"));
        return Ok(None);
    }
    let Some(source) = named.into_iter().flatten().next().or_else(|| default_file(env)) else {
        return Ok(None);
    };
    let is_inline = source.trim_start().starts_with('{');
    let hint = Cloud::Google.login_hint();
    // The messages quote neither the file nor its name, which may be a key in the wrong form.
    let content = if is_inline {
        source.clone().into_bytes()
    } else {
        crashsafe::read_file(env.disk(), source.as_ref(), FILE_BYTES_MAX).map_err(|error| {
            invalid(&format!("cannot read the file with the credentials: {}", error.kind()), hint)
        })?
    };
    let json: Value =
        serde_json::from_slice(&content).map_err(|_| invalid("the credentials are not valid JSON", hint))?;
    match json["type"].as_str() {
        None | Some("service_account") => settings.fill("service_account_key", Some(json.to_string())),
        Some("authorized_user") if !is_inline => settings.fill("application_credentials", Some(source)),
        Some(_) if is_given || is_inline => {
            let hint = "name their file in GOOGLE_APPLICATION_CREDENTIALS";
            return Err(invalid("this kind of credentials cannot be passed directly", hint));
        }
        Some(_) => {
            let failure = "Google's default credentials give no token";
            return VendorLogin::new(env, Cloud::Google, None, parse, failure).map(Some);
        }
    }
    Ok(None)
}

/// Returns the file of `gcloud auth application-default login`, if it exists.
fn default_file(env: &Env) -> Option<String> {
    let usual =
        variable("APPDATA").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".config")));
    let folder =
        variable("CLOUDSDK_CONFIG").map(PathBuf::from).or(usual.map(|parent| parent.join("gcloud")))?;
    let file = folder.join("application_default_credentials.json");
    env.disk().exists(&file).ok()?.then(|| file.to_string_lossy().into_owned())
}

fn parse(token: &str) -> Option<GcpCredential> {
    fits_header(token).then(|| GcpCredential { bearer: token.to_owned() })
}
