//! The calls with which a copier reads and fills a registry. Confluent's API does not have them, and HTTP does not serve
//! them.
//!
//! Unlike a registration in IMPORT mode, an import is one write, keeps the text and the GUID, and does not interrupt the
//! producers of its subject.

use headwater_access::Operation::{AlterConfigs, Read, Write};
use serde::de::DeserializeOwned;

use super::{Call, Decision, check_subject, reply, write};
use crate::TOPIC;
use crate::copies::{Export, Import, Imported, Precedence, REPLACED_SUFFIX};
use crate::error::{Code, Result};
use crate::records::{Content, Key, Record, Reference, Version};
use crate::series::Numbering;

impl Call<'_> {
    fn body<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(&self.request.body)
            .or_else(|error| Code::InvalidBody.fail(format_args!("invalid request: {error}")))
    }

    fn numbering(&self) -> Numbering {
        Numbering { highest: self.state.max_id, series: self.state.series.clone() }
    }

    /// Replies with null if the caller has the current revision.
    pub(super) fn export(&self) -> Result<Decision> {
        let (visible, hidden): (Vec<_>, Vec<_>) =
            self.state.all().partition(|one| self.may(Read, &one.subject));
        let revision = format!("{:x}-{}", self.state.digest, hidden.len());
        if self.request.parameter("unless") == revision {
            return reply(());
        }
        let configured = self.state.configs.keys().flatten().filter(|subject| self.may(Read, subject));
        reply(Export {
            versions: visible.into_iter().cloned().collect(),
            configs: configured.map(|subject| (subject.clone(), self.config(Some(subject)))).collect(),
            numbering: self.numbering(),
            hidden_ids: hidden.iter().map(|one| one.id).collect(),
            failures: Vec::new(),
            revision,
        })
    }

    pub(super) fn separate_ids(&self, cluster_id: &str) -> Result<Decision> {
        let Some(series) = self.numbering().apart_from(&self.body()?, cluster_id) else {
            return Code::NotPermitted.fail("too many registries share these schemas");
        };
        if self.state.series.as_ref() == Some(&series) {
            return reply(());
        }
        self.require(AlterConfigs, TOPIC)?;
        write(vec![(Key::series(), Some(serde_json::json!(series)))], ())
    }

    pub(super) fn import(&self) -> Result<Decision> {
        let Import { version, reference_ids, precedence } = self.body()?;
        check_subject(&version.subject)?;
        self.require(Read, &version.subject)?;
        let new = self.localized(version, &reference_ids)?;
        let (records, outcome) = self.place(&new, precedence)?;
        if !records.is_empty() {
            self.require(Write, &new.subject)?;
            self.require(AlterConfigs, TOPIC)?;
            self.check_writable(Some(&new.subject))?;
            self.check_room()?;
        }
        write(records, outcome)
    }

    fn with_id(&self, id: i32) -> Option<&Version> {
        self.state.all().find(|one| one.id == id)
    }

    fn id_of(&self, reference: &Reference) -> Option<i32> {
        self.state.version(&reference.subject, Some(reference.version), true).ok().map(|one| one.id)
    }

    /// Points the references to where this registry has their ids. Fails if the version's id has another meaning here.
    fn localized(&self, mut new: Version, reference_ids: &[i32]) -> Result<Version> {
        for (reference, &id) in new.content.references.iter_mut().zip(reference_ids) {
            if self.id_of(reference) != Some(id) {
                let found = self.with_id(id).ok_or_else(|| crate::imports::dangling(reference))?;
                reference.subject = found.subject.clone();
                reference.version = found.version;
            }
        }
        if let Some(known) = self.with_id(new.id) {
            if !self.is_equivalent(&known.content, &new.content) {
                return Code::NotPermitted.fail("the target has another schema with this id");
            }
            new.content = known.content.clone();
        }
        Ok(new)
    }

    fn is_equivalent(&self, one: &Content, other: &Content) -> bool {
        let text = |content| self.state.parse(content).ok().map(|schema| schema.text().to_owned());
        let imports =
            |of: &Content| Vec::from_iter(of.references.iter().map(|to| (to.name.clone(), self.id_of(to))));
        (one.schema_type, &one.metadata, &one.rule_set)
            == (other.schema_type, &other.metadata, &other.rule_set)
            && imports(one) == imports(other)
            && (one.schema == other.schema || text(one).is_some_and(|own| Some(own) == text(other)))
    }

    fn place(&self, new: &Version, precedence: Precedence) -> Result<(Vec<Record>, Imported)> {
        let yields = |old: &Version| match precedence {
            Precedence::Source => true,
            Precedence::Shared => {
                self.state.series.as_ref().is_some_and(|series| !series.has_assigned(old.id))
            }
            Precedence::Existing | Precedence::Target => false,
        };
        let stored = new.record(new.deleted);
        Ok(match self.state.version(&new.subject, Some(new.version), true).ok() {
            None if precedence != Precedence::Target => (vec![stored], Imported::InPlace),
            Some(old) if old.id == new.id => {
                let is_changed = old.deleted != new.deleted && yields(old);
                let records = if is_changed { vec![stored] } else { Vec::new() };
                (records, Imported::InPlace)
            }
            Some(old) if yields(old) => {
                let moved = self.aside(old)?;
                let mut records = vec![moved.record(true)];
                records.extend(self.state.referring_to(old).map(|user| redirected(user, old, &moved)));
                records.push(stored);
                (records, Imported::Replaced)
            }
            _ if self.with_id(new.id).is_some() => (Vec::new(), Imported::OnlyId),
            _ => (vec![self.aside(new)?.record(true)], Imported::OnlyId),
        })
    }

    /// Returns the version at the place where it only serves the records with its id.
    fn aside(&self, version: &Version) -> Result<Version> {
        let subject = format!("{}{REPLACED_SUFFIX}", version.subject);
        if self.state.version(&subject, Some(version.id), true).is_ok_and(|other| other.id != version.id) {
            return Code::NotPermitted.fail(format_args!("the subject `{subject}` is in use"));
        }
        Ok(Version { subject, version: version.id, ..version.clone() })
    }
}

fn redirected(user: &Version, from: &Version, to: &Version) -> Record {
    let mut user = user.clone();
    for reference in &mut user.content.references {
        if (&reference.subject, reference.version) == (&from.subject, from.version) {
            reference.subject = to.subject.clone();
            reference.version = to.version;
        }
    }
    user.record(user.deleted)
}
