//! `headwater schema …`

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use headwater_env::Disk;
use headwater_env::crashsafe::read_file;
use headwater_registry::{LEVELS, MODES, POLICIES, Registry, Request};
use serde_json::{Value, json};

use crate::arguments::{examples, key_value};
use crate::connect::Connect;
use crate::escape::printable;
use crate::failure::Failure;
use crate::session::Session;
use crate::table::{self, Table};

const FILE_BYTES_MAX: usize = 4 << 20;

/// Register, check, show and delete schemas in Avro, Protobuf and JSON Schema
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater schema register flights-value flight.avsc",
        "headwater schema check flights-value flight.avsc",
        "headwater schema list",
        "headwater schema get flights-value --version 1",
        "headwater schema compatibility flights-value --set FULL",
    )
)]
pub(crate) struct Schema {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the subjects with their newest versions, or all versions of one subject
    List(With<List>),
    /// Print a schema
    Get(With<Get>),
    /// Add a version to a subject, unless it already has this schema
    Register(With<File>),
    /// Check whether a schema could be registered; fails with the reasons if not
    Check(With<File>),
    /// Delete a subject or a version; its records stay readable without `--permanent`
    Delete(With<Delete>),
    /// Show or set which changes are allowed
    Compatibility(With<Compatibility>),
    /// Show or set whether schemas can be written or imported
    Mode(With<Mode>),
}

#[derive(Debug, Args)]
struct With<T: Args> {
    #[command(flatten)]
    own: T,
    /// Print the answer of the registry as JSON
    #[arg(long)]
    json: bool,
    /// Another schema registry: `https://[USER:PASSWORD@]HOST` [default: that of the cluster]
    #[arg(long, value_name = "URL", help_heading = "Connection")]
    schema_registry: Option<String>,
    /// Setting for that registry, such as `ssl.ca.location=ca.pem`; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, requires = "schema_registry", help_heading = "Connection")]
    schema_registry_config: Vec<(String, String)>,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Args)]
struct List {
    /// Name of the subject
    subject: Option<String>,
    /// Include deleted versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, Args)]
struct Get {
    /// Name of the subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// Number of the version
    #[arg(long, default_value = "latest")]
    version: String,
    /// The id or GUID in a record, instead of a subject
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<String>,
}

#[derive(Debug, Args)]
struct File {
    /// Name of the subject, usually `TOPIC-value` or `TOPIC-key`
    subject: String,
    /// File with the schema
    file: PathBuf,
    /// Format of the schema [default: by the file's ending, `.avsc`, `.proto` or `.json`]
    #[arg(long, value_parser = ["avro", "protobuf", "json"], ignore_case = true)]
    format: Option<String>,
    /// A type or file that the schema imports, and where it is registered; may be repeated
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = key_value)]
    reference: Vec<(String, String)>,
    /// Sort everything whose order has no meaning
    #[arg(long)]
    normalize: bool,
}

#[derive(Debug, Args)]
struct Delete {
    /// Name of the subject
    subject: String,
    /// Delete only this version
    #[arg(long)]
    version: Option<String>,
    /// Remove what is already deleted for good; records with these schemas can no longer be decoded
    #[arg(long)]
    permanent: bool,
}

#[derive(Debug, Args)]
struct Compatibility {
    /// Name of the subject [default: the whole registry]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// The new level
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    set: Option<String>,
    /// With LENIENT, a JSON schema may add optional properties
    #[arg(long, value_parser = POLICIES, ignore_case = true)]
    policy: Option<String>,
}

#[derive(Debug, Args)]
struct Mode {
    /// Name of the subject [default: the whole registry]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// The new mode
    #[arg(long, value_name = "MODE", value_parser = MODES, ignore_case = true)]
    set: Option<String>,
    /// Import although there are schemas, or take over `_schemas` from a registry that you have stopped
    #[arg(long, requires = "set")]
    force: bool,
}

impl Schema {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::List(list) => list.run(session).await,
            Action::Get(with @ With { own, .. }) => {
                let request = match &own.id {
                    Some(id) => {
                        Request::new("GET", &["schemas", if id.contains('-') { "guids" } else { "ids" }, id])
                    }
                    None => Request::new(
                        "GET",
                        &["subjects", own.subject.as_deref().unwrap_or_default(), "versions", &own.version],
                    ),
                };
                with.show(session, request, |answer| text(&answer["schema"])).await
            }
            Action::Register(with) => {
                let request = with.own.request(&["subjects", &with.own.subject, "versions"])?;
                with.show(session, request, |answer| format!("id {}", answer["id"])).await
            }
            Action::Check(with) => with.check(session).await,
            Action::Delete(with @ With { own, .. }) => {
                let mut request =
                    Request::new("DELETE", &["subjects", &own.subject]).with_flag("permanent", own.permanent);
                request
                    .path
                    .extend(own.version.iter().flat_map(|version| ["versions".into(), version.clone()]));
                let noun = if own.version.is_some() { "version" } else { "versions" };
                with.show(session, request, |answer| format!("deleted {noun} {answer} of `{}`", own.subject))
                    .await
            }
            Action::Compatibility(with @ With { own, .. }) => {
                let changes = [("compatibility", &own.set), ("compatibilityPolicy", &own.policy)];
                with.show(session, setting("config", own.subject.clone(), &changes), settings).await
            }
            Action::Mode(with @ With { own, .. }) => {
                let request = setting("mode", own.subject.clone(), &[("mode", &own.set)]);
                with.show(session, request.with_flag("force", own.force), settings).await
            }
        }
    }
}

