//! A schema registry with Confluent's API, and a client for it and for other registries.
//!
//! ```text
//!  Registry::call ─┬► topic: read `_schemas` ─► state ─► api: records and reply ─► append, unless another was first
//!                  ├► with ACLs: the leader of `_schemas` does that, with the permissions of subjects (`service`)
//!                  ├► remote: HTTP
//!                  └► glue: boto3
//! ```
//!
//! The registry is a library on top of a Kafka client. It has no leader and no tasks, so the HTTP port of each node,
//! the command line and a scan all use it in the same way.
//!
//! Deliberately absent: contexts, exporters, associations, and the execution of rules.

mod api;
mod calls;
mod contexts;
mod copies;
mod error;
mod glue;
mod imports;
mod login;
mod names;
mod records;
mod remote;
mod request;
mod series;
mod service;
mod state;
mod topic;

use std::fmt;
use std::sync::Arc;

pub use api::Caller;
pub use calls::{Candidate, Listed, Registered, Reply, Settings, Text, Verdict};
pub use copies::{Export, Import, Imported, Precedence, REPLACED_SUFFIX};
pub use error::Error;
use error::{Code, Result};
use glue::Glue;
pub use glue::{GlueClient, set_glue_client};
use headwater_client::{Admin, SecuritySettings, TokenCallback};
use headwater_env::Env;
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_schema::Schema;
pub use headwater_schema::{Format, parse_json_within};
use imports::Imports;
use login::Login;
pub use names::{SchemaId, Subject, VersionId, split_context};
pub use records::{Content, Reference, Version};
use remote::Remote;
pub use request::Request;
use serde_json::Value;
pub use series::Numbering;
pub use service::Service;
use state::State;
pub use topic::Cache;
use topic::Topic;

/// The topic that holds the schemas.
pub const TOPIC: &str = "_schemas";
/// The settings with which it is created.
pub const TOPIC_CONFIGS: [(&str, &str); 2] =
    [("cleanup.policy", "compact"), ("unclean.leader.election.enable", "false")];
/// The content type of the API.
pub const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The memory for the parsed body of a request. Small values can take a hundred times as much as their text.
pub const BODY_MEMORY_BYTES_MAX: usize = 3 << 20;
/// The same for an answer, which is enough for a list of 100,000 versions.
const ANSWER_MEMORY_BYTES_MAX: usize = 160 << 20;
/// The compatibility levels.
pub const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "FULL_TRANSITIVE"];
/// How JSON schemas are compared.
pub const POLICIES: [&str; 2] = ["STRICT", "LENIENT"];
/// The modes.
pub const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

/// Access to one registry. Cheap to clone. Each call returns current data, so callers cache what they need often.
#[derive(Clone)]
pub struct Registry(Arc<dyn Backend>);

type Answer<'a, T = Value> = std::pin::Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

trait Backend: Send + Sync {
    fn answer(&self, request: Request) -> Answer<'_>;

    /// Returns whether it has only the calls of Confluent's API.
    fn is_remote(&self) -> bool {
        false
    }

    fn is_glue(&self) -> bool {
        false
    }

    /// Returns whether the user has chosen a context, with a URL such as `https://host/contexts/.shop`.
    fn names_context(&self) -> bool {
        false
    }

    fn compile(&self, imports: Imports) -> Answer<'_, Schema> {
        Box::pin(async { imports.parse() })
    }
}

impl Backend for Topic {
    fn answer(&self, request: Request) -> Answer<'_> {
        Box::pin(self.call(request))
    }

    fn compile(&self, imports: Imports) -> Answer<'_, Schema> {
        Box::pin(self.blocking(true, || imports.parse()))
    }
}

impl Backend for Remote {
    fn is_remote(&self) -> bool {
        true
    }

    fn names_context(&self) -> bool {
        self.names_context
    }

    fn answer(&self, request: Request) -> Answer<'_> {
        Box::pin(async move { self.call(&request).await })
    }
}

impl Backend for State {
    fn answer(&self, request: Request) -> Answer<'_> {
        Box::pin(async move {
            let decision = api::decide(self, &request, None, &|| true)?;
            if decision.records.is_empty() {
                Ok(decision.reply)
            } else {
                Code::NotPermitted.fail("the registry is a copy")
            }
        })
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Registry")
    }
}

impl Registry {
    /// Uses the topic `_schemas` of a cluster. The first change creates it.
    pub fn in_cluster(admin: Admin) -> Self {
        Self::with_cache(admin, Arc::default())
    }

    /// Like [`in_cluster`](Self::in_cluster), for a server with many users.
    pub fn with_cache(admin: Admin, cache: Arc<Cache>) -> Self {
        Self(Arc::new(Topic { admin, cache, caller: None }))
    }

    /// Uses `http[s]://[user:password@]host[:port][/path]`, or several of them with commas in between.
    ///
    /// `settings` have the names of Confluent's clients. They can refer to the login in `cluster`, the settings for
    /// the brokers. Reads their files.
    pub fn at_url(
        env: &Env,
        url: &str,
        settings: &[(String, String)],
        token_callback: Option<TokenCallback>,
        cluster: &SecuritySettings,
    ) -> Result<Self> {
        if let Some(region) = url.strip_prefix(glue::SCHEME) {
            return Ok(Self(Arc::new(Glue::new(env, region, settings)?)));
        }
        let login =
            Login::read(url, settings, token_callback, cluster).map_err(|why| Code::BadRequest.error(why))?;
        Ok(Self(Arc::new(Remote::new(env, url, login)?)))
    }

    /// Uses the registry at `schema.registry.url`, if the settings of a client have one.
    pub fn of_client_settings(env: &Env, cluster: &SecuritySettings) -> Result<Option<Self>> {
        let Some(url) = cluster.registry_settings().get("url") else { return Ok(None) };
        Self::at_url(env, url, &[], None, cluster).map(Some).map_err(|error| {
            Code::BadRequest.error(error.context("cannot use the client setting `schema.registry.url`"))
        })
    }

    /// Uses the keys and values of `_schemas`, for example from a stopped node. It is read-only, and never waits.
    pub fn from_records<B: AsRef<[u8]>>(records: impl IntoIterator<Item = (B, Option<B>)>) -> Self {
        let mut state = State::default();
        for (key, value) in records {
            state.replay(None, None, key.as_ref(), value.as_ref().map(AsRef::as_ref));
        }
        Self(Arc::new(state))
    }

    /// Returns whether this is AWS Glue's registry, whose URL is `glue://REGION`.
    pub fn is_glue(&self) -> bool {
        self.0.is_glue()
    }

    /// Passes on any call of the API, for the HTTP server. Other callers use the typed methods.
    #[boxed]
    pub async fn call(&self, request: Request) -> Result<Value> {
        self.0.answer(request).await
    }
}
