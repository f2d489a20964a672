//! The settings of a client: those of a `client.properties` file, keyword arguments, and the OAuth token callback.

use std::path::PathBuf;
use std::sync::LazyLock;

use headwater_client::{
    AdminConfig, ConfigError, ConfigFile, ConfigKey, ConsumerConfig, ProducerConfig, SecuritySettings,
    ShareConsumerConfig, TokenCallback,
};
use headwater_env::Disk;
use pyo3::exceptions::PyUserWarning;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::broker::Broker;
use crate::convert::config::{pairs, take_dotted};
use crate::convert::tokens;
use crate::errors::{IntoPyErr, invalid_argument, misuse};
use crate::tables::snapshot::is_backup;

/// The settings of one client, before they are parsed.
#[derive(Default)]
pub(crate) struct ClientSettings {
    pub(crate) of_file: Vec<(String, String)>,
    given: Vec<(String, String)>,
    token_callback: Option<TokenCallback>,
}

impl ClientSettings {
    /// Reads keyword arguments, and the settings among `keys` of the file that they or the environment name.
    pub(crate) fn read(
        cluster: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyDict>>,
        keys: &[ConfigKey],
    ) -> PyResult<Self> {
        let py = cluster.py();
        let mut of_file = Vec::new();
        if let Some(path) = file_path(cluster, config)? {
            let file = ConfigFile::read(&Disk::REAL, &path).map_err(|error| error.into_py_err(py))?;
            warn(py, file.warning.as_slice())?;
            of_file = file.settings(keys);
        }
        // An argument replaces the file's setting even if it is `None`.
        for (name, _) in config.into_iter().flatten() {
            let name = name.to_string().replace('_', ".");
            of_file.retain(|(key, _)| *key != name);
        }
        let token_callback = tokens::take_callback(config)?;
        Ok(Self { of_file, given: pairs(config)?, token_callback })
    }

    /// Removes the settings that only producers have, so that one `config` serves all calls of a program.
    pub(crate) fn for_reading(mut self) -> Self {
        // Computed once, because a Spark stream calls this three times for each topic of each micro-batch.
        static OF_PRODUCERS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| {
            let mut keys = ProducerConfig::keys();
            let shared = ConsumerConfig::keys();
            keys.retain(|key| shared.iter().all(|other| other.name != key.name));
            keys
        });
        self.given.retain(|(name, _)| {
            let name = name.replace('_', ".");
            OF_PRODUCERS.iter().all(|key| key.name != name)
        });
        self
    }

    /// Returns the file's settings and then the arguments, which override them.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.of_file.iter().chain(&self.given).map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the settings of a client; those that were given override `defaults`.
    pub(crate) fn parse<C: Config>(self, py: Python<'_>, defaults: &[(&str, &str)]) -> PyResult<C> {
        let pairs = defaults.iter().copied().chain(self.pairs()).collect();
        let config = C::parse(pairs, self.token_callback.clone()).map_err(|error| error.into_py_err(py))?;
        tokens::require_libraries(py, config.security())?;
        Ok(config)
    }
}

/// Returns a copy of the argument `config`, in which `keywords` replace the settings of the same name.
pub(crate) fn merged<'py>(
    py: Python<'py>,
    config: Option<&Bound<'_, PyAny>>,
    keywords: Option<&Bound<'_, PyDict>>,
) -> PyResult<Bound<'py, PyDict>> {
    let all = PyDict::new(py);
    if let Some(config) = config
        && all.call_method1("update", (config.as_unbound(),)).is_err()
    {
        let kind = config.get_type().name()?;
        return Err(invalid_argument(py, "config", &format!("expects a mapping of settings, got {kind}")));
    }
    for (name, value) in keywords.into_iter().flatten().filter(|(_, value)| !value.is_none()) {
        take_dotted(Some(&all), &name.to_string().replace('_', "."))?;
        all.set_item(name.unbind(), value.unbind())?;
    }
    Ok(all)
}

/// Returns the connection settings in the file that a client with these arguments would read.
#[pyfunction]
#[pyo3(signature = (cluster, **config))]
pub(crate) fn connection_settings(
    cluster: &Bound<'_, PyAny>,
    config: Option<&Bound<'_, PyDict>>,
) -> PyResult<Vec<(String, String)>> {
    Ok(ClientSettings::read(cluster, config, &AdminConfig::keys())?.of_file)
}

/// Returns the settings that a consumer would take from a file.
#[pyfunction]
pub(crate) fn consumer_settings(py: Python<'_>, config_file: &str) -> PyResult<Vec<(String, String)>> {
    let file = ConfigFile::read(&Disk::REAL, config_file.as_ref()).map_err(|error| error.into_py_err(py))?;
    Ok(file.settings(&ConsumerConfig::keys()))
}

/// The settings of a producer, a consumer or an admin client.
pub(crate) trait Config: Sized {
    fn parse(pairs: Vec<(&str, &str)>, token_callback: Option<TokenCallback>) -> Result<Self, ConfigError>;
    fn security(&self) -> &SecuritySettings;
}

macro_rules! configs {
    ($($config:ty),*) => {$(
        impl Config for $config {
            fn parse(pairs: Vec<(&str, &str)>, token_callback: Option<TokenCallback>) -> Result<Self, ConfigError> {
                let mut config = Self::from_pairs(pairs)?;
                config.client.security.token_callback = token_callback;
                Ok(config)
            }

            fn security(&self) -> &SecuritySettings {
                &self.client.security
            }
        }
    )*};
}
configs!(AdminConfig, ConsumerConfig, ProducerConfig, ShareConsumerConfig);

/// Raises a `UserWarning` for each sentence.
pub(crate) fn warn(py: Python<'_>, warnings: &[String]) -> PyResult<()> {
    let category = py.get_type::<PyUserWarning>();
    for warning in warnings {
        crate::warnings::warn_as(&category, warning)?;
    }
    Ok(())
}

/// Returns `config_file`, or else the path in the environment, which only applies to addresses. Empty means none.
fn file_path(cluster: &Bound<'_, PyAny>, config: Option<&Bound<'_, PyDict>>) -> PyResult<Option<PathBuf>> {
    let path = match take_dotted(config, "config.file")? {
        Some(path) => Some(path.extract().map_err(|_| misuse(cluster.py(), "config_file expects a path"))?),
        None if cluster.is_instance_of::<Broker>()
            || cluster.hasattr("__fspath__")?
            || is_backup(cluster) =>
        {
            None
        }
        None => std::env::var_os(ConfigFile::VARIABLE).map(PathBuf::from),
    };
    Ok(path.filter(|path| !path.as_os_str().is_empty()))
}
