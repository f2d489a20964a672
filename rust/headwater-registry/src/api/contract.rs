//! The metadata and the rules of a schema. The registry stores them, and serializers apply them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::error::{Code, Result};
use crate::records::{Content, Version};

/// The property of the metadata that holds the number of the version, once a client has chosen one.
const NUMBER: &str = "confluent:version";

pub(super) fn has_number(content: &Content) -> bool {
    !content.metadata["properties"][NUMBER].is_null()
}

pub(super) fn set_number(content: &mut Content, number: i32) {
    merge(&mut content.metadata, &json!({"properties": {NUMBER: number.to_string()}}));
}

/// Returns whether `old` has these metadata and rules. Only one of the two needs to state the number.
pub(super) fn matches(metadata: &Value, rules: &Value, old: &Version) -> bool {
    let numbered = |own| {
        let stated = old.content.metadata["properties"].get(NUMBER).cloned();
        let mut all =
            json!({"properties": {NUMBER: stated.unwrap_or_else(|| old.version.to_string().into())}});
        merge(&mut all, own);
        pruned(&all)
    };
    numbered(metadata) == numbered(&old.content.metadata) && pruned(rules) == pruned(&old.content.rule_set)
}

/// Removes what is empty or false, which some clients send and others leave out.
fn pruned(value: &Value) -> Option<Value> {
    let value: Value = match value {
        Value::Object(all) => all.iter().filter_map(|(key, one)| Some((key.clone(), pruned(one)?))).collect(),
        Value::Array(all) => all.iter().filter_map(pruned).collect(),
        other => other.clone(),
    };
    (![Value::Null, json!(false), json!([]), json!({})].contains(&value)).then_some(value)
}

pub(super) fn check_rules(rules: &Value) -> Result<()> {
    let mut names = BTreeSet::new();
    for (list, modes) in [
        ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
        ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
        ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
    ] {
        for rule in rules[list].as_array().into_iter().flatten() {
            let name = rule["name"].as_str().unwrap_or_default();
            let has_mode = modes.contains(&rule["mode"].as_str().unwrap_or("WRITEREAD"));
            if name.is_empty() || !names.insert(name) || !rule["type"].is_string() || !has_mode {
                return Code::InvalidRules.fail(format_args!(
                    "the rule `{name}` in `{list}` needs a unique `name`, a `type`, and one of the modes {}",
                    modes.join(", ")
                ));
            }
        }
    }
    Ok(())
}

/// Returns the metadata or the rules of a new version: its own or the previous ones, merged with the settings.
pub(super) fn inherit(name: &str, own: Value, previous: Value, config: &Value) -> Result<Value> {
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
            for (key, value) in top {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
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
