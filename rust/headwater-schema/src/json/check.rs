//! Checks a value against a schema. `format` is only an annotation. A keyword that cannot be checked is an error.

use headwater_error::{Explain, Explanation};
use regex::RegexBuilder;
use serde_json::{Map, Value};

use super::scalars::{describe, type_of_value, types_of, values};
use super::{Node, Schema};

const DEPTH_MAX: usize = 64;
/// What the visit of a node counts, besides the bytes of its value.
const NODE_STEPS: usize = 64;
const PATTERN_BYTES_MAX: usize = 256 << 10;
/// What each byte of a pattern and of its text counts. A short pattern can have thousands of states.
const MATCH_STEPS: usize = 512;
const PATTERN_STEPS: usize = 64 << 10;
const UNSUPPORTED: [&str; 4] = ["unevaluatedProperties", "unevaluatedItems", "$dynamicRef", "$recursiveRef"];

type Outcome = Result<(), String>;

impl Schema {
    /// Returns why `value` is not valid. Subtracts its work, roughly in bytes, from `steps_left`.
    pub fn check(&self, value: &Value, steps_left: &mut usize) -> Result<(), Explanation> {
        let mut checker = Checker { schema: self, steps_left, depth: 0, obstacle: None };
        let outcome = checker.check(self.root(), value);
        match checker.obstacle {
            Some(what) => {
                Err(format!("cannot check {what}").with_hint("send the record with a Kafka client"))
            }
            None => outcome.map_err(Explanation::from),
        }
    }
}

struct Checker<'a> {
    schema: &'a Schema,
    steps_left: &'a mut usize,
    depth: usize,
    /// What has ended the check. Unlike an error, `not` and `anyOf` cannot hide it.
    obstacle: Option<String>,
}

fn require(holds: bool, keyword: &str) -> Outcome {
    if holds { Ok(()) } else { Err(format!("violates `{keyword}`")) }
}

impl<'a> Checker<'a> {
    fn spend(&mut self, steps: usize) -> Outcome {
        *self.steps_left = self.steps_left.saturating_sub(steps);
        if *self.steps_left == 0 || self.depth > DEPTH_MAX {
            self.obstacle = Some("so much".to_owned());
        }
        match &self.obstacle {
            Some(what) => Err(what.clone()),
            None => Ok(()),
        }
    }

    fn check(&mut self, node: Node<'a>, value: &Value) -> Outcome {
        self.spend(NODE_STEPS)?;
        self.depth += 1;
        let outcome = self.keywords(node, value);
        self.depth -= 1;
        outcome
    }

    fn keywords(&mut self, node: Node<'a>, value: &Value) -> Outcome {
        let text = value.to_string();
        let allowed = values(node.value);
        let types = types_of(node.value);
        self.obstacle =
            UNSUPPORTED.iter().find(|name| node.get(name).is_some()).map(|name| format!("`{name}`"));
        self.spend(text.len() * (1 + allowed.map_or(0, <[_]>::len)))?;
        if types & type_of_value(value) == 0 {
            return Err(if types == 0 {
                "not allowed".to_owned()
            } else {
                format!("expected {}, got {text:.100}", describe(types))
            });
        }
        let is_same =
            |one: &Value| one == value || (one.is_f64() || value.is_f64()) && one.as_f64() == value.as_f64();
        require(allowed.is_none_or(|allowed| allowed.iter().any(is_same)), "enum")?;
        if node.get("$ref").is_some() {
            self.check(self.schema.target(node).ok_or("a `$ref` has no target")?, value)?;
        }
        for part in node.list("allOf").unwrap_or_default() {
            self.check(part, value)?;
        }
        for (keyword, most) in [("anyOf", usize::MAX), ("oneOf", 1)] {
            let Some(branches) = node.list(keyword) else { continue };
            let mut count = 0;
            for branch in branches {
                if self.check(branch, value).is_ok() {
                    count += 1;
                }
            }
            require((1..=most).contains(&count), keyword)?;
        }
        if let Some(excluded) = node.get("not") {
            require(self.check(excluded, value).is_err(), "not")?;
        }
        if let Some(test) = node.get("if") {
            let keyword = if self.check(test, value).is_ok() { "then" } else { "else" };
            if let Some(branch) = node.get(keyword) {
                self.check(branch, value)?;
            }
        }
        match value {
            Value::Number(number) => check_number(node.value, number.as_f64().unwrap_or_default()),
            Value::String(text) => {
                check_count(node, "Length", text.chars().count())?;
                match node.value["pattern"].as_str() {
                    Some(pattern) => require(self.matches(pattern, text)?, "pattern"),
                    None => Ok(()),
                }
            }
            Value::Array(items) => self.array(node, items),
            Value::Object(fields) => self.object(node, value, fields),
            _ => Ok(()),
        }
    }

