"""Which schemas and changes the registry accepts, and how it explains the others."""

from __future__ import annotations

import json
from uuid import uuid4

import headwater
import pytest
from web.rest import Rest


@pytest.fixture(scope="module")
def rest():
    with headwater.Broker() as broker:
        yield Rest(broker.schema_registry_url)


def avro(kind, name="price", **more):
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": [{"name": name, "type": kind, **more}]})}


def enum(*symbols, **more):
    return avro({"type": "enum", "name": "Level", "symbols": symbols, **more})


def proto(body, head="", syntax=3):
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto{syntax}"; {head} message Order {{ {body} }}'}


def js(price=None, **more):
    properties = {"next": {"$ref": "#"}} | ({"price": price} if price else {})
    return {"schemaType": "JSON", "schema": json.dumps({"type": "object", "properties": properties, **more})}


NUMBER, DECIMAL = {"type": "number"}, {"type": "bytes", "logicalType": "decimal", "precision": 9}
# The old schema, the new one, the problem of that change, and whether the opposite change is compatible.
CHANGES = [
    (avro("long"), avro("int"), "TYPE_MISMATCH", True),
    (avro(["null", "Order", "int"]), avro(["null", "Order"]), "MISSING_UNION_BRANCH", True),
    (avro(["null", "int"]), avro("int"), "TYPE_MISMATCH", True),
    (avro("int", "cost", aliases=["price"]), avro("int"), "READER_FIELD_MISSING_DEFAULT_VALUE", True),
    (enum("A", "B", default="A"), enum("A", "C"), "MISSING_ENUM_SYMBOLS", True),
    (enum("A", name="Grade", aliases=["Level"]), enum("A"), "NAME_MISMATCH", True),
    (avro({**DECIMAL, "scale": 2}), avro(DECIMAL), "TYPE_MISMATCH", False),
    (proto("int32 price = 1;"), proto("sint32 price = 1;"), "FIELD_SCALAR_KIND_CHANGED", False),
    (proto("map<string, int32> price = 1;"), proto("map<string, Order> price = 1;"), "FIELD_KIND_CHANGED", False),
    (proto("bool a = 1; int32 price = 2;"), proto("oneof o { bool a = 1; int64 price = 2; }"), "MOVED_TO_ONEOF", True),
    (proto("oneof o { bool a = 1; bool price = 2; }"), proto("oneof p { bool a = 1; }"), "ONEOF_FIELD_REMOVED", True),
    (proto("oneof o { bool a = 1; } bool price = 2;"), proto("oneof o { bool a = 1; bool price = 2; }"), "ONEOF", True),
    (proto("message price {}"), proto(""), "MESSAGE_REMOVED", True),
    (js(NUMBER), js({"type": "integer"}), "TYPE_NARROWED", True),
    (js(), js(NUMBER), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", True),
    (js(NUMBER, additionalProperties=False), js(additionalProperties=False), "REMOVED_FROM_CLOSED", True),
    (js(NUMBER), js(NUMBER, required=["price"]), "REQUIRED_ATTRIBUTE_ADDED", True),
    (js({"minContains": 2}), js({"minContains": 3}), "MIN_CONTAINS_INCREASED", True),
    (js({"maximum": 5}), js({"exclusiveMaximum": 5}), "MAXIMUM_DECREASED", True),
    (js({"oneOf": [{"type": "null"}, NUMBER]}), js(NUMBER), "TYPE_CHANGED", True),
    (js({"items": {"enum": [1, 2]}}), js({"items": {"const": 1}}), "ENUM_ARRAY_NARROWED", True),
]


@pytest.mark.parametrize(("old", "new", "problem", "reversible"), CHANGES)
def test_a_rejection_names_the_field(rest, old, new, problem, reversible):
    subject = uuid4()
    path = f"/subjects/{subject}/versions"
    rest.call("POST", path, old)
    assert rest.call("POST", f"/compatibility{path}/1", old) == {"is_compatible": True}
    message = rest.fails(409, "POST", path, new)["message"]
    assert "price" in message.partition("{oldSchemaVersion: 1}, {oldSchema: ")[0]
    assert "{compatibility: 'BACKWARD'}" in message
    assert problem in message
    rest.call("PUT", f"/config/{subject}", {"compatibility": "FORWARD"})
    assert rest.send("POST", path, new).ok == reversible


def test_levels(rest):
    rest.call("PUT", "/config/levels", {"compatibility": "NONE"})
    for kind in (["int", "string"], ["int", "null"]):
        rest.call("POST", "/subjects/levels/versions", avro(kind))
    candidates = [avro(kind) for kind in ("int", ["null", "int"], ["int", "null", "string"])]
    for level, expected in {
        "NONE": [True, True, True],
        "BACKWARD": [False, True, True],
        "FORWARD": [True, True, False],
        "FULL": [False, True, False],
        "BACKWARD_TRANSITIVE": [False, False, True],
        "FORWARD_TRANSITIVE": [True, False, False],
        "FULL_TRANSITIVE": [False, False, False],
    }.items():
        rest.call("PUT", "/config/levels", {"compatibility": level})
        answers = [rest.call("POST", "/compatibility/subjects/levels/versions", one) for one in candidates]
        assert [answer["is_compatible"] for answer in answers] == expected, level


def test_the_lenient_policy_allows_a_new_property(rest):
    rest.call("PUT", "/config/lenient", {"compatibility": "FULL", "compatibilityPolicy": "LENIENT"})
    for schema in (js(), js(NUMBER)):
        rest.call("POST", "/subjects/lenient/versions", schema)
    rest.fails(409, "POST", "/subjects/lenient/versions", js({"type": "string"}))


@pytest.mark.parametrize(
    ("schema", "kept"),
    [
        (proto("message A {} map<string, A> m = 2; optional A a = 1; reserved 5 to max;"), "A {}\n  map<string, A>"),
        (proto('optional group G = 1 { required string s = 2 [default = "\\"ä"]; }', syntax=2), '"\\"ä"'),
        (proto("google.type.Money m = 1 [json_name = 'x'];", "import 'google/type/money.proto';"), 'name = "x"'),
        (proto("int32 i = 1 [(confluent.field_meta) = {params: [{key: 'k', value: 'v'}]}];"), 'key: "k"'),
        (
            proto("repeated MEntry m = 1; message MEntry { option map_entry = true; bool key = 1; bool value = 2; }"),
            "map",
        ),
    ],
)
def test_protobuf_is_the_same_as_text_and_as_descriptor(rest, schema, kept):
    path = f"/subjects/{uuid4()}/versions"
    first = rest.call("POST", path, schema)
    assert kept in rest.send("GET", f"{path}/1/schema").text
    for form in ("", "serialized"):
        assert rest.call("POST", path, {**schema, "schema": rest.get(f"{path}/1", format=form)["schema"]}) == first


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (avro("Money"), "field `price`: unknown type `Money`"),
        ({"schema": "[" * 100_000}, "recursion limit"),
        (proto("Money price = 1;"), "Money"),
        (proto("Money price = 1;", "import 'Cargo.toml';"), "'Cargo.toml' not found"),
        (proto("option (confluent.message_meta) = 1;"), "confluent.message_meta"),
        ({"schemaType": "PROTOBUF", "schema": 'edition = "2023";'}, "editions are not supported"),
        ({"schemaType": "XML", "schema": "<a/>"}, "unknown schema type"),
        ({}, "Empty schema"),
        (avro("int", default=2**31), "`price`: the default 2147483648 does not fit"),
        (avro(["null", "Order"], default={"price": 1}), "does not fit"),
        (enum("A", namespace="my-shop"), "invalid name `my-shop`"),
        (proto("message A {" * 500 + "}" * 500), "recursion limit"),
        (proto("option (a) = " + "{a" * 5000 + "}" * 5000 + ";"), "parts"),
        (js({"type": "money"}), "price` has an invalid `type`"),
        (js({"$ref": "#/properties/price"}), "not defined"),
    ],
)
def test_invalid_schemas(rest, schema, reason):
    assert reason in rest.fails(422, "POST", "/subjects/invalid/versions", schema)["message"]


