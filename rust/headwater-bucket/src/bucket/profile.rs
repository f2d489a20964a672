//! The profile in `~/.aws/config` and `~/.aws/credentials`. As in the tools of AWS, variables take precedence.
//!
//! Deliberately absent: the protocols of single sign-on and of assumed roles. The AWS CLI runs them for us.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use headwater_env::{Env, crashsafe};
use headwater_error::{Explain, Explanation};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use serde_json::Value;

use crate::{Error, Result};

const FILE_BYTES_MAX: usize = 16 << 20;
/// Long enough for a command that asks the user to confirm.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(120);
/// How long before their expiry credentials are renewed, at most.
const RENEWAL_MS: i64 = 300_000;
/// The command that prints the credentials. It reads the same environment variables, so it uses the same profile.
const AWS_CLI: &str = "aws configure export-credentials --format process";
/// The settings of the logins that need [`AWS_CLI`].
const DELEGATED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];

/// Nested settings have names such as `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

pub(super) struct Profile {
    name: String,
    settings: Section,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Profile {
    /// Reads the selected profile. Only the default one may be absent.
    pub(super) fn load(env: &Env) -> Result<Self> {
        let name =
            variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE")).unwrap_or("default".into());
        let config = read(env, "AWS_CONFIG_FILE", "~/.aws/config")?;
        let credentials = read(env, "AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")?;
        let parts = [
            section(&config, "default").filter(|_| name == "default"),
            section(&config, &format!("profile {name}")),
            section(&credentials, &name),
        ];
        if name != "default" && parts.iter().all(Option::is_none) {
            return Err(Error::Invalid(
                format!("there is no AWS profile `{name}`")
                    .with_hint("check AWS_PROFILE and the files in `~/.aws`"),
            ));
        }
        let mut settings = Section::new();
        settings.extend(parts.into_iter().flatten().flatten());
        let services =
            settings.get("services").and_then(|name| section(&config, &format!("services {name}")));
        if let Some(url) = services.and_then(|mut services| services.remove("s3.endpoint_url")) {
            settings.insert("endpoint_url".into(), url);
        }
        Ok(Self { name, settings })
    }

    pub(super) fn ca_bundle(&self) -> String {
        variable("AWS_CA_BUNDLE").or_else(|| self.settings.get("ca_bundle").cloned()).unwrap_or_default()
    }

    /// Returns the settings of the variables, completed by those of the profile.
    pub(super) fn builder(&self, env: &Env) -> AmazonS3Builder {
        let mut builder = AmazonS3Builder::new();
        // Unlike `from_env`, this skips empty variables.
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if name.starts_with("AWS_")
                && let (Ok(key), Some(value)) = (name.to_ascii_lowercase().parse(), variable(&name))
            {
                builder = builder.with_config(key, value);
            }
        }
        builder = self.fill(builder, &[(Key::Region, "region"), (Key::Endpoint, "endpoint_url")]);
        let (is_set, has) =
            (|key| builder.get_config_value(&key).is_some(), |name| self.settings.contains_key(name));
        let command = if is_set(Key::AccessKeyId) || is_set(Key::SecretAccessKey) {
            return builder;
        } else if has("role_arn") && has("web_identity_token_file") {
            let names = [
                (Key::RoleArn, "role_arn"),
                (Key::WebIdentityTokenFile, "web_identity_token_file"),
                (Key::RoleSessionName, "role_session_name"),
            ];
            return self.fill(builder, &names);
        } else if is_set(Key::WebIdentityTokenFile) && !has("role_arn") {
            return builder;
        } else if DELEGATED.into_iter().any(has) {
            AWS_CLI
        } else if has("aws_access_key_id") {
            let names = [
                (Key::AccessKeyId, "aws_access_key_id"),
                (Key::SecretAccessKey, "aws_secret_access_key"),
                (Key::Token, "aws_session_token"),
            ];
            return self.fill(builder, &names);
        } else if let Some(command) = self.settings.get("credential_process") {
            command
        } else if is_set(Key::ContainerCredentialsFullUri)
            && !is_set(Key::ContainerAuthorizationTokenFile)
            && !is_set(Key::ContainerCredentialsRelativeUri)
        {
            // As in CloudShell. The library would use the role of the instance instead.
            AWS_CLI
        } else {
            return builder;
        };
        let (env, profile, command) = (env.clone(), self.name.clone(), command.to_owned());
        builder.with_credentials(Arc::new(Process { env, profile, command, cached: None.into() }))
    }

    fn fill(&self, mut builder: AmazonS3Builder, names: &[(Key, &str)]) -> AmazonS3Builder {
        for (key, name) in names {
            if let (None, Some(value)) = (builder.get_config_value(key), self.settings.get(*name)) {
                builder = builder.with_config(*key, value);
            }
        }
        builder
    }
}

