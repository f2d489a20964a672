//! `headwater acl …`

mod sentence;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use headwater_client::Admin;
use headwater_client::admin::{Acl, AclFilter, Permission};
use headwater_error::printable;
use serde::Serialize;

use self::sentence::Sentence;
use crate::client_flags::ClientFlags;
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, Table};

/// Allow and deny operations, and list and delete these rules (ACLs)
///
/// A producer needs `write` on its topics, and on its transactional id if it has one. A consumer needs `read` on its
/// topics and on its group. `deny` wins over `allow`. Allowing `read`, `write`, `delete` or `alter` includes `describe`.
///
/// Operations on a `topic`: read, write, create, delete, alter, describe, describe-configs, alter-configs.
///
/// On a `group`: read, delete, describe, describe-configs, alter-configs.
///
/// On a `transactional-id`: write, describe.
///
/// On the `cluster`: create (any topic), alter (users, ACLs, replicas), describe, describe-configs, alter-configs (also
/// quotas), cluster-action (for brokers). `all` is every operation.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater acl allow alice write topic flights",
        "headwater acl allow bob read topic flights group dashboard",
        "headwater acl list alice",
        "headwater acl delete alice write topic flights",
    )
)]
pub(crate) struct Acls {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Allow a user operations on topics, groups or the cluster
    ///
    /// `headwater acl --help` lists the operations.
    #[command(after_help = examples!(
        "headwater acl allow alice read topic flights",
        "headwater acl allow alice read write topic flights --host 10.0.0.7",
        "headwater acl allow etl all topic etl- group etl- transactional-id etl- --prefixed",
        "headwater acl allow '*' describe topic '*'",
        "headwater acl allow operator describe alter cluster",
    ))]
    Allow(Add),
    /// Deny a user operations, even if another ACL allows them
    ///
    /// `headwater acl --help` lists the operations.
    #[command(after_help = examples!(
        "headwater acl deny bob read topic salaries",
        "headwater acl deny '*' all topic '*' --host 10.0.0.66",
    ))]
    Deny(Add),
    List(List),
    Delete(Delete),
}

impl Acls {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::Allow(add) => add.run(session, Permission::Allow).await,
            Action::Deny(add) => add.run(session, Permission::Deny).await,
            Action::List(list) => list.run(session).await,
            Action::Delete(delete) => delete.run(session).await,
        }
    }
}

#[derive(Debug, Args)]
struct Add {
    /// A user name, `*` for all users, or a principal such as `User:CN=alice`
    user: String,
    /// Operations, then resources: `topic NAME`, `group NAME`, `transactional-id NAME` or `cluster`; the name `*` means
    /// all
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    /// Apply to all resources whose names start with NAME
    #[arg(long = "prefixed")]
    prefix: bool,
    /// Apply only to clients with this IP address; may be repeated
    #[arg(long, value_name = "IP", default_value = "*", hide_default_value = true)]
    host: Vec<String>,
    /// Print the added ACLs as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Add {
    async fn run(&self, session: &Session, permission: Permission) -> Result<(), Failure> {
        let acls = sentence::acls(permission, &self.user, &self.words, self.prefix, &self.host)?;
        let created = self.client.admin(session).await?.create_checked_acls(&acls).await?;
        let mut outcomes = Vec::new();
        for (acl, outcome) in created {
            if outcome.is_ok() {
                report("added", &acl);
            }
            outcomes.push(outcome.map_err(Failure::from));
        }
        all_or_failure(outcomes)?;
        if self.json { session.print(json(&acls)).await } else { Ok(()) }
    }
}

/// Prints one line about an ACL to stderr.
pub(crate) fn report(event: &str, acl: &Acl) {
    print_to_stderr(&printable(&format!("{event}: {acl}"), &[]));
}

