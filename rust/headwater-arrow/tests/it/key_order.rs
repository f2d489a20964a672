//! Objects whose keys keep changing their order are read as by the general path, also if they are damaged.

use headwater_arrow::BadRows;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::engines::{Engine, check_engines, options};

const MEMBERS: [&str; 9] = [
    r#""a":12"#,
    r#""b": "x,\"y\":{[\\""#,
    r#""c" : [1, 2] "#,
    r#""at":"2024-05-01T09:10:11.250+02:00""#,
    r#""a key that is longer than thirty-two bytes":true"#,
    r#""e":"a text that reaches from one block of sixty-four bytes, or more, into the next}""#,
    r#""f":-0.5"#,
    r#""g":null"#,
    r#""h":[{"k":"é"},{}]"#,
];
const UNUSUAL: [&str; 8] =
    [r#""a":3"#, r#""\u0061":4"#, r#""new":1"#, r#""f":"text""#, r#""é":1"#, r#""g":[1}"#, r#""g":1 2"#, ""];

fn object(others: Vec<String>) -> impl Strategy<Value = String> {
    let members = subsequence(MEMBERS.map(String::from).to_vec(), 7..=9);
    let members = members.prop_map(move |members| [members, others.clone()].concat()).prop_shuffle();
    (members, select(vec![",", ", "])).prop_map(|(members, comma)| format!("{{{}}}", members.join(comma)))
}

fn record(unusual: Option<&str>) -> impl Strategy<Value = Vec<u8>> + use<> {
    let unusual = unusual.map(String::from);
    let around =
        move |inner| object([format!(r#""inner":{inner}"#)].into_iter().chain(unusual.clone()).collect());
    object(Vec::new()).prop_flat_map(around).prop_map(String::into_bytes)
}

fn damaged_record() -> impl Strategy<Value = Vec<u8>> {
    (record(None), 1usize..1000, select(b"{}[]\",:\\ \x00\xff7".to_vec())).prop_map(|(mut text, at, byte)| {
        let at = 1 + at % (text.len() - 1);
        text[at] = byte;
        text
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn keys_in_any_order_give_the_rows_and_errors_of_the_general_path(
        first in vec(record(None), 24),
        rest in vec(prop_oneof![
            record(None),
            select(&UNUSUAL[..]).prop_flat_map(|unusual| record(Some(unusual))),
            damaged_record(),
        ], 18),
        schema in select(vec!["", "", "a long, at timestamp, f double, inner struct<b: string, c: array<int>>"]),
        column in select(vec!["__fields", "a"]),
    ) {
        let table = options(schema, &[column], Some(BadRows::Column)).unwrap();
        let engines = [0, usize::MAX].map(|kept_bytes| Engine { kept_bytes, ..Engine::default() });
        check_engines(&table, &[first, rest].concat(), &engines);
    }
}
