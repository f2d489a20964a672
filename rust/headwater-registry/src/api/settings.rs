//! Compatibility levels, other settings and modes. Those of a subject override those of the registry.

use headwater_error::Explain;
use serde_json::{Map, Value, json};

use super::{Call, Decision, check_subject, contract, reply, write};
use crate::error::{Code, Result};
use crate::records::Key;
use crate::state::{Settings, State};
use crate::{LEVELS, MODES, POLICIES};

/// The name of the level everywhere but in a request that sets it.
pub(super) const LEVEL: &str = "compatibilityLevel";

/// A subject, or `None` for the whole registry.
type Scope<'a> = Option<&'a str>;

fn own<'a>(settings: &'a Settings, scope: Scope) -> Option<&'a Map<String, Value>> {
    settings.get(&scope.map(str::to_owned))
}

pub(super) fn alias<'a>(state: &'a State, subject: &str) -> Option<&'a str> {
    own(&state.configs, Some(subject))?.get("alias")?.as_str().filter(|alias| !alias.is_empty())
}

impl Call<'_> {
    /// Returns the settings that apply.
    pub(super) fn config(&self, scope: Scope) -> Value {
        let layers = [None, scope].into_iter().filter_map(|scope| own(&self.state.configs, scope).cloned());
        [(LEVEL.to_owned(), json!("BACKWARD"))].into_iter().chain(layers.flatten()).collect()
    }

    pub(super) fn get_config(&self, scope: Scope) -> Result<Decision> {
        self.check_configured(&self.state.configs, scope, Code::NoConfig, "compatibility")?;
        reply(self.config(scope))
    }

    pub(super) fn set_config(&self, scope: Scope) -> Result<Decision> {
        if let Some(subject) = scope {
            check_subject(subject)?;
        }
        let mut stored = Value::Object(own(&self.state.configs, scope).cloned().unwrap_or_default());
        let mut changes = Map::new();
        for (name, value) in self.request.body.as_object().into_iter().flatten() {
            let value = checked_setting(name, value)?;
            stored[if name == "compatibility" { LEVEL } else { name }] = value.clone();
            changes.insert(name.clone(), value);
        }
        if changes.is_empty() {
            return Code::InvalidLevel.fail("the request has no setting".with_hint("send `compatibility`"));
        }
        self.check_writable(scope)?;
        stored["subject"] = scope.into();
        write(vec![(Key::Config { subject: scope.map(str::to_owned) }, Some(stored))], changes)
    }

    pub(super) fn delete_config(&self, scope: Scope) -> Result<Decision> {
        check_present(&self.state.configs, scope)?;
        self.check_writable(scope)?;
        write(vec![(Key::Config { subject: scope.map(str::to_owned) }, None)], self.config(scope))
    }

    pub(super) fn mode(&self, scope: Scope) -> &str {
        let mode = |scope| own(&self.state.modes, scope)?.get("mode")?.as_str();
        match mode(None) {
            Some(global @ "READONLY_OVERRIDE") => global,
            global => mode(scope).or(global).unwrap_or("READWRITE"),
        }
    }

    pub(super) fn check_writable(&self, scope: Scope) -> Result<()> {
        match (self.mode(scope), scope) {
            ("READWRITE" | "IMPORT", _) => Ok(()),
            (_, Some(subject)) => {
                Code::NotPermitted.fail(format_args!("Subject {subject} is in read-only mode"))
            }
            (_, None) => Code::NotPermitted.fail("The registry is in read-only mode"),
        }
    }

    pub(super) fn get_mode(&self, scope: Scope) -> Result<Decision> {
        self.check_configured(&self.state.modes, scope, Code::NoMode, "mode")?;
        reply(json!({"mode": self.mode(scope)}))
    }

    pub(super) fn set_mode(&self, scope: Scope) -> Result<Decision> {
        if let Some(subject) = scope {
            check_subject(subject)?;
        }
        if self.request.body.get("mode").is_some_and(Value::is_null) {
            return write(vec![(Key::Mode { subject: scope.map(str::to_owned) }, None)], json!({}));
        }
        let mode = one_of(&self.request.body["mode"], &MODES, Code::InvalidMode, "mode")?;
        let has_schemas =
            self.state.all().any(|one| !one.deleted && scope.is_none_or(|own| own == one.subject));
        if mode == "IMPORT" && mode != self.mode(scope) && has_schemas && !self.request.flag("force") {
            return Code::NotPermitted
                .fail("Cannot import since found existing subjects".with_hint("use `force` to keep them"));
        }
        let key = Key::Mode { subject: scope.map(str::to_owned) };
        write(vec![(key, Some(json!({"subject": scope, "mode": mode})))], json!({"mode": mode}))
    }

    pub(super) fn delete_mode(&self, scope: Scope) -> Result<Decision> {
        check_present(&self.state.modes, scope)?;
        let mut subjects = vec![scope.map(str::to_owned)];
        if scope.is_none() && self.request.flag("recursive") {
            subjects.extend(self.state.modes.keys().filter(|subject| subject.is_some()).cloned());
        }
        write(
            subjects.into_iter().map(|subject| (Key::Mode { subject }, None)).collect(),
            json!({"mode": self.mode(scope)}),
        )
    }

    fn check_configured(&self, settings: &Settings, scope: Scope, code: Code, what: &str) -> Result<()> {
        if let Some(subject) = scope
            && own(settings, scope).is_none()
            && !self.request.flag("defaultToGlobal")
        {
            return code
                .fail(format_args!("Subject '{subject}' does not have subject-level {what} configured"));
        }
        Ok(())
    }
}

fn check_present(settings: &Settings, scope: Scope) -> Result<()> {
    if let Some(subject) = scope
        && own(settings, scope).is_none()
    {
        return Code::UnknownSubject.fail(format_args!("Subject '{subject}' not found."));
    }
    Ok(())
}

fn checked_setting(name: &str, value: &Value) -> Result<Value> {
    match (name, value) {
        // Removes the setting.
        (_, Value::Null) => Ok(Value::Null),
        ("defaultRuleSet" | "overrideRuleSet", Value::Object(_)) => {
            contract::check_rules(value).map(|()| value.clone())
        }
        ("compatibility" | LEVEL, _) => one_of(value, &LEVELS, Code::InvalidLevel, "compatibility level")
            .or_else(|_| {
                Code::InvalidLevel.fail(
                    "Invalid compatibility level. Valid values are none, backward, forward, full, \
                 backward_transitive, forward_transitive, and full_transitive",
                )
            }),
        ("compatibilityPolicy", _) => one_of(value, &POLICIES, Code::InvalidLevel, "compatibility policy"),
        ("normalize" | "validateNewSchemas", Value::Bool(_))
        | ("validateFields" | "validateRules", Value::Bool(false))
        | ("alias" | "compatibilityGroup", Value::String(_))
        | ("defaultMetadata" | "overrideMetadata", Value::Object(_)) => Ok(value.clone()),
        _ => Code::InvalidBody.fail(format_args!("unsupported setting `{name}` with the value {value}")),
    }
}

fn one_of(value: &Value, names: &[&str], code: Code, what: &str) -> Result<Value> {
    match names.iter().find(|name| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name))) {
        Some(name) => Ok(json!(name)),
        None => code.fail(format_args!("Invalid {what}. Valid values are {}", names.join(", "))),
    }
}
