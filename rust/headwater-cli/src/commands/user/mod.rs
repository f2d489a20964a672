//! `headwater user …`

mod client_file;
mod password;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use headwater_client::admin::{
    AclFilter, QuotaEntity, ScramChanges, ScramCredentials, ScramMechanism, ScramPassword, check_user_name,
    parse_scram_mechanism,
};
use headwater_client::{Admin, ErrorCode};
use headwater_error::shell_word;
use serde::Serialize;

use self::client_file::{ClientFile, Login};
use self::password::PasswordSource;
use crate::client_flags::ClientFlags;
use crate::commands::{acl, quota};
use crate::failure::{Failure, all_or_failure, print_to_stderr};
use crate::options::examples;
use crate::secrets::random_password;
use crate::session::Session;
use crate::table::{self, Table};

/// Create, list and delete users who log in with a password (SCRAM)
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater user create alice --client-file alice.properties",
        "headwater user list",
        "headwater user password alice",
        "headwater user delete alice",
    )
)]
pub(crate) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a user
    ///
    /// Creates a random password, unless you provide one. The cluster does not store the password, so it cannot show it
    /// again. `headwater acl allow` then gives the user access.
    #[command(after_help = examples!(
        "headwater user create alice",
        "headwater user create alice --client-file alice.properties",
        "headwater user create bob --password-stdin",
    ))]
    Create(SetPassword),
    List(List),
    /// Change the password of a user
    ///
    /// Creates a random password, unless you provide one. Headwater closes the connections that use the old one.
    #[command(
        alias = "passwd",
        after_help = examples!("headwater user password alice", "headwater user password bob --password-file bob.txt")
    )]
    Password(SetPassword),
    Delete(Delete),
}

impl User {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::Create(create) => create.create(session).await,
            Action::List(list) => list.run(session).await,
            Action::Password(password) => password.change(session).await,
            Action::Delete(delete) => delete.run(session).await,
        }
    }
}

