//! The calls that list and return schemas.

use std::collections::BTreeSet;

use headwater_access::Operation;
use headwater_schema::{Format, Schema};
use serde::Serialize;
use serde_json::json;

use super::{Call, Decision, reply, unqualified, version_number};
use crate::error::{Code, Result};
use crate::names::split_context;
use crate::records::Version;

impl Call<'_> {
    /// Replies with the part of a list that `offset` and `limit` select.
    pub(super) fn page<T: Serialize>(&self, items: impl IntoIterator<Item = T>) -> Result<Decision> {
        let number = |name| match self.request.parameter(name) {
            "" | "-1" => Ok(None),
            text => {
                text.parse().map(Some).or_else(|_| Code::BadRequest.fail(format_args!("invalid `{name}`")))
            }
        };
        let limit = number("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        reply(items.into_iter().skip(number("offset")?.unwrap_or(0)).take(limit).collect::<Vec<_>>())
    }

    fn wants_only_deleted(&self) -> bool {
        // confluent-kafka sends the second spelling.
        self.request.flag("deletedOnly") || self.request.flag("deleted_only")
    }

    fn wants_deleted(&self) -> bool {
        self.request.flag("deleted") || self.wants_only_deleted()
    }

    /// Returns the versions that the parameters select.
    fn listed(&self) -> impl Iterator<Item = &Version> {
        // `:*:` selects all contexts.
        let prefix = unqualified(self.request.parameter("subjectPrefix")).trim_start_matches(":*:");
        let deleted = self.wants_deleted();
        let live = !self.wants_only_deleted();
        self.state
            .all()
            .filter(move |one| one.subject.starts_with(prefix) && if one.deleted { deleted } else { live })
            .filter(|one| self.may(Operation::Read, &one.subject))
    }

    /// Only the topic of another registry has more than the default context.
    pub(super) fn contexts(&self) -> Result<Decision> {
        let mut contexts = BTreeSet::from(["."]);
        for one in self.state.all() {
            let context = split_context(&one.subject).0.trim_matches(':');
            if !context.is_empty() && self.may(Operation::Read, &one.subject) {
                contexts.insert(context);
            }
        }
        self.page(contexts)
    }

    pub(super) fn schemas(&self) -> Result<Decision> {
        let is_latest = |one: &Version| {
            self.state
                .latest(&one.subject, self.wants_deleted())
                .is_ok_and(|latest| latest.version == one.version)
        };
        let rule_type = self.request.parameter("ruleType");
        let has_rule = |one: &Version| {
            let lists = one.content.rule_set.as_object().into_iter().flatten();
            lists.filter_map(|(_, rules)| rules.as_array()).flatten().any(|rule| rule["type"] == rule_type)
        };
        let listed = self.listed().filter(|one| rule_type.is_empty() || has_rule(one));
        self.page(listed.filter(|one| !self.request.flag("latestOnly") || is_latest(one)))
    }

    pub(super) fn subjects(&self) -> Result<Decision> {
        let mut subjects: BTreeSet<_> = self.listed().map(|one| &one.subject).collect();
        if self.wants_only_deleted() {
            subjects.retain(|subject| self.state.latest(subject, false).is_err());
        }
        self.page(subjects)
    }

    pub(super) fn versions(&self, subject: &str) -> Result<Decision> {
        self.state.latest(subject, self.wants_deleted())?;
        self.page(self.listed().filter(|one| one.subject == subject).map(|one| one.version))
    }

    pub(super) fn version(&self, subject: &str, version: &str) -> Result<&Version> {
        self.state.version(subject, version_number(version)?, self.wants_deleted())
    }

    pub(super) fn by_id(&self, id: &str) -> Result<&Version> {
        let number: i32 = id.parse().or_else(|_| Code::UnknownPath.fail("HTTP 404 Not Found"))?;
        // In the topic of another registry, each context (`:.name:subject`) has its own ids.
        let subject = self.request.parameter("subject");
        let rank = |one: &&Version| {
            let (context, name) = split_context(&one.subject);
            (one.subject != subject, name != subject, context != split_context(subject).0)
        };
        let mut found: Vec<_> = self.state.all().filter(|one| one.id == number).collect();
        found.sort_by_key(rank);
        self.readable(id, &found)
    }

    pub(super) fn by_guid(&self, guid: &str) -> Result<&Version> {
        self.readable(
            guid,
            &Vec::from_iter(self.state.all().filter(|one| one.guid.eq_ignore_ascii_case(guid))),
        )
    }

    pub(super) fn by_metadata(&self, subject: &str) -> Result<Decision> {
        self.state.latest(subject, self.wants_deleted())?;
        let pairs = || self.request.parameters("key").zip(self.request.parameters("value"));
        let matches =
            |one: &&Version| pairs().all(|(key, value)| one.content.metadata["properties"][key] == value);
        let found = self.state.of_subject(subject, self.wants_deleted()).rfind(matches);
        self.describe(found.ok_or_else(|| Code::UnknownSchema.error("Schema not found"))?)
    }

    pub(super) fn subjects_of(&self, id: &str) -> Result<Decision> {
        let id = self.by_id(id)?.id;
        self.page(self.listed().filter(|one| one.id == id).map(|one| &one.subject).collect::<BTreeSet<_>>())
    }

    pub(super) fn versions_of(&self, id: &str) -> Result<Decision> {
        let id = self.by_id(id)?.id;
        self.page(
            self.listed()
                .filter(|one| one.id == id)
                .map(|one| json!({"subject": one.subject, "version": one.version})),
        )
    }

    pub(super) fn referenced_by(&self, subject: &str, version: &str) -> Result<Decision> {
        let target = self.state.version(subject, version_number(version)?, true)?;
        self.page(
            self.state
                .referring_to(target)
                .filter(|one| !one.deleted || self.wants_deleted())
                .map(|one| one.id)
                .collect::<BTreeSet<_>>(),
        )
    }

    /// Returns the schema in the `format` of the request.
    pub(super) fn text(&self, Version { content, .. }: &Version) -> Result<String> {
        match (self.request.parameter("format"), content.schema_type) {
            ("serialized", Format::Protobuf)
                if let Schema::Protobuf(schema) = self.state.parse(content)? =>
            {
                Ok(schema.serialized())
            }
            ("resolved", Format::Avro) if let Schema::Avro(schema) = self.state.parse(content)? => {
                Ok(schema.resolved()?)
            }
            _ => Ok(content.schema.clone()),
        }
    }

    pub(super) fn describe(&self, version: &Version) -> Result<Decision> {
        let mut answer = json!(version);
        answer["schema"] = self.text(version)?.into();
        reply(answer)
    }

    pub(super) fn content(&self, version: &Version) -> Result<Decision> {
        let mut answer = json!(version.content);
        answer["schema"] = self.text(version)?.into();
        answer["guid"] = json!(version.guid);
        let subject = self.request.parameter("subject");
        if subject == version.subject || subject == split_context(&version.subject).1 {
            answer["subject"] = json!(version.subject);
            answer["version"] = version.version.into();
        }
        if self.request.flag("fetchMaxId") {
            answer["maxId"] = self.state.max_id.into();
        }
        reply(answer)
    }
}
