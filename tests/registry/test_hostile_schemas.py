"""Schemas, records and tokens that try to exhaust the stack, the memory or the time of a broker."""

from __future__ import annotations

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import headwater
import pytest
from requests.exceptions import ChunkedEncodingError
from support.rest import Rest
from support.server import Server, free_port


@contextmanager
def running(data, *config):
    server = Server(data, *config).start()
    try:
        yield Rest(server.http_url)
    finally:
        server.kill()


@pytest.fixture(scope="module")
def rest(tmp_path_factory):
    with running(tmp_path_factory.mktemp("hostile")) as rest:
        yield rest


def deep_json(dollar="$"):
    """Nests 4,200 levels. serde_json starts counting again below its reserved key."""
    text = "1"
    for _ in range(35):
        inner = ("[" * 120 + text + "]" * 120).replace("\\", r"\u005c").replace('"', r"\u0022")
        text = f'{{"{dollar}serde_json::private::RawValue" : "{inner}"}}'
    return text


def decoding_error(rest, value):
    rest.produce(topic := rest.topic(), value)
    return rest.records(topic, decode="true")[0]["decoded"]["error"]


def register_proto(rest, subject, text, imports=()):
    references = [{"name": name, "subject": name, "version": 1} for name in imports]
    body = {"schemaType": "PROTOBUF", "schema": text, "references": references}
    return rest.send("POST", f"/subjects/{subject}/versions", body)


@pytest.mark.parametrize("dollar", ["$", r"\u0024"])
def test_deep_json(rest, dollar):
    text = deep_json(dollar)
    assert "reserved" in rest.fails(422, "POST", "/subjects/s/versions", {"schema": text})["message"]
    rest.fails(422, "PUT", "/config", data=text, headers={"Content-Type": "application/json"})
    assert "not a schema" in decoding_error(rest, f'{{"schema": {text}, "payload": 1}}')
    rest.call("PUT", "/config", {"compatibility": "FULL"})
    rest.produce("_schemas", {"key": text, "value": "1"}, {"key": "1", "value": text})
    rest.call("PUT", "/mode?force=true", {"mode": "READWRITE"})


def test_a_deep_token(tmp_path):
    (keys := tmp_path / "keys.json").write_text('{"keys": []}')
    address = f"127.0.0.1:{free_port()}"
    config = [
        f"listeners=SASL_PLAINTEXT://{address}",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        f"sasl.oauthbearer.jwks.endpoint.url={keys.as_uri()}",
        "sasl.oauthbearer.expected.issuer=i",
        "sasl.oauthbearer.expected.audience=a",
    ]
    header = base64.urlsafe_b64encode(deep_json().encode()).decode().rstrip("=")
    with running(tmp_path / "data", *config) as rest:
        error = rest.fails(401, "GET", "/subjects", headers={"Authorization": f"Bearer {header}.e30.AA"})
    assert error["code"] == "LOGIN_FAILED"


def test_a_connect_schema_with_many_values(rest):
    value = json.dumps({"schema": {"type": "int32", "x": [{"": {"": 0}}] * 10_000}, "payload": 1})
    assert "more memory" in decoding_error(rest, value)


def test_the_registry_skips_a_batch_that_expands(rest):
    assert register_proto(rest, "before", "message A {}").ok
    servers = rest.get("session")["bootstrap_servers"]
    with headwater.Producer(servers, compression_type="zstd", max_request_size=20 << 20) as producer:
        producer.produce("_schemas", bytes(17 << 20), key="k")
    assert register_proto(rest, "after", "message B {}").ok


def test_maps_as_keys_of_maps(rest):
    schema = {"type": "string"}
    payload = "a"
    for _ in range(24):
        schema = {"type": "map", "keys": schema, "values": {"type": "int8"}}
        payload = [[payload, 1]]
    assert "cannot be decoded" in decoding_error(rest, json.dumps({"schema": schema, "payload": payload}))


def test_long_tokens_in_protobuf(rest):
    long = "é" * 50_000
    assert register_proto(rest, "long", f'/* {long} */ // {long}\n option java_package = "{long}";').ok


def test_exponentially_many_paths_of_public_imports(rest):
    names = []
    for number in range(20):
        text = "".join(f'import public "{name}";' for name in names[-2:]) + f"message M{number} {{}}"
        if not (response := register_proto(rest, f"f{number}", text, names[-2:])).ok:
            break
        names.append(f"f{number}")
    assert len(names) > 10
    assert "too many imports" in response.text


