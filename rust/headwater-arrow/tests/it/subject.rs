//! A registry in memory, with the versions of the subject `t-value`.

use std::sync::LazyLock;

use headwater_arrow::{Decoding, Format, Schemas};
use headwater_registry::Registry;
use headwater_schema::{Format as Language, Schema};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Returns the format `auto` with a registry in which these versions have the ids 1, 2 and so on.
pub(crate) fn decoding(language: Language, versions: &[impl ToString]) -> Decoding {
    let records = (1..).zip(versions).map(|(id, text)| {
        let schema = Schema::parse(language, &text.to_string(), &[]).unwrap();
        let key = json!({"keytype": "SCHEMA", "subject": "t-value", "version": id});
        let version =
            json!({"subject": "t-value", "version": id, "id": id, "schemaType": language, "schema": schema.text()});
        (key.to_string(), Some(version.to_string()))
    });
    let registry = Schemas::new(Registry::from_records(records), RUNTIME.handle().clone());
    Decoding { value: Format::Auto.into(), registry: Some(registry), ..Decoding::default() }
}

/// Puts a schema id before an encoded value.
pub(crate) fn framed(language: Language, id: u8, value: &[u8]) -> Vec<u8> {
    let message_index: &[u8] = if language == Language::Protobuf { &[0] } else { &[] };
    [&[0, 0, 0, 0, id][..], message_index, value].concat()
}

pub(crate) fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// Returns the Avro schema of change events whose rows have these fields.
pub(crate) fn envelope(name: &str, fields: Value) -> Value {
    let fields = json!([
        {"name": "before", "type": ["null", record("Value", fields)]},
        {"name": "after", "type": ["null", "Value"]},
        {"name": "source", "type": record("Source", json!([]))},
        {"name": "op", "type": "string"},
    ]);
    record(name, fields)
}