/// List ACLs
///
/// Takes the words of `headwater acl allow`, each of which is optional. With the name of a resource, lists all ACLs
/// that apply to it, including those for a prefix or for `*`.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater acl list",
    "headwater acl list alice",
    "headwater acl list write topic flights",
    "headwater acl list deny --json",
))]
struct List {
    /// `allow` or `deny`, a user, operations, resources; write `User:topic` for a user whose name is one of these words
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// List only ACLs for a prefix
    #[arg(long = "prefixed")]
    prefix: bool,
    /// List only ACLs for this IP address
    #[arg(long, value_name = "IP")]
    host: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl List {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let filters = Sentence::parse(&self.words)?.filters_to_list(self.prefix, self.host.as_deref());
        let admin = self.client.reading_admin(session).await?;
        let acls = matching(&admin, &filters).await?;
        session.print(if self.json { json(&acls) } else { show(&acls) }).await
    }
}

async fn matching(admin: &Admin, filters: &[AclFilter]) -> Result<Vec<Acl>, Failure> {
    let mut acls = BTreeSet::new();
    for filter in filters {
        acls.extend(admin.describe_acls(filter).await?);
    }
    Ok(acls.into_iter().collect())
}

/// Delete ACLs
///
/// Takes the words of `headwater acl allow`, and deletes every ACL that has all of them. A user or a resource is
/// required. Without `allow` or `deny`, deletes both kinds.
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater acl delete alice read topic flights",
    "headwater acl delete deny bob read topic salaries",
    "headwater acl delete topic etl- --prefixed",
    "headwater acl delete alice --dry-run",
))]
struct Delete {
    /// `allow` or `deny`, a user, operations, resources; write `User:topic` for a user whose name is one of these words
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    /// Delete the ACLs for the prefix NAME instead of those for the name
    #[arg(long = "prefixed")]
    prefix: bool,
    /// Delete only ACLs for this IP address
    #[arg(long, value_name = "IP")]
    host: Option<String>,
    /// Do not fail if no ACL matches
    #[arg(long)]
    if_exists: bool,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Print the deleted ACLs as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Delete {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let filters = Sentence::parse(&self.words)?.filters_to_delete(self.prefix, self.host.as_deref())?;
        let admin = self.client.admin(session).await?;
        let (event, outcomes) = if self.dry_run {
            ("would delete", vec![Ok(matching(&admin, &filters).await?)])
        } else {
            ("deleted", admin.delete_acls(&filters).await?)
        };
        for acl in outcomes.iter().flatten().flatten() {
            report(event, acl);
        }
        let outcomes = outcomes.into_iter().map(|outcome| outcome.map_err(Failure::from));
        let acls = all_or_failure(outcomes.collect())?.concat();
        if acls.is_empty() && !self.if_exists {
            let hint = "`headwater acl list` shows the ACLs; those for a prefix need `--prefixed`";
            return Err(Failure::new(format!("no ACL matches `{}`", self.words.join(" "))).hint(hint));
        }
        if self.json { session.print(json(&acls)).await } else { Ok(()) }
    }
}

fn show(acls: &[Acl]) -> String {
    let mut table =
        Table::new(&["PERMISSION", "PRINCIPAL", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"]);
    for acl in acls {
        table.row([
            acl.permission.to_string(),
            acl.principal.clone(),
            acl.operation.to_string(),
            acl.resource_type.to_string(),
            acl.resource_name.clone(),
            acl.pattern_type.to_string(),
            acl.host.clone(),
        ]);
    }
    table.render()
}

fn json(acls: &[Acl]) -> String {
    #[derive(Serialize)]
    struct Row<'a> {
        principal: &'a str,
        operation: &'a str,
        resource_type: &'a str,
        resource_name: &'a str,
        pattern_type: &'a str,
        host: &'a str,
        permission: &'a str,
    }
    let rows = acls.iter().map(|acl| Row {
        principal: &acl.principal,
        operation: acl.operation.name(),
        resource_type: acl.resource_type.name(),
        resource_name: &acl.resource_name,
        pattern_type: acl.pattern_type.name(),
        host: &acl.host,
        permission: acl.permission.name(),
    });
    table::json(&rows.collect::<Vec<_>>())
}
