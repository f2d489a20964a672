//! Compares the keywords of objects and arrays.

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::compare::Comparison;
use super::scalars::{ALL, OBJECT, STRING, types_of};
use super::{ANY, Node};
use crate::compatibility::{Report, child};

/// Longer patterns count as unsupported. The parser needs kilobytes for each `\w`, before any other limit applies.
const PATTERN_TEXT_BYTES_MAX: usize = 2048;
/// The size of a compiled pattern. One above the usual size counts as [`LARGE_PATTERN_STEPS`] more.
const PATTERN_BYTES_MAX: usize = 1 << 20;
const PATTERN_BYTES_USUAL: usize = 128 << 10;
const LARGE_PATTERN_STEPS: usize = 100_000;
/// What compiling a pattern counts against the limit of a comparison.
const PATTERN_STEPS: usize = 20_000;
/// The same for matching one byte of a name.
const MATCH_STEPS: usize = 4;

impl<'a> Comparison<'a> {
    pub(super) fn check_object(&mut self, read: Node<'a>, written: Node<'a>, path: &str) {
        let declared = read.members("properties").chain(written.members("properties"));
        for name in declared.map(|(name, _)| name).collect::<BTreeSet<_>>() {
            self.check_property(name, read, written, &child(path, name));
        }
        self.check_other_properties(read, written, path);
        let (reader, writer) = self.report.sides;
        let required = names(&written.value["required"]);
        for name in names(&read.value["required"]).difference(&required) {
            // Like Confluent, ignores a name that both versions leave out of their `properties`.
            let is_unknown = [read, written]
                .iter()
                .all(|one| one.get("properties").is_some_and(|all| all.get(name).is_none()));
            if !is_unknown && read.value["properties"][name].get("default").is_none() {
                let problem = format_args!(
                    "is required in {reader} and has no default, but can be missing in {writer}"
                );
                self.report.add("REQUIRED_ATTRIBUTE_ADDED", &child(path, name), problem);
            }
        }
        let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
        for (name, needed) in keywords.iter().flat_map(|keyword| read.members(keyword)) {
            let mut earlier = keywords.iter().filter_map(|keyword| written.get(keyword)?.get(name));
            let earlier = earlier.find(|one| one.value.is_array() == needed.value.is_array()).unwrap_or(ANY);
            self.check(
                needed,
                earlier,
                if types_of(earlier.value) & OBJECT == 0 { ALL } else { OBJECT },
                path,
            );
            let needed = names(needed.value);
            let earlier = names(earlier.value);
            self.report.spend(needed.len() + earlier.len());
            for other in needed.difference(&earlier).filter(|other| !required.contains(*other)) {
                let problem = format_args!("requires `{other}` in {reader}, but not in {writer}");
                self.report.add("DEPENDENCY_ARRAY_EXTENDED", &child(path, name), problem);
            }
        }
        if let Some(keys) = read.get("propertyNames") {
            self.check(
                keys,
                written.get("propertyNames").unwrap_or(ANY),
                STRING,
                &child(path, "propertyNames"),
            );
        }
    }

    fn check_property(&mut self, name: &str, read: Node<'a>, written: Node<'a>, path: &str) {
        let (reader, writer) = self.report.sides;
        let earlier = self.schemas_of(name, written, false);
        let is_open = written.value["properties"].get(name).is_none() && earlier[0].value == true;
        // A combined schema may declare the property in one of its parts, which are compared if this check fails.
        let is_combined = ["$ref", "allOf", "anyOf", "oneOf"]
            .iter()
            .any(|key| written.get(key).is_some() && read.get(key).is_none());
        if is_open && self.is_lenient && !is_combined {
            return;
        }
        for schema in self.schemas_of(name, read, true) {
            let mut accepts =
                |one: &Node<'a>| self.attempt(|this| this.check(schema, *one, ALL, path)).is_empty();
            // In the usual case, an attempt would double the work at each level.
            if (is_open || earlier.len() > 1 || schema.value == false) && earlier.iter().any(&mut accepts) {
                continue;
            }
            if schema.value == false {
                let problem = format_args!("is allowed in {writer}, but not in {reader}");
                self.report.add("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", path, problem);
            } else if is_open {
                let problem = format!(
                    "is declared only in {reader}, and {writer} allows any value for it; if your data has no \
                     undeclared properties, set `compatibilityPolicy` to LENIENT"
                );
                self.report.add("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", path, problem);
            } else {
                self.check(schema, earlier[0], ALL, path);
            }
        }
    }

