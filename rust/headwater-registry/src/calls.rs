//! The typed calls of a [`Registry`]. An answer that lacks a field is an error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_schema::{Format, Schema};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::error::{Code, Result};
use crate::imports::Imports;
use crate::names::split_context;
use crate::records::{Content, Reference};
use crate::request::HEALTH;
use crate::{Registry, Request, SchemaId, Subject, VersionId};

/// The most items of a list, so that a faulty registry cannot send pages for ever.
const LIST_ITEMS_MAX: usize = 1_000_000;

/// A list that may have taken several calls.
pub(crate) struct Pages {
    pub(crate) items: Vec<Value>,
    /// False if the registry has no pages, and so may have shortened its answer.
    pub(crate) is_complete: bool,
}

/// The answer to a call.
pub struct Reply<T> {
    /// The fields that all registries send.
    pub value: T,
    /// The whole answer, for printing.
    pub json: Value,
}

/// A schema to register or to check.
#[derive(Default)]
pub struct Candidate {
    /// Its language.
    pub format: Format,
    /// Its text.
    pub text: String,
    /// The names that it imports, and where each is registered.
    pub references: Vec<(String, Subject, VersionId)>,
    /// Whether to sort everything whose order has no meaning.
    pub normalize: bool,
}

/// A version in a list.
#[derive(Deserialize)]
pub struct Listed {
    /// Its subject.
    pub subject: String,
    /// Its number.
    pub version: i32,
    /// The id of its schema.
    pub id: i32,
    /// The language of its schema; `None` for Avro.
    #[serde(rename = "schemaType")]
    pub format: Option<String>,
    /// Whether it is deleted.
    #[serde(default)]
    pub deleted: bool,
}

/// A schema as it is stored.
#[derive(Deserialize)]
pub struct Text {
    /// Its text.
    pub schema: String,
}

/// A schema that is registered.
#[derive(Deserialize)]
pub struct Registered {
    /// Its id.
    pub id: i32,
}

/// The result of a check.
#[derive(Deserialize)]
pub struct Verdict {
    /// Whether the schema could be registered.
    pub is_compatible: bool,
    /// Why not.
    #[serde(default)]
    pub messages: Vec<String>,
}

/// The settings of a subject or of the registry, by name.
pub type Settings = BTreeMap<String, Value>;

impl Candidate {
    fn request(&self, path: &[&str]) -> Request {
        let references = self.references.iter().cloned();
        let references = references.map(|(name, subject, version)| Reference {
            name,
            subject: subject.0,
            version: version.0.unwrap_or(-1),
        });
        let schema = self.text.clone();
        let references = references.collect();
        let content = Content { schema, schema_type: self.format, references, ..Content::default() };
        Request::new("POST", path).with_flag("normalize", self.normalize).with_body(json!(content))
    }
}

impl Registry {
    /// Returns the schema that a record names. Each context has its own ids, and the record's `subject` chooses one.
    #[boxed]
    pub async fn schema(&self, id: SchemaId, subject: &str) -> Result<Arc<Schema>> {
        let SchemaId::Number(number) = id else {
            return self.resolve(&self.text_of_id(id).await?.json).await;
        };
        let number = number.to_string();
        let answer =
            match self.call(Request::new("GET", &["schemas", "ids", &number]).with_subject(subject)).await {
                // Confluent's registry then looks in the default context. Others only look in the subject, but a record
                // may name a schema of any other.
                Err(error) if self.0.is_remote() && matches!(error.status(), 403 | 404) => {
                    self.text_of_id(id).await?.json
                }
                answer => answer?,
            };
        self.check_context(&number, subject, &answer).await?;
        self.resolve(&answer).await
    }

    /// Returns the versions of `subject`, oldest first; none if it does not exist.
    ///
    /// Unlike [`list`](Self::list), this uses a call that every registry has.
    #[boxed]
    pub async fn version_numbers(&self, subject: &Subject) -> Result<Vec<VersionId>> {
        let mut numbers: Vec<i32> =
            match self.call(Request::new("GET", &["subjects", &subject.0, "versions"])).await {
                Err(error) if error.status() == 404 => Vec::new(),
                answer => expected(&answer?)?,
            };
        numbers.sort_unstable();
        Ok(numbers.into_iter().map(|number| VersionId(Some(number))).collect())
    }

    /// Returns the id and the schema of a version.
    #[boxed]
    pub async fn version(&self, subject: &Subject, version: VersionId) -> Result<(i32, Arc<Schema>)> {
        let answer = self.text_of_version(subject, version).await?.json;
        Ok((expected::<Registered>(&answer)?.id, self.resolve(&answer).await?))
    }

    /// Returns the text of the schema with this id.
    #[boxed]
    pub async fn text_of_id(&self, id: SchemaId) -> Result<Reply<Text>> {
        let kind = if matches!(id, SchemaId::Number(_)) { "ids" } else { "guids" };
        self.typed(Request::new("GET", &["schemas", kind, &id.to_string()])).await
    }

    /// Returns the text of a version.
    #[boxed]
    pub async fn text_of_version(&self, subject: &Subject, version: VersionId) -> Result<Reply<Text>> {
        self.typed(Request::new("GET", &["subjects", &subject.0, "versions", &version.to_string()])).await
    }

    /// Returns all versions of `subject`, or else the newest version of each subject.
    #[boxed]
    pub async fn list(&self, subject: Option<&Subject>, with_deleted: bool) -> Result<Reply<Vec<Listed>>> {
        let mut request = Request::new("GET", &["schemas"]).with_flag("latestOnly", subject.is_none());
        if let Some(subject) = subject {
            request.query.push(("subjectPrefix".into(), subject.to_string()));
        }
        let pages = self.all_pages(request.with_flag("deleted", with_deleted), Duration::ZERO).await?;
        let mut json = Value::Array(pages.items);
        if let (Some(subject), Some(versions)) = (subject, json.as_array_mut()) {
            versions.retain(|one| one["subject"] == subject.0);
        }
        Ok(Reply { value: expected(&json)?, json })
    }

