//! Reads the argument `schema_registry`.

use std::collections::BTreeMap;

use headwater_arrow::Schemas;
use headwater_client::{Admin, AdminConfig, Client, SecuritySettings, TokenCallback};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_registry::Registry;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::convert::client_settings::merged;
use crate::convert::config::text;
use crate::convert::tokens::take_registry_callback;
use crate::errors::{ExceptionClass, invalid_argument, misuse};
use crate::runtime::{Owned, env, runtime};
use crate::signals::python_interrupt;

/// Longer than the name of any setting. The limit ends the search in a dict that contains itself.
const NAME_BYTES_MAX: usize = 100;

type Settings = BTreeMap<String, String>;
/// The content of the argument.
type Given = (Settings, Option<TokenCallback>);

/// The registry that a client has used last, so that its next call finds the schemas in the cache.
#[derive(Default)]
pub(crate) struct LastRegistry(Mutex<Option<(Option<Given>, Schemas)>>);

impl LastRegistry {
    /// Returns the given registry, or else that of `client`.
    pub(crate) fn get(&self, given: Option<&Bound<'_, PyAny>>, client: &Client) -> PyResult<Schemas> {
        let settings = given.map(settings).transpose()?;
        if let Some((_, schemas)) = self.0.lock().as_ref().filter(|(last, _)| *last == settings) {
            return Ok(schemas.clone());
        }
        let named = Python::attach(|py| open(py, given, &client.config().security))?;
        let schemas = match named {
            Some(registry) => cached(registry)?,
            None => in_cluster(client.clone())?,
        };
        *self.0.lock() = Some((settings, schemas.clone()));
        Ok(schemas)
    }
}

/// Opens the registry that an argument `schema_registry` names.
type Open<'a> = dyn Fn(Option<&Bound<'_, PyAny>>) -> PyResult<Option<Schemas>> + 'a;

/// An argument `schema_registry` whose plans share the schemas that they have fetched.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct SchemaCache {
    given: Option<Py<PyAny>>,
    /// Whether the cluster's own registry is kept too, or only one at a URL.
    pub(crate) keeps_own: bool,
    /// Only locked with the GIL held.
    schemas: Mutex<Option<Owned<Schemas>>>,
}

#[pymethods]
impl SchemaCache {
    #[new]
    #[pyo3(signature = (schema_registry, *, keeps_own = true))]
    fn new(schema_registry: Option<Py<PyAny>>, keeps_own: bool) -> SchemaCache {
        SchemaCache { given: schema_registry, keeps_own, schemas: Mutex::default() }
    }
}

impl SchemaCache {
    pub(crate) fn of<'a>(given: Option<&'a Bound<'_, PyAny>>) -> Option<&'a SchemaCache> {
        given?.cast::<SchemaCache>().ok().map(Bound::get)
    }

    pub(crate) fn get_or_open(&self, py: Python<'_>, open: &Open<'_>) -> PyResult<Option<Schemas>> {
        if let Some(schemas) = self.schemas.lock().as_ref().and_then(Owned::get) {
            return Ok(Some(schemas.clone()));
        }
        let schemas = open(self.given.as_ref().map(|given| given.bind(py)))?;
        *self.schemas.lock() = schemas.clone().map(Owned::new);
        Ok(schemas)
    }
}

/// Returns whether the argument names another registry than that of the cluster.
pub(crate) fn is_named(given: Option<&Bound<'_, PyAny>>) -> bool {
    SchemaCache::of(given).map_or(given.is_some(), |cache| cache.given.is_some())
}

pub(crate) fn in_cluster(client: Client) -> PyResult<Schemas> {
    let config = AdminConfig { client: client.config().clone(), ..AdminConfig::default() };
    cached(Registry::in_cluster(Admin::with_client(client, config)))
}

/// Returns the given registry, or else that in the settings of the cluster, if any.
pub(crate) fn open(
    py: Python<'_>,
    given: Option<&Bound<'_, PyAny>>,
    cluster: &SecuritySettings,
) -> PyResult<Option<Registry>> {
    let Some((mut settings, token_callback)) = given.map(settings).transpose()? else {
        let registry = Registry::of_client_settings(&env()?, cluster);
        return registry.map_err(|error| ExceptionClass::Config.error(py, &error, None, false, false));
    };
    let url =
        settings.remove("url").ok_or_else(|| invalid_argument(py, "schema_registry", "has no \"url\""))?;
    let registry = Registry::at_url(&env()?, &url, &Vec::from_iter(settings), token_callback, cluster);
    registry
        .map(Some)
        .map_err(|error| misuse(py, &error.context("`schema_registry`").mentions("schema_registry", None)))
}

pub(crate) fn cached(registry: Registry) -> PyResult<Schemas> {
    Ok(Schemas::new(registry, runtime()?.handle().clone()).with_interrupt(python_interrupt()))
}

fn settings(given: &Bound<'_, PyAny>) -> PyResult<Given> {
    match (given.extract(), merged(given.py(), Some(given), None)) {
        (Ok(url), _) => Ok((Settings::from([("url".to_owned(), url)]), None)),
        (_, Ok(settings)) => {
            let token_callback = take_registry_callback(&settings)?;
            Ok((flattened(&settings)?, token_callback))
        }
        _ => Err(misuse(
            given.py(),
            &"`schema_registry` expects a URL, or a dict with \"url\" and other settings"
                .explain()
                .mentions("schema_registry", None),
        )),
    }
}

/// Joins the names of nested dicts, because TOML reads `ssl.ca.location = …` as three tables.
fn flattened(given: &Bound<'_, PyDict>) -> PyResult<Settings> {
    let mut settings = Settings::new();
    let mut unread: Vec<_> = given.iter().map(|(name, value)| (name.to_string(), value)).collect();
    while let Some((name, value)) = unread.pop() {
        match value.cast::<PyDict>() {
            Ok(nested) if name.len() < NAME_BYTES_MAX => {
                unread.extend(nested.iter().map(|(part, value)| (format!("{name}.{part}"), value)));
            }
            _ if value.is_none() => {}
            _ => {
                let value = text(&name, &value)?;
                settings.insert(name, value);
            }
        }
    }
    Ok(settings)
}
