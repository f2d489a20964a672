//! Validates OAuth tokens (RFC 7519, KIP-768) with the public keys of their issuer (RFC 7517).
//!
//! The keys are read at the first login, when they are old, and when a token names an unknown one.
//!
//! Deliberately absent: unsigned tokens and shared secrets, with which a client could create its own tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::Explain;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use serde_json::value::RawValue;

use super::ListenerSettings;
use crate::files;
use crate::sasl::endpoint::Endpoint;
use crate::sasl::source::path_of;
use crate::settings::{SettingsError, Unread};

/// The shortest time between two requests for the keys. The rate must be limited, because any client can cause one.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Validator {
    source: Source,
    refresh_ms: i64,
    expected: Expected,
    /// The keys, and when they were read.
    keys: Mutex<(Arc<[Value]>, i64)>,
    /// How many requests for the keys have started.
    requests: AtomicU64,
    /// Locked during a request.
    last_request: tokio::sync::Mutex<Request>,
}

/// A request for the keys.
#[derive(Default)]
struct Request {
    ended_at_ms: i64,
    error: Option<String>,
}

enum Source {
    File(std::path::PathBuf),
    Endpoint(Box<Endpoint>),
}

/// The requirements for the claims of a token. An issuer or audience of `None` is not verified.
#[derive(Default)]
pub(crate) struct Expected {
    issuer: Option<String>,
    audiences: Option<Vec<String>>,
    user_claim: String,
    skew_ms: i64,
}

/// Returns the setting for `claim`, which is `issuer` or `audience`; `None` if the operator has opted out.
///
/// A provider may sign the tokens of all its tenants and services with the same keys. So a signature does not show that
/// a token is meant for this cluster.
fn read_expected(listener: &ListenerSettings, claim: &str) -> Result<Option<String>, SettingsError> {
    let key = format!("sasl.oauthbearer.expected.{claim}");
    let opt_out = format!("sasl.oauthbearer.allow.unverified.{claim}");
    let get = |key| listener.get_for("oauthbearer", key).map(|given| given.value);
    if let Some(value) = get(&key).filter(|value| !value.is_empty()) {
        return Ok(Some(value));
    }
    if get(&opt_out).is_some_and(|value| value == "true") {
        tracing::warn!("OAUTHBEARER accepts tokens with any {claim}; set `{key}`");
        return Ok(None);
    }
    Err(SettingsError(format!("OAUTHBEARER requires `{key}`").with_hint(&format!(
        "set it to the {claim} of your tokens, or accept any {claim} with `{opt_out}=true`, which is insecure"
    ))))
}