    fn matches(&mut self, pattern: &str, text: &str) -> Result<bool, String> {
        self.spend(PATTERN_STEPS + MATCH_STEPS * (pattern.len() + text.len()))?;
        // In JSON Schema, these classes only have ASCII characters.
        let parts =
            pattern.split(r"\\").map(|part| part.replace(r"\w", "[[:word:]]").replace(r"\d", "[0-9]"));
        let regex =
            RegexBuilder::new(&Vec::from_iter(parts).join(r"\\")).size_limit(PATTERN_BYTES_MAX).build();
        match regex {
            Ok(regex) => Ok(regex.is_match(text)),
            Err(_) => {
                let what = format!("the pattern `{pattern:.100}`");
                self.obstacle = Some(what.clone());
                Err(what)
            }
        }
    }

    fn array(&mut self, node: Node<'a>, items: &[Value]) -> Outcome {
        check_count(node, "Items", items.len())?;
        let (first, rest) = match node.list("items") {
            Some(first) => (first, node.get("additionalItems")),
            None => (node.list("prefixItems").unwrap_or_default(), node.get("items")),
        };
        self.spend(first.len())?;
        for (index, item) in items.iter().enumerate() {
            let Some(own) = first.get(index).copied().or(rest) else { break };
            self.check(own, item).map_err(|reason| format!("item {index}: {reason}"))?;
        }
        if let Some(wanted) = node.get("contains") {
            let count = items.iter().filter(|item| self.check(wanted, item).is_ok()).count();
            require(count > 0 || node.value["minContains"] == 0, "contains")?;
            check_count(node, "Contains", count)?;
        }
        let distinct = || std::collections::BTreeSet::from_iter(items.iter().map(Value::to_string)).len();
        require(node.value["uniqueItems"] != true || distinct() == items.len(), "uniqueItems")
    }

    fn object(&mut self, node: Node<'a>, whole: &Value, fields: &Map<String, Value>) -> Outcome {
        check_count(node, "Properties", fields.len())?;
        self.required(&node.value["required"], fields)?;
        for (name, value) in fields {
            let under = |keyword| node.get(keyword)?.get(name);
            let mut own = Vec::from_iter(under("properties"));
            for (pattern, schema) in node.members("patternProperties") {
                if self.matches(pattern, name)? {
                    own.push(schema);
                }
            }
            if own.is_empty()
                && let Some(schema) = node.get("additionalProperties")
            {
                own.push(schema);
            }
            let within = |reason| format!("`{name:.100}`: {reason}");
            for schema in own {
                self.check(schema, value).map_err(within)?;
            }
            if let Some(names) = node.get("propertyNames") {
                self.check(names, &name.as_str().into()).map_err(within)?;
            }
            for dependent in
                ["dependencies", "dependentRequired", "dependentSchemas"].into_iter().filter_map(under)
            {
                match dependent.value {
                    names @ Value::Array(_) => self.required(names, fields)?,
                    _ => self.check(dependent, whole)?,
                }
            }
        }
        Ok(())
    }

    fn required(&mut self, names: &Value, fields: &Map<String, Value>) -> Outcome {
        for name in names.as_array().into_iter().flatten().map(|name| name.as_str().unwrap_or_default()) {
            self.spend(1 + name.len())?;
            fields.get(name).ok_or_else(|| format!("the field `{name:.100}` is missing"))?;
        }
        Ok(())
    }
}

fn check_count(node: Node<'_>, what: &str, count: usize) -> Outcome {
    let min = format!("min{what}");
    let max = format!("max{what}");
    require(node.value[&min].as_f64().is_none_or(|limit| count as f64 >= limit), &min)?;
    require(node.value[&max].as_f64().is_none_or(|limit| count as f64 <= limit), &max)
}

fn check_number(schema: &Value, number: f64) -> Outcome {
    for (inclusive, exclusive, sign) in
        [("minimum", "exclusiveMinimum", 1.0), ("maximum", "exclusiveMaximum", -1.0)]
    {
        let margin = |keyword: &str| schema[keyword].as_f64().map_or(1.0, |limit| (number - limit) * sign);
        require(margin(inclusive) >= 0.0, inclusive)?;
        // In draft 4, the exclusive keyword is a flag of the other one.
        require(margin(if schema[exclusive] == true { inclusive } else { exclusive }) > 0.0, exclusive)?;
    }
    let times = schema["multipleOf"].as_f64().map_or(0.0, |step| number / step);
    require((times - times.round()).abs() <= times.abs() * 4.0 * f64::EPSILON, "multipleOf")
}