def test_a_large_protobuf_file_is_compiled_without_positions(rest):
    fields = "".join(f"optional int32 f{number} = {number} [deprecated = true];" for number in range(1, 2000))
    assert register_proto(rest, "large", f"message A {{ {fields} }}").ok
    assert "Invalid schema: name 'A.f1'" in register_proto(rest, "large", f"message A {{ {fields * 2} }}").text


def avro_record(name, kind, **more):
    return {"type": "record", "name": name, "fields": [{"name": "f", "type": kind, **more}]}


def test_a_default_with_exponentially_many_readings(rest):
    default = json.loads('{"f":' * 60 + "1" + "}" * 60)
    schema = avro_record("A", ["A", avro_record("B", ["A", "B"])], default=default)
    assert "too complex" in rest.fails(422, "POST", "/subjects/d/versions", {"schema": json.dumps(schema)})["message"]


@pytest.mark.long
def test_resolving_a_long_chain_of_types(rest):
    chain = [avro_record(f"T{number}", f"T{number - 1}" if number else "int") for number in range(2000)]
    rest.call("POST", "/subjects/chain/versions", {"schema": json.dumps(chain)})
    references = [{"name": "chain", "subject": "chain", "version": 1}]
    rest.call("POST", "/subjects/end/versions", {"schema": '"T1999"', "references": references})
    assert "nested" in rest.fails(422, "GET", "/subjects/end/versions/1?format=resolved")["message"]


def test_a_body_with_many_values(rest):
    assert "values" in rest.fails(422, "POST", "/subjects/s", {"metadata": [{}] * 20_000})["message"]


@pytest.mark.slow
@pytest.mark.linux("/proc")
def test_concurrent_schemas_take_turns(tmp_path):
    body = {"schemaType": "JSON", "schema": json.dumps({"examples": [{"": 0}] * 40_000})}
    server = Server(tmp_path).start()

    def check(_):
        return Rest(server.http_url).send("POST", "/compatibility/subjects/s/versions", body).ok

    def peak_after(calls):
        with ThreadPoolExecutor(20) as pool:
            assert any(list(pool.map(check, range(calls)))) == (calls > 0)
        return int(Path(f"/proc/{server.pid}/status").read_text().partition("VmHWM:")[2].split()[0])

    try:
        idle, one, many = map(peak_after, (0, 1, 20))
    finally:
        server.kill()
    assert many - idle < 8 * (one - idle)


def connect_schema(size):
    nested = '{"":' * 100 + "0" + "}" * 100 + ","
    return '{"schema":{"type":"int32","x":[' + nested * (size // len(nested)) + '0]},"payload":1}'


CRAFTED = {
    "connect schema": lambda: [connect_schema(size) for size in (30_000, 4_000_000, 15_000_000, 30_000_000)],
    "control characters": lambda: ["\2" * size for size in (2_000_000, 2_700_000, 16_000_000)],
    "sparse columns": lambda: [json.dumps({f"f{index}": index for index in range(480)}), *["{}"] * 5000],
}


@pytest.mark.slow
@pytest.mark.linux("/proc")
@pytest.mark.parametrize("kind", CRAFTED)
def test_memory_for_crafted_records(tmp_path, kind):
    server = Server(tmp_path).start()

    def peak_mib():
        return int(Path(f"/proc/{server.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10

    try:
        rest = Rest(server.http_url)
        topic = rest.topic()
        limits = {"max_request_size": 2**26, "buffer_memory": 2**27}
        with headwater.Producer(
            rest.get("session")["bootstrap_servers"], compression_type="zstd", **limits
        ) as producer:
            producer.produce_many(topic, CRAFTED[kind]())
        idle = peak_mib()
        for request in (
            "?decode=true&order=newest",
            "?decode=true&search=z",
            ".jsonl",
            ".csv",
            ".parquet?value_format=auto",
        ):
            # A download that fails after its first rows breaks the connection.
            with suppress(ChunkedEncodingError):
                assert rest.send("GET", f"topics/{topic}/records{request}").status_code in (200, 422)
            print(f"{kind} {request}: {peak_mib() - idle} MiB")
        assert peak_mib() - idle < 256
    finally:
        server.kill()