impl Validator {
    pub(super) fn read(env: &Env, listener: &ListenerSettings) -> Result<Self, SettingsError> {
        let get = |key: &str| listener.get_for("oauthbearer", &format!("sasl.oauthbearer.{key}"));
        let text = |key| get(key).map(|given| given.value);
        let number = |key| text(key).and_then(|value| value.parse::<i64>().ok()).unwrap_or_default();
        let url = get("jwks.endpoint.url").ok_or_else(|| {
            SettingsError(
                "OAUTHBEARER only accepts signed tokens"
                    .with_hint("set `sasl.oauthbearer.jwks.endpoint.url`"),
            )
        })?;
        let source = match path_of(&url.value) {
            Some(path) => {
                let keys = files::read(env, &path)
                    .map_err(|error| error.to_string())
                    .and_then(|bytes| parse_keys(&bytes));
                keys.map_err(|why| {
                    SettingsError(format!("cannot use `{}` ({}): {why}", url.value, url.name).into())
                })?;
                Source::File(path)
            }
            None => {
                // As in Kafka, the trust store for the endpoint is an option of the login module.
                let mut settings = Unread::default();
                if let Some(given) = listener.get_for("oauthbearer", "sasl.jaas.config") {
                    settings.put("sasl.jaas.config", given);
                }
                crate::sasl::read_jaas(&mut settings, "OAUTHBEARER")?;
                Source::Endpoint(Box::new(Endpoint::for_document(env, &url, &mut settings)?))
            }
        };
        let expected = Expected {
            issuer: read_expected(listener, "issuer")?,
            audiences: read_expected(listener, "audience")?
                .map(|list| list.split(',').map(str::to_owned).collect()),
            user_claim: text("sub.claim.name").unwrap_or_else(|| "sub".into()),
            skew_ms: number("clock.skew.seconds").saturating_mul(1000),
        };
        Ok(Self {
            source,
            refresh_ms: number("jwks.endpoint.refresh.ms"),
            expected,
            keys: Mutex::default(),
            requests: AtomicU64::new(0),
            last_request: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the user and the end of the session, or else why the token is invalid. Fails if its key is unknown and the
    /// keys cannot be read.
    pub(super) async fn validate(
        &self,
        env: &Env,
        token: &str,
    ) -> Result<Result<(String, i64), String>, String> {
        let Some(token) = Jwt::parse(token) else { return Ok(Err("the token is not a JWT".into())) };
        let (keys, read_at_ms) = self.keys.lock().clone();
        let is_old = env.wall_ms().saturating_sub(read_at_ms) >= self.refresh_ms;
        if !keys.iter().any(|key| token.names(key)) {
            // The issuer may have just added the key. Fetch the keys again, unless another login starts a fetch after
            // this point.
            let earlier = self.requests.load(Ordering::Relaxed);
            let mut last = self.last_request.lock().await;
            if self.requests.load(Ordering::Relaxed) == earlier {
                tokio::time::sleep(last.pause(env)).await;
                self.refresh(env, &mut last).await;
            }
            if let Some(error) = &last.error {
                return Err(error.clone());
            }
        } else if is_old
            && let Ok(mut last) = self.last_request.try_lock()
            && last.pause(env).is_zero()
        {
            // If the issuer is down, the known keys stay valid.
            self.refresh(env, &mut last).await;
        }
        let keys = Arc::clone(&self.keys.lock().0);
        Ok(token.check(&keys, &self.expected, env.wall_ms()))
    }

    /// Reads the keys, and records the outcome in `last`.
    async fn refresh(&self, env: &Env, last: &mut Request) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        *last = Request { ended_at_ms: env.wall_ms(), error: Some("the request was cancelled".into()) };
        let document = match &self.source {
            Source::Endpoint(endpoint) => endpoint.document(env).await,
            Source::File(path) => {
                let disk = env.clone();
                let path = path.clone();
                env.blocking(move || files::read(&disk, &path).map_err(|error| error.to_string())).await
            }
        };
        let error = match document.and_then(|bytes| parse_keys(&bytes)) {
            Ok(keys) => {
                *self.keys.lock() = (keys, env.wall_ms());
                None
            }
            Err(why) => {
                let error = format!("cannot read the keys at `sasl.oauthbearer.jwks.endpoint.url`: {why}");
                tracing::warn!("{error}");
                Some(error)
            }
        };
        *last = Request { ended_at_ms: env.wall_ms(), error };
    }
}

impl Request {
    /// Returns how long the next request must wait.
    fn pause(&self, env: &Env) -> Duration {
        let age_ms = env.wall_ms().abs_diff(self.ended_at_ms);
        REQUEST_INTERVAL.saturating_sub(Duration::from_millis(age_ms))
    }
}

pub(crate) fn parse_keys(document: &[u8]) -> Result<Arc<[Value]>, String> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let keys = document["keys"].as_array().ok_or("it is not a JSON Web Key Set")?;
    Ok(keys.iter().filter(|key| key["use"].is_null() || key["use"] == "sig").cloned().collect())
}

/// A token whose signature has not been checked. It keeps no parsed JSON, which can be 70 times as large as its text.
pub(crate) struct Jwt<'a> {
    algorithm: String,
    key_id: Option<String>,
    /// Whether the header lists extensions that must not be ignored.
    has_critical_extensions: bool,
    claims: &'a str,
    signed: &'a str,
    signature: Vec<u8>,
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn json(part: &str) -> Option<Value> {
    serde_json::from_slice(&decode(part)?).ok()
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header = decode(header)?;
        // Parse the fields as `RawValue`, because the header is untrusted. A `Value` can be nested without limit
        // through serde_json's reserved key.
        let header: BTreeMap<String, &RawValue> = serde_json::from_slice(&header).ok()?;
        let text = |name: &str| serde_json::from_str::<String>(header.get(name)?.get()).ok();
        Some(Self {
            algorithm: text("alg")?,
            key_id: text("kid"),
            has_critical_extensions: header.get("crit").is_some_and(|list| list.get() != "null"),
            claims,
            signed,
            signature: decode(signature)?,
        })
    }

    /// Returns whether the token may have been signed with this key.
    fn names(&self, key: &Value) -> bool {
        self.key_id.as_ref().is_none_or(|id| key["kid"] == **id)
    }

