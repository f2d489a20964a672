//! Looks up the schemas of AWS Glue's registry with `headwater._clouds.glue`.

use headwater_error::Explanation;
use headwater_registry::Error;
use pyo3::prelude::*;

use crate::provided;

/// The [`GlueClient`](headwater_registry::GlueClient). It runs on a thread for blocking work.
pub(crate) fn schema_version(region: &str, id: &str) -> Result<Option<(String, String)>, Error> {
    let outcome = Python::try_attach(|py| {
        let call = || provided::module(py, "glue")?.call_method1("schema_version", (region, id))?.extract();
        call().map_err(|error: PyErr| {
            let text = |name| error.value(py).getattr(name).ok()?.extract::<String>().ok();
            let code = match text("kind").as_deref() {
                Some("authentication") => 401,
                Some("authorization") => 403,
                Some("connection_failed") => 503,
                _ => 400,
            };
            let reason = Explanation::new(text("message").unwrap_or_else(|| error.to_string()), text("hint"));
            Error { code, reason }
        })
    });
    outcome.unwrap_or_else(|| Err(Error { code: 503, reason: "Python is shutting down".into() }))
}
