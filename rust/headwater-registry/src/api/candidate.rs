//! The schema of a request, and the versions that already have it.

use std::collections::BTreeSet;

use headwater_access::Operation;
use headwater_schema::{Format, Schema, parse_json, protobuf};
use serde::Deserialize;

use super::contract::{self, inherit};
use super::{Call, unqualified};
use crate::error::{Code, Result};
use crate::imports::dangling;
use crate::records::{Content, Version};

pub(super) struct Candidate {
    /// What would be stored.
    pub(super) content: Content,
    pub(super) schema: Schema,
    /// Whether an existing version only needs the same normalized form to count as this schema.
    matches_normalized: bool,
}

impl Call<'_> {
    pub(super) fn has_schema(&self) -> bool {
        let schema = &self.request.body["schema"];
        !schema.is_null() && schema.as_str().is_none_or(|text| !text.trim().is_empty())
    }

    pub(super) fn candidate(&self, subject: &str) -> Result<Candidate> {
        if let Some(name) = self.request.body["schemaType"].as_str() {
            name.parse::<Format>()?;
        }
        let content = Content::deserialize(&self.request.body);
        let mut content =
            content.or_else(|error| Code::InvalidBody.fail(format_args!("invalid request: {error}")))?;
        contract::check_rules(&content.rule_set)?;
        // An import is stored as it is.
        let config = self.config(Some(subject));
        let is_import = self.mode(Some(subject)) == "IMPORT";
        if !is_import {
            let previous =
                self.state.latest(subject, false).map(|latest| latest.content.clone()).unwrap_or_default();
            content.metadata = inherit("Metadata", content.metadata, previous.metadata, &config)?;
            content.rule_set = inherit("RuleSet", content.rule_set, previous.rule_set, &config)?;
            if !self.has_schema() {
                content = Content { metadata: content.metadata, rule_set: content.rule_set, ..previous };
            }
        }
        if content.schema.is_empty() {
            return Code::InvalidSchema.fail("Empty schema");
        }
        for reference in &mut content.references {
            reference.subject = unqualified(&reference.subject).to_owned();
            self.require(Operation::Read, &reference.subject)?;
            if reference.version == -1 {
                reference.version =
                    self.state.latest(&reference.subject, false).map_err(|_| dangling(reference))?.version;
            }
        }
        let schema = self.state.parse(&content)?;
        let normalizes = !is_import && (self.request.flag("normalize") || config["normalize"] == true);
        // A descriptor has lost the spelling of its `.proto` file, which someone else may have registered.
        let is_descriptor =
            content.schema_type == Format::Protobuf && protobuf::is_serialized(&content.schema);
        content.schema = if normalizes { schema.normalized() } else { schema.text().to_owned() };
        // Avro's references may depend on their order.
        if normalizes && content.schema_type != Format::Avro {
            content.references.sort();
        }
        Ok(Candidate { content, schema, matches_normalized: normalizes || is_descriptor })
    }

    /// Returns the versions that already have this schema, with any metadata and rules. The best match is the first.
    pub(super) fn matching(
        &self,
        subject: &str,
        candidate: &Candidate,
        with_deleted: bool,
    ) -> Result<Vec<&Version>> {
        let new = &candidate.content;
        let form = usize::from(candidate.matches_normalized);
        let hash = forms(&candidate.schema)[form];
        let mut found = Vec::new();
        // Avro's serializers send the imported types as part of the schema.
        let may_be_resolved = new.schema_type == Format::Avro && new.references.is_empty();
        for version in self.state.of_subject(subject, with_deleted).rev() {
            self.check_awaited()?;
            let old = &version.content;
            let hashes = || version.forms.get_or_init(|| self.state.parse(old).ok().as_ref().map(forms));
            if old.schema_type == new.schema_type
                && (may_be_resolved
                    || BTreeSet::from_iter(&old.references) == BTreeSet::from_iter(&new.references))
                && (old.schema == new.schema || hashes().is_some_and(|hashes| hashes[form] == hash))
            {
                found.push(version);
            }
        }
        found.sort_by_key(|one| (one.content.schema != new.schema, contract::has_number(&one.content)));
        Ok(found)
    }

    /// Returns whether `version` has the metadata and the rules of the request, before it inherits any.
    pub(super) fn is_as_sent(&self, version: &Version) -> bool {
        contract::matches(&self.request.body["metadata"], &self.request.body["ruleSet"], version)
    }
}

impl Candidate {
    pub(super) fn has_contract_of(&self, version: &Version) -> bool {
        contract::matches(&self.content.metadata, &self.content.rule_set, version)
    }
}

fn forms(schema: &Schema) -> [md5::Digest; 2] {
    // The order of attributes never matters in Avro.
    if let Schema::Avro(schema) = schema
        && let Ok(text) = schema.resolved()
        && let Ok(mut json) = parse_json(text.as_bytes())
    {
        json.sort_all_objects();
        return [md5::compute(json.to_string()); 2];
    }
    [md5::compute(schema.text()), md5::compute(schema.normalized())]
}