    /// Returns the schemas that a property must fit, at least one. `in_doubt` decides about unsupported patterns.
    fn schemas_of(&mut self, name: &str, object: Node<'a>, in_doubt: bool) -> Vec<Node<'a>> {
        let mut schemas = Vec::from_iter(object.get("properties").and_then(|all| all.get(name)));
        for (pattern, schema) in object.members("patternProperties") {
            let compiling = if self.patterns.contains_key(pattern) { 0 } else { PATTERN_STEPS };
            if !self.report.spend(compiling + MATCH_STEPS * (1 + name.len())) {
                break;
            }
            let regex = self.patterns.entry(pattern).or_insert_with(|| compile(pattern, self.report));
            if regex.as_ref().map_or(in_doubt && schemas.is_empty(), |regex| regex.is_match(name)) {
                schemas.push(schema);
            }
        }
        if schemas.is_empty() { vec![other_properties(object)] } else { schemas }
    }

    fn check_other_properties(&mut self, read: Node<'a>, written: Node<'a>, path: &str) {
        let of_pattern = |object: Node<'a>, pattern| {
            object
                .get("patternProperties")
                .and_then(|all| all.get(pattern))
                .unwrap_or(other_properties(object))
        };
        for (pattern, _) in read.members("patternProperties").chain(written.members("patternProperties")) {
            self.check(of_pattern(read, pattern), of_pattern(written, pattern), ALL, &child(path, pattern));
        }
        let read = other_properties(read);
        let written = other_properties(written);
        if read.value == false && written.value != false {
            self.report.differs("ADDITIONAL_PROPERTIES_REMOVED", path, "none", "additional properties");
        } else {
            self.check(read, written, ALL, &child(path, "*"));
        }
    }

    pub(super) fn check_array(&mut self, read: Node<'a>, written: Node<'a>, path: &str) {
        let (first, rest) = items(read);
        let (written_first, written_rest) = items(written);
        for index in 0..first.len().max(written_first.len()) {
            let read = first.get(index).unwrap_or(&rest);
            let written = written_first.get(index).unwrap_or(&written_rest);
            self.check(*read, *written, ALL, &format!("{path}[{index}]"));
        }
        self.check(rest, written_rest, ALL, &format!("{path}[]"));
        // Like Confluent, compares this keyword even where it has no effect.
        if let (Some(read), Some(written)) = (read.get("additionalItems"), written.get("additionalItems")) {
            self.check(read, written, ALL, &format!("{path}[]"));
        }
        match (read.get("contains"), written.get("contains")) {
            (Some(read), Some(written)) => self.check(read, written, ALL, &format!("{path}[]")),
            (Some(_), None) => self.report.differs("CONTAINS_ADDED", path, "one", "no `contains`"),
            (None, _) => {}
        }
    }
}

fn other_properties(object: Node<'_>) -> Node<'_> {
    object.get("additionalProperties").or(object.get("unevaluatedProperties")).unwrap_or(ANY)
}

/// Returns the schemas of the first items, and that of all others.
fn items(array: Node<'_>) -> (Vec<Node<'_>>, Node<'_>) {
    let (first, rest) = match array.list("items") {
        Some(first) => (first, "additionalItems"),
        None => (array.list("prefixItems").unwrap_or_default(), "items"),
    };
    (first, array.get(rest).or(array.get("unevaluatedItems")).unwrap_or(ANY))
}

fn names(list: &Value) -> BTreeSet<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn compile(pattern: &str, report: &mut Report) -> Option<Regex> {
    if pattern.len() > PATTERN_TEXT_BYTES_MAX {
        return None;
    }
    let build =
        |bytes| RegexBuilder::new(pattern).size_limit(bytes).dfa_size_limit(PATTERN_BYTES_USUAL).build();
    match build(PATTERN_BYTES_USUAL) {
        Err(regex::Error::CompiledTooBig(_)) if report.spend(LARGE_PATTERN_STEPS) => {
            build(PATTERN_BYTES_MAX).ok()
        }
        outcome => outcome.ok(),
    }
}
