//! JSON values that do not fit their schema, and how a scan reports them.

use std::sync::Arc;

use headwater_arrow::{BadRows, FieldSource, Inferred, ScanBound};
use serde_json::{Value, json};

use crate::tables::{ALL_RECORDS, chosen, options, scan, scan_until};
use crate::typed::{infer, values};

const GOOD: &str = r#"{"carrier": "UA", "delay": 1}"#;

/// Checks that `bad` fails a scan at its offset, or becomes a row whose error contains `reason`.
fn bad_row(bad: &[u8], reason: &str) {
    let good = Some(GOOD.as_bytes());
    let bad = Some(bad);
    let values = [good, None, good, bad, good, bad].map(|value| value.map(<[u8]>::to_vec));
    let schema = chosen("carrier string, delay long");

    let error = scan(&values, &options(schema.clone(), None)).unwrap_err();
    assert!(error.contains("t-0: the value at offset 103 is bad: ") && error.len() < 500, "{error}");
    let before = scan_until(ScanBound::offset(103), &values, &options(schema.clone(), None)).unwrap();
    assert_eq!(Value::from_iter(before.rows.iter().map(|row| row["delay"].clone())), json!([1, null, 1]));

    let rows = scan(&values, &options(schema, Some(BadRows::Column))).unwrap().rows;
    let error = rows[3]["__value_error"].as_str().unwrap();
    assert!(!error.is_empty() && error.contains(reason), "{error}");
    let good = json!({"carrier": "UA", "delay": 1, "__value_error": null, "__value_raw": null});
    let tombstone = json!({"carrier": null, "delay": null, "__value_error": null, "__value_raw": null});
    let bad = json!({"carrier": null, "delay": null, "__value_error": error, "__value_raw": bad});
    assert_eq!(Value::from(rows), json!([good, tombstone, good, bad, good, bad]));
}

