//! Changes that are not backward compatible, and how they are explained.

use headwater_schema::Direction::{Backward, Forward};

use crate::{Text, avro, avro_enum, object, proto};

const NUMBER: &str = r#""type": "number""#;
const CLOSED: &str = r#""additionalProperties": false"#;

fn check(old: Text, new: Text, kind: &str, is_forward_compatible: bool) {
    let old = old.parse().unwrap();
    let new = new.parse().unwrap();
    assert_eq!(old.problems(&old, Backward, false), []);
    let problems: String = new.problems(&old, Backward, false).iter().map(ToString::to_string).collect();
    assert!(problems.contains(kind) && problems.contains("price"), "{problems}");
    assert_eq!(new.problems(&old, Forward, false).is_empty(), is_forward_compatible);
}

fn decimal(more: &str) -> Text {
    avro(&format!(r#""type": {{"type": "bytes", "logicalType": "decimal", "precision": 9 {more}}}"#))
}

cases! { check;
    avro_narrower_number: avro(r#""type": "long""#), avro(r#""type": "int""#), "TYPE_MISMATCH", true;
    avro_branch_removed:
        avro(r#""type": ["null", "Order", "int"]"#), avro(r#""type": ["null", "Order"]"#),
        "MISSING_UNION_BRANCH", true;
    avro_null_removed: avro(r#""type": ["null", "int"]"#), avro(r#""type": "int""#), "TYPE_MISMATCH", true;
    avro_field_renamed:
        avro(r#""type": "int", "name": "cost", "aliases": ["price"]"#), avro(r#""type": "int""#),
        "READER_FIELD_MISSING_DEFAULT_VALUE", true;
    avro_symbol_removed:
        avro_enum(r#""symbols": ["A", "B"], "default": "A""#), avro_enum(r#""symbols": ["A", "C"]"#),
        "MISSING_ENUM_SYMBOLS", true;
    avro_enum_renamed:
        avro_enum(r#""symbols": ["A"], "name": "Grade", "aliases": ["Level"]"#), avro_enum(r#""symbols": ["A"]"#),
        "NAME_MISMATCH", true;
    avro_scale_changed: decimal(r#", "scale": 2"#), decimal(""), "TYPE_MISMATCH", false;

    protobuf_encoding_changed:
        proto("int32 price = 1;"), proto("sint32 price = 1;"), "FIELD_SCALAR_KIND_CHANGED", false;
    protobuf_map_value_changed:
        proto("map<string, int32> price = 1;"), proto("map<string, Order> price = 1;"), "FIELD_KIND_CHANGED", false;
    protobuf_fields_moved_to_a_new_oneof:
        proto("bool a = 1; int32 price = 2;"), proto("oneof o { bool a = 1; int64 price = 2; }"),
        "MOVED_TO_ONEOF", true;
    protobuf_field_removed_from_a_oneof:
        proto("oneof o { bool a = 1; bool price = 2; }"), proto("oneof p { bool a = 1; }"),
        "ONEOF_FIELD_REMOVED", true;
    protobuf_field_moved_to_an_existing_oneof:
        proto("oneof o { bool a = 1; } bool price = 2;"), proto("oneof o { bool a = 1; bool price = 2; }"),
        "ONEOF", true;
    protobuf_message_removed: proto("message price {}"), proto(""), "MESSAGE_REMOVED", true;

    json_narrower_number: object(NUMBER, ""), object(r#""type": "integer""#, ""), "TYPE_NARROWED", true;
    json_property_added: object("", ""), object(NUMBER, ""), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", true;
    json_property_removed: object(NUMBER, CLOSED), object("", CLOSED), "REMOVED_FROM_CLOSED", true;
    json_property_required:
        object(NUMBER, ""), object(NUMBER, r#""required": ["price"]"#), "REQUIRED_ATTRIBUTE_ADDED", true;
    json_more_items_required:
        object(r#""minContains": 2"#, ""), object(r#""minContains": 3"#, ""), "MIN_CONTAINS_INCREASED", true;
    json_maximum_excluded:
        object(r#""maximum": 5"#, ""), object(r#""exclusiveMaximum": 5"#, ""), "MAXIMUM_DECREASED", true;
    json_null_removed:
        object(r#""oneOf": [{"type": "null"}, {"type": "number"}]"#, ""), object(NUMBER, ""), "TYPE_CHANGED", true;
    json_value_removed:
        object(r#""items": {"enum": [1, 2]}"#, ""), object(r#""items": {"const": 1}"#, ""),
        "ENUM_ARRAY_NARROWED", true;
}

#[test]
fn a_comparison_has_a_limit() {
    let link = |n: usize| format!(r##""items": {{"$ref": "#/definitions/{}"}}"##, (n + 1) % 999);
    let chain: Vec<_> = (0..999).map(|n| format!(r#""{n}": {{{}}}"#, link(n))).collect();
    let definitions = format!(r#""definitions": {{{}}}"#, chain.join(","));
    let [old, new] = [0, 1].map(|n| object(&link(n), &definitions).parse().unwrap());
    assert!(new.problems(&old, Backward, false).iter().any(|problem| problem.kind.contains("TOO_COMPLEX")));
}