impl<T: Args> With<T> {
    async fn registry(&self, session: &Session) -> Result<Registry, Failure> {
        Ok(match &self.schema_registry {
            Some(url) => {
                Registry::at_url(&session.env, url, &self.schema_registry_config).map_err(Failure::usage)?
            }
            None => Registry::in_cluster(self.connect.reading_admin(session).await?),
        })
    }

    async fn call(&self, session: &Session, request: Request) -> Result<Value, Failure> {
        let registry = self.registry(session).await?;
        registry.call(request).await.map_err(|error| Failure::new(printable(&error.message, &[])))
    }

    async fn print(&self, session: &Session, answer: &Value, text: &str) -> Result<(), Failure> {
        session
            .print(if self.json { table::json(answer) } else { printable(text.trim_end(), &['\n']) + "\n" })
            .await
    }

    async fn show(
        &self,
        session: &Session,
        request: Request,
        format: impl Fn(&Value) -> String,
    ) -> Result<(), Failure> {
        let answer = self.call(session, request).await?;
        self.print(session, &answer, &format(&answer)).await
    }
}

impl With<List> {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let List { subject, deleted } = &self.own;
        let mut request = Request::new("GET", &["schemas"]).with_flag("latestOnly", subject.is_none());
        request.query.extend(subject.clone().map(|subject| ("subjectPrefix".into(), subject)));
        let mut versions = self
            .call(session, request.with_flag("deleted", *deleted))
            .await?
            .as_array()
            .cloned()
            .unwrap_or_default();
        if let Some(subject) = subject {
            versions.retain(|one| one["subject"] == **subject);
            if versions.is_empty() {
                return Err(Failure::new(format!("subject `{subject}` does not exist")));
            }
        }
        let mut table = Table::new(&["SUBJECT", "VERSION", "ID", "FORMAT", "STATE"]);
        for one in &versions {
            let format = one["schemaType"].as_str().unwrap_or("AVRO");
            let state = if one["deleted"] == true { "deleted" } else { "active" };
            table.row([
                text(&one["subject"]),
                text(&one["version"]),
                text(&one["id"]),
                format.into(),
                state.into(),
            ]);
        }
        self.print(session, &versions.into(), &table.render()).await
    }
}

impl With<File> {
    async fn check(&self, session: &Session) -> Result<(), Failure> {
        let request = self.own.request(&["compatibility", "subjects", &self.own.subject, "versions"])?;
        let answer = self.call(session, request.with_flag("verbose", true)).await?;
        if answer["is_compatible"] == true {
            let versions = Request::new("GET", &["subjects", &self.own.subject, "versions"]);
            let verdict = match self.registry(session).await?.call(versions).await {
                Err(error) if error.is_not_found() => "valid; the subject has no version to compare it with",
                _ => "compatible",
            };
            return self.print(session, &answer, verdict).await;
        }
        let mut reasons: Vec<String> =
            answer["messages"].as_array().into_iter().flatten().map(text).collect();
        reasons.retain(|reason| !reason.starts_with("{oldSchema:"));
        self.print(session, &answer, &reasons.join("\n")).await?;
        Err(Failure::new(format!("the schema is incompatible with `{}`", self.own.subject)))
    }
}

impl File {
    fn request(&self, path: &[&str]) -> Result<Request, Failure> {
        let name = self.file.display();
        let format = match (self.format.as_deref(), self.file.extension().and_then(|ending| ending.to_str()))
        {
            (Some(format), _) | (_, Some(format @ "json")) => format,
            (_, Some("avsc")) => "avro",
            (_, Some("proto")) => "protobuf",
            _ => return Err(Failure::usage(format!("unknown format of `{name}`")).hint("add `--format`")),
        };
        let bytes = read_file(&Disk::REAL, &self.file, FILE_BYTES_MAX)
            .map_err(|error| Failure::io(format_args!("cannot read `{name}`"), &error))?;
        let schema = String::from_utf8(bytes).map_err(|_| Failure::new(format!("`{name}` is not UTF-8")))?;
        let references = self.reference.iter().map(|(name, place)| {
            let numbered = place
                .rsplit_once(':')
                .and_then(|(subject, version)| Some((subject, version.parse::<i32>().ok()?)));
            let (subject, version) = numbered.unwrap_or((place, -1));
            json!({"name": name, "subject": subject, "version": version})
        });
        let body = json!({"schema": schema, "schemaType": format.to_uppercase(), "references": Value::from_iter(references)});
        Ok(Request::new("POST", path).with_flag("normalize", self.normalize).with_body(body))
    }
}

/// Returns the request that makes the `changes` with a value, or that reads the settings if there are none.
fn setting(kind: &str, subject: Option<String>, changes: &[(&str, &Option<String>)]) -> Request {
    let body: Value =
        changes.iter().filter_map(|(name, value)| Some((*name, value.as_ref()?.to_uppercase()))).collect();
    let mut request = match body == json!({}) {
        true => Request::new("GET", &[kind]).with_flag("defaultToGlobal", true),
        false => Request::new("PUT", &[kind]).with_body(body),
    };
    request.path.extend(subject);
    request
}

fn settings(answer: &Value) -> String {
    answer
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{name}: {}\n", text(value)))
        .collect()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
