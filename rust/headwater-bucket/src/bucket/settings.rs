//! The settings of a store: `storage_options`, completed by the environment variables of its cloud.
//!
//! The names are those of `object_store`, which Polars and deltalake also use, and those of pandas' file systems.

use std::collections::BTreeMap;
use std::str::FromStr;

use headwater_error::{Explain, Explanation};
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::cloud::Cloud;
use crate::{Error, Result};

/// Options of other libraries that change nothing here: commits are always conditional, the callers retry, and the
/// endpoint decides about TLS.
const WITHOUT_EFFECT: [&str; 12] = [
    "aws_conditional_put",
    "aws_copy_if_not_exists",
    "aws_s3_allow_unsafe_rename",
    "conditional_put",
    "copy_if_not_exists",
    "file_cache_ttl",
    "max_retries",
    "mount_allow_unsafe_rename",
    "project",
    "retry_timeout",
    "retry_timeout_ms",
    "use_ssl",
];
/// Options of `object_store` that our HTTP client lacks, each with its replacement.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("proxy_ca_certificate", "add the certificate to the file `ca_bundle`"),
    ("proxy_excludes", "set NO_PROXY"),
    ("disable_system_certificates", "set `ca_bundle`, which replaces them"),
];
/// A shorter value would also match ordinary words of a message.
const SECRET_BYTES_MIN: usize = 8;

/// Values under the one name that the library has for them. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) cloud: Cloud,
    values: BTreeMap<String, String>,
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) fn is_off(value: &str) -> bool {
    ["0", "false", "off", "no", "n"].contains(&&*value.to_ascii_lowercase())
}

pub(super) fn invalid(problem: &str, hint: &str) -> Error {
    Error::Invalid(problem.with_hint(hint))
}

/// The library panics when it puts another value into a header.
pub(super) fn fits_header(value: &str) -> bool {
    value.bytes().all(|byte| byte.is_ascii_graphic())
}

impl Settings {
    /// Reads `storage_options`. They can serve two clouds, so those with the prefix of another are skipped.
    pub(super) fn of_options(cloud: Cloud, options: &[(String, String)]) -> Result<Self> {
        let mut values = BTreeMap::new();
        for (name, value) in options.iter().filter(|(_, value)| !value.is_empty()) {
            let name = name.to_ascii_lowercase();
            let is_foreign =
                Cloud::ALL.iter().any(|other| *other != cloud && name.starts_with(other.prefix()));
            if is_foreign || WITHOUT_EFFECT.contains(&&*name) {
                continue;
            }
            if name == "aws_s3_addressing_style" {
                // deltalake has this option.
                if let Some(flag) = canonical(cloud, "virtual_hosted_style_request") {
                    values.insert(flag, (value == "virtual").to_string());
                }
                continue;
            }
            let problem = match canonical(cloud, &name) {
                Some(known) => match UNSUPPORTED.iter().find(|(unsupported, _)| *unsupported == known) {
                    Some((_, hint)) => format!("`storage_options` does not support `{name}`").with_hint(hint),
                    None => {
                        values.insert(known, value.clone());
                        continue;
                    }
                },
                None => {
                    // Only quote what looks like a name. A secret key of Azure ends with `=`, so it can be
                    // mistaken for one.
                    let is_name = name.len() < 40
                        && name.chars().all(|of| of.is_ascii_alphanumeric() || "._-".contains(of));
                    format!("`storage_options` has the unknown name `{}`", if is_name { &name } else { "…" })
                        .with_hint(cloud.options_hint())
                }
            };
            return Err(Error::Invalid(problem.mentions("storage_options", None)));
        }
        Ok(Self { cloud, values })
    }

    /// Reads the variables that start with the prefix of the cloud. Unlike the library, this skips empty ones.
    pub(super) fn of_variables(cloud: Cloud) -> Self {
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let known = names.filter(|name| name.starts_with(&cloud.prefix().to_ascii_uppercase()));
        let values =
            known.filter_map(|name| canonical(cloud, &name.to_ascii_lowercase()).zip(variable(&name)));
        Self { cloud, values: values.collect() }
    }