    /// Adds a schema to `subject`, unless it already has it.
    #[boxed]
    pub async fn register(&self, subject: &Subject, schema: &Candidate) -> Result<Reply<Registered>> {
        self.typed(schema.request(&["subjects", &subject.0, "versions"])).await
    }

    /// Returns whether a schema could be added to `subject`.
    #[boxed]
    pub async fn check(&self, subject: &Subject, schema: &Candidate) -> Result<Reply<Verdict>> {
        let request = schema.request(&["compatibility", "subjects", &subject.0, "versions"]);
        self.typed(request.with_flag("verbose", true)).await
    }

    /// Deletes a subject, and returns the numbers of its versions.
    #[boxed]
    pub async fn delete_subject(&self, subject: &Subject, permanent: bool) -> Result<Reply<Vec<i32>>> {
        self.typed(Request::new("DELETE", &["subjects", &subject.0]).with_flag("permanent", permanent)).await
    }

    /// Deletes a version, and returns its number.
    #[boxed]
    pub async fn delete_version(
        &self,
        subject: &Subject,
        version: VersionId,
        permanent: bool,
    ) -> Result<Reply<i32>> {
        let request = Request::new("DELETE", &["subjects", &subject.0, "versions", &version.to_string()]);
        self.typed(request.with_flag("permanent", permanent)).await
    }

    /// Sets the level or the policy of `subject`, or else of the registry. With neither, returns the current settings.
    #[boxed]
    pub async fn compatibility(
        &self,
        subject: Option<&Subject>,
        level: Option<&str>,
        policy: Option<&str>,
    ) -> Result<Reply<Settings>> {
        self.typed(setting("config", subject, &[("compatibility", level), ("compatibilityPolicy", policy)]))
            .await
    }

    /// Sets the mode of `subject`, or else of the registry. Without `mode`, returns the current one.
    #[boxed]
    pub async fn mode(
        &self,
        subject: Option<&Subject>,
        mode: Option<&str>,
        force: bool,
    ) -> Result<Reply<Settings>> {
        self.typed(setting("mode", subject, &[("mode", mode)]).with_flag("force", force)).await
    }

    /// Fails if the registry in a cluster cannot accept schemas. Changes nothing.
    #[boxed]
    pub async fn check_health(&self) -> Result<()> {
        self.call(Request::new("GET", &[HEALTH])).await.map(drop)
    }

    pub(crate) async fn typed<T: DeserializeOwned>(&self, request: Request) -> Result<Reply<T>> {
        let json = self.call(request).await?;
        Ok(Reply { value: expected(&json)?, json })
    }

    /// Returns a whole list, with a `pause` before each further page. Confluent's registry sends at most 1,000 schemas
    /// at a time, and does not say that it has more.
    pub(crate) async fn all_pages(&self, request: Request, pause: Duration) -> Result<Pages> {
        let mut items: Vec<Value> = expected(&self.call(request.clone()).await?)?;
        while self.0.is_remote() && items.len() > 1 {
            // The pages overlap by one item, which shows whether the list has shifted.
            let mut next = request.clone();
            next.query.push(("offset".into(), (items.len() - 1).to_string()));
            sleep(pause).await;
            let page: Vec<Value> = match self.call(next).await {
                Err(error) if matches!(error.status(), 400 | 404 | 422) => {
                    return Ok(Pages { items, is_complete: false });
                }
                answer => expected(&answer?)?,
            };
            if page.first() == items.first() {
                return Ok(Pages { items, is_complete: false });
            } else if page.first() != items.last() || items.len() > LIST_ITEMS_MAX {
                return Code::Store
                    .fail("a list of the schema registry kept changing".with_hint("try again"));
            } else if page.len() == 1 {
                break;
            }
            items.extend(page.into_iter().skip(1));
        }
        Ok(Pages { items, is_complete: true })
    }

    async fn resolve(&self, answer: &Value) -> Result<Arc<Schema>> {
        let (context, _) = split_context(answer["subject"].as_str().unwrap_or_default());
        let mut imports = Imports::of(expected(answer)?);
        while let Some(reference) = imports.missing() {
            let version = reference.version.to_string();
            // A reference without a context means that of the schema.
            let prefix = if reference.subject.starts_with(":.") { "" } else { context };
            let subject = format!("{prefix}{}", reference.subject);
            let request = Request::new("GET", &["subjects", &subject, "versions", &version]);
            let found = self.typed(request.with_flag("deleted", true)).await;
            imports.add(reference, found.map(|reply| reply.value))?;
        }
        self.0.compile(imports).await.map(Arc::new)
    }
}

/// Returns the request that makes the `changes` with a value, or that reads the settings if there are none.
fn setting(kind: &str, subject: Option<&Subject>, changes: &[(&str, Option<&str>)]) -> Request {
    let body: Value =
        changes.iter().filter_map(|&(name, value)| Some((name, value?.to_uppercase()))).collect();
    let mut request = if body == json!({}) {
        Request::new("GET", &[kind]).with_flag("defaultToGlobal", true)
    } else {
        Request::new("PUT", &[kind]).with_body(body)
    };
    if let Some(subject) = subject {
        request.path.push(subject.to_string());
    }
    request
}

pub(crate) fn expected<T: DeserializeOwned>(answer: &Value) -> Result<T> {
    T::deserialize(answer)
        .or_else(|error| Code::Store.fail(format_args!("invalid answer from the schema registry: {error}")))
}
