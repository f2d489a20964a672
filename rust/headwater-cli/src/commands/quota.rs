//! `headwater quota …`

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use headwater_client::Admin;
use headwater_client::admin::{QuotaChanges, QuotaEntity, Quotas};
use headwater_error::printable;
use serde::Serialize;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::{examples, parse_rate};
use crate::session::Session;
use crate::table::{self, Table};

const EXAMPLE: &str = "for example: `headwater quota set user alice produce 10MB/s`";
const BYTES: &str = "B/s";

/// The short name, Kafka's key and the unit of each kind of quota.
const KINDS: [(&str, &str, &str); 5] = [
    ("produce", "producer_byte_rate", BYTES),
    ("consume", "consumer_byte_rate", BYTES),
    ("mutations", "controller_mutation_rate", "/s"),
    ("requests", "request_percentage", "%"),
    ("connections", "connection_creation_rate", "/s"),
];

/// Limit the rates of users, client ids and IP addresses
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater quota set user alice produce 10MB/s",
        "headwater quota list",
        "headwater quota delete user alice",
    )
)]
pub(crate) struct Quota {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Set(Set),
    List(List),
    Delete(Delete),
}

impl Quota {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::Set(set) => set.run(session).await,
            Action::List(list) => list.run(session).await,
            Action::Delete(delete) => delete.run(session).await,
        }
    }
}

/// Set quotas, which each broker applies separately
///
/// A quota applies to `user NAME`, `client-id NAME`, both together, or `ip ADDRESS`. `default user`, `default
/// client-id` and `default ip` apply to each one that has no such quota. A client that exceeds a quota is slowed down.
///
/// `produce` and `consume` limit the bytes per second, `mutations` the partitions that are created or deleted per
/// second, and `requests` the share of one broker thread in percent. `connections` limits the new connections per second
/// of an IP address. Kafka's keys, such as `producer_byte_rate`, work too.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater quota set user alice produce 10MB/s",
    "headwater quota set user alice client-id etl produce 1MB/s consume 2MB/s",
    "headwater quota set default user mutations 5/s",
    "headwater quota set ip 10.0.0.7 connections 20/s",
))]
struct Set {
    /// Whom the quotas apply to, then each quota with its limit
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Set {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let (entity, rest) = required_entity(&self.words)?;
        let quotas = limits(rest)?;
        let changes = quotas.iter().map(|(key, limit)| (key.clone(), Some(*limit))).collect();
        entity.check(&changes).map_err(Failure::usage)?;
        alter(&self.client.admin(session).await?, &entity, changes).await?;
        report("set", &entity, &quotas);
        if let Some((kind, _)) = entity.0.iter().find(|(_, name)| name.as_deref() == Some("default")) {
            print_to_stderr(&format!(
                "warning: `{kind} default` is the name `default`; for all, write `default {kind}`"
            ));
        }
        Ok(())
    }
}

/// List quotas
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater quota list", "headwater quota list user alice --json"))]
struct List {
    /// List only the quotas of `user NAME`, `client-id NAME`, `ip ADDRESS`, or a default such as `default user`
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// Print JSON, with Kafka's keys
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row<'a> {
    entity: &'a BTreeMap<String, Option<String>>,
    quotas: &'a Quotas,
}

impl List {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let (filter, rest) = entity(&self.words)?;
        if let Some(word) = rest.first() {
            return Err(Failure::usage(format!("expected `user`, `client-id` or `ip`, got `{word}`")));
        }
        let found = self.client.reading_admin(session).await?.describe_client_quotas(&filter).await?;
        if self.json {
            let rows: Vec<Row> =
                found.iter().map(|(entity, quotas)| Row { entity: &entity.0, quotas }).collect();
            return session.print(table::json(&rows)).await;
        }
        let mut table = Table::new(&["ENTITY", "QUOTA", "LIMIT"]);
        for (entity, quotas) in &found {
            for (name, limit) in quotas.iter().map(|(key, limit)| show(key, *limit)) {
                table.row([entity.to_string(), name.to_owned(), limit]);
            }
        }
        session.print(table.render()).await
    }
}

/// Delete quotas
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater quota delete user alice produce", "headwater quota delete default user"))]
struct Delete {
    /// Whom the quotas apply to, as in `headwater quota set`, then the quotas [default: all]
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    /// Do not fail if there is no such quota
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Delete {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let (entity, rest) = required_entity(&self.words)?;
        let keys = rest.iter().map(|word| Ok(kind(word)?.0)).collect::<Result<Vec<_>, Failure>>()?;
        let admin = self.client.admin(session).await?;
        let mut quotas = admin.describe_client_quotas(&entity).await?.remove(&entity).unwrap_or_default();
        quotas.retain(|key, _| keys.is_empty() || keys.contains(&key.as_str()));
        if quotas.is_empty() {
            let failure = Failure::new(format!("no quota matches `{}`", self.words.join(" ")));
            return if self.if_exists {
                Ok(())
            } else {
                Err(failure.hint("`headwater quota list` shows the quotas"))
            };
        }
        alter(&admin, &entity, quotas.keys().map(|key| (key.clone(), None)).collect()).await?;
        report("deleted", &entity, &quotas);
        Ok(())
    }
}

async fn alter(admin: &Admin, entity: &QuotaEntity, changes: QuotaChanges) -> Result<(), Failure> {
    let outcomes = admin.alter_client_quotas(&BTreeMap::from([(entity.clone(), changes)]), false).await?;
    Ok(outcomes.into_values().collect::<Result<(), _>>()?)
}

