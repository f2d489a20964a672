//! The calls that receive a schema: register it, look it up, or check its compatibility.

use std::collections::BTreeSet;

use headwater_schema::{Direction, Format, Schema, protobuf};
use serde::Deserialize;
use serde_json::{Value, json};

use super::settings::LEVEL;
use super::{Call, Decision, check_subject, reply, version_number, write};
use crate::error::{Code, Result};
use crate::imports::dangling;
use crate::records::{Content, Version, guid_text};
use crate::state::STATE_BYTES_MAX;

/// The schema of a request.
struct Candidate {
    /// What would be stored.
    content: Content,
    schema: Schema,
    /// Whether an existing version only needs the same normalized form to count as this schema.
    matches_normalized: bool,
}

impl Call<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Result<Decision> {
        let with_deleted = self.request.flag("deleted");
        self.state.latest(subject, with_deleted)?;
        let found = self.matching(subject, &self.candidate(subject)?, with_deleted).first().copied();
        self.describe(found.ok_or_else(|| Code::UnknownSchema.error("Schema not found"))?)
    }

    /// Compares with one version, or with those that a registration would be compared with.
    pub(super) fn check(&self, subject: &str, version: Option<&str>) -> Result<Decision> {
        let mut earlier: Vec<_> = self.state.of_subject(subject, false).rev().collect();
        match version.map(version_number).transpose()? {
            Some(Some(number)) => {
                let unknown = |_| Code::UnknownVersion.error(format_args!("Version {number} not found."));
                earlier = vec![self.state.version(subject, Some(number), false).map_err(unknown)?];
            }
            Some(None) => earlier.truncate(1),
            None => {}
        }
        let candidate = self.candidate(subject)?;
        candidate.schema.validate()?;
        let messages = self.problems(subject, &candidate, earlier)?;
        match self.request.flag("verbose") {
            true => reply(json!({"is_compatible": messages.is_empty(), "messages": messages})),
            false => reply(json!({"is_compatible": messages.is_empty()})),
        }
    }

    pub(super) fn register(&self, subject: &str) -> Result<Decision> {
        check_subject(subject)?;
        let (candidate, is_import) = (self.candidate(subject)?, self.mode(Some(subject)) == "IMPORT");
        // Clients send -1 or 0 to leave the choice to the registry.
        let id = self.number("id")?.filter(|id| *id > 0 || (is_import && *id == 0));
        let number = self.number("version")?.filter(|number| *number > 0);
        let answer = |one: &Version| json!({"id": one.id, "guid": one.guid, "version": one.version});
        let is_requested =
            |one: &&Version| id.is_none_or(|id| id == one.id) && number.is_none_or(|own| own == one.version);
        if let Some(existing) = self.matching(subject, &candidate, false).into_iter().find(is_requested) {
            return reply(answer(existing));
        }
        self.check_writable(Some(subject))?;
        if self.state.bytes > STATE_BYTES_MAX {
            return Code::TooLarge.fail("the registry is full; delete unused subjects permanently");
        }
        let next = successor(self.state.latest(subject, true).map_or(0, |latest| latest.version));
        let number = number.map_or(next.clone(), Ok)?;
        match (id, is_import) {
            (Some(id), true) => self.check_import(subject, number, id, &candidate)?,
            (Some(_), false) => {
                return Code::NotPermitted.fail(format_args!("Subject {subject} is not in import mode"));
            }
            (None, true) => {
                return Code::NotPermitted.fail(format_args!("Subject {subject} is not in read-write mode"));
            }
            _ if Ok(number) != next => {
                return Code::InvalidSchema.fail(format_args!("the next version is {}", next?));
            }
            _ => self.check_new(subject, &candidate)?,
        }
        let (id, guid) = self.identify(&candidate.content, id)?;
        let version = Version {
            subject: subject.into(),
            version: number,
            id,
            guid,
            content: candidate.content,
            ..Version::default()
        };
        write(vec![version.record(false)], answer(&version))
    }

    fn number(&self, name: &str) -> Result<Option<i32>> {
        let number = Option::deserialize(&self.request.body[name]);
        number.or_else(|error| Code::InvalidBody.fail(format_args!("invalid `{name}`: {error}")))
    }

    fn candidate(&self, subject: &str) -> Result<Candidate> {
        let content = Content::deserialize(&self.request.body);
        let mut content =
            content.or_else(|error| Code::InvalidBody.fail(format_args!("invalid request: {error}")))?;
        for reference in content.references.iter_mut().filter(|reference| reference.version == -1) {
            reference.version =
                self.state.latest(&reference.subject, false).map_err(|_| dangling(reference))?.version;
        }
        let (schema, config) = (self.state.parse(&content)?, self.config(Some(subject)));
        let normalizes = self.request.flag("normalize") || config["normalize"] == true;
        // A descriptor has lost the spelling of its `.proto` file, which someone else may have registered.
        let is_descriptor =
            content.schema_type == Format::Protobuf && protobuf::is_serialized(&content.schema);
        content.schema = if normalizes { schema.normalized() } else { schema.text().to_owned() };
        // Avro's references may depend on their order.
        if normalizes && content.schema_type != Format::Avro {
            content.references.sort();
        }
        let previous =
            self.state.latest(subject, false).map(|latest| latest.content.clone()).unwrap_or_default();
        content.metadata = inherit("Metadata", content.metadata, previous.metadata, &config)?;
        content.rule_set = inherit("RuleSet", content.rule_set, previous.rule_set, &config)?;
        Ok(Candidate { content, schema, matches_normalized: normalizes || is_descriptor })
    }

    /// Returns the versions that already have this schema, the newest first.
    fn matching(&self, subject: &str, candidate: &Candidate, with_deleted: bool) -> Vec<&Version> {
        let (new, form) = (&candidate.content, usize::from(candidate.matches_normalized));
        let hash = forms(&candidate.schema)[form];
        let is_same = |version: &&Version| {
            let old = &version.content;
            let hashes = || version.forms.get_or_init(|| self.state.parse(old).ok().as_ref().map(forms));
            old.schema_type == new.schema_type
                && BTreeSet::from_iter(&old.references) == BTreeSet::from_iter(&new.references)
                && (self.request.body["metadata"].is_null() || old.metadata == new.metadata)
                && (self.request.body["ruleSet"].is_null() || old.rule_set == new.rule_set)
                && (old.schema == new.schema || hashes().is_some_and(|hashes| hashes[form] == hash))
        };
        self.state.of_subject(subject, with_deleted).rev().filter(is_same).collect()
    }

    fn check_new(&self, subject: &str, candidate: &Candidate) -> Result<()> {
        // Readers get the printed text, not the one of the request.
        self.state.parse(&candidate.content)?.validate()?;
        for reference in &candidate.content.references {
            self.state
                .version(&reference.subject, Some(reference.version), false)
                .map_err(|_| dangling(reference))?;
        }
        let problems =
            self.problems(subject, candidate, self.state.of_subject(subject, false).rev().collect())?;
        if problems.is_empty() {
            return Ok(());
        }
        Code::Incompatible.fail(format_args!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\": {}",
            problems.join("; ")
        ))
    }

    fn check_import(&self, subject: &str, number: i32, id: i32, candidate: &Candidate) -> Result<()> {
        if self.state.all().any(|one| one.id == id && one.content != candidate.content) {
            return Code::NotPermitted
                .fail(format_args!("Overwrite new schema with id {id} is not permitted."));
        }
        match self.state.version(subject, Some(number), true) {
            Ok(old) if old.id != id => Code::NotPermitted
                .fail(format_args!("version {number} of `{subject}` already has the id {}", old.id)),
            _ => Ok(()),
        }
    }

    /// Returns the id and the GUID. All subjects share those of the same content.
    fn identify(&self, content: &Content, requested: Option<i32>) -> Result<(i32, String)> {
        let is_unambiguous = |id| self.state.all().all(|one| one.id != id || one.content == *content);
        if let Some(same) =
            self.state.all().find(|one| one.content == *content).filter(|same| is_unambiguous(same.id))
        {
            return Ok((requested.unwrap_or(same.id), same.guid.clone()));
        }
        // The hash leaves out the format, and MD5 has known collisions.
        let mut guid = content.guid();
        while self.by_guid(&guid).is_ok() {
            guid = guid_text(md5::compute(guid).0);
        }
        Ok((requested.map_or_else(|| successor(self.state.max_id), Ok)?, guid))
    }

    /// Explains the conflicts with the first of the `earlier` versions that has any. They start with the newest.
    fn problems(&self, subject: &str, new: &Candidate, mut earlier: Vec<&Version>) -> Result<Vec<String>> {
        let config = self.config(Some(subject));
        let (level, is_lenient) =
            (config[LEVEL].as_str().unwrap_or_default(), config["compatibilityPolicy"] == "LENIENT");
        let directions: &[Direction] = match level.trim_end_matches("_TRANSITIVE") {
            "NONE" => return Ok(Vec::new()),
            "BACKWARD" => &[Direction::Backward],
            "FORWARD" => &[Direction::Forward],
            _ => &[Direction::Backward, Direction::Forward],
        };
        if let Some(group) = config["compatibilityGroup"].as_str() {
            earlier.retain(|old| {
                old.content.metadata["properties"][group] == new.content.metadata["properties"][group]
            });
        }
        for Version { version, content, .. } in
            earlier.iter().take(if level.ends_with("_TRANSITIVE") { usize::MAX } else { 1 })
        {
            let old = self.state.parse(content).or_else(|error| {
                Code::InvalidSchema.fail(format_args!("cannot compare with version {version}: {error}"))
            })?;
            let problems =
                directions.iter().flat_map(|direction| new.schema.problems(&old, *direction, is_lenient));
            let mut messages: Vec<String> = problems.map(|problem| problem.to_string()).collect();
            if !messages.is_empty() {
                messages
                    .push(format!("the old schema is version {version}, and the compatibility is {level}"));
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }
}

fn forms(schema: &Schema) -> [md5::Digest; 2] {
    [md5::compute(schema.text()), md5::compute(schema.normalized())]
}

fn successor(number: i32) -> Result<i32> {
    number
        .checked_add(1)
        .ok_or_else(|| Code::NotPermitted.error("the highest id or version is already in use"))
}

/// Returns the metadata or the rules of a new version: its own or the previous ones, merged with the settings.
fn inherit(name: &str, own: Value, previous: Value, config: &Value) -> Result<Value> {
    let own = match own {
        Value::Null => previous,
        Value::Object(_) => own,
        _ => return Code::InvalidBody.fail("`metadata` and `ruleSet` must be objects"),
    };
    let mut merged = config[format!("default{name}")].clone();
    merge(&mut merged, &own);
    merge(&mut merged, &config[format!("override{name}")]);
    Ok(merged)
}

fn merge(base: &mut Value, top: &Value) {
    match (base, top) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(top)) => {
            top.iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
        }
        (Value::Array(base), Value::Array(top)) => {
            // A rule replaces the one with the same name.
            let name = |item: &Value| item.get("name").unwrap_or(item).to_string();
            let replaced: BTreeSet<String> = top.iter().map(name).collect();
            base.retain(|item| !replaced.contains(&name(item)));
            base.extend_from_slice(top);
        }
        (base, top) => *base = top.clone(),
    }
}
