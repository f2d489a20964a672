//! A Protobuf schema is the same as text and as a serialized descriptor.

use headwater_schema::{Import, Schema, protobuf};

use crate::{Text, proto, proto_file};

fn check(text: Text, kept: &str) {
    let schema = text.parse().unwrap();
    assert!(schema.text().contains(kept), "{}", schema.text());
    let Schema::Protobuf(file) = &schema else { panic!("not Protobuf") };
    for form in [schema.text(), &file.serialized()] {
        assert_eq!(proto_file(form).parse().unwrap().normalized(), schema.normalized());
    }
}

cases! { check;
    nested_message:
        proto("message A {} map<string, A> m = 2; optional A a = 1; reserved 5 to max;"), "A {}\n  map<string, A>";
    group_with_a_default:
        proto_file(r#"syntax = "proto2";
            message Order { optional group G = 1 { required string s = 2 [default = "\"ä"]; } }"#),
        r#""\"ä""#;
    built_in_import:
        proto_file("syntax = 'proto3'; import 'google/type/money.proto';
            message Order { google.type.Money m = 1 [json_name = 'x']; }"),
        r#"name = "x""#;
    option_of_confluent:
        proto("int32 i = 1 [(confluent.field_meta) = {params: [{key: 'k', value: 'v'}]}];"), r#"key: "k""#;
    explicit_map_entry:
        proto("repeated MEntry m = 1; message MEntry { option map_entry = true; bool key = 1; bool value = 2; }"),
        "map";
}

#[test]
fn an_imported_file_replaces_the_built_in_one() {
    let api = "syntax = 'proto3'; package google.protobuf; import 'google/protobuf/type.proto';
        message Api { string name = 1; Syntax syntax = 7; string edition = 8; }";
    let order = "syntax = 'proto3'; import 'google/protobuf/api.proto';
        message Order { google.protobuf.Api api = 1; }";
    for text in [api.to_owned(), protobuf::Schema::parse(api, &[]).unwrap().serialized()] {
        let imports = [
            Import { name: "google/protobuf/descriptor.proto".into(), text: "edition = '2023';".into() },
            Import { name: "google/protobuf/api.proto".into(), text },
        ];
        let order = format!("{order} import 'google/protobuf/descriptor.proto';");
        let schema = protobuf::Schema::parse(&order, &imports).unwrap();
        let api = schema.file.parent_pool().get_message_by_name("google.protobuf.Api").unwrap();
        assert_eq!(api.get_field(8).unwrap().name(), "edition");
    }
}
