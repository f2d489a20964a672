//! `headwater schema …`

use std::path::PathBuf;

use clap::{Args, Subcommand};
use headwater_error::printable;
use headwater_registry::{
    Candidate, LEVELS, Listed, MODES, POLICIES, Registry, Reply, SchemaId, Settings, Subject, VersionId,
};
use serde_json::Value;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::input::read_file;
use crate::options::{examples, key_value};
use crate::session::Session;
use crate::table::{self, Table};
use crate::values::RegistryFlags;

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
    #[command(flatten, next_help_heading = "Connection")]
    registry: RegistryFlags,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct List {
    /// Name of the subject
    subject: Option<Subject>,
    /// Include deleted versions
    #[arg(long)]
    deleted: bool,
}

#[derive(Debug, Args)]
struct Get {
    /// Name of the subject
    #[arg(required_unless_present = "id")]
    subject: Option<Subject>,
    /// Number of the version
    #[arg(long, default_value = "latest")]
    version: VersionId,
    /// The id or GUID in a record, instead of a subject
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<SchemaId>,
}

#[derive(Debug, Args)]
struct File {
    /// Name of the subject, usually `TOPIC-value` or `TOPIC-key`
    subject: Subject,
    /// File with the schema
    file: PathBuf,
    /// Format of the schema [default: by the file's ending, `.avsc`, `.proto` or `.json`]
    #[arg(long, value_parser = ["avro", "protobuf", "json"], ignore_case = true)]
    format: Option<String>,
    /// A type or file that the schema imports, and where it is registered; may be repeated
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<(String, Subject, VersionId)>,
    /// Sort everything whose order has no meaning
    #[arg(long)]
    normalize: bool,
}

#[derive(Debug, Args)]
struct Delete {
    /// Name of the subject
    subject: Subject,
    /// Delete only this version
    #[arg(long)]
    version: Option<VersionId>,
    /// Remove what is already deleted for good; records with these schemas can no longer be decoded
    #[arg(long)]
    permanent: bool,
}

#[derive(Debug, Args)]
struct Compatibility {
    /// Name of the subject [default: the whole registry]
    subject: Option<Subject>,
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
    subject: Option<Subject>,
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
            Action::List(with) => with.list(session).await,
            Action::Check(with) => with.check(session).await,
            Action::Get(with @ With { own, .. }) => {
                let registry = with.registry(session).await?;
                let reply = match (&own.subject, own.id) {
                    (Some(subject), _) => registry.text_of_version(subject, own.version).await?,
                    (None, id) => registry.text_of_id(id.expect("clap requires a subject or an id")).await?,
                };
                with.print(session, &reply, &reply.value.schema).await
            }
            Action::Register(with @ With { own, .. }) => {
                let schema = own.read(session).await?;
                let reply = with.registry(session).await?.register(&own.subject, &schema).await?;
                with.print(session, &reply, &format!("id {}", reply.value.id)).await
            }
            Action::Delete(with @ With { own: Delete { subject, version, permanent }, .. }) => {
                let registry = with.registry(session).await?;
                if let Some(version) = version {
                    let reply = registry.delete_version(subject, *version, *permanent).await?;
                    with.print(session, &reply, &format!("deleted version {} of `{subject}`", reply.value))
                        .await
                } else {
                    let reply = registry.delete_subject(subject, *permanent).await?;
                    with.print(session, &reply, &format!("deleted versions {:?} of `{subject}`", reply.value))
                        .await
                }
            }
            Action::Compatibility(with @ With { own: Compatibility { subject, set, policy }, .. }) => {
                let registry = with.registry(session).await?;
                let reply =
                    registry.compatibility(subject.as_ref(), set.as_deref(), policy.as_deref()).await?;
                with.print(session, &reply, &lines(&reply.value)).await
            }
            Action::Mode(with @ With { own: Mode { subject, set, force }, .. }) => {
                let reply =
                    with.registry(session).await?.mode(subject.as_ref(), set.as_deref(), *force).await?;
                with.print(session, &reply, &lines(&reply.value)).await
            }
        }
    }
}