cases! { bad_row;
    not_json: b"delay=1", "";
    array: b"[]", "";
    number: b"1", "";
    truncated: br#"{"carrier": "UA", "delay": 1"#, "";
    two_objects: GOOD.repeat(2).as_bytes(), "trailing characters";
    text_after_the_object: format!("{GOOD} x").as_bytes(), "";
    a_field_twice: br#"{"delay": 1, "delay": 2}"#, "`delay` occurs twice";
    not_utf8: b"{\"carrier\": \"\xff\"}", "";
    text_for_a_number: br#"{"delay": "soon"}"#, r#"field `delay`: expected long, got "soon""#;
    fraction_as_text: br#"{"delay": "1.5"}"#, "";
    fraction: br#"{"delay": 1.5}"#, "field `delay`: expected long, got 1.5";
    too_large: br#"{"delay": 9223372036854775808}"#, "";
    object_for_a_number: br#"{"delay": {"minutes": 1}}"#, "";
    depth_bomb: format!(r#"{{"delay": {}{}}}"#, "[".repeat(100_000), "]".repeat(100_000)).as_bytes(), "";
}

/// Takes a value that repeats, a later one, and the problem if the schema comes from the first ones only.
fn late_surprise(usual: &str, late: &str, problem: &str) {
    late_surprise_with_row(usual, late, serde_json::from_str(late).unwrap(), problem);
}

fn late_surprise_with_row(usual: &str, late: &str, row: Value, problem: &str) {
    let values = values(&[vec![usual; 1_500], vec![late]].concat());
    let complete = scan(&values, &options(ALL_RECORDS, None)).unwrap();
    assert_eq!((&complete.rows[1_500], &*complete.warnings), (&row, ""));

    let stored = Inferred::from_json(&infer(&values, 1_500).unwrap().to_json()).unwrap();
    let mut sources = vec![FieldSource::Records { sample: Some(1_000) }];
    // A stored schema only warns of new fields.
    let is_new = problem.contains("not in the inferred schema") || problem.contains("expected null");
    sources.extend((!is_new).then(|| FieldSource::Inferred(Arc::new(stored))));
    for fields in sources {
        let error = scan(&values, &options(fields.clone(), None)).unwrap_err();
        assert!(error.contains(&format!("offset 1600 is bad: {problem}")), "{error}");
        let kept = scan(&values, &options(fields, Some(BadRows::Column))).unwrap();
        assert_eq!(kept.warnings, "");
        for (column, expected) in [("__value_error", json!(problem)), ("__value_raw", json!(late.as_bytes()))]
        {
            let cells = kept.rows.iter().map(|row| &row[column]).filter(|cell| !cell.is_null());
            assert_eq!(Vec::from_iter(cells), [&expected]);
        }
    }
}

cases! { late_surprise;
    late_field: r#"{"id": 1}"#, r#"{"id": 2, "coupon": "A"}"#, "field `coupon` is not in the inferred schema";
    late_nested_field:
        r#"{"a": [{"b": 1}]}"#, r#"{"a": [{"b": 1, "c": 2}]}"#, "field `a.c` is not in the inferred schema";
    late_fraction: r#"{"a": 20}"#, r#"{"a": 20.5}"#, "field `a`: expected long, got 20.5";
    null_first: r#"{"a": null}"#, r#"{"a": 10}"#, "field `a`: expected null, got 10";
    empty_list_first: r#"{"a": []}"#, r#"{"a": [1]}"#, "field `a`: expected null, got 1";
    empty_object_first: r#"{"a": {}}"#, r#"{"a": {"b": 1}}"#, "field `a.b` is not in the inferred schema";
}

cases! { late_surprise_with_row;
    too_many_digits:
        r#"{"a": 0.5}"#, r#"{"a": 9007199254740993}"#, json!({"a": {"decimal": "9007199254740993.0"}}),
        "field `a`: expected double, got 9007199254740993";
}

fn inferred_from(value: &str) -> FieldSource {
    FieldSource::Inferred(Arc::new(infer(&values(&[value]), 1).unwrap()))
}

/// Takes the value that a schema is inferred from, a later one, its row, and the start of the only warning.
fn new_field(usual: &str, late: &str, row: Value, warning: &str) {
    let table = scan(&values(&[usual, late, late]), &options(inferred_from(usual), None)).unwrap();
    assert_eq!(table.rows[1..], [row.clone(), row]);
    assert!(table.warnings.starts_with(warning) && table.warnings.lines().count() == 1, "{}", table.warnings);
}

cases! { new_field;
    at_the_top: r#"{"a": 1}"#, r#"{"b": [], "a": 2, "c": null}"#, json!({"a": 2}), "the new field `b` is left out";
    in_a_list:
        r#"{"a": [{"b": 1}]}"#, r#"{"a": [{"c": 1}, {"b": 2, "c": 3}]}"#, json!({"a": [{"b": null}, {"b": 2}]}),
        "the new field `a.c` is left out";
    after_nulls: r#"{"a": null}"#, r#"{"a": 10}"#, json!({"a": "10"}), "the field `a` was empty";
    after_empty_lists: r#"{"a": []}"#, r#"{"a": ["x"]}"#, json!({"a": ["x"]}), "the field `a` was empty";
    after_empty_objects: r#"{"a": {}}"#, r#"{"a": {"b":1}}"#, json!({"a": {"b": "1"}}), "the field `a` was empty";
}

#[test]
fn many_new_fields_hide_no_bad_value_and_have_a_limit() {
    let new = String::from_iter((0..500).map(|n| format!(r#""new{n}": 1, "#)));
    let late = values(&[format!(r#"{{{new} "a": 7}}"#).as_str()]);
    let table = scan(&late, &options(inferred_from(r#"{"a": true}"#), Some(BadRows::Column))).unwrap();
    assert_eq!(table.rows[0]["__value_error"], "field `a`: expected boolean, got 7");
    let warnings = Vec::from_iter(table.warnings.lines());
    assert!(
        warnings.len() == 101 && warnings[100].starts_with("more than 100 fields are new"),
        "{warnings:?}"
    );
}

/// Takes a partial schema, values, the resulting schema, and all warnings.
fn partial(schema: &str, texts: &[&str], expected: &str, warnings: &str) {
    let options = options(FieldSource::parse(schema).unwrap(), Some(BadRows::Column));
    let table = scan(&values(texts), &options).unwrap();
    assert_eq!((&*table.schema, &*table.warnings), (expected, warnings));
}

cases! { partial;
    only_the_rest: "...", &[r#"{"a": 1}"#], "a long", "";
    chosen_fields_come_first:
        "b variant, c timestamp[ms], ...", &[r#"{"a": 1, "b": 2, "c": null}"#, r#"{"b": {}}"#],
        "b variant, c timestamp[ms], a long", "";
    inside_structs_lists_and_maps:
        "a array<struct<x int, ...>>, m map<string, struct<x int, ...>>, ...",
        &[r#"{"a": [{"y": 1, "x": 1}], "m": {"k": {"x": 1}, "l": {"z": true}}}"#],
        "a array<struct<x: int, y: long>>, m map<string, struct<x: int, z: boolean>>", "";
    other_values_do_not_replace_a_struct:
        "a struct<x int, ...>, ...", &[r#"{"a": 1}"#, r#"{"a": [2]}"#, r#"{"a": {"x": 1, "y": 2}}"#],
        "a struct<x: int, y: long>", "";
    a_complete_struct_ignores_other_fields:
        "a struct<x int>, ...", &[r#"{"a": {"x": 1, "y": 2}}"#], "a struct<x: int>", "";
    misspelled:
        "prce int, ...", &[r#"{"price": 1}"#], "prce int, price long",
        "value_schema has the field `prce`, but the records so far do not; did you mean `price`?";
}

fn invalid_partial(schema: &str, reason: &str) {
    let error = FieldSource::parse(schema).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

cases! { invalid_partial;
    not_at_the_end: "..., a long", "no more fields after `...`";
    only_inside: "a struct<b long, ...>", "`...` is not allowed here";
    twice: "a long, a int, ...", "twice";
    too_deep: &format!("{}b long, ...{}", "a struct<".repeat(40), ">, ...".repeat(40)), "`...` is not allowed here";
}
