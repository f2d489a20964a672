//! Reads `cluster` arguments: an embedded [`Broker`] or `"host:port,…"`.

use headwater_client::Bootstrap;
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::broker::{Broker, start_log};
use crate::errors::{ExceptionClass, misuse};

/// Returns the bootstrap of a `cluster` argument.
pub(crate) fn bootstrap(cluster: &Bound<'_, PyAny>) -> PyResult<Bootstrap> {
    let py = cluster.py();
    if let Ok(broker) = cluster.cast::<Broker>() {
        return broker.get().bootstrap(py);
    }
    if let Ok(servers) = cluster.cast::<PyString>() {
        return parse(py, servers.to_str()?);
    }
    if let Ok(servers) = cluster.extract::<Vec<String>>() {
        return parse(py, &servers.join(","));
    }
    let kind = cluster.get_type().name()?;
    if kind.to_str()? == "Cluster" {
        return Err(misuse(py, &"cluster cannot be a Cluster".with_hint("pass `cluster.bootstrap_servers`")));
    }
    let message = format!("cluster expects a Broker, \"host:port,…\" or a list of \"host:port\", got {kind}");
    let hint = match cluster.extract::<u16>() {
        Ok(port) => format!("write \"localhost:{port}\""),
        Err(_) if cluster.hasattr("__fspath__")? => {
            "`headwater.Broker(directory)` opens a data directory".to_owned()
        }
        Err(_) => return Err(misuse(py, &message)),
    };
    Err(misuse(py, &message.with_hint(&hint)))
}

fn parse(py: Python<'_>, servers: &str) -> PyResult<Bootstrap> {
    let hint = if headwater_bucket::is_remote(servers) {
        "clients need a broker: restore the backup, or read it with scan, sql or export"
    } else if servers.contains("://") {
        "write host and port, such as \"localhost:9092\", and omit the scheme unless it is a security protocol of Kafka"
    } else if servers.contains(['/', '\\']) {
        "to read a data directory, open it with headwater.Broker(directory), or pass a pathlib.Path to scan or Topic, \
         which also read the directory of a backup, with its backup.json"
    } else {
        "write host and port, such as \"localhost:9092\""
    };
    let invalid = || {
        let message = format!("cluster expects a Broker or \"host:port,…\", got {servers:?}").with_hint(hint);
        ExceptionClass::Config.error(py, &message, None, false, false)
    };
    start_log();
    Bootstrap::parse(servers).map_err(|_| invalid())
}
