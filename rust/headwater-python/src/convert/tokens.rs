//! Python code that provides OAuth tokens: the callbacks of the application, and the logins of clouds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use headwater_bucket::{TokenSource, VendorLibraries};
use headwater_client::{CloudLogin, SecuritySettings, Token, TokenCallback};
use headwater_env::sync::Mutex;
use headwater_error::Explanation;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple};

use crate::convert::config::{take, take_callable, take_dotted};
use crate::errors::misuse;
use crate::provided;

const KNOWN_MAX: usize = 256;

/// The latest callbacks, with their object and argument. The least recently used comes first. Only locked with the GIL
/// held.
static KNOWN: Mutex<VecDeque<([Py<PyAny>; 2], TokenCallback)>> = Mutex::new(VecDeque::new());

/// Gets a token from an object and its argument.
type Call = for<'py> fn(&Bound<'py, PyAny>, &Bound<'py, PyAny>) -> PyResult<Token>;

/// Removes confluent-kafka's `oauth_cb` or kafka-python's `sasl_oauth_token_provider` from the arguments.
pub(crate) fn take_callback(config: Option<&Bound<'_, PyDict>>) -> PyResult<Option<TokenCallback>> {
    const PROVIDER: &str = "sasl_oauth_token_provider";
    let Some(py) = config.map(Bound::py) else { return Ok(None) };
    Ok(match (take_callable(config, "oauth_cb")?, take(config, PROVIDER)?) {
        (None, None) => None,
        (Some(function), None) => {
            let argument = take_dotted(config, "sasl.oauthbearer.config")?;
            let call: Call = |function, argument| token_of_result(&function.call1((argument,))?);
            Some(known("oauth_cb", function.bind(py), argument, call))
        }
        (None, Some(provider)) if provider.hasattr("token")? => {
            Some(known(PROVIDER, &provider, None, |provider, _| token_of_provider(provider)))
        }
        (_, Some(_)) => {
            let expected = format!("{PROVIDER} expects an object with the method token(), and no oauth_cb");
            return Err(misuse(py, &expected));
        }
    })
}

/// Like [`take_callback`], but also accepts the function that confluent-kafka has for registries.
pub(crate) fn take_registry_callback(settings: &Bound<'_, PyDict>) -> PyResult<Option<TokenCallback>> {
    const FUNCTION: &str = "bearer.auth.custom.provider.function";
    let Some(function) = take_dotted(Some(settings), FUNCTION)? else { return take_callback(Some(settings)) };
    let argument = take_dotted(Some(settings), "bearer.auth.custom.provider.config")?;
    let call: Call = |function, argument| token_of_fields(&function.call1((argument,))?);
    Ok(Some(known(FUNCTION, &function, argument, call)))
}

/// Returns the same callback for the same objects, so that a new client knows whether it has worked before.
fn known(
    name: &'static str,
    object: &Bound<'_, PyAny>,
    argument: Option<Bound<'_, PyAny>>,
    call: Call,
) -> TokenCallback {
    let py = object.py();
    let argument = argument.map_or_else(|| py.None(), Bound::unbind);
    let objects = || [object.clone().unbind(), argument.clone_ref(py)];
    let mut all = KNOWN.lock();
    let index = all.iter().position(|([one, other], _)| object.is(one) && argument.is(other));
    let entry = index.and_then(|index| all.remove(index)).unwrap_or_else(|| {
        let [object, argument] = objects();
        (objects(), attached(name, move |py| call(object.bind(py), argument.bind(py))))
    });
    let callback = entry.1.clone();
    all.push_back(entry);
    let evicted = if all.len() > KNOWN_MAX { all.pop_front() } else { None };
    // Release the lock first, because dropping an object can run Python code.
    drop(all);
    drop(evicted);
    callback
}

/// Raises a `MissingLibraryError` if the settings select a login whose libraries are missing.
pub(crate) fn require_libraries(py: Python<'_>, settings: &SecuritySettings) -> PyResult<()> {
    if settings.has_kerberos() {
        provided::module(py, "kerberos")?.call_method0("require_library")?;
    }
    match settings.cloud() {
        Some(cloud) => provided::module(py, "logins")?.call_method1("require_libraries", (cloud,)).map(drop),
        None => Ok(()),
    }
}