impl From<headwater_registry::Error> for Failure {
    fn from(error: headwater_registry::Error) -> Self {
        Self::new(error.reason.map_text(&|text| printable(text, &[])))
    }
}

impl<T: Args> With<T> {
    async fn registry(&self, session: &Session) -> Result<Registry, Failure> {
        Ok(match self.registry.open(session, &self.client.security())? {
            Some(registry) => registry,
            None => Registry::in_cluster(self.client.reading_admin(session).await?),
        })
    }

    async fn print<V>(&self, session: &Session, reply: &Reply<V>, text: &str) -> Result<(), Failure> {
        let text = format!("{}\n", text.trim_end());
        session.print(if self.json { table::json(&reply.json) } else { text }).await
    }
}

impl With<List> {
    async fn list(&self, session: &Session) -> Result<(), Failure> {
        let subject = self.own.subject.as_ref();
        let reply = self.registry(session).await?.list(subject, self.own.deleted).await?;
        if let Some(subject) = subject
            && reply.value.is_empty()
        {
            return Err(Failure::new(format!("subject `{subject}` does not exist")));
        }
        let mut table = Table::new(&["SUBJECT", "VERSION", "ID", "FORMAT", "STATE"]);
        for Listed { subject, version, id, format, deleted } in &reply.value {
            let format = format.as_deref().unwrap_or("AVRO");
            let state = if *deleted { "deleted" } else { "active" };
            table.row([subject.clone(), version.to_string(), id.to_string(), format.into(), state.into()]);
        }
        self.print(session, &reply, &table.render()).await
    }
}

impl With<File> {
    async fn check(&self, session: &Session) -> Result<(), Failure> {
        let subject = &self.own.subject;
        let schema = self.own.read(session).await?;
        let registry = self.registry(session).await?;
        let mut reply = registry.check(subject, &schema).await?;
        if reply.value.is_compatible {
            let verdict = match registry.text_of_version(subject, VersionId::default()).await {
                Err(error) if error.is_not_found() => "valid; the subject has no version to compare it with",
                _ => "compatible",
            };
            return self.print(session, &reply, verdict).await;
        }
        reply.value.messages.retain(|reason| !reason.starts_with("{oldSchema:"));
        self.print(session, &reply, &reply.value.messages.join("\n")).await?;
        Err(Failure::new(format!("the schema is incompatible with `{subject}`")))
    }
}

impl File {
    async fn read(&self, session: &Session) -> Result<Candidate, Failure> {
        let name = self.file.display();
        let format = match (self.format.as_deref(), self.file.extension().and_then(|ending| ending.to_str()))
        {
            (Some(format), _) | (_, Some(format @ "json")) => format,
            (_, Some("avsc")) => "avro",
            (_, Some("proto")) => "protobuf",
            _ => return Err(Failure::usage(format!("unknown format of `{name}`")).hint("add `--format`")),
        };
        let bytes = read_file(&session.env, &self.file, FILE_BYTES_MAX)
            .await
            .map_err(|error| Failure::io(format_args!("cannot read `{name}`"), &error))?;
        let text = String::from_utf8(bytes).map_err(|_| Failure::new(format!("`{name}` is not UTF-8")))?;
        let format = format.parse().map_err(Failure::usage)?;
        Ok(Candidate { format, text, references: self.reference.clone(), normalize: self.normalize })
    }
}

/// Reads `NAME=SUBJECT[:VERSION]`.
fn reference(text: &str) -> Result<(String, Subject, VersionId), String> {
    let (name, place) = key_value(text)?;
    let numbered =
        place.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((&place, VersionId::default()));
    Ok((name, subject.parse::<Subject>().map_err(|error| error.to_string())?, version))
}

fn lines(settings: &Settings) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    settings.iter().map(|(name, value)| format!("{name}: {}\n", text(value))).collect()
}
