//! Unusual JSON: what common writers produce is accepted, an invalid value only affects its own field, and integers
//! never lose a digit.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Float64Type};
use headwater_arrow::{BadRows, BytesLayout, Coverage, Projection, Scan, ScanPlan, ValueSchema};
use headwater_record::Compression;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::typed::{cell, fields_of, infer, read, sources_of, values};

/// Returns the fields that are not null, and the error.
fn row(text: &[u8]) -> (Value, String) {
    let batches = read(&[Some(text.to_vec())], None, BadRows::Column, 10, BytesLayout::Binary).unwrap();
    let mut fields = fields_of(&batches[0], 0);
    fields.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let errors = batches[0].column_by_name("__value_error").unwrap().as_string::<i32>();
    (fields, if errors.is_valid(0) { errors.value(0).to_owned() } else { String::new() })
}

#[test]
fn json_of_common_writers_is_accepted() {
    let good = [
        (r#"{"c": "\ud83d\ude00\u0041"}"#, json!({"c": "😀A"})),
        (r#"{"c": "\u0000\"\\\/\b\f\n\r\t"}"#, json!({"c": "\0\"\\/\u{8}\u{c}\n\r\t"})),
        (r#"{"c": {"k": [NaN, -0, 1e400], "n": null}}"#, json!({"c": "{\"k\":[null,-0,1e400],\"n\":null}"})),
        (r#"{"g": {"\u0061": -0}}"#, json!({"g": {"a": 0}})),
        (r#"{"\u0061": 1, "\ud83d": 2, "\ud83e": 3}"#, json!({"a": 1})),
        (r#"{"a": 1e3, "e": [1.0, -20E-1]}"#, json!({"a": 1000, "e": [1, -2]})),
        ("\u{feff}{\"a\": 1}", json!({"a": 1})),
        ("\r\n\t {\n\"a\"\r:\t1 }\n", json!({"a": 1})),
    ];
    for (text, expected) in good {
        assert_eq!(row(text.as_bytes()), (expected, String::new()), "{text}");
    }
}

#[test]
fn doubles_accept_non_finite_numbers() {
    let texts = values(&[r#"{"b": "NaN"}"#, r#"{"b": Infinity}"#, r#"{"b": -Infinity}"#, r#"{"b": -0}"#]);
    let batches = read(&texts, Some(&["b"]), BadRows::Fail, 10, BytesLayout::Binary).unwrap();
    let found = batches[0].column(0).as_primitive::<Float64Type>().values().to_vec();
    assert!(found[0].is_nan());
    assert_eq!(found[1..], [f64::INFINITY, f64::NEG_INFINITY, 0.0]);
    assert!(found[3].is_sign_negative());
}

#[test]
fn a_bad_value_only_affects_its_own_field() {
    let bad: [(&[u8], Value, &str); 20] = [
        (br#"{"a": NaNa, "d": true}"#, json!({"d": true}), "field `a`: expected long, got NaNa"),
        (br#"{"a": nul, "d": true}"#, json!({"d": true}), "field `a`: expected long, got nul"),
        (br#"{"a": 01, "d": true}"#, json!({"d": true}), "field `a`: expected long, got 01"),
        (
            br#"{"a": +1, "b": 1.}"#,
            json!({}),
            "field `a`: expected long, got +1, field `b`: expected double, got 1.",
        ),
        (br#"{"a": 1-2, "d": true}"#, json!({"d": true}), "field `a`: expected long, got 1-2"),
        (br#"{"a": 9223372036854775808}"#, json!({}), "field `a`: expected long, got 9223372036854775808"),
        (br#"{"a": 1, "d": true, "a": 1}"#, json!({"d": true}), "field `a` occurs twice"),
        (b"{\"c\": \"\xff\", \"a\": 1}", json!({"a": 1}), "field `c`: invalid UTF-8 in \"\u{fffd}\""),
        (b"{\"c\": \"a\nb\", \"a\": 1}", json!({"a": 1}), "field `c`: control character in \"a\nb\""),
        (br#"{"c": "\x", "a": 1}"#, json!({"a": 1}), r#"field `c`: invalid escape in "\x""#),
        (br#"{"c": "\ud83", "a": 1}"#, json!({"a": 1}), r#"field `c`: invalid escape in "\ud83""#),
        (br#"{"c": "\ud83d", "a": 1}"#, json!({"a": 1}), r#"field `c`: an unpaired surrogate in "\ud83d""#),
        (br#"{"g": {"\ude00": 1}, "a": 1}"#, json!({"a": 1}), "field `g`: an unpaired surrogate"),
        (br#"{"c": [1 2], "a": 1}"#, json!({"a": 1}), "field `c`: expected `,` or `]` at byte 10"),
        (br#"{"c": {"x": nul}, "a": 1}"#, json!({"a": 1}), "field `c`: expected a value at byte 13"),
        (br#"{"e": [1 2], "a": 1}"#, json!({"a": 1}), "field `e`: expected `,` or `]` at byte 10"),
        (br#"{"e": [1, 2, "x"], "a": 1}"#, json!({"a": 1}), r#"field `e`: expected int, got "x""#),
        (
            br#"{"f": {"x": "one", "y": ["z"]}, "a": 1}"#,
            json!({"a": 1, "f": {"x": null, "y": ["z"]}}),
            r#"field `f.x`: expected long, got "one""#,
        ),
        (br#"{"f": {"x" 1}, "a": 1}"#, json!({"a": 1}), "field `f`: expected `:` at byte 12"),
        (br#"{"g": {"k": 1, "k": 1}, "a": 1}"#, json!({"a": 1}), "field `g`: the key \"k\" occurs twice"),
    ];
    for (text, expected, reason) in bad {
        let shown = String::from_utf8_lossy(text);
        assert_eq!(row(text), (expected, reason.to_owned()), "{shown}");
        // The scan only fails if the field is selected.
        let other = read(&[Some(text.to_vec())], Some(&["g"]), BadRows::Fail, 10, BytesLayout::Binary);
        assert_eq!(other.is_err(), reason.starts_with("field `g`"), "{shown}");
    }
}

#[test]
fn a_bad_value_does_not_affect_other_rows() {
    let texts = values(&[
        r#"{"e": [1, 2], "g": {"k": 1}, "c": "one"}"#,
        r#"{"e": [3, "x"], "g": {"l": 3, "m": "x"}, "c": "tw\x"}"#,
        r#"{"e": [4], "g": {"n": 4}, "c": "three"} x"#,
        r#"{"e": [5], "g": {"o": 5}, "c": "four"}"#,
    ]);
    for rows in [1, 10] {
        let batches = read(&texts, None, BadRows::Column, rows, BytesLayout::View).unwrap();
        let found: Vec<Value> = batches
            .iter()
            .flat_map(|batch| (0..batch.num_rows()).map(|row| fields_of(batch, row)))
            .map(|row| json!([row["e"], row["g"], row["c"]]))
            .collect();
        let none = json!([null, null, null]);
        let first = json!([[1, 2], {"k": 1}, "one"]);
        let last = json!([[5], {"o": 5}, "four"]);
        assert_eq!(found, [first, none.clone(), none, last]);
        for column in batches.iter().flat_map(|batch| batch.columns()) {
            column.to_data().validate_full().unwrap();
        }
    }
}

#[test]
fn a_duplicate_field_does_not_replace_a_missing_one() {
    let texts = values(&[r#"{"a": 1, "a": 2}"#, r#"{"a": 3, "c": "three"}"#]);
    let batches = read(&texts, Some(&["a", "c"]), BadRows::Column, 10, BytesLayout::Binary).unwrap();
    let found = [0, 1].map(|row| [0, 1].map(|column| cell(batches[0].column(column), row)));
    assert_eq!(found, [[Value::Null, Value::Null], [json!(3), json!("three")]]);
}

#[test]
fn the_reason_is_short_even_for_many_problems() {
    let text = format!(r#"{{"f": {{"x": "{}"}}, "e": [{}"x"]}}"#, "é".repeat(1000), "1, ".repeat(100_000));
    let (_, reason) = row(text.as_bytes());
    assert!(reason.starts_with("field `f.x`: expected long") && reason.chars().count() <= 301, "{reason}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn damaged_json_only_affects_its_row(
        at in 0usize..ORDINARY.len(),
        removed in 0usize..4,
        put in vec(prop::sample::select(b"{}[]\",:\\un-0.eE\xff\n ".to_vec()), 0..4),
    ) {
        let mut damaged = ORDINARY.as_bytes().to_vec();
        damaged.splice(at..(at + removed).min(ORDINARY.len()), put);
        let good = Some(ORDINARY.as_bytes().to_vec());
        let texts = [good.clone(), Some(damaged), good];
        for layout in [BytesLayout::Binary, BytesLayout::View] {
            let batches = read(&texts, None, BadRows::Column, 10, layout).unwrap();
            prop_assert_eq!(fields_of(&batches[0], 0), fields_of(&batches[0], 2));
            prop_assert_eq!(&fields_of(&batches[0], 0)["f"]["y"], &json!(["p", "ü"]));
            for column in batches[0].columns() {
                column.to_data().validate_full().unwrap();
            }
        }
        // Inference uses the value or counts it as bad.
        infer(&texts, 100).unwrap();
    }
}

const ORDINARY: &str = r#"{"a": 12, "b": -0.5, "c": "t\u00fcxt", "d": true, "e": [1, null, 3], "f": {"x": 1e3, "y": ["p", "ü"]}, "g": {"k": 7}}"#;

/// Returns the inferred type of `a`.
fn inferred(numbers: &[&str]) -> String {
    let texts: Vec<String> = numbers.iter().map(|number| format!("{{\"a\": {number}}}")).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    infer(&values(&texts), 100).unwrap().schema(Coverage::All).to_string()
}

#[test]
fn numbers_get_the_type_that_keeps_most_digits() {
    let large = "9".repeat(39);
    let cases: [(&[&str], &str); 24] = [
        (&["1", "9223372036854775807", "-9223372036854775808", "-0"], "long"),
        (&["18446744073709551615"], "decimal(20, 0)"),
        (&["1", "-9223372036854775809"], "decimal(20, 0)"),
        (&["184467440737095516160", "1"], "decimal(38, 0)"),
        (&["[1, 18446744073709551615]"], "array<decimal(20, 0)>"),
        (&["{\"b\": 18446744073709551615}", "{\"b\": 1}"], "struct<b: decimal(20, 0)>"),
        (&[&large], "decimal256(76, 0)"),
        (&["1", "1.5"], "double"),
        (&["1", "NaN"], "long"),
        (&["1.5", "\"NaN\"", "\"-Infinity\""], "double"),
        (&["\"NaN\"", "\"Infinity\"", "\"Ann\""], "string"),
        (&["\"NaN\"", "9007199254740993"], "double"),
        (&["1e3"], "double"),
        (&["1e400", "-Infinity"], "double"),
        (&["1e-400"], "double"),
        (
            &["1e300", "5e-324", "0.30000000000000004", "0.10000000000000001", "1.500000000000000000000"],
            "double",
        ),
        (&["12345678901234567.89", "1"], "decimal(38, 2)"),
        (&["0.1234567890123456789"], "decimal(38, 19)"),
        (&["0.1234567890123456789", "1e30"], "decimal256(76, 19)"),
        // These are doubles as JavaScript writes them.
        (&["18446744073709552000", "1.5"], "double"),
        (&["18446744073709551615", "1.5"], "decimal(38, 1)"),
        (&["0.5", "9007199254740993"], "decimal(38, 1)"),
        (&["18446744073709551615", "\"x\""], "string"),
        (&["nul", "1"], "long"),
    ];
    for (numbers, expected) in cases {
        assert_eq!(inferred(numbers), format!("a {expected}"), "{numbers:?}");
    }
}

#[test]
fn large_numbers_are_read_as_they_were_written() {
    let numbers = ["18446744073709551615", "0", "-9223372036854775809", "99999999999999999999"];
    let texts: Vec<String> = numbers.iter().map(|number| format!("{{\"a\": {number}}}")).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let column = |ddl: &str| {
        let schema = ValueSchema::parse(ddl).unwrap();
        let names = Some(&["a"][..]);
        let projection = Projection::with_values(names, &schema, BadRows::Fail, BytesLayout::Binary).unwrap();
        let plan = ScanPlan { projection, ..ScanPlan::default() };
        let mut scan = Scan::new(plan, sources_of(&values(&texts), Compression::None)).unwrap();
        scan.next_batch().unwrap().unwrap().column(0).clone()
    };
    let decimals = column(&inferred(&numbers));
    let decimals = decimals.as_primitive::<Decimal128Type>();
    assert_eq!((0..4).map(|row| decimals.value_as_string(row)).collect::<Vec<_>>(), numbers);
    let strings = column("a string");
    assert_eq!((0..4).map(|row| cell(&strings, row)).collect::<Vec<_>>(), numbers);
}