#[derive(Debug, Args)]
struct SetPassword {
    /// Name of the user
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: String,
    #[command(flatten)]
    source: PasswordSource,
    /// Write or update the user's `client.properties` file, with your settings for reaching the cluster and the password,
    /// instead of printing that
    #[arg(long, value_name = "FILE")]
    client_file: Option<PathBuf>,
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`; may be repeated [default: those that the user has, or both]
    #[arg(long, value_name = "NAME", value_parser = parse_scram_mechanism)]
    mechanism: Vec<ScramMechanism>,
    /// Iterations of the hash function, 4096 to 16384 [default: those that the user has, or 4096]
    #[arg(long, value_name = "COUNT")]
    iterations: Option<u32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Changed<'a> {
    user: &'a str,
    mechanisms: Vec<&'a str>,
    /// Only a random one.
    password: Option<&'a str>,
}

impl SetPassword {
    async fn create(&self, session: &Session) -> Result<(), Failure> {
        check_user_name(&self.user).map_err(Failure::usage)?;
        let admin = self.client.admin(session).await?;
        if !credentials(&admin, &self.user).await?.is_empty() {
            let hint = "`headwater user password` changes the password";
            return Err(Failure::new(format!("user `{}` already exists", self.user)).hint(hint));
        }
        self.set(session, &admin, &ScramCredentials::new(), "created user").await
    }

    async fn change(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let before = credentials(&admin, &self.user).await?;
        if before.is_empty() {
            return Err(unknown(&self.user));
        }
        self.set(session, &admin, &before, "changed the password of user").await
    }

    async fn set(
        &self,
        session: &Session,
        admin: &Admin,
        before: &ScramCredentials,
        event: &str,
    ) -> Result<(), Failure> {
        let given = self.source.read(&session.env).await?;
        let is_random = given.is_none();
        let user = self.user.as_str();
        let password = given.unwrap_or_else(|| random_password(&session.env));
        let changes = self.changes(before, &password);
        let mechanisms: Vec<_> =
            changes.iter().filter(|(_, new)| new.is_some()).map(|(one, _)| *one).collect();
        // Create the file first, so that a path that cannot be written leaves the user unchanged.
        let login = Login { user, password: &password, mechanisms: &mechanisms };
        let file = match &self.client_file {
            Some(path) => Some(ClientFile::create(path, &self.client, &login)?),
            None => None,
        };
        admin.alter_scram_credentials(user, &changes).await?;
        print_to_stderr(&format!("{event} `{user}`"));
        if let Some(file) = file {
            file.keep()?;
        }
        let password = is_random.then_some(password.as_str());
        if self.json {
            let mechanisms = mechanisms.iter().map(|mechanism| mechanism.name()).collect();
            return session.print(table::json(&Changed { user, mechanisms, password })).await;
        }
        if self.client_file.is_some() {
            return Ok(());
        }
        let Some(password) = password else { return Ok(()) };
        print_to_stderr("the password is shown only this once:");
        session.print(format!("{password}\n")).await
    }

    /// Replaces or deletes every credential, so that the old password works with no mechanism.
    fn changes(&self, before: &ScramCredentials, password: &str) -> ScramChanges {
        let mut changes: ScramChanges = before.keys().map(|mechanism| (*mechanism, None)).collect();
        for mechanism in ScramMechanism::ALL {
            let is_default = before.is_empty() || before.contains_key(&mechanism);
            if self.mechanism.contains(&mechanism) || (self.mechanism.is_empty() && is_default) {
                let mut new = ScramPassword::new(password);
                let former = before.get(&mechanism).map(|count| count.unsigned_abs());
                new.iterations = self.iterations.or(former).unwrap_or(new.iterations);
                changes.insert(mechanism, Some(new));
            }
        }
        changes
    }
}

/// Returns no credentials for an unknown user.
async fn credentials(admin: &Admin, user: &str) -> Result<ScramCredentials, Failure> {
    match admin.describe_scram_credentials(Some(&[user])).await?.remove(user) {
        Some(Err(error)) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(ScramCredentials::new()),
        found => Ok(found.transpose()?.unwrap_or_default()),
    }
}

fn unknown(user: &str) -> Failure {
    Failure::new(format!("user `{user}` does not exist")).hint("`headwater user list` shows the users")
}

/// List users
///
/// Does not show users who log in with a certificate, a token, or a password in the broker's settings.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater user list", "headwater user list --json"))]
struct List {
    /// Print JSON, with the iterations of each mechanism
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Row {
    user: String,
    mechanisms: BTreeMap<&'static str, i32>,
}

impl List {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let users = self.client.reading_admin(session).await?.describe_scram_credentials(None).await?;
        let rows = users.into_iter().map(|(user, credentials)| {
            let mechanisms = credentials?.into_iter().map(|(mechanism, count)| (mechanism.name(), count));
            Ok(Row { user, mechanisms: mechanisms.collect() })
        });
        let rows = all_or_failure(rows.collect())?;
        if self.json {
            return session.print(table::json(&rows)).await;
        }
        let mut table = Table::new(&["USER", "MECHANISMS"]);
        for row in rows {
            table.row([row.user, row.mechanisms.into_keys().collect::<Vec<_>>().join(",")]);
        }
        session.print(table.render()).await
    }
}

/// Delete users
///
/// Their ACLs and quotas remain, and would apply to a new user with the same name. Headwater closes their
/// connections at once, and removes their members from groups. In Apache Kafka, also remove their ACLs.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater user delete alice", "headwater user delete alice bob --if-exists"))]
struct Delete {
    /// Names of the users
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
    /// Do not fail if a user does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Delete {
    async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let mut outcomes = Vec::new();
        for user in &self.users {
            outcomes.push(self.delete(&admin, user).await);
        }
        all_or_failure(outcomes).map(drop)
    }

    async fn delete(&self, admin: &Admin, user: &str) -> Result<(), Failure> {
        let changes: ScramChanges =
            credentials(admin, user).await?.into_keys().map(|one| (one, None)).collect();
        if changes.is_empty() {
            if !self.if_exists {
                return Err(unknown(user));
            }
            print_to_stderr(&unknown(user).to_string());
            return Ok(());
        }
        admin.alter_scram_credentials(user, &changes).await?;
        print_to_stderr(&format!("deleted user `{user}`"));
        report_remaining(admin, user).await;
        Ok(())
    }
}

async fn report_remaining(admin: &Admin, user: &str) {
    let principal = format!("User:{user}");
    match admin.describe_acls(&AclFilter { principal: Some(principal.clone()), ..Default::default() }).await {
        Ok(acls) if acls.is_empty() => {}
        Ok(acls) => {
            for one in &acls {
                acl::report("remaining ACL", one);
            }
            let principal = shell_word(&principal, "PRINCIPAL");
            print_to_stderr(&format!("hint: `headwater acl delete {principal}` removes the ACLs"));
        }
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {}
        Err(error) => print_to_stderr(&format!("warning: ACLs may remain: {error}")),
    }
    match admin.describe_client_quotas(&QuotaEntity::user(user)).await {
        Ok(found) if found.is_empty() => {}
        Ok(found) => {
            for (entity, quotas) in &found {
                quota::report("remaining quota", entity, quotas);
            }
            print_to_stderr("hint: `headwater quota delete` removes quotas");
        }
        Err(error) => print_to_stderr(&format!("warning: quotas may remain: {error}")),
    }
}
