//! What a caller may do with a subject, and how much it may store.
//!
//! A subject has the ACLs of a topic, so Kafka's tools manage them: `orders-key` and `orders-value` those of `orders`,
//! and any other subject those of the topic with its name. An ACL on `_schemas` applies to all subjects. Whatever
//! affects the subjects of others, such as choosing an id, needs `AlterConfigs` on `_schemas`.

use headwater_access::Operation::{self, AlterConfigs, Delete, Read, Write};
use headwater_error::Explain;

use super::Call;
use crate::TOPIC;
use crate::error::{Code, Result};
use crate::records::{Record, Version};
use crate::state::{STATE_BYTES_MAX, USER_BYTES_MAX, USER_RECORDS_MAX, weight};

/// A client for which a node runs calls.
pub trait Caller: Send + Sync {
    /// Returns `User:<name>`.
    fn principal(&self) -> &str;
    /// Returns whether the ACLs allow an operation on a topic.
    fn may(&self, operation: Operation, topic: &str) -> bool;
    /// Returns whether an ACL denies it.
    fn is_denied(&self, operation: Operation, topic: &str) -> bool;
    /// Logs that a call has failed, because the operation is not allowed.
    fn log_denial(&self, operation: Operation, topic: &str);
}

fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or(subject.strip_suffix("-key")).unwrap_or(subject)
}

impl Call<'_> {
    /// Without a caller, the broker checks the access to `_schemas` instead.
    pub(super) fn may(&self, operation: Operation, subject: &str) -> bool {
        let Some(caller) = self.caller else { return true };
        let topic = topic_of(subject);
        // An ACL for all topics also matches `_schemas`. It must not grant access to a topic that another ACL denies.
        let may = |operation: Operation| {
            caller.may(operation, topic)
                || (caller.may(operation, TOPIC) && !caller.is_denied(operation, topic))
        };
        // Serializers look schemas up before they write.
        may(operation) || (operation == Read && may(Write))
    }

    pub(super) fn require(&self, operation: Operation, subject: &str) -> Result<()> {
        let Some(caller) = self.caller else { return Ok(()) };
        if self.may(operation, subject) {
            return Ok(());
        }
        let principal = caller.principal();
        let topic = topic_of(subject);
        caller.log_denial(operation, topic);
        Code::Denied.fail(
            format!(
                "this call of the schema registry needs the permission {operation:?} on the topic `{topic}`"
            )
            .with_hint(&format!("ask an administrator to allow that for {principal}")),
        )
    }

    /// Returns the first version that the caller may read. A denial does not name the subjects.
    pub(super) fn readable<'a>(&self, id: &str, versions: &[&'a Version]) -> Result<&'a Version> {
        match (versions.iter().find(|one| self.may(Read, &one.subject)), versions.first().zip(self.caller)) {
            (Some(found), _) => Ok(found),
            (None, None) => Code::UnknownSchema.fail(format_args!("Schema {id} not found")),
            (None, Some((first, caller))) => {
                caller.log_denial(Read, topic_of(&first.subject));
                Code::Denied.fail(
                    format!(
                        "schema {id} needs the permission Read on the topic of one of \
                         its subjects, or on `{TOPIC}`"
                    )
                    .with_hint(&format!("ask an administrator to allow that for {}", caller.principal())),
                )
            }
        }
    }

    /// Checks the subjects that a request names, whether they exist or not. Lists and ids are checked when they are read.
    pub(super) fn authorize(&self, path: &[&str]) -> Result<()> {
        let (subject, is_setting) = match *path {
            ["subjects", subject, ..] | ["compatibility", "subjects", subject, ..] => (subject, false),
            ["config" | "mode"] | ["config" | "mode", ""] if self.request.method == "GET" => return Ok(()),
            ["config" | "mode"] | ["config" | "mode", ""] => (TOPIC, true),
            ["config" | "mode", subject] => (subject, true),
            _ => return Ok(()),
        };
        let operation = match &*self.request.method {
            "GET" => Read,
            _ if is_setting => AlterConfigs,
            "DELETE" => Delete,
            // A registration of a known schema only reads. `register` checks the rest.
            _ if matches!(path, ["subjects", _, "versions"]) && !self.may(Read, subject) => Write,
            _ => Read,
        };
        self.require(operation, subject)
    }

    /// Fails if the records do not fit into the caller's share. Deletions always fit.
    pub(super) fn check_share(&self, records: &[Record]) -> Result<()> {
        if records.is_empty() || self.request.method == "DELETE" || self.may(AlterConfigs, TOPIC) {
            return Ok(());
        }
        let Some(caller) = self.caller else { return Ok(()) };
        let principal = caller.principal();
        let (count, bytes) = self.state.usage.get(principal).copied().unwrap_or_default();
        let added: usize = records.iter().filter_map(|(_, value)| value.as_ref()).map(weight).sum();
        if count >= USER_RECORDS_MAX || bytes + added > USER_BYTES_MAX {
            return Code::TooLarge.fail(
                format!(
                    "{principal} has used its share of the registry, {USER_RECORDS_MAX} versions and \
                     settings or {} MiB",
                    USER_BYTES_MAX >> 20
                )
                .with_hint("delete unused subjects permanently"),
            );
        }
        self.check_room()
    }

    pub(super) fn check_room(&self) -> Result<()> {
        if self.state.bytes > STATE_BYTES_MAX {
            return Code::TooLarge
                .fail("the registry is full".with_hint("delete unused subjects permanently"));
        }
        Ok(())
    }
}
