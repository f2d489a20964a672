//! `Connections`: the address of a cluster, with the connections that all steps of one query share.
//!
//! A query lists the topics, recognizes their formats, infers their fields and reads them. On a distant cluster, new
//! connections for each step would take far longer than the steps themselves.

use std::sync::Arc;
use std::time::Duration;

use headwater_arrow::sources::{Cluster, ClusterSources};
use headwater_client::{Admin, AdminConfig, ConsumerConfig};
use headwater_env::sync::Mutex;
use headwater_registry::Registry;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::call::Style;
use crate::convert::client_settings::warn;
use crate::convert::cluster;
use crate::errors::IntoPyErr;
use crate::runtime::{Owned, env, runtime};

type Settings = Arc<Py<PyDict>>;

/// The address of a cluster, and its connections. They are closed when the last scan that uses them is dropped.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Connections {
    address: Py<PyAny>,
    /// By the settings that the user has given. Only locked with the GIL held.
    open: Mutex<Vec<(Settings, Arc<Owned<Connection>>)>>,
}

/// The connections with one set of settings.
pub(crate) struct Connection {
    pub(crate) sources: ClusterSources,
    pub(crate) cluster: Cluster,
    pub(crate) style: Style,
    /// The schemas in the cluster's own topic.
    pub(crate) registry: Registry,
}

#[pymethods]
impl Connections {
    #[new]
    pub(crate) fn new(address: Py<PyAny>) -> Connections {
        Connections { address, open: Mutex::default() }
    }

    fn __getnewargs__(&self) -> (&Py<PyAny>,) {
        (&self.address,)
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.address.bind(py).repr()?.to_string())
    }
}

impl Connections {
    /// Returns the connections for `config`, which was read from the `given` settings.
    pub(crate) fn with(
        &self,
        given: &Bound<'_, PyDict>,
        config: &ConsumerConfig,
    ) -> PyResult<Arc<Owned<Connection>>> {
        // A copy, because comparing Python objects can release the GIL.
        let open = self.open.lock().clone();
        for (settings, connection) in open {
            if connection.get().is_some() && given.eq(&*settings)? {
                return Ok(connection);
            }
        }
        let connection = Arc::new(Owned::new(Connection::new(self.address.bind(given.py()), config)?));
        self.open.lock().push((Arc::new(given.clone().unbind()), connection.clone()));
        Ok(connection)
    }
}

impl Connection {
    /// Creates clients for a `Broker` or an address. They connect at their first request.
    pub(crate) fn new(cluster: &Bound<'_, PyAny>, config: &ConsumerConfig) -> PyResult<Connection> {
        let py = cluster.py();
        let runtime = runtime()?.handle().clone();
        let consumer = ClusterSources::consumer(env()?, cluster::bootstrap(cluster)?, config.clone());
        let sources = ClusterSources::new(consumer.map_err(|error| error.into_py_err(py))?, runtime.clone());
        warn(py, sources.client().warnings())?;
        let admin_config = AdminConfig { client: config.client.clone(), ..AdminConfig::default() };
        let admin = Admin::with_client(sources.client().clone(), admin_config);
        let registry = Registry::in_cluster(admin.clone());
        let admin = admin.within(Duration::from_millis(config.default_api_timeout_ms));
        Ok(Connection {
            style: Style::new(sources.client()),
            sources,
            cluster: Cluster { admin, runtime },
            registry,
        })
    }
}
