//! Sequences of calls, without a broker. `tests/registry/test_schema_registry.py` covers HTTP and the topic.

use serde_json::Value::Null;
use serde_json::{Value, json};

use super::decide;
use crate::Request;
use crate::error::Result;
use crate::records::{Key, Marker};
use crate::state::State;

const REGISTER: &str = "POST /subjects/s/versions";

#[derive(Default)]
struct Registry(State);

impl Registry {
    /// Decides a call such as `GET /subjects?deleted=true`, and replays its records.
    fn send(&mut self, call: &str, body: &Value) -> Result<Value> {
        let (method, target) = call.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Request::at(method, path).with_body(body.clone());
        request.query.extend(query.split_once('=').map(|(name, value)| (name.into(), value.into())));
        let decision = decide(&self.0, &request, None, &|| true)?;
        let marker = Marker { sequence: 0, nonce: 0, max_id: self.0.max_id };
        for (key, value) in
            decision.records.into_iter().chain([(Key::Noop { subject: None }, Some(json!(marker)))])
        {
            self.0.replay(
                None,
                None,
                &key.encode(),
                value.map(|value| value.to_string().into_bytes()).as_deref(),
            );
        }
        Ok(decision.reply)
    }

    #[track_caller]
    fn call(&mut self, call: &str, body: &Value) -> Value {
        self.send(call, body).unwrap()
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.call(&format!("GET {path}"), &Null)
    }

    /// Checks the error code of a call, and returns the message.
    #[track_caller]
    fn fails(&mut self, code: u32, call: &str, body: &Value) -> String {
        let error = self.send(call, body).unwrap_err();
        assert_eq!(error.code, code, "{error}");
        error.to_string()
    }

    /// Registers `target` under the subject `name`, and returns `schema` with a reference to it.
    fn referring(&mut self, mut schema: Value, name: &str, target: &Value) -> Value {
        self.call(&format!("POST /subjects/{name}/versions"), target);
        schema["references"] = json!([{"name": name, "subject": name, "version": 1}]);
        schema
    }
}

fn avro(field: Value) -> Value {
    json!({"schema": json!({"type": "record", "name": "Order", "fields": [field]}).to_string()})
}

fn price(kind: Value) -> Value {
    avro(json!({"name": "price", "type": kind}))
}

/// Returns a schema that is compatible with those for other names.
fn optional(name: &str) -> Value {
    avro(json!({"name": name, "type": "int", "default": 0}))
}

fn proto(head: &str, body: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax = 'proto3'; {head} message Order {{ {body} }}")})
}

fn object(properties: Value) -> Value {
    json!({"schemaType": "JSON", "schema": json!({"type": "object", "properties": properties}).to_string()})
}

fn parsed(text: &Value) -> Value {
    serde_json::from_str(text.as_str().unwrap()).unwrap()
}

#[test]
fn a_rejection_names_the_field_the_version_and_the_level() {
    let number = |kind| object(json!({"price": {"type": kind}}));
    for (old, new, kind) in [
        (price(json!("long")), price(json!("int")), "TYPE_MISMATCH"),
        (proto("", "message price {}"), proto("", ""), "MESSAGE_REMOVED"),
        (number("number"), number("integer"), "TYPE_NARROWED"),
    ] {
        let mut registry = Registry::default();
        registry.call(REGISTER, &old);
        assert_eq!(
            registry.call("POST /compatibility/subjects/s/versions/1", &old),
            json!({"is_compatible": true})
        );
        let message = registry.fails(409, REGISTER, &new);
        let (problems, rest) = message.split_once("{oldSchemaVersion: 1}, {oldSchema: ").unwrap();
        assert!(problems.contains("price") && problems.contains(kind), "{message}");
        assert!(rest.contains("{compatibility: 'BACKWARD'}"), "{message}");
        registry.call("PUT /config/s", &json!({"compatibility": "FORWARD"}));
        registry.call(REGISTER, &new);
    }
}

