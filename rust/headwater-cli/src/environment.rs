//! Broker settings from environment variables, named as in the `apache/kafka` image.
//!
//! They are only read on request: outside a container, variables such as `KAFKA_COMPRESSION_TYPE` and
//! `KAFKA_SASL_PASSWORD` usually belong to a client.

use std::collections::BTreeMap;
use std::path::Path;

use headwater_broker::config::broker_key;
use headwater_env::path_of_file_url;

use crate::failure::Failure;
use crate::input::read_file_blocking;

/// A variable with this suffix names a file that contains the value. No setting ends in `.file`.
const FILE_SUFFIX: &str = "_FILE";
const FILE_BYTES_MAX: usize = 1 << 20;

/// Returns the settings in the environment of this process.
pub(crate) fn settings() -> Result<BTreeMap<String, String>, Failure> {
    let mut settings = BTreeMap::new();
    for (variable, value) in std::env::vars_os() {
        let variable = variable.to_string_lossy();
        let Some(key) = setting_name(&variable) else { continue };
        let value = if variable.ends_with(FILE_SUFFIX) {
            read_value(Path::new(&value))
        } else {
            value.into_string().map_err(|_| "the value is not UTF-8".to_owned())
        };
        let value = value.map_err(|why| Failure::usage(format!("`{variable}`: {why}")))?;
        if settings.insert(key, value).is_some() {
            let plain = variable.trim_end_matches(FILE_SUFFIX);
            return Err(Failure::usage(format!("both `{plain}` and `{plain}{FILE_SUFFIX}` are set"))
                .hint("remove one of them"));
        }
    }
    Ok(settings)
}

/// Returns the text of the JAAS file that `KAFKA_OPTS` names.
pub(crate) fn jaas_file() -> Result<Option<String>, Failure> {
    let options = std::env::var_os("KAFKA_OPTS").unwrap_or_default();
    let options = options.to_string_lossy();
    let Some((_, rest)) = options.rsplit_once("-Djava.security.auth.login.config=") else { return Ok(None) };
    // Java also accepts a second `=`, and a URL.
    let path = rest.split_whitespace().next().unwrap_or_default().trim_start_matches('=');
    let text = read_text(Path::new(path_of_file_url(path).as_deref().unwrap_or(path)));
    text.map(Some).map_err(|why| Failure::usage(format!("the JAAS file of `KAFKA_OPTS`: {why}")))
}

/// Returns the first variable that names a setting of the broker.
pub(crate) fn first_variable() -> Option<String> {
    let variables = std::env::vars_os().filter_map(|(variable, _)| variable.into_string().ok());
    variables.filter(|variable| setting_name(variable).is_some_and(|key| broker_key(&key).is_some())).min()
}

fn setting_name(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_")?;
    let name = name.strip_suffix(FILE_SUFFIX).unwrap_or(name);
    let is_for_java = name.ends_with("OPTS") || name.starts_with("JMX_") || name.contains("LOG4J");
    if is_for_java || is_service_link(variable) {
        return None;
    }
    Some(name.to_ascii_lowercase().replace("___", "-").replace('_', ".").replace("..", "_"))
}

/// Returns whether Kubernetes has set a variable for a Service whose name starts with `kafka`, such as
/// `KAFKA_SERVICE_PORT_TLS`. It sets `<SERVICE>_SERVICE_HOST` for each Service.
fn is_service_link(variable: &str) -> bool {
    ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT"].iter().any(|suffix| {
        let mut services = variable.match_indices(suffix).map(|(end, _)| &variable[..end]);
        services.any(|service| std::env::var_os(format!("{service}_SERVICE_HOST")).is_some())
    })
}

fn read_text(path: &Path) -> Result<String, String> {
    let shown = path.display();
    let bytes = read_file_blocking(path, FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read `{shown}`: {error}"))?;
    String::from_utf8(bytes).map_err(|_| format!("`{shown}` is not UTF-8"))
}

fn read_value(path: &Path) -> Result<String, String> {
    match read_text(path)?.trim_end_matches(['\r', '\n']) {
        // Reject an empty file, because an empty security setting would silently count as not set.
        "" => Err(format!("`{}` is empty", path.display())),
        value => Ok(value.to_owned()),
    }
}