/// Returns the source of tokens for a cloud's login. The command line also calls this, without the GIL.
pub(crate) fn of_cloud(login: &CloudLogin) -> Result<TokenCallback, Explanation> {
    let arguments = (login.cloud, &login.host, login.is_for_registry, &login.options);
    let source =
        in_python(|py| Ok(provided::module(py, "logins")?.call_method1("source", arguments)?.unbind()))?;
    Ok(attached(login.cloud, move |py| token_of_result(&source.bind(py).call0()?)))
}

/// Gives buckets the same libraries.
pub(crate) struct BucketLogins;

impl VendorLibraries for BucketLogins {
    fn aws_profile(&self, name: &str, is_needed: bool) -> Result<BTreeMap<String, String>, Explanation> {
        in_python(|py| {
            provided::module(py, "logins")?.call_method1("aws_profile", (name, is_needed))?.extract()
        })
    }

    fn tokens(&self, cloud: &str, aws_profile: Option<&str>) -> Result<TokenSource, Explanation> {
        let arguments = (cloud, aws_profile);
        let source = in_python(|py| {
            Ok(provided::module(py, "logins")?.call_method1("bucket_source", arguments)?.unbind())
        })?;
        Ok(Arc::new(move || {
            let token = in_python(|py| token_of_result(&source.bind(py).call0()?))?;
            Ok((token.value, token.expires_at_ms.unwrap_or(i64::MAX)))
        }))
    }
}

/// Wraps Python code. It runs on a thread for blocking work, so waiting for the GIL delays no connection.
fn attached(
    name: &'static str,
    call: impl Fn(Python<'_>) -> PyResult<Token> + Send + Sync + 'static,
) -> TokenCallback {
    TokenCallback::new(name, move || in_python(&call))
}

pub(super) fn in_python<T>(work: impl FnOnce(Python<'_>) -> PyResult<T>) -> Result<T, Explanation> {
    let outcome = Python::try_attach(|py| {
        work(py).map_err(|error| of_own_error(error.value(py)).unwrap_or_else(|_| error.to_string().into()))
    });
    outcome.unwrap_or_else(|| Err("Python is shutting down".into()))
}

/// Fails unless `error` is a `HeadwaterError`.
pub(super) fn of_own_error(error: &Bound<'_, PyAny>) -> PyResult<Explanation> {
    Ok(Explanation::new(error.getattr("message")?.extract()?, error.getattr("hint")?.extract()?))
}

fn token_of_fields(fields: &Bound<'_, PyAny>) -> PyResult<Token> {
    let mut token = Token { value: fields.get_item("bearer.auth.token")?.extract()?, ..Token::default() };
    for (field, extension) in [
        ("bearer.auth.logical.cluster", "logicalCluster"),
        ("bearer.auth.identity.pool.id", "identityPoolId"),
    ] {
        let value: Option<String> = fields.call_method1("get", (field,))?.extract()?;
        if let Some(value) = value {
            token.extensions.insert(extension.to_owned(), value);
        }
    }
    Ok(token)
}

fn token_of_provider(provider: &Bound<'_, PyAny>) -> PyResult<Token> {
    let value = provider.call_method0("token")?.extract()?;
    let extensions =
        if provider.hasattr("extensions")? { Some(provider.call_method0("extensions")?) } else { None };
    Ok(Token { value, expires_at_ms: None, extensions: extensions_of(extensions)? })
}

fn token_of_result(result: &Bound<'_, PyAny>) -> PyResult<Token> {
    if result.is_instance_of::<PyString>() {
        return Ok(Token { value: result.extract()?, ..Token::default() });
    }
    let Some(parts) = result.cast::<PyTuple>().ok().filter(|parts| (2..=4).contains(&parts.len())) else {
        return Err(PyTypeError::new_err("expected a token, or (token, expiry[, principal, extensions])"));
    };
    let expiry_seconds: f64 = parts.get_item(1)?.extract()?;
    Ok(Token {
        value: parts.get_item(0)?.extract()?,
        expires_at_ms: Some((expiry_seconds * 1000.0) as i64),
        extensions: extensions_of(parts.get_item(3).ok())?,
    })
}

fn extensions_of(given: Option<Bound<'_, PyAny>>) -> PyResult<BTreeMap<String, String>> {
    match given {
        Some(given) if !given.is_none() => given.extract(),
        _ => Ok(BTreeMap::new()),
    }
}