    /// Returns the user and the end of the session.
    pub(crate) fn check(
        &self,
        keys: &[Value],
        expected: &Expected,
        now_ms: i64,
    ) -> Result<(String, i64), String> {
        let is_signed = keys.iter().any(|key| self.names(key) && self.verify(key).is_some());
        if !is_signed || self.has_critical_extensions {
            return Err("the token is not signed with a key of the issuer".into());
        }
        let claims = json(self.claims).ok_or("the claims of the token are not JSON")?;
        let time_ms = |claim: &str| claims[claim].as_f64().map(|seconds| (seconds * 1000.0) as i64);
        let expires_at_ms = time_ms("exp").ok_or("the token has no `exp` claim")?;
        let tolerated_until_ms = expires_at_ms.saturating_add(expected.skew_ms);
        if now_ms >= tolerated_until_ms {
            return Err("the token has expired".into());
        }
        if time_ms("nbf").is_some_and(|start_ms| now_ms < start_ms.saturating_sub(expected.skew_ms)) {
            return Err("the token is not valid yet".into());
        }
        if expected.issuer.as_ref().is_some_and(|issuer| claims["iss"] != **issuer) {
            return Err("the issuer of the token is not `sasl.oauthbearer.expected.issuer`".into());
        }
        let audience = &claims["aud"];
        let mut audiences = audience.as_array().map_or(std::slice::from_ref(audience), Vec::as_slice).iter();
        if let Some(accepted) = &expected.audiences
            && !audiences.any(|audience| accepted.iter().any(|own| *audience == **own))
        {
            return Err("the audience of the token is not in `sasl.oauthbearer.expected.audience`".into());
        }
        let user = claims[&expected.user_claim].as_str().map(str::trim).filter(|user| !user.is_empty());
        let user = user.ok_or_else(|| format!("the token has no `{}` claim", expected.user_claim))?;
        let session_end_ms = if now_ms < expires_at_ms { expires_at_ms } else { tolerated_until_ms };
        Ok((user.to_owned(), session_end_ms))
    }

    /// Checks the signature. The type of the key limits the algorithm, which the client chooses.
    fn verify(&self, key: &Value) -> Option<()> {
        let algorithm = self.algorithm.as_str();
        if !key["alg"].is_null() && key["alg"] != *algorithm {
            return None;
        }
        let message = self.signed.as_bytes();
        let part = |name: &str| decode(key[name].as_str()?);
        let rsa = |parameters| {
            // Skip leading zeros, because some issuers write the sign byte of Java's `BigInteger`.
            let number =
                |name| Some(part(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
            let key = RsaPublicKeyComponents { n: number("n")?, e: number("e")? };
            key.verify(parameters, message, &self.signature).ok()
        };
        let with = |algorithm: &'static dyn signature::VerificationAlgorithm, key: Vec<u8>| {
            UnparsedPublicKey::new(algorithm, key).verify(message, &self.signature).ok()
        };
        let point = || Some([vec![4], part("x")?, part("y")?].concat());
        match (key["kty"].as_str()?, key["crv"].as_str(), algorithm) {
            ("RSA", _, "RS256") => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RSA", _, "RS384") => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RSA", _, "RS512") => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("RSA", _, "PS256") => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("RSA", _, "PS384") => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            ("RSA", _, "PS512") => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            ("EC", Some("P-256"), "ES256") => with(&signature::ECDSA_P256_SHA256_FIXED, point()?),
            ("EC", Some("P-384"), "ES384") => with(&signature::ECDSA_P384_SHA384_FIXED, point()?),
            ("OKP", Some("Ed25519"), "EdDSA" | "Ed25519") => with(&signature::ED25519, part("x")?),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use headwater_env::{crashsafe, sim};
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::SecurityProtocol;

    fn pair(id: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
    }

    fn key(id: u8) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": BASE64_URL_SAFE_NO_PAD.encode(pair(id).public_key())})
    }

    fn token(id: u8, header: &Value, claims: &Value) -> String {
        let signed = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(pair(id).sign(signed.as_bytes())))
    }

    fn read(env: &Env, settings: &str) -> Result<Validator, SettingsError> {
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let values = pairs
            .chain([("jwks.endpoint.url", "file:///keys")])
            .map(|(key, value)| (format!("sasl.oauthbearer.{key}"), value.to_owned()));
        Validator::read(env, &ListenerSettings::new("a", SecurityProtocol::SaslSsl, values.collect()))
    }

