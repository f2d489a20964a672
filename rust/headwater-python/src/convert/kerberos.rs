//! Kerberos logins, whose messages come from the Python package `gssapi`.

use std::sync::Arc;

use headwater_client::{KerberosExchange, KerberosExchanges, KerberosLogin, LoginError};
use headwater_error::Explanation;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::convert::tokens::{in_python, of_own_error};

/// Checks a login, and returns its exchanges. The command line also calls this, without the GIL.
pub(crate) fn exchanges(login: &KerberosLogin) -> Result<KerberosExchanges, Explanation> {
    let arguments =
        (login.principal.as_deref(), login.keytab.as_deref(), login.cache.as_deref(), login.retries_first);
    let login = in_python(|py| {
        Ok(Arc::new(crate::provided::module(py, "kerberos")?.call_method1("Login", arguments)?.unbind()))
    })?;
    Ok(Box::new(move |service| exchange(Arc::clone(&login), service)))
}

/// Runs no Python before the first step, because only the steps run on a thread that may wait for the GIL.
fn exchange(login: Arc<Py<PyAny>>, service: String) -> KerberosExchange {
    let mut started: Option<Py<PyAny>> = None;
    Box::new(move |answer: &[u8]| {
        let outcome = in_python(|py| {
            let exchange = match started.take() {
                Some(exchange) => exchange.into_bound(py),
                None => login.bind(py).call_method1("exchange", (service.as_str(),))?,
            };
            let stepped = exchange.call_method1("step", (PyBytes::new(py, answer),));
            started = Some(exchange.unbind());
            match stepped {
                Ok(next) => Ok(Ok(next.extract::<(Vec<u8>, bool)>()?)),
                Err(error) if is_retriable(error.value(py)) => {
                    Ok(Err(LoginError::Unavailable(of_own_error(error.value(py))?)))
                }
                Err(error) => Err(error),
            }
        });
        outcome.map_err(LoginError::Failed)?
    })
}

fn is_retriable(error: &Bound<'_, PyAny>) -> bool {
    error.getattr("retriable").and_then(|flag| flag.is_truthy()).unwrap_or(false)
}