fn read(env: &Env, name: &str, default: &str) -> Result<String> {
    let given = variable(name).unwrap_or(default.into());
    let in_home = given.strip_prefix("~/").zip(std::env::home_dir()).map(|(rest, home)| home.join(rest));
    match crashsafe::read_file(env.disk(), in_home.as_deref().unwrap_or(Path::new(&given)), FILE_BYTES_MAX) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        // The user of a container often has no usable home.
        Err(error) if given == default || error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => {
            Err(Error::Invalid(format!("cannot read `{given}`: {error}").with_hint(&format!("check {name}"))))
        }
    }
}

fn section(file: &str, title: &str) -> Option<Section> {
    let (mut found, mut is_inside, mut parent) = (None, false, None);
    for line in file.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        if let Some((own, _)) = line.trim_start().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            (is_inside, parent) =
                (own.replace(['"', '\''], "").split_whitespace().eq(title.split_whitespace()), None);
            found = found.or(is_inside.then(Section::new));
        } else if is_inside && let (Some(section), Some((name, value))) = (&mut found, line.split_once('=')) {
            let (indent, name) = (line.len() - line.trim_start().len(), name.trim().to_ascii_lowercase());
            parent = parent.filter(|(outer, _)| indent > *outer);
            match (&parent, value.trim()) {
                (Some((_, outer)), value) => {
                    drop(section.insert(format!("{outer}.{name}"), value.to_owned()))
                }
                (None, "") => parent = Some((indent, name)),
                (None, value) => drop(section.insert(name, value.to_owned())),
            }
        }
    }
    found
}

/// A command that prints credentials in the format of `credential_process`.
struct Process {
    env: Env,
    profile: String,
    command: String,
    /// With the time of their renewal, in ms since 1970.
    cached: tokio::sync::Mutex<Option<(Arc<AwsCredential>, i64)>>,
}

impl Process {
    async fn run(&self) -> std::result::Result<(Arc<AwsCredential>, i64), Explanation> {
        let output = tokio::time::timeout(COMMAND_TIME_MAX, self.env.run_command(&self.command)).await;
        let output = output.map_err(io::Error::from).flatten().map_err(|error| error.explain())?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(errors.trim().lines().last().map_or(output.status.to_string(), str::to_owned).into());
        }
        // The output is never shown, because it may hold a secret.
        self.parse(&output.stdout).ok_or("its output is not JSON with valid keys".into())
    }

    fn parse(&self, output: &[u8]) -> Option<(Arc<AwsCredential>, i64)> {
        let json: Value = serde_json::from_slice(output).ok()?;
        let text = |name| json[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let (key_id, secret_key, token) =
            (text("AccessKeyId")?, text("SecretAccessKey")?, text("SessionToken"));
        let expiry_ms = match text("Expiration") {
            Some(time) => time.parse::<chrono::DateTime<chrono::Utc>>().ok()?.timestamp_millis(),
            None => i64::MAX,
        };
        let renewal_ms = expiry_ms - (expiry_ms.saturating_sub(self.env.wall_ms()) / 2).clamp(0, RENEWAL_MS);
        let is_valid = fits_header(&key_id) && token.as_deref().is_none_or(fits_header);
        is_valid.then(|| (Arc::new(AwsCredential { key_id, secret_key, token }), renewal_ms))
    }

    fn explain(&self, reason: &Explanation) -> Explanation {
        let (source, hint) = match &*self.command {
            AWS_CLI => (
                "the AWS CLI",
                "install its version 2 and log in, for example with `aws sso login`, or set AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY",
            ),
            _ => ("its `credential_process`", "run that command to check it"),
        };
        reason
            .context(&format!("the AWS profile `{}` gets no credentials from {source}", self.profile))
            .with_hint(hint)
    }
}

/// The library panics when it puts another value into a header.
pub(super) fn fits_header(value: &str) -> bool {
    value.bytes().all(|byte| byte.is_ascii_graphic())
}

impl fmt::Debug for Process {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Process")
    }
}

impl CredentialProvider for Process {
    type Credential = AwsCredential;

    fn get_credential<'a, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let mut cached = self.cached.lock().await;
            if let Some((credential, _)) =
                cached.as_ref().filter(|(_, until_ms)| self.env.wall_ms() < *until_ms)
            {
                return Ok(Arc::clone(credential));
            }
            // A command that has worked may work again, for example after a new login.
            let kind = if cached.is_some() { Error::Unavailable } else { Error::Failed };
            let failed = |reason| object_store::Error::Generic {
                store: "S3",
                source: kind(self.explain(&reason)).into(),
            };
            let fresh = self.run().await.map_err(failed)?;
            Ok(Arc::clone(&cached.insert(fresh).0))
        })
    }
}
