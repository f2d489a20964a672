//! Compares the keywords that contain no other schema: types, values and bounds.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::compatibility::Report;

/// A set of JSON types, with one bit for each of [`TYPE_NAMES`].
pub(super) type Types = u8;

/// The bit of `number` stands for the numbers that are not integers.
pub(super) const TYPE_NAMES: [&str; 7] =
    ["null", "boolean", "integer", "number", "string", "array", "object"];
const INTEGER: Types = 1 << 2;
const NUMBERS: Types = INTEGER | (1 << 3);
pub(super) const STRING: Types = 1 << 4;
pub(super) const ARRAY: Types = 1 << 5;
pub(super) const OBJECT: Types = 1 << 6;
pub(super) const ALL: Types = (1 << 7) - 1;

/// For each bound: the types that it applies to, and the problem if it is added, or made tighter.
const BOUNDS: [(&str, Types, &str, &str); 10] = [
    ("maximum", NUMBERS, "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
    ("minimum", NUMBERS, "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    ("maxLength", STRING, "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
    ("minLength", STRING, "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    ("maxItems", ARRAY, "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
    ("minItems", ARRAY, "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    ("maxContains", ARRAY, "MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"),
    ("minContains", ARRAY, "MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"),
    ("maxProperties", OBJECT, "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
    ("minProperties", OBJECT, "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
];

/// Parses the value of `type`.
pub(super) fn named_types(names: &Value) -> Option<Types> {
    match names {
        Value::Array(names) => names.iter().try_fold(0, |types, name| Some(types | named_types(name)?)),
        name if name == "number" => Some(NUMBERS),
        name => TYPE_NAMES.iter().position(|own| name == own).map(|bit| 1 << bit),
    }
}

/// Returns the types that `type`, `enum` and `const` allow.
pub(super) fn types_of(schema: &Value) -> Types {
    let listed =
        values(schema).map(|values| values.iter().fold(0, |types, value| types | type_of_value(value)));
    if schema == false { 0 } else { named_types(&schema["type"]).unwrap_or(ALL) & listed.unwrap_or(ALL) }
}

pub(super) fn type_of_value(value: &Value) -> Types {
    match value {
        Value::Null => 1,
        Value::Bool(_) => 1 << 1,
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => INTEGER,
        Value::Number(_) => NUMBERS & !INTEGER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

pub(super) fn values(schema: &Value) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or_else(|| schema["enum"].as_array().map(Vec::as_slice))
}

pub(super) fn describe(types: Types) -> String {
    let types = if types & NUMBERS == NUMBERS && types != ALL { types & !INTEGER } else { types };
    let names =
        TYPE_NAMES.iter().enumerate().filter(|(bit, _)| types & (1 << bit) != 0).map(|(_, name)| *name);
    match types {
        0 => "no valid value".to_owned(),
        ALL => "any type".to_owned(),
        _ => format!("the type `{}`", names.collect::<Vec<_>>().join("` or `")),
    }
}

/// Compares two schemas for the writer's values of these `types`.
pub(super) fn compare(read: &Value, written: &Value, types: Types, path: &str, report: &mut Report) {
    let accepted = types_of(read);
    if types & !accepted != 0 {
        let kind = if types & accepted == 0 { "TYPE_CHANGED" } else { "TYPE_NARROWED" };
        return report.differs(kind, path, describe(accepted), describe(types));
    }
    compare_values(read, written, types, path, report);
    for (keyword, _, added, tightened) in BOUNDS.into_iter().filter(|bound| types & bound.1 != 0) {
        match (bound(read, keyword), bound(written, keyword)) {
            (Some((_, read)), None) => report.differs(added, path, read, format_args!("no `{keyword}`")),
            (Some(read), Some(written)) if read.0 < written.0 => {
                report.differs(tightened, path, read.1, written.1)
            }
            _ => {}
        }
    }
    let factor = written["multipleOf"].as_f64().or((types & NUMBERS == INTEGER).then_some(1.0));
    let ratio = factor.zip(read["multipleOf"].as_f64()).map(|(written, read)| written / read);
    let is_multiple = ratio.is_some_and(|ratio| (ratio - ratio.round()).abs() <= ratio * 4.0 * f64::EPSILON);
    for (keyword, applies_to, is_implied, added, changed) in [
        ("multipleOf", NUMBERS, is_multiple, "MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"),
        ("pattern", STRING, false, "PATTERN_ADDED", "PATTERN_CHANGED"),
        ("uniqueItems", ARRAY, read["uniqueItems"] == false, "UNIQUE_ITEMS_ADDED", "UNIQUE_ITEMS_ADDED"),
    ] {
        if types & applies_to == 0 || is_implied {
            continue;
        }
        let Some(read) = read.get(keyword) else { continue };
        match written.get(keyword) {
            Some(written) if written == read => {}
            Some(written) => report.differs(changed, path, read, format_args!("`{keyword}` {written}")),
            None => report.differs(added, path, read, format_args!("no `{keyword}`")),
        }
    }
}

fn compare_values(read: &Value, written: &Value, types: Types, path: &str, report: &mut Report) {
    let Some(known) = values(read) else { return };
    let Some(values) = values(written) else {
        return report.differs("ENUM_ARRAY_NARROWED", path, "a list of values", "no `enum`");
    };
    let known: BTreeSet<String> = known.iter().map(Value::to_string).collect();
    let values: BTreeSet<String> =
        values.iter().filter(|one| type_of_value(one) & types != 0).map(Value::to_string).collect();
    report.spend(known.iter().chain(&values).map(String::len).sum::<usize>() / 64);
    let (reader, writer) = report.sides;
    for value in values.difference(&known) {
        report.add(
            "ENUM_ARRAY_NARROWED",
            path,
            format_args!("can be {value} in {writer}, but not in {reader}"),
        );
    }
}

/// Returns a rank that is lower for a tighter bound, and the bound as text. Includes the exclusive form of `keyword`.
fn bound(schema: &Value, keyword: &str) -> Option<((f64, bool), String)> {
    let sign = if keyword.starts_with("max") { 1.0 } else { -1.0 };
    let exclusive = match keyword {
        "maximum" => &schema["exclusiveMaximum"],
        "minimum" => &schema["exclusiveMinimum"],
        _ if sign < 0.0 && schema[keyword] == 0 => return None,
        _ => &Value::Null,
    };
    // In draft 4, the exclusive form is a flag.
    let bounds = [(&schema[keyword], exclusive != true), (exclusive, false)].into_iter().filter_map(
        |(limit, is_inclusive)| {
            let rank = (sign * limit.as_f64()?, is_inclusive);
            Some((rank, format!("`{keyword}` {limit}{}", if is_inclusive { "" } else { " (exclusive)" })))
        },
    );
    bounds.reduce(|one, other| if other.0 < one.0 { other } else { one })
}
