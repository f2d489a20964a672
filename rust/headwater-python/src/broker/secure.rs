//! The files of `Broker(secure=True)`, for `headwater._cluster.secure`.

use std::io;
use std::path::PathBuf;

use headwater_cli::Secrets;
use pyo3::prelude::*;

use crate::errors::ExceptionClass;
use crate::runtime::env;
use crate::wait::without_gil;

const ADMIN_PASSWORD_FILE: &str = "admin-password";

/// Opens or creates the authority in `directory`, and issues a certificate for `hosts`. Returns the passwords of the
/// administrator and of the nodes.
#[pyfunction]
pub(crate) fn prepare_secrets(
    py: Python<'_>,
    directory: PathBuf,
    hosts: Vec<String>,
) -> PyResult<(String, String)> {
    let env = env()?;
    let prepare = || {
        let secrets = match Secrets::open(&env, &directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Secrets::create(&env, &directory),
            opened => opened,
        }?;
        secrets.issue("node", &hosts)?;
        Ok((secrets.password(ADMIN_PASSWORD_FILE)?, secrets.password("node-password")?))
    };
    without_gil(py, prepare).map_err(|error| failed(py, &error))
}

/// Writes the administrator's `client.properties`, and returns its path.
#[pyfunction]
pub(crate) fn write_client_file(py: Python<'_>, directory: PathBuf, servers: &str) -> PyResult<PathBuf> {
    let env = env()?;
    let write = || {
        let secrets = Secrets::open(&env, &directory)?;
        secrets.write_client_file(servers, &secrets.password(ADMIN_PASSWORD_FILE)?)
    };
    without_gil(py, write).map_err(|error| failed(py, &error))?;
    Ok(directory.join(Secrets::CLIENT_FILE))
}

fn failed(py: Python<'_>, error: &io::Error) -> PyErr {
    ExceptionClass::Storage.error(py, &format!("cannot prepare the certificates: {error}"), None, false, true)
}
