//! Tables of schemas and of changes between them.

use headwater_schema::{Format, InvalidSchema, Schema};
use serde_json::{Value, json};

/// Makes each row a test that calls `$check`.
macro_rules! cases {
    ($check:ident; $($name:ident: $($argument:expr),+;)+) => {
        $(#[test] fn $name() { $check($($argument),+) })+
    };
}

mod changes;
mod invalid;
mod protobuf_forms;

/// The text of a schema.
struct Text(Format, String);

impl Text {
    /// Parses and validates the text, as the registry does with a new schema.
    fn parse(&self) -> Result<Schema, InvalidSchema> {
        let schema = Schema::parse(self.0, &self.1, &[])?;
        schema.validate().map(|()| schema)
    }
}

fn merged(mut object: Value, more: &str) -> Value {
    let more: serde_json::Map<_, _> = serde_json::from_str(&format!("{{{more}}}")).unwrap();
    object.as_object_mut().unwrap().extend(more);
    object
}

/// Returns the record `Order` with one field, `price`, which has these members.
fn avro(members: &str) -> Text {
    let field = merged(json!({"name": "price"}), members);
    Text(Format::Avro, json!({"type": "record", "name": "Order", "fields": [field]}).to_string())
}

/// Like [`avro`], where `price` is the enum `Level` with these members.
fn avro_enum(members: &str) -> Text {
    avro(&format!(r#""type": {}"#, merged(json!({"type": "enum", "name": "Level"}), members)))
}

/// Returns the message `Order` in proto3.
fn proto(body: &str) -> Text {
    proto_file(&format!("syntax = 'proto3'; message Order {{ {body} }}"))
}

fn proto_file(text: &str) -> Text {
    Text(Format::Protobuf, text.into())
}

/// Returns the JSON Schema of a recursive object with these keywords, and with the property `price` unless it is empty.
fn object(price: &str, keywords: &str) -> Text {
    let mut schema = merged(json!({"type": "object", "properties": {"next": {"$ref": "#"}}}), keywords);
    if !price.is_empty() {
        schema["properties"]["price"] = merged(json!({}), price);
    }
    Text(Format::Json, schema.to_string())
}