/// Prints one line about each quota to stderr.
pub(crate) fn report(event: &str, entity: &QuotaEntity, quotas: &Quotas) {
    for (name, limit) in quotas.iter().map(|(key, limit)| show(key, *limit)) {
        print_to_stderr(&printable(&format!("{event}: {entity} {name} {limit}"), &[]));
    }
}

/// Returns the entity at the start of `words`, and the remaining words.
fn entity(mut words: &[String]) -> Result<(QuotaEntity, &[String]), Failure> {
    let is_type = |word: &String| QuotaEntity::TYPES.contains(&word.as_str());
    let mut entity = QuotaEntity::default();
    loop {
        let (kind, name) = match words {
            [first, kind, ..] if first == "default" && is_type(kind) => (kind, None),
            [kind, name, ..] if is_type(kind) => (kind, Some(name.clone())),
            [kind] if is_type(kind) => return Err(Failure::usage(format!("`{kind}` needs a name"))),
            _ => return Ok((entity, words)),
        };
        if entity.0.insert(kind.clone(), name).is_some() {
            return Err(Failure::usage(format!("`{kind}` is given twice")));
        }
        words = &words[2..];
    }
}

fn required_entity(words: &[String]) -> Result<(QuotaEntity, &[String]), Failure> {
    let (entity, rest) = entity(words)?;
    if entity.0.is_empty() {
        let problem = "expected `user NAME`, `client-id NAME`, `ip ADDRESS` or `default user` first";
        return Err(Failure::usage(problem).hint(EXAMPLE));
    }
    Ok((entity, rest))
}

/// Returns the key and the unit of a quota.
fn kind(word: &str) -> Result<(&'static str, &'static str), Failure> {
    let found = KINDS.iter().find(|(name, key, _)| word == *name || word == *key);
    found.map(|(_, key, unit)| (*key, *unit)).ok_or_else(|| {
        let names = KINDS.map(|(name, ..)| name).join(", ");
        Failure::usage(format!("unknown quota `{word}`, expected one of {names}"))
    })
}

/// Parses pairs such as `produce 10MB/s`.
fn limits(words: &[String]) -> Result<Quotas, Failure> {
    let missing = || Failure::usage("expected a quota and its limit").hint(EXAMPLE);
    let mut quotas = Quotas::new();
    for pair in words.chunks(2) {
        let (key, unit) = kind(&pair[0])?;
        let text = pair.get(1).ok_or_else(missing)?;
        let limit = if unit == BYTES {
            parse_rate(text).map(|rate| rate as f64)
        } else {
            let number = text.trim_end_matches(unit).parse().ok();
            let number = number.filter(|number: &f64| number.is_finite() && *number > 0.0);
            number.ok_or_else(|| format!("expected a positive number, such as `10{unit}`"))
        };
        let invalid = |why| Failure::usage(format!("invalid limit `{text}` for `{}`: {why}", pair[0]));
        quotas.insert(key.to_owned(), limit.map_err(invalid)?);
    }
    if quotas.is_empty() { Err(missing()) } else { Ok(quotas) }
}

/// Returns the name of a quota and its exact limit, as `set` accepts them.
fn show(key: &str, limit: f64) -> (&str, String) {
    let Some((name, _, unit)) = KINDS.into_iter().find(|(_, known, _)| *known == key) else {
        return (key, limit.to_string());
    };
    let prefixes =
        [("G", 1e9), ("Gi", 1_073_741_824.0), ("M", 1e6), ("Mi", 1_048_576.0), ("k", 1e3), ("Ki", 1024.0)];
    let fitting = prefixes.into_iter().find(|(_, factor)| unit == BYTES && limit % factor == 0.0);
    let (prefix, factor) = fitting.unwrap_or(("", 1.0));
    (name, format!("{}{prefix}{unit}", limit / factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the words of `set`, and formats them again.
    fn round_trip(text: &str) -> Result<String, String> {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        let parsed = required_entity(&words).and_then(|(entity, rest)| Ok((entity, limits(rest)?)));
        let (entity, quotas) = parsed.map_err(|failure| failure.to_string())?;
        let shown = quotas.iter().map(|(key, limit)| show(key, *limit));
        Ok(shown.fold(entity.to_string(), |text, (name, limit)| format!("{text} {name} {limit}")))
    }

    #[test]
    fn quotas_are_shown_as_they_are_set() {
        for text in [
            "user alice consume 2MiB/s produce 10MB/s",
            "default user client-id ip produce 1234B/s",
            "user default default client-id mutations 0.5/s requests 150%",
            "ip ::1 connections 1000/s",
        ] {
            assert_eq!(round_trip(text).as_deref(), Ok(text));
        }
        assert_eq!(
            round_trip("client-id c user u producer_byte_rate 1.5MB").unwrap(),
            "user u client-id c produce 1500kB/s"
        );
    }

    #[test]
    fn errors_name_the_word() {
        for (text, problem) in [
            ("alice produce 1MB/s", "expected `user NAME`"),
            ("user", "`user` needs a name"),
            ("user a user b produce 1", "`user` is given twice"),
            ("user a", "expected a quota and its limit"),
            ("user a produce", "expected a quota and its limit"),
            ("user a fetch 1", "unknown quota `fetch`"),
            ("user a produce 0", "invalid limit `0` for `produce`"),
            ("user a requests inf", "such as `10%`"),
            ("user a mutations 5%", "such as `10/s`"),
        ] {
            let error = round_trip(text).unwrap_err();
            assert!(error.contains(problem), "{text}: {error}");
        }
    }
}
