//! The calls that receive a schema: register it, look it up, or check its compatibility.

use headwater_access::Operation;
use headwater_error::Explain;
use headwater_schema::{Direction, Format, Schema};
use serde::Deserialize;
use serde_json::{Value, json};

use super::candidate::Candidate;
use super::settings::LEVEL;
use super::{Call, Decision, check_subject, contract, reply, version_number, write};
use crate::TOPIC;
use crate::error::{Code, Result};
use crate::imports::dangling;
use crate::records::{Content, Version, guid_text};

/// How many characters of the old schema an explanation quotes.
const QUOTE_MAX: usize = 500;

impl Call<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Result<Decision> {
        let with_deleted = self.request.flag("deleted");
        self.state.latest(subject, with_deleted)?;
        let unknown = || Code::UnknownSchema.error("Schema not found");
        if !self.has_schema() {
            return Err(unknown());
        }
        let candidate = self.candidate(subject)?;
        let all = self.matching(subject, &candidate, with_deleted)?;
        let found = all.iter().find(|one| self.is_as_sent(one));
        let found = found.or_else(|| all.iter().find(|one| candidate.has_contract_of(one)));
        self.describe(found.ok_or_else(unknown)?)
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
        if !self.has_schema() {
            return Code::InvalidSchema.fail("Empty schema");
        }
        let outcome = self.candidate(subject).and_then(|candidate| {
            self.validate(subject, &candidate.schema)?;
            self.problems(subject, &candidate, earlier)
        });
        let messages = match outcome {
            Err(error) if error.is_invalid_schema() && self.request.flag("verbose") => {
                vec![error.to_string()]
            }
            outcome => outcome?,
        };
        if self.request.flag("verbose") {
            reply(json!({"is_compatible": messages.is_empty(), "messages": messages}))
        } else {
            reply(json!({"is_compatible": messages.is_empty()}))
        }
    }

    pub(super) fn register(&self, subject: &str) -> Result<Decision> {
        check_subject(subject)?;
        let mut candidate = self.candidate(subject)?;
        let is_import = self.mode(Some(subject)) == "IMPORT";
        // Clients send -1 or 0 to leave the choice to the registry.
        let id = self.number("id")?.filter(|id| *id > 0 || (is_import && *id == 0));
        let requested = self.number("version")?.filter(|number| *number != 0);
        if let Some(existing) = self.existing(subject, &candidate, id, requested)? {
            return reply(self.answer(existing)?);
        }
        self.require(Operation::Write, subject)?;
        if is_import || self.request.flag("force") {
            self.require(Operation::AlterConfigs, if is_import { TOPIC } else { subject })?;
        }
        self.check_writable(Some(subject))?;
        self.check_room()?;
        let next = successor(self.state.latest(subject, true).map_or(0, |latest| latest.version));
        let number = match requested {
            Some(number @ 1..) => number,
            _ => next.clone()?,
        };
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
        if !is_import && (requested.is_some() || contract::has_number(&candidate.content)) {
            contract::set_number(&mut candidate.content, number);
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
        // The new version replaces deleted ones with the same schema.
        let replaced = self.state.of_subject(subject, true).filter(|old| {
            old.deleted
                && old.id == id
                && old.version < number
                && self.state.referring_to(old).next().is_none()
        });
        let records = [version.record(false)].into_iter().chain(replaced.map(|old| (old.key(), None)));
        write(records.collect(), self.answer(&version)?)
    }

    /// Returns the version that makes a registration unnecessary.
    fn existing(
        &self,
        subject: &str,
        new: &Candidate,
        id: Option<i32>,
        number: Option<i32>,
    ) -> Result<Option<&Version>> {
        let config = self.config(Some(subject));
        let has_defaults = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"]
            .iter()
            .any(|name| config.get(name).is_some());
        let is_as_sent = |one: &Version| self.has_schema() && !has_defaults && self.is_as_sent(one);
        let latest = self.state.latest(subject, false).map_or(0, |latest| latest.version);
        let mut all = self.matching(subject, new, false)?;
        all.retain(|one| id.is_none_or(|id| id == one.id));
        all.sort_by_key(|one| !is_as_sent(one));
        Ok(all.into_iter().find(|one| match number {
            None => is_as_sent(one) || new.has_contract_of(one),
            Some(..0) => one.version == latest && is_as_sent(one),
            // Without an id, a number asks for a new version that no other client has added yet.
            Some(number) => one.version == number && id.is_some() && self.is_as_sent(one),
        }))
    }

    /// Returns the reply to a registration. It includes the schema only if the registry may have changed it, because
    /// clients replace their own copy with the returned one.
    fn answer(&self, version: &Version) -> Result<Value> {
        let Version { id, guid, content, .. } = version;
        if content.metadata.is_null()
            && content.rule_set.is_null()
            && self.request.parameter("format").is_empty()
        {
            return Ok(json!({"id": id, "guid": guid, "version": version.version}));
        }
        Ok(self.describe(version)?.reply)
    }

    fn validate(&self, subject: &str, schema: &Schema) -> Result<()> {
        match schema.validate() {
            Err(_) if self.config(Some(subject))["validateNewSchemas"] == false => Ok(()),
            Err(error) if schema.format() == Format::Avro => Code::InvalidSchema.fail(
                error.context("Invalid schema").with_hint("to accept it, set `validateNewSchemas` to false"),
            ),
            outcome => Ok(outcome?),
        }
    }

    fn number(&self, name: &str) -> Result<Option<i32>> {
        let number = Option::deserialize(&self.request.body[name]);
        number.or_else(|error| Code::InvalidBody.fail(format_args!("invalid `{name}`: {error}")))
    }

    fn check_new(&self, subject: &str, candidate: &Candidate) -> Result<()> {
        // Validate the text that will be stored, which can differ from that of the request.
        self.validate(subject, &self.state.parse(&candidate.content)?)?;
        for reference in &candidate.content.references {
            self.state
                .version(&reference.subject, Some(reference.version), false)
                .map_err(|_| dangling(reference))?;
        }
        if self.request.flag("force") {
            return Ok(());
        }
        let problems =
            self.problems(subject, candidate, self.state.of_subject(subject, false).rev().collect())?;
        if problems.is_empty() {
            return Ok(());
        }
        Code::Incompatible.fail(format_args!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", \
             details: [{}]",
            problems.join(", ")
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
        // Hash again until the GUID is unused. Two schemas can have the same one, because the hash leaves out the
        // format, and MD5 has known collisions.
        let mut guid = content.guid();
        while self.state.all().any(|one| one.guid.eq_ignore_ascii_case(&guid)) {
            guid = guid_text(md5::compute(guid).0);
        }
        Ok((requested.unwrap_or_else(|| self.next_id(&guid)), guid))
    }

    /// Returns the id of a new schema. If the highest possible id is in use, ids come from a hash, so that one such
    /// record does not end all registrations. A hash is very unlikely to repeat the id of a permanently deleted schema.
    fn next_id(&self, guid: &str) -> i32 {
        let highest = self.state.max_id;
        let next = match &self.state.series {
            Some(series) => series.after(highest),
            None => highest.checked_add(1),
        };
        next.unwrap_or_else(|| {
            let mut id = (u128::from_be_bytes(md5::compute(guid).0) >> 98) as i32 | 1 << 30;
            while self.state.all().any(|one| one.id == id) {
                id -= 1;
            }
            id
        })
    }

    /// Explains the conflicts with the first of the `earlier` versions that has any. They start with the newest.
    fn problems(&self, subject: &str, new: &Candidate, mut earlier: Vec<&Version>) -> Result<Vec<String>> {
        let config = self.config(Some(subject));
        let level = config[LEVEL].as_str().unwrap_or_default();
        let is_lenient = config["compatibilityPolicy"] == "LENIENT";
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
        let count = if level.ends_with("_TRANSITIVE") { usize::MAX } else { 1 };
        for Version { version, content, .. } in earlier.iter().take(count) {
            self.check_awaited()?;
            let old = self.state.parse(content).or_else(|error| {
                Code::InvalidSchema.fail(error.context(&format!("cannot compare with version {version}")))
            })?;
            let problems =
                directions.iter().flat_map(|direction| new.schema.problems(&old, *direction, is_lenient));
            let mut messages: Vec<String> = problems.map(|problem| problem.to_string()).collect();
            if !messages.is_empty() {
                let cut = if content.schema.chars().nth(QUOTE_MAX).is_some() { "..." } else { "" };
                messages.extend([
                    format!("{{oldSchemaVersion: {version}}}"),
                    format!("{{oldSchema: '{:.QUOTE_MAX$}{cut}'}}", content.schema),
                    format!("{{compatibility: '{level}'}}"),
                ]);
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }
}

fn successor(number: i32) -> Result<i32> {
    number.checked_add(1).ok_or_else(|| Code::NotPermitted.error("the highest version is already in use"))
}
