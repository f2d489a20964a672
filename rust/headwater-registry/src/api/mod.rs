//! Confluent's REST API as a pure function: a state and a request give the records to write and the reply.

mod candidate;
mod contract;
mod copy;
mod delete;
mod permissions;
mod read;
mod register;
mod settings;
#[cfg(test)]
mod tests;

use headwater_error::{Explain, Explanation};
pub use permissions::Caller;
use serde::Serialize;
use serde_json::{Value, json};

use crate::Request;
use crate::error::{Code, Result};
use crate::names::{unqualified, version_number};
use crate::records::Record;
use crate::request::{COPY, HEALTH};
use crate::state::State;

const SUBJECT_BYTES_MAX: usize = 1024;
fn foreign() -> Explanation {
    "another schema registry has written to the topic `_schemas`"
        .with_hint("use its URL, or stop it and run `headwater schema mode --set READWRITE --force`")
}

/// The reply is valid once the records directly follow the state that it was decided on.
pub(crate) struct Decision {
    pub(crate) records: Vec<Record>,
    pub(crate) reply: Value,
}

fn reply(value: impl Serialize) -> Result<Decision> {
    write(Vec::new(), value)
}

fn write(records: Vec<Record>, reply: impl Serialize) -> Result<Decision> {
    Ok(Decision { records, reply: json!(reply) })
}

struct Call<'a> {
    state: &'a State,
    request: &'a Request,
    caller: Option<&'a dyn Caller>,
    is_awaited: &'a dyn Fn() -> bool,
}

/// Returns whether [`decide`] may compile schemas for this request.
pub(crate) fn compiles(request: &Request) -> bool {
    request.method == "POST" || !request.parameter("format").is_empty()
}

pub(crate) fn decide(
    state: &State,
    request: &Request,
    caller: Option<&dyn Caller>,
    is_awaited: &dyn Fn() -> bool,
) -> Result<Decision> {
    let mut path: Vec<&str> = request.path.iter().map(|segment| unqualified(segment)).collect();
    if let ["subjects", subject, ..] | ["compatibility", "subjects", subject, ..] = &mut *path {
        *subject = settings::alias(state, subject).unwrap_or(subject);
    }
    let call = Call { state, request, caller, is_awaited };
    call.authorize(&path)?;
    let decision = call.route(&path)?;
    call.check_share(&decision.records)?;
    let takes_over = request.method == "PUT" && path == ["mode"] && request.flag("force");
    if state.is_foreign && !decision.records.is_empty() && !takes_over {
        return Code::NotPermitted.fail(foreign());
    }
    Ok(decision)
}

impl Call<'_> {
    /// Ends a loop over versions once the caller has stopped waiting.
    fn check_awaited(&self) -> Result<()> {
        if (self.is_awaited)() { Ok(()) } else { Code::Timeout.fail("the call was cancelled") }
    }

    #[rustfmt::skip]
    fn route(&self, path: &[&str]) -> Result<Decision> {
        // The subject of a setting, if any.
        let scope = path.get(1).copied().filter(|subject| !subject.is_empty());
        match (&*self.request.method, path) {
            ("GET", [HEALTH]) if self.state.is_foreign => Code::Foreign.fail(foreign()),
            ("GET", [HEALTH]) => self.check_room().and_then(reply),
            ("GET", [COPY]) => self.export(),
            ("POST", [COPY]) => self.import(),
            ("PUT", [COPY, cluster_id]) => self.separate_ids(cluster_id),
            ("GET", ["contexts"]) => self.contexts(),
            ("GET", ["schemas"]) => self.schemas(),
            ("GET", ["schemas", "types"]) => reply(["JSON", "PROTOBUF", "AVRO"]),
            ("GET", ["schemas", "ids", id]) => self.content(self.by_id(id)?),
            ("GET", ["schemas", "ids", id, "schema"]) => reply(self.text(self.by_id(id)?)?),
            ("GET", ["schemas", "ids", id, "subjects"]) => self.subjects_of(id),
            ("GET", ["schemas", "ids", id, "versions"]) => self.versions_of(id),
            ("GET", ["schemas", "guids", guid]) => self.content(self.by_guid(guid)?),
            ("GET", ["schemas", "guids", guid, "ids"]) => reply([json!({"context": ".", "id": self.by_guid(guid)?.id})]),
            ("GET", ["subjects"]) => self.subjects(),
            ("POST", ["subjects", subject]) => self.look_up(subject),
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject),
            ("GET", ["subjects", subject, "metadata"]) => self.by_metadata(subject),
            ("GET", ["subjects", subject, "versions"]) => self.versions(subject),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject),
            ("GET", ["subjects", subject, "versions", version]) => self.describe(self.version(subject, version)?),
            ("DELETE", ["subjects", subject, "versions", version]) => self.delete_version(subject, version),
            ("GET", ["subjects", subject, "versions", version, "schema"]) => reply(self.text(self.version(subject, version)?)?),
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => self.referenced_by(subject, version),
            ("POST", ["compatibility", "subjects", subject, "versions"]) => self.check(subject, None),
            ("POST", ["compatibility", "subjects", subject, "versions", version]) => self.check(subject, Some(version)),
            ("GET", ["config"] | ["config", _]) => self.get_config(scope),
            ("PUT", ["config"] | ["config", _]) => self.set_config(scope),
            ("DELETE", ["config"] | ["config", _]) => self.delete_config(scope),
            ("GET", ["mode"] | ["mode", _]) => self.get_mode(scope),
            ("PUT", ["mode"] | ["mode", _]) => self.set_mode(scope),
            ("DELETE", ["mode"] | ["mode", _]) => self.delete_mode(scope),
            _ => Code::UnknownPath.fail("HTTP 404 Not Found"),
        }
    }
}

fn check_subject(subject: &str) -> Result<()> {
    if subject.starts_with(":.") {
        return Code::InvalidSubject.fail(
            format!("`{subject}` names a context, and contexts are not supported")
                .with_hint("remove `:.NAME:`"),
        );
    }
    if ["__GLOBAL", "__EMPTY"].contains(&subject) {
        return Code::InvalidSubject.fail(format_args!("the subject `{subject}` is reserved"));
    }
    if (1..=SUBJECT_BYTES_MAX).contains(&subject.len()) && !subject.contains(char::is_control) {
        return Ok(());
    }
    Code::InvalidSubject
        .fail(format_args!("a subject must have 1 to {SUBJECT_BYTES_MAX} bytes, and no control characters"))
}