#[test]
fn each_level_compares_with_its_versions() {
    let mut registry = Registry::default();
    registry.call("PUT /config/s", &json!({"compatibility": "NONE"}));
    registry.call(REGISTER, &price(json!(["int", "string"])));
    registry.call(REGISTER, &price(json!(["int", "null"])));
    let candidates = [json!("int"), json!(["null", "int"]), json!(["int", "null", "string"])].map(price);
    for (level, expected) in [
        ("NONE", [true, true, true]),
        ("BACKWARD", [false, true, true]),
        ("FORWARD", [true, true, false]),
        ("FULL", [false, true, false]),
        ("BACKWARD_TRANSITIVE", [false, false, true]),
        ("FORWARD_TRANSITIVE", [true, false, false]),
        ("FULL_TRANSITIVE", [false, false, false]),
    ] {
        registry.call("PUT /config/s", &json!({"compatibility": level}));
        let check =
            |one| registry.call("POST /compatibility/subjects/s/versions", one)["is_compatible"].take();
        assert_eq!(candidates.each_ref().map(check), expected, "{level}");
    }
}

#[test]
fn the_lenient_policy_allows_a_new_property() {
    let mut registry = Registry::default();
    registry.call("PUT /config/s", &json!({"compatibility": "FULL", "compatibilityPolicy": "LENIENT"}));
    registry.call(REGISTER, &object(json!({"next": {"$ref": "#"}})));
    registry.call(REGISTER, &object(json!({"next": {"$ref": "#"}, "price": {"type": "number"}})));
    registry.fails(409, REGISTER, &object(json!({"next": {"$ref": "#"}, "price": {"type": "string"}})));
}

#[test]
fn protobuf_has_one_id_as_text_and_as_descriptor() {
    let mut registry = Registry::default();
    let mut schema = proto("", "message A {} map<string, A> m = 2; optional A a = 1; reserved 5 to max;");
    let first = registry.call(REGISTER, &schema);
    for form in ["", "serialized"] {
        schema["schema"] = registry.get(&format!("/subjects/s/versions/1?format={form}"))["schema"].take();
        assert_eq!(registry.call(REGISTER, &schema), first);
    }
}

#[test]
fn checks_can_be_turned_off() {
    let mut registry = Registry::default();
    let with_default = |kind, default| avro(json!({"name": "price", "type": kind, "default": default}));
    let invalid = with_default(json!("string"), Null);
    let answer = registry.call("POST /compatibility/subjects/s/versions?verbose=true", &invalid);
    assert!(answer["messages"][0].to_string().contains("does not fit"), "{answer}");
    registry.call("PUT /config/s", &json!({"validateNewSchemas": false}));
    let first = registry.call(REGISTER, &invalid);
    registry.call("PUT /config/s", &json!({"validateNewSchemas": null}));
    assert_eq!(registry.call(REGISTER, &invalid), first);
    registry.fails(42201, REGISTER, &with_default(json!("string"), json!(1)));
    let incompatible = with_default(json!(["null", "int"]), json!(1));
    registry.fails(409, REGISTER, &incompatible);
    registry.call("POST /subjects/s/versions?force=true", &incompatible);
}

