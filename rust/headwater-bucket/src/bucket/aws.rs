//! The settings of S3. As in the tools of AWS, variables take precedence over the profile in `~/.aws`.
//!
//! Deliberately absent: the files of profiles, and the logins in them. Amazon's library reads and runs these for us.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_env::Env;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};

use super::cloud::Cloud;
use super::http::{Connector, check_endpoint, no_retries};
use super::settings::{Settings, fits_header, invalid, variable};
use super::vendor::{self, VendorLogin};
use crate::{Error, Result};

const DEFAULT_PROFILE: &str = "default";
/// Each of these settings gives a profile a login.
const PROFILE_LOGINS: [&str; 6] =
    ["aws_access_key_id", "credential_process", "role_arn", "sso_session", "sso_start_url", "login_session"];
const LOGINS: [&str; 6] = [
    "access_key_id",
    "secret_access_key",
    "session_token",
    "web_identity_token_file",
    "role_arn",
    "skip_signature",
];

type Profile = BTreeMap<String, String>;

/// Completes the `settings` of the user, and returns the client of a bucket.
pub(super) fn open(
    env: &Env,
    bucket: &str,
    settings: &mut Settings,
) -> Result<object_store::Result<AmazonS3>> {
    let mut variables = Settings::of_variables(Cloud::Aws);
    let has_given_login = settings.has_any(&LOGINS);
    if settings.has("role_arn") && !settings.has("web_identity_token_file") {
        return Err(invalid(
            "`role_arn` needs `web_identity_token_file`",
            "to assume a role, name it in a profile",
        ));
    }
    if settings.has("profile") {
        variables.remove(&LOGINS);
    }
    if settings.has("endpoint") {
        variables.remove(&["aws_endpoint_url_s3"]);
    }
    settings.complete(variables, &LOGINS);
    settings.fill("profile", variable("AWS_DEFAULT_PROFILE"));
    let region = settings.take("default_region");
    settings.fill("region", region);

    let name = settings.get("profile").unwrap_or(DEFAULT_PROFILE).to_owned();
    let profile = read_profile(&name, settings.has_any(&LOGINS))?;
    for setting in ["region", "endpoint_url", "ca_bundle"] {
        settings.fill(setting, profile.get(setting));
    }
    settings.fill("region", Some("us-east-1"));
    // A bucket with Object Lock rejects an upload without a checksum. The signature needs this hash anyway.
    let checksum = settings.take("checksum_algorithm").unwrap_or_else(|| "sha256".to_owned());
    settings.fill("checksum_algorithm", Some(checksum).filter(|name| !name.eq_ignore_ascii_case("none")));
    settings.check_headers(&["aws_access_key_id", "aws_session_token", "aws_region"])?;
    check_endpoint(Cloud::Aws, settings.get("aws_endpoint_url_s3").or(settings.get("endpoint")))?;

    let mut builder = AmazonS3Builder::new().with_allow_http(true);
    for (key, value) in settings.of_library() {
        builder = builder.with_config(key, value);
    }
    if !has_given_login && needs_library(settings, &profile) {
        let failure = format!("the AWS profile `{name}` gets no credentials");
        let existing = (!profile.is_empty()).then_some(name.as_str());
        let login = VendorLogin::new(env, Cloud::Aws, existing, parse, &failure)?;
        builder = builder.with_credentials(Arc::new(login));
    }
    let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true).with_retry(no_retries());
    Ok(builder.with_http_connector(Connector::new(env, settings)).build())
}

/// Reads a profile. With another login, a missing library for the default profile is only a warning.
fn read_profile(name: &str, has_login: bool) -> Result<Profile> {
    let is_default = name == DEFAULT_PROFILE;
    match vendor::libraries() {
        Some(libraries) => libraries.aws_profile(name, !(is_default && has_login)).map_err(Error::Invalid),
        None if is_default => Ok(Profile::new()),
        None => Err(Error::Invalid(vendor::without_libraries())),
    }
}

/// Returns whether the variables and the profile select a login that `object_store` lacks.
fn needs_library(settings: &Settings, profile: &Profile) -> bool {
    if settings.has_any(&["access_key_id", "secret_access_key", "skip_signature"]) {
        return false;
    }
    if settings.has("web_identity_token_file") {
        return profile.contains_key("role_arn");
    }
    // As in CloudShell. `object_store` would use the role of the instance instead.
    let has_other_container = settings.has("container_credentials_full_uri")
        && !settings.has_any(&["container_authorization_token_file", "container_credentials_relative_uri"]);
    has_other_container || PROFILE_LOGINS.iter().any(|login| profile.contains_key(*login))
}

fn parse(keys: &str) -> Option<AwsCredential> {
    let (key_id, secret_key, token): (String, String, Option<String>) = serde_json::from_str(keys).ok()?;
    let is_valid = fits_header(&key_id) && token.as_deref().is_none_or(fits_header);
    is_valid.then_some(AwsCredential { key_id, secret_key, token })
}
