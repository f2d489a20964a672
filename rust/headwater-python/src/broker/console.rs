//! The HTTP server behind `Broker.console` and `Cluster.console`.

use std::path::PathBuf;

use headwater_cli::{HttpError, HttpOptions};
use headwater_client::{AdminConfig, Bootstrap, ClientError};
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use headwater_http::{Server, StartError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::convert::config::pairs;
use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::provided;
use crate::runtime::{OwnerProcess, env};
use crate::wait::wait;

/// An HTTP server that starts when its link is first needed.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct ConsoleServer {
    /// With the `listen` that started it.
    running: Mutex<Option<(Server, Option<String>)>>,
    owner: OwnerProcess,
}

#[pymethods]
impl ConsoleServer {
    #[new]
    pub(crate) fn new() -> Self {
        Self { running: Mutex::default(), owner: OwnerProcess::current() }
    }

    fn link_to_cluster<'py>(
        &self,
        servers: &str,
        settings: &Bound<'py, PyDict>,
        certificate: Option<PathBuf>,
        listen: Option<String>,
        insecure: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = settings.py();
        let config = AdminConfig::from_pairs(pairs(Some(settings))?);
        let cluster = config.and_then(|config| Ok((Bootstrap::parse(servers)?, config.client)));
        let cluster = cluster.map_err(|error| ClientError::from(error).into_py_err(py))?;
        self.link(py, listen, insecure, |options| {
            wait(py, options.serve_cluster(&env()?, cluster, certificate.is_some(), certificate.as_deref()))
        })
    }

    pub(crate) fn stop(&self, py: Python<'_>) -> PyResult<()> {
        let Some(server) = self.take() else { return Ok(()) };
        wait(py, async {
            server.stop().await;
            Ok::<_, PyErr>(())
        })
    }
}

impl ConsoleServer {
    /// Returns a `ConsoleLink`, after `start` if no server runs.
    pub(crate) fn link<'py>(
        &self,
        py: Python<'py>,
        listen: Option<String>,
        insecure: bool,
        start: impl FnOnce(HttpOptions) -> PyResult<Server>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("console")?;
        if self.running.lock().is_none() {
            let http = listen.clone().or_else(|| Some("127.0.0.1:0".into()));
            let server = start(HttpOptions { http, http_insecure: insecure, ..HttpOptions::default() })?;
            self.running.lock().get_or_insert((server, listen.clone()));
        }
        let parts = match &*self.running.lock() {
            Some((server, address)) if listen.is_none() || listen == *address => {
                Ok((server.link(), server.url().to_owned(), server.token().map(str::to_owned)))
            }
            Some((server, _)) => Err(format!("the console already runs at {}", server.url())),
            None => Err("the console has been stopped".to_owned()),
        };
        provided::module(py, "console_link")?
            .call_method1("ConsoleLink", parts.map_err(|why| misuse(py, &why))?)
    }

    /// Returns the running server, which stops when it is dropped.
    pub(crate) fn take(&self) -> Option<Server> {
        if !self.owner.is_current() {
            return None;
        }
        let (server, _) = self.running.lock().take()?;
        Some(server)
    }
}

impl Drop for ConsoleServer {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // The server's tasks do not exist in a forked child.
            std::mem::forget(std::mem::take(&mut self.running));
        }
    }
}

impl IntoPyErr for HttpError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let (class, hint) = match self {
            Self::Listen(..) => {
                (ExceptionClass::ConnectionFailed, Some("choose another address, or port 0 for a free port"))
            }
            Self::Start(StartError::Insecure { .. }) => (
                ExceptionClass::Config,
                Some("listen on 127.0.0.1, create the broker with secure=True, or pass insecure=True"),
            ),
            _ => (ExceptionClass::Config, None),
        };
        class.error(py, &self.explain().and_hint(hint), None, false, false)
    }
}
