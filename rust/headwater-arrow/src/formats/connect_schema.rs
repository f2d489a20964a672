//! Recovers the schema of Kafka Connect from the JSON Schema that Confluent's `JsonSchemaConverter` has made of it.
//!
//! That converter encodes values as Connect's own `JsonConverter` does: a date is a number, and a decimal is base64.
//! It keeps the name of such a type in `title`, and its parameters in `connect.parameters`.

use serde_json::{Value, json};

use super::connect;
use super::model::Model;

/// Returns the model of a converter's schema; `None` for any other, and if plain JSON gives the same values.
pub(super) fn model(json_schema: &Value) -> Option<Model> {
    let mut has_encoded = false;
    let schema = converted(json_schema, &mut has_encoded)?;
    connect::model_of(&schema).filter(|_| has_encoded)
}

/// Recurses no deeper than the schema, which `serde_json` has limited. Connect's numbers are widened, so that they have
/// the types of any other JSON Schema.
fn converted(node: &Value, has_encoded: &mut bool) -> Option<Value> {
    if let Some(branches) = node["oneOf"].as_array() {
        return match &branches[..] {
            [null, other] | [other, null] if null["type"] == "null" => converted(other, has_encoded),
            _ => None,
        };
    }
    let name = node["title"].as_str().unwrap_or_default();
    let parameters = &node["connect.parameters"];
    let is_bytes = node["connect.type"] == "bytes";
    let logical = connect::logical(name, Some(parameters));
    *has_encoded |= is_bytes || logical.is_some_and(|logical| logical.scalar().is_some());
    let mut schema = match node["type"].as_str() {
        _ if is_bytes => json!({"type": "bytes"}),
        Some("boolean") => json!({"type": "boolean"}),
        Some("integer") => json!({"type": "int64"}),
        Some("number") => json!({"type": "double"}),
        Some("string") => json!({"type": "string"}),
        None if node["enum"].is_array() => json!({"type": "string"}),
        Some("array") => json!({"type": "array", "items": converted(&node["items"], has_encoded)?}),
        Some("object") if node["connect.type"] == "map" => {
            let values = converted(&node["additionalProperties"], has_encoded)?;
            json!({"type": "map", "keys": {"type": "string"}, "values": values})
        }
        Some("object") => json!({"type": "struct", "fields": fields(node, has_encoded)?}),
        _ => return None,
    };
    if logical.is_some() {
        schema["name"] = name.into();
        schema["parameters"] = parameters.clone();
    }
    Some(schema)
}

/// Returns the fields in their order. Only the converter gives each of them an index.
fn fields(object: &Value, has_encoded: &mut bool) -> Option<Vec<Value>> {
    let mut indexed = Vec::new();
    for (name, property) in object["properties"].as_object()? {
        let index = property["connect.index"].as_u64()?;
        let mut field = converted(property, has_encoded)?;
        field["field"] = name.as_str().into();
        indexed.push((index, field));
    }
    indexed.sort_by_key(|(index, _)| *index);
    Some(indexed.into_iter().map(|(_, field)| field).collect())
}
