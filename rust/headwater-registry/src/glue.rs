//! AWS Glue's registry, at the URL `glue://REGION`. It only answers for the schema of a record.
//!
//! boto3 makes the requests, so that every login of AWS works. The Python package provides it as a [`GlueClient`].

use std::sync::OnceLock;

use headwater_env::Env;
use headwater_error::Explain;
use serde_json::json;

use crate::error::{Code, Error, Result};
use crate::{Answer, Backend, Request};

pub(crate) const SCHEME: &str = "glue://";

/// Takes a region, which may be empty, and the id of a version. Returns its format and its text, if it exists. Blocking.
pub type GlueClient = fn(&str, &str) -> std::result::Result<Option<(String, String)>, Error>;

static CLIENT: OnceLock<GlueClient> = OnceLock::new();

/// Lets all registries of this process reach Glue. Only the first call has an effect.
pub fn set_glue_client(client: GlueClient) {
    CLIENT.get_or_init(|| client);
}

pub(crate) struct Glue {
    env: Env,
    client: GlueClient,
    region: String,
}

impl Glue {
    pub(crate) fn new(env: &Env, region: &str, settings: &[(String, String)]) -> Result<Self> {
        let region = region.trim_end_matches('/');
        if !settings.is_empty() || !region.chars().all(|one| one.is_ascii_alphanumeric() || one == '-') {
            return Code::BadRequest.fail(
                "AWS Glue's registry takes only a region, as in `glue://eu-west-1`"
                    .with_hint("boto3 finds the login and the endpoint, for example through `AWS_PROFILE`"),
            );
        }
        let Some(client) = CLIENT.get().copied() else {
            return Code::BadRequest.fail(
                "AWS Glue's registry needs the Python package, and this program was built without it"
                    .with_hint("use the `headwater` command of the Python wheel"),
            );
        };
        Ok(Self { env: env.clone(), client, region: region.to_owned() })
    }
}

impl Backend for Glue {
    fn is_glue(&self) -> bool {
        true
    }

    fn answer(&self, request: Request) -> Answer<'_> {
        Box::pin(async move {
            let path = Vec::from_iter(request.path.iter().map(String::as_str));
            let id = match (&*request.method, &path[..]) {
                ("GET", ["schemas", "guids", id]) => (*id).to_owned(),
                ("GET", ["schemas", "ids", _] | ["subjects", _, ..]) => {
                    return Code::UnknownSchema.fail("AWS Glue's registry has neither subjects nor such ids");
                }
                _ => {
                    return Code::NotPermitted.fail("AWS Glue's registry can only be used to decode records");
                }
            };
            let client = self.client;
            let region = self.region.clone();
            match self.env.blocking(move || client(&region, &id)).await {
                Ok(Some((format, text))) => Ok(json!({"schemaType": format, "schema": text})),
                Ok(None) => Code::UnknownSchema.fail("Schema not found"),
                Err(error) => Err(error),
            }
        })
    }
}