    #[test]
    fn issuer_and_audience_are_required_unless_the_operator_opts_out() {
        sim::run(1, |env| async move {
            let keys = json!({"keys": [key(1)]}).to_string();
            crashsafe::write_file(env.disk(), Path::new("/keys"), keys.as_bytes()).unwrap();
            for (settings, missing) in [
                ("expected.audience=a", "issuer"),
                ("expected.audience=a expected.issuer=", "issuer"),
                ("allow.unverified.audience=true allow.unverified.issuer=false", "issuer"),
                ("expected.issuer=i", "audience"),
                ("allow.unverified.issuer=true expected.audience=", "audience"),
            ] {
                let error = read(&env, settings).err().unwrap().to_string();
                assert!(error.contains(&format!("expected.{missing}`")), "{settings}: {error}");
            }
            let claims = json!({"sub": "alice", "iss": "x", "aud": "x", "exp": env.wall_ms() / 1000 + 1000});
            let foreign = token(1, &json!({"alg": "EdDSA"}), &claims);
            // As in Kafka, an expected value is verified despite the opt-out.
            for (more, is_valid) in [("", true), ("expected.issuer=i", false), ("expected.audience=a", false)]
            {
                let settings = format!("allow.unverified.issuer=true allow.unverified.audience=true {more}");
                let outcome = read(&env, &settings).unwrap().validate(&env, &foreign).await.unwrap();
                assert_eq!(outcome.is_ok(), is_valid, "{more}");
            }
        });
    }

    #[test]
    fn every_claim_is_checked() {
        let expected = Expected {
            issuer: Some("i".into()),
            audiences: Some(vec!["a".into()]),
            user_claim: "sub".into(),
            skew_ms: 10_000,
        };
        let header = json!({"alg": "EdDSA", "kid": "1"});
        let valid = json!({"sub": "alice", "iss": "i", "aud": ["b", "a"], "exp": 101});
        let check = |token: String| Jwt::parse(&token).unwrap().check(&[key(1)], &expected, 100_000);
        assert_eq!(check(token(1, &header, &valid)), Ok(("alice".into(), 101_000)));
        for (claim, value, reason) in [
            ("exp", json!(90), "expired"),
            ("exp", Value::Null, "`exp`"),
            ("nbf", json!(111), "not valid yet"),
            ("iss", json!("other"), "issuer"),
            ("iss", Value::Null, "issuer"),
            ("aud", json!("b"), "audience"),
            ("aud", Value::Null, "audience"),
            ("sub", json!(""), "`sub`"),
        ] {
            let mut claims = valid.clone();
            claims[claim] = value;
            assert!(check(token(1, &header, &claims)).unwrap_err().contains(reason), "{claim}");
        }
        for (id, header) in
            [(2, header), (1, json!({"alg": "none"})), (1, json!({"alg": "EdDSA", "crit": ["x"]}))]
        {
            assert!(check(token(id, &header, &valid)).unwrap_err().contains("not signed"), "{header}");
        }
    }

    #[test]
    fn new_keys_are_read_at_once_and_removed_ones_after_the_refresh_time() {
        sim::run(1, |env| async move {
            let write = |keys: &[Value]| {
                crashsafe::write_file(
                    env.disk(),
                    Path::new("/keys"),
                    json!({"keys": keys}).to_string().as_bytes(),
                )
                .unwrap();
            };
            write(&[key(1)]);
            let validator =
                read(&env, "expected.issuer=i expected.audience=a jwks.endpoint.refresh.ms=60000").unwrap();
            let claims = json!({"sub": "alice", "iss": "i", "aud": "a", "exp": env.wall_ms() / 1000 + 1000});
            for (keys, pause, id, expected) in [
                (vec![1], 0, 1, true),
                (vec![1, 2], 0, 2, true),
                (vec![2], 30, 1, true),
                (vec![2], 31, 1, false),
            ] {
                write(&keys.into_iter().map(key).collect::<Vec<_>>());
                tokio::time::sleep(Duration::from_secs(pause)).await;
                let token = token(id, &json!({"alg": "EdDSA", "kid": id.to_string()}), &claims);
                assert_eq!(
                    validator.validate(&env, &token).await.unwrap().is_ok(),
                    expected,
                    "after {pause} s"
                );
            }
            crashsafe::remove_file_durably(env.disk(), Path::new("/keys")).unwrap();
            let signed_with = |id: u8| token(id, &json!({"alg": "EdDSA", "kid": id.to_string()}), &claims);
            assert!(validator.validate(&env, &signed_with(3)).await.is_err(), "the client should retry");
            assert!(validator.validate(&env, &signed_with(2)).await.unwrap().is_ok());
        });
    }
}
