//! Texts that are not valid schemas, and the reason that is given.

use headwater_schema::Format;

use crate::{Text, avro, avro_enum, object, proto, proto_file};

fn check(text: Text, reason: &str) {
    let error = text.parse().unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

cases! { check;
    avro_unknown_type: avro(r#""type": "Money""#), "field `price`: unknown type `Money`";
    avro_deep_nesting: Text(Format::Avro, "[".repeat(100_000)), "recursion limit";
    avro_default_too_large:
        avro(r#""type": "int", "default": 2147483648"#), "`price`: the default 2147483648 does not fit";
    avro_default_of_no_branch: avro(r#""type": ["null", "Order"], "default": {"price": 1}"#), "does not fit";
    avro_namespace: avro_enum(r#""symbols": ["A"], "namespace": "my-shop""#), "invalid name `my-shop`";

    protobuf_unknown_type: proto("Money price = 1;"), "Money";
    protobuf_import_of_a_local_file:
        proto_file("syntax = 'proto3'; import 'Cargo.toml'; message Order { Money price = 1; }"),
        "'Cargo.toml' not found";
    protobuf_option_of_another_type: proto("option (confluent.message_meta) = 1;"), "confluent.message_meta";
    protobuf_edition: proto_file(r#"edition = "2023";"#), "editions are not supported";
    protobuf_deep_messages: proto(&("message A {".repeat(500) + &"}".repeat(500))), "recursion limit";
    protobuf_deep_option: proto(&format!("option (a) = {}{};", "{a".repeat(5000), "}".repeat(5000))), "parts";

    json_unknown_type: object(r#""type": "money""#, ""), "price` has an invalid `type`";
    json_reference_to_itself: object(r##""$ref": "#/properties/price""##, ""), "not defined";
}