#[test]
fn avro_references_are_resolved() {
    let mut registry = Registry::default();
    let money = json!({"type": "fixed", "name": "Money", "namespace": "bank", "size": 8});
    // As text, to give the properties `a` and `b` two different orders.
    let order = |first: &Value, properties| {
        let kind = json!([first, {"type": "array", "items": "bank.Money"}]);
        let field = format!(r#"{{"name": "price", "type": {kind}, {properties}}}"#);
        json!({"schema": format!(r#"{{"type": "record", "name": "Order", "fields": [{field}]}}"#)})
    };
    let schema = order(&json!("bank.Money"), r#""a": 1, "b": 2"#);
    let schema = registry.referring(schema, "bank.Money", &json!({"schema": money.to_string()}));
    let id = registry.call(REGISTER, &schema)["id"].take();
    let resolved = order(&money, r#""b": 2, "a": 1"#);
    assert_eq!(
        parsed(&registry.get(&format!("/schemas/ids/{id}/schema?format=resolved"))),
        parsed(&resolved["schema"])
    );
    assert_eq!(registry.call("POST /subjects/s", &resolved)["id"], id);
}

#[test]
fn undefined_protobuf_options_are_kept() {
    let mut registry = Registry::default();
    let options = [r#"(confluent.field_meta) = { doc: "d" }"#, "(rules).min = -1.5", r#"(unit) = "€""#];
    let body = format!("option (table) = {{a: 1}}; int32 i = 1 [{}];", options.join(","));
    let mut schema = proto("import 'rules.proto';", &body);
    let first = registry.call(REGISTER, &schema);
    schema["schema"] = registry.get("/subjects/s/versions/1")["schema"].take();
    for part in options.iter().chain(&["option (table) = { a", "rules.proto"]) {
        assert!(schema["schema"].as_str().unwrap().contains(part), "{part} is not in {schema}");
    }
    assert_eq!(registry.call(REGISTER, &schema), first);
}

#[test]
fn an_imported_message_may_change_its_file_and_its_package() {
    let mut registry = Registry::default();
    for (package, kind, error) in [("a", "int32", None), ("b", "int64", None), ("c", "string", Some(409))] {
        let imported = proto(&format!("package {package};"), &format!("{kind} price = 1;"));
        let schema = proto("import 'a.proto';", &format!("{package}.Order o = 1;"));
        let schema = registry.referring(schema, &format!("{package}.proto"), &imported);
        assert_eq!(registry.send(REGISTER, &schema).err().map(|error| error.code), error);
    }
    assert!(!registry.get("/subjects/s/versions/2")["schema"].to_string().contains("b.proto"));
}

#[test]
fn a_deleted_subject_keeps_its_settings_and_can_return() {
    let mut registry = Registry::default();
    registry.call(REGISTER, &optional("a"));
    registry.call("PUT /config/s", &json!({"compatibility": "FULL"}));
    registry.call("DELETE /subjects/s", &Null);
    assert_eq!(registry.call(REGISTER, &optional("a"))["id"], 1);
    assert_eq!(registry.get("/subjects/s/versions?deleted=true"), json!([2]));
    assert_eq!(registry.get("/config/s"), json!({"compatibilityLevel": "FULL"}));
    registry.call("DELETE /subjects/s", &Null);
    registry.call("DELETE /subjects/s?permanent=true", &Null);
    registry.fails(40408, "GET /config/s", &Null);
}

#[test]
fn an_alias_stands_for_its_subject() {
    let mut registry = Registry::default();
    registry.call(REGISTER, &optional("a"));
    registry.call("PUT /config/other", &json!({"alias": "s"}));
    let registered = registry.call("POST /subjects/other/versions", &optional("b"));
    assert_eq!(registered["id"], registry.get("/subjects/s/versions/2")["id"]);
    let answer = registry.call("POST /compatibility/subjects/other/versions", &json!({"schema": "\"int\""}));
    assert_eq!(answer["is_compatible"], false);
    registry.call("PUT /config/other", &json!({"alias": null}));
    registry.fails(40401, "GET /subjects/other/versions", &Null);
}

#[test]
fn new_rules_make_a_version_that_keeps_the_schema_and_the_metadata() {
    let mut registry = Registry::default();
    let text = optional("a")["schema"].take();
    let rule = json!({"name": "positive", "type": "CEL", "mode": "WRITE"});
    registry.call(REGISTER, &json!({"schema": text, "metadata": {"properties": {"team": "sales"}}}));
    registry.fails(42210, REGISTER, &json!({"ruleSet": {"migrationRules": [rule]}}));
    let change = json!({"version": 2, "ruleSet": {"domainRules": [rule]}});
    let second = registry.call(REGISTER, &change);
    assert_eq!(parsed(&second["schema"]), parsed(&text));
    assert_eq!(second["metadata"], json!({"properties": {"team": "sales", "confluent:version": "2"}}));
    registry.fails(42201, REGISTER, &change);
    let with_rules = registry.get("/schemas?ruleType=CEL");
    assert!(with_rules[0]["version"] == 2 && with_rules[1].is_null(), "{with_rules}");
    assert_eq!(registry.call(REGISTER, &optional("a"))["id"], 2);
}

#[test]
fn modes_allow_imports_and_forbid_writes() {
    let mut registry = Registry::default();
    registry.call("PUT /mode", &json!({"mode": "IMPORT"}));
    let imported = json!({"schema": optional("a")["schema"], "id": 70, "version": 4});
    assert_eq!(registry.call(REGISTER, &imported)["id"], 70);
    registry.fails(42205, "POST /subjects/t/versions", &json!({"schema": "\"int\"", "id": 70}));
    registry.call("PUT /mode", &json!({"mode": "READONLY"}));
    registry.fails(42205, "POST /subjects/t/versions", &json!({"schema": "\"int\""}));
    registry.call("PUT /mode/s", &json!({"mode": "READWRITE"}));
    assert_eq!(registry.call(REGISTER, &optional("b"))["id"], 71);
    assert_eq!(registry.get("/subjects/s/versions"), json!([4, 5]));
    assert_eq!(registry.get("/schemas/ids/70?subject=s")["version"], 4);
    registry.call("DELETE /mode?recursive=true", &Null);
    registry.fails(40409, "GET /mode/s", &Null);
}