def test_checks_can_be_turned_off(rest):
    path, invalid = "/subjects/unchecked/versions", avro("string", default=None)
    assert "does not fit" in rest.call("POST", f"/compatibility{path}?verbose=true", invalid)["messages"][0]
    rest.call("PUT", "/config/unchecked", {"validateNewSchemas": False})
    first = rest.call("POST", path, invalid)
    rest.call("PUT", "/config/unchecked", {"validateNewSchemas": None})
    assert rest.call("POST", path, invalid) == first
    rest.fails(422, "POST", path, avro("string", default=1))
    rest.fails(409, "POST", path, avro(["null", "int"], default=1))
    rest.call("POST", f"{path}?force=true", avro(["null", "int"], default=1))


def referring(rest, schema, name, target):
    rest.call("POST", f"/subjects/{(subject := str(uuid4()))}/versions", target)
    return {**schema, "references": [{"name": name, "subject": subject, "version": 1}]}


def test_avro_with_resolved_references(rest):
    money = {"type": "fixed", "name": "Money", "namespace": "bank", "size": 8}
    prices = {"type": "array", "items": "bank.Money"}
    schema = referring(rest, avro(["bank.Money", prices], a=1, b=2), "bank.Money", {"schema": json.dumps(money)})
    registered = rest.call("POST", "/subjects/resolved/versions", schema)
    resolved = avro([money, prices], b=2, a=1)
    assert rest.get(f"/schemas/ids/{registered['id']}/schema", format="resolved") == json.loads(resolved["schema"])
    assert rest.call("POST", "/subjects/resolved", resolved)["id"] == registered["id"]


def test_undefined_options_are_kept(rest):
    options = ['(confluent.field_meta) = { doc: "d" }', "(rules).min = -1.5", '(unit) = "€"']
    schema = proto(f"option (table) = {{a: 1}}; int32 i = 1 [{','.join(options)}];", "import 'rules.proto';")
    first = rest.call("POST", path := "/subjects/options/versions", schema)
    text = rest.get(f"{path}/1")["schema"]
    assert all(part in text for part in [*options, "option (table) = { a", "rules.proto"])
    assert rest.call("POST", path, {**schema, "schema": text}) == first


def test_an_imported_message_may_change_its_file_and_its_package(rest):
    for package, kind, status in [("a", "int32", 200), ("b", "int64", 200), ("c", "string", 409)]:
        imported = proto(f"{kind} price = 1;", f"package {package};")
        schema = referring(rest, proto(f"{package}.Order o = 1;", "import 'a.proto';"), f"{package}.proto", imported)
        assert rest.send("POST", "/subjects/moved/versions", schema).status_code == status
    assert "b.proto" not in rest.get("/subjects/moved/versions/2")["schema"]


def test_a_comparison_has_a_limit(rest):
    chain = {str(n): {"items": {"$ref": f"#/definitions/{(n + 1) % 999}"}} for n in range(999)}
    rest.call("POST", "/subjects/deep/versions", js(chain["0"], definitions=chain))
    error = rest.fails(409, "POST", "/subjects/deep/versions", js(chain["1"], definitions=chain))
    assert "TOO_COMPLEX" in error["message"]
