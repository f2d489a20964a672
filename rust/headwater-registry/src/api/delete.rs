//! Deletion has two steps. After the soft one, a schema is still found by its id, so its records stay readable.

use serde_json::json;

use super::{Call, Decision, version_number, write};
use crate::error::{Code, Result};
use crate::records::{Key, Record, Version};

const NOT_DELETED: &str = "was not deleted first before being permanently deleted";
const DELETED: &str = "was soft deleted.Set permanent=true to delete permanently";

impl Call<'_> {
    pub(super) fn delete_subject(&self, subject: &str) -> Result<Decision> {
        let last = self.state.latest(subject, true)?.version;
        let is_permanent = self.request.flag("permanent");
        let versions: Vec<&Version> = self.state.of_subject(subject, is_permanent).collect();
        let key = Key::DeleteSubject { subject: subject.to_owned() };
        let mut records = match (is_permanent, self.state.latest(subject, false).is_ok()) {
            (true, true) => {
                return Code::SubjectNotDeleted.fail(format_args!("Subject '{subject}' {NOT_DELETED}"));
            }
            (false, false) => {
                return Code::SubjectDeleted.fail(format_args!("Subject '{subject}' {DELETED}"));
            }
            (true, false) => {
                versions.iter().map(|one| one.key()).chain([key]).map(|key| (key, None)).collect()
            }
            (false, true) => vec![(key, Some(json!({"subject": subject, "version": last})))],
        };
        self.check_writable(Some(subject))?;
        for version in &versions {
            self.check_unreferenced(version, Some(subject))?;
        }
        if is_permanent {
            records.extend(self.tombstones_of_settings(subject));
        }
        write(records, versions.iter().map(|one| one.version).collect::<Vec<_>>())
    }

    pub(super) fn delete_version(&self, subject: &str, version: &str) -> Result<Decision> {
        let number = version_number(version)?;
        let is_permanent = self.request.flag("permanent");
        let version = self.state.version(subject, number, is_permanent || number.is_some())?;
        let name = format!("Subject '{subject}' Version {}", version.version);
        let mut records = match (is_permanent, version.deleted) {
            (true, false) => return Code::VersionNotDeleted.fail(format_args!("{name} {NOT_DELETED}")),
            (false, true) => return Code::VersionDeleted.fail(format_args!("{name} {DELETED}")),
            (true, true) => vec![(version.key(), None)],
            (false, false) => vec![version.record(true)],
        };
        self.check_writable(Some(subject))?;
        self.check_unreferenced(version, None)?;
        if is_permanent && self.state.of_subject(subject, true).count() == 1 {
            records.push((Key::DeleteSubject { subject: subject.to_owned() }, None));
            records.extend(self.tombstones_of_settings(subject));
        }
        write(records, version.version)
    }

    /// Checks that no schema needs `target`, except those of a subject that is deleted with it.
    fn check_unreferenced(&self, target: &Version, except: Option<&str>) -> Result<()> {
        let counts = |one: &Version| (target.deleted || !one.deleted) && Some(&*one.subject) != except;
        if !self.state.referring_to(target).any(counts) {
            return Ok(());
        }
        Code::Referenced.fail(format_args!(
            "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={},version={}}}.",
            target.subject, target.version,
        ))
    }

    fn tombstones_of_settings(&self, subject: &str) -> impl Iterator<Item = Record> {
        let subject = Some(subject.to_owned());
        let config =
            self.state.configs.contains_key(&subject).then(|| Key::Config { subject: subject.clone() });
        let mode = self.state.modes.contains_key(&subject).then_some(Key::Mode { subject });
        config.into_iter().chain(mode).map(|key| (key, None))
    }
}