    /// Adds the `variables` that these settings do not replace. If both have a login, they are never mixed.
    pub(super) fn complete(&mut self, mut variables: Self, logins: &[&str]) {
        if self.has_any(logins) {
            variables.remove(logins);
        }
        variables.values.append(&mut self.values);
        self.values = variables.values;
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(&canonical(self.cloud, name)?).map(String::as_str)
    }

    /// Returns whether a setting has a value, and is not switched off.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !is_off(value))
    }

    pub(super) fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(&canonical(self.cloud, name)?)
    }

    pub(super) fn remove(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Sets a value, unless the setting has one.
    pub(super) fn fill(&mut self, name: &str, value: Option<impl Into<String>>) {
        if let (Some(name), Some(value)) = (canonical(self.cloud, name), value) {
            self.values.entry(name).or_insert(value.into());
        }
    }

    /// Returns the settings that the library knows.
    pub(super) fn of_library<Key: FromStr>(&self) -> impl Iterator<Item = (Key, &String)> {
        self.values.iter().filter_map(|(name, value)| Some((name.parse().ok()?, value)))
    }

    /// Rejects a value that cannot be sent in a header.
    pub(super) fn check_headers(&self, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| self.get(name).is_some_and(|value| !fits_header(value))) {
            Some(name) => Err(Error::Invalid(
                format!(
                    "{} contains a space, a line break or another invalid character",
                    name.to_ascii_uppercase()
                )
                .into(),
            )),
            None => Ok(()),
        }
    }

    /// Removes the secrets from a message of the library or of a server.
    pub(super) fn redact(&self, mut message: Explanation) -> Explanation {
        for (name, value) in &self.values {
            let is_secret = ["secret", "_key", "token"].iter().any(|part| name.contains(part));
            if is_secret && !name.ends_with("_file") && value.len() >= SECRET_BYTES_MIN {
                message = message.map_text(&|text| text.replace(value, "…"));
            }
        }
        // A proxy may quote the URL of a request, which has the parts of a SAS in another order and encoding.
        let parts = self.get("sas_token").unwrap_or_default().split(['?', '&']);
        for given in parts.filter_map(|part| part.strip_prefix("sig=")) {
            let plain = percent_decode_str(given).decode_utf8_lossy().into_owned();
            let encoded = utf8_percent_encode(&plain, NON_ALPHANUMERIC).to_string();
            for form in [plain, encoded].into_iter().filter(|form| form.len() >= SECRET_BYTES_MIN) {
                message = message.map_text(&|text| text.replace(form.as_str(), "…"));
            }
        }
        message
    }
}

/// Returns the one name of a setting with several.
fn canonical(cloud: Cloud, name: &str) -> Option<String> {
    fn known<Key: FromStr + AsRef<str>>(name: &str) -> Option<String> {
        Some(name.parse::<Key>().ok()?.as_ref().to_owned())
    }
    let name = match (cloud, name) {
        (_, "ca_bundle" | "aws_ca_bundle") => return Some("ca_bundle".into()),
        (Cloud::Aws, "profile" | "aws_profile" | "profile_name") => return Some("profile".into()),
        (Cloud::Azure, "connection_string" | "azure_storage_connection_string") => {
            return Some("connection_string".into());
        }
        (Cloud::Google, "token") => return Some("token".into()),
        (_, "anon") => "skip_signature",
        (Cloud::Aws, "aws_storage_allow_http") => "allow_http",
        (Cloud::Aws, "key") => "access_key_id",
        (Cloud::Aws, "secret") => "secret_access_key",
        (Cloud::Aws, "region_name") => "region",
        (Cloud::Aws, "requester_pays") => "request_payer",
        (Cloud::Azure, "azure_storage_account") => "account_name",
        (Cloud::Azure, "azure_storage_key") => "account_key",
        (Cloud::Azure, "endpoint_url") => "endpoint",
        (Cloud::Google, "endpoint" | "endpoint_url") => "base_url",
        _ => name,
    };
    match cloud {
        Cloud::Aws => known::<AmazonS3ConfigKey>(name),
        Cloud::Azure => known::<AzureConfigKey>(name),
        Cloud::Google => known::<GoogleConfigKey>(name),
    }
}
