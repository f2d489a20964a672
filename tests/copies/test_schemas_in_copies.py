"""Schemas in clones and mirrors. A registry at a URL has only Confluent's calls, and counts its ids."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import Admin, Broker, copies
from headwater.types import Acl
from support.server import headwater as command
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


@pytest.fixture
def source() -> Iterator[Broker]:
    with Broker() as broker:
        for topic in ("orders", "payments"):
            Admin(broker).create_topic(topic, partitions=1)
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(params=["topic", "url"])
def url(request: pytest.FixtureRequest, source: Broker) -> str | None:
    return source.console().url if request.param == "url" else None


def registry(broker: Broker, method: str, path: str, **body: Any) -> Any:
    data = json.dumps(body).encode() if body else None
    headers = {"content-type": "application/json"}
    with urllib.request.urlopen(
        urllib.request.Request(broker.console().url + path, data, headers, method=method)
    ) as got:
        return json.load(got)


def register(broker: Broker, subject: str, schema: object, **more: Any) -> Any:
    return registry(broker, "POST", f"/subjects/{subject}/versions", schema=json.dumps(schema), **more)["id"]


def record(field: str, kind: str = "long", name: str = "Event") -> dict[str, Any]:
    return {
        "type": "record",
        "name": name,
        "fields": [{"name": field, "type": kind, **({"default": 0} if kind == "long" else {})}],
    }


def send(broker: Broker, topic: str, schema_id: int) -> int:
    """Writes a record whose only field is 7."""
    with headwater.Producer(broker, compression_type="zstd") as producer:
        producer.produce(topic, schema_id.to_bytes(5, "big") + b"\x0e")
    return schema_id


def fields(broker: Broker, topic: str) -> list[str]:
    """Returns the name that a consumer finds for the field of each record."""
    ids = [int.from_bytes((one.value or b"")[:5], "big") for one in headwater.Topic(topic, broker).head(100)]
    return [json.loads(registry(broker, "GET", f"/schemas/ids/{one}")["schema"])["fields"][0]["name"] for one in ids]


def purge(broker: Broker, subject: str) -> None:
    for query in ("", "?permanent=true"):
        registry(broker, "DELETE", f"/subjects/{subject}{query}")


def problems(broker: Broker) -> str:
    return "\n".join(copies.mirror_status("*", broker)["payments"].schema_problems)


@pytest.mark.long
@pytest.mark.parametrize("is_external", [False, True])
def test_schemas_keep_their_ids(source: Broker, target: Broker, is_external: bool) -> None:
    with Broker() as other:
        home = other if is_external else source
        url = home.console().url if is_external else None
        register(home, "unrelated", "long")
        register(home, "z-money", {"type": "fixed", "name": "Money", "size": 8})
        registry(home, "PUT", "/config/orders-value", compatibility="NONE")
        ids = [register(home, "orders-value", "string")]
        references = [{"name": "Money", "subject": "z-money", "version": 1}]
        ids.append(register(home, "orders-value", ["null", "Money"], references=references))
        registry(home, "DELETE", "/subjects/orders-value/versions/1")
        mirror = headwater.copies.Mirror(
            "orders", target, source=source, rename={"orders": "sales"}, schema_registry=url
        )
        assert (mirror.catch_up().schemas, mirror.progress.warnings) == (4, ())
        assert registry(target, "GET", "/mode/sales-value") == {"mode": "IMPORT"}
        ids.append(register(home, "orders-value", "int"))
        copies.promote("sales", target, source=source, schema_registry=url)
        for number in ids:
            assert registry(target, "GET", f"/schemas/ids/{number}") == registry(home, "GET", f"/schemas/ids/{number}")
    assert registry(target, "GET", "/subjects") == ["sales-value", "unrelated", "z-money"]
    assert registry(target, "GET", "/subjects/sales-value/versions") == [2, 3]
    assert registry(target, "GET", "/mode/z-money?defaultToGlobal=true") == {"mode": "READWRITE"}
    assert register(target, "sales-value", "boolean") > max(ids)


def test_subjects_that_are_named_after_records_are_copied(source: Broker, target: Broker, url: str | None) -> None:
    send(source, "orders", register(source, "shop.Order", record("order")))
    headwater.copies.Mirror("orders*", target, source=source, schema_registry=url).catch_up()
    copies.promote("orders*", target, source=source, schema_registry=url)
    send(target, "orders", register(target, "shop.Refund", record("refund")))
    assert fields(target, "orders") == ["order", "refund"]


@pytest.mark.long
def test_a_schema_arrives_before_its_record(source: Broker, target: Broker, url: str | None) -> None:
    with headwater.copies.Mirror("orders", target, source=source, schema_registry=url) as mirror:
        mirror.catch_up()
        for name in "abc":
            send(source, "orders", register(source, name, record(name)))
            # `fields` fails for an unknown id.
            until(lambda name=name: name in fields(target, "orders"))


@pytest.mark.long
def test_both_sides_register_after_a_partial_promotion(source: Broker, target: Broker, url: str | None) -> None:
    mirror = headwater.copies.Mirror("*", target, source=source, schema_registry=url)
    mirror.catch_up()
    copies.promote("orders", target, source=source, schema_registry=url)
    for own, other in [("orders-value", "payments-value"), ("shared", "shared")]:
        send(target, "orders", last := register(target, own, record("order", name=own[:3])))
        send(source, "payments", register(source, other, record("payment", name=own[:3])))
        mirror.catch_up()
    assert (fields(target, "orders"), fields(target, "payments")) == (["order"] * 2, ["payment"] * 2)
    assert registry(target, "GET", "/subjects/shared/versions/latest")["id"] == last
    assert "version 1 of the subject `shared` with the id 2 can only be read by its id" in problems(target)


def test_the_source_cannot_change_the_subject_of_a_promoted_topic(source: Broker, target: Broker) -> None:
    register(source, "orders-value", record("old"))
    (mirror := headwater.copies.Mirror("*", target, source=source)).catch_up()
    copies.promote("orders", target, source=source)
    register(source, "orders-value", record("new"))
    registry(source, "DELETE", "/subjects/orders-value/versions/1")
    mirror.catch_up()
    assert registry(target, "GET", "/subjects/orders-value/versions") == [1]


def test_ids_differ_in_a_chain_and_after_a_failback(source: Broker, target: Broker) -> None:
    send(source, "orders", register(source, "orders-value", record("first")))
    with Broker() as third:
        headwater.copies.Mirror("*", target, source=source).catch_up()
        headwater.copies.Mirror("*", third, source=target).catch_up()
        copies.promote("orders", target, source=source)
        send(target, "orders", register(target, "orders-value", record("second")))
        for other in (source, third):
            assert headwater.copies.Mirror("orders", other, source=target).catch_up().warnings == ()
        copies.promote("orders", source, source=target)
        ids = [register(site, "new", record("third")) for site in (source, target, third)]
    assert len({number % 1000 for number in ids}) == 3
    send(source, "orders", register(source, "orders-value", record("third")))
    assert fields(source, "orders") == ["first", "second", "third"]


@pytest.mark.long
@pytest.mark.parametrize("subject", ["orders-value", "shop.Order"])
def test_a_subject_is_deleted_and_registered_again(
    source: Broker, target: Broker, url: str | None, subject: str
) -> None:
    for name in "ab":
        send(source, "orders", register(source, subject, record(name)))
    references = [{"name": "Event", "subject": subject, "version": 1}]
    outer = register(source, "outer", record("inner", "Event", "Outer"), references=references)
    resolved = registry(source, "GET", path := f"/schemas/ids/{outer}/schema?format=resolved")
    (mirror := headwater.copies.Mirror("*", target, source=source, schema_registry=url)).catch_up()
    for name in ("outer", subject):
        purge(source, name)
    send(source, "orders", new := register(source, subject, record("c")))
    mirror.catch_up()
    assert fields(target, "orders") == ["a", "b", "c"]
    assert registry(target, "GET", f"/subjects/{subject}/versions/latest")["id"] == new
    assert registry(target, "GET", path) == resolved
    status = command("mirror", "status", "-b", target.bootstrap_servers).stdout.decode()
    assert status.count(f"`{subject}.replaced`") == 1


def test_a_taken_id_stops_only_the_partitions_that_use_it(source: Broker, target: Broker) -> None:
    register(target, "other", record("other"))
    send(source, "orders", register(source, "shop.Order", record("order")))
    with headwater.copies.Mirror("*", target, source=source) as mirror:
        until(lambda: mirror.progress.state == "degraded")
        send(source, "payments", register(source, "shop.Payment", record("payment")))
        until(lambda: fields(target, "payments") == ["payment"])
    assert fields(target, "orders") == []
    for text in (problems(target), copies.mirror_status("*", target)["orders"].partitions[0].stopped):
        assert "`shop.Order` with the id 1: the target has another schema" in str(text)
    with pytest.raises(headwater.errors.OffsetError, match="with the id 1"):
        copies.promote("orders", target, source=source)
    assert headwater.copies.clone("orders", target, source=source, prefix="raw.", schemas=False).records == 1
    purge(target, "other")
    mirror.catch_up()
    assert (fields(target, "orders"), problems(target)) == (["order"], "")


@pytest.mark.long
def test_only_new_schemas_wait_for_an_unreachable_registry(source: Broker, target: Broker) -> None:
    with Broker() as home:
        known = register(home, "shop.Payment", record("payment"))
        with headwater.copies.Mirror("*", target, source=source, schema_registry=home.console().url) as mirror:
            mirror.catch_up()
            home.close()
            send(source, "orders", known + 1)
            until(lambda: "records wait for their schemas" in problems(target))
            send(source, "payments", known)
            until(lambda: fields(target, "payments") == ["payment"])
    assert fields(target, "orders") == []
    assert "records wait for their schemas" in str(copies.promote("*", target, force=True, beyond="keep").warnings)


def test_sites_mirror_each_other_with_prefixes(source: Broker, target: Broker) -> None:
    Admin(target).create_topic("orders", partitions=1)
    there = headwater.copies.Mirror("orders", target, source=source, prefix="x.")
    back = headwater.copies.Mirror("orders", source, source=target, prefix="y.")
    there.catch_up()
    for name in "ab":
        for site, field in [(source, f"x{name}"), (target, f"y{name}")]:
            send(site, "orders", register(site, "orders-value", record(field)))
        assert there.catch_up().warnings == back.catch_up().warnings == ()
        assert registry(target, "GET", "/subjects/x.orders-value/versions") == registry(
            source, "GET", "/subjects/orders-value/versions"
        )
    assert (fields(target, "x.orders"), fields(source, "y.orders")) == (["xa", "xb"], ["ya", "yb"])


def test_permissions_on_both_sides() -> None:
    with Broker(secure=True) as source, Broker(secure=True) as target:
        with headwater.Producer(source) as producer:
            for topic in ("orders", "secret"):
                producer.send_arrow(topic, pa.table({topic: [7]}), value_format="avro")
        for site, operation in [(source, "read"), (target, "all")]:
            Admin(site).set_scram_credentials("copier", "hunter2-secret")
            Admin(site).create_acls(Acl("copier", operation, "topic", "orders"))
        theirs, ours = (site.client_settings("copier", "hunter2-secret") for site in (source, target))
        mirror = headwater.copies.Mirror(
            "orders",
            str(target.bootstrap_servers),
            source=str(source.bootstrap_servers),
            config=ours,
            source_config=theirs,
        )
        with pytest.raises(headwater.errors.OffsetError, match="AlterConfigs on the topic `_schemas`"):
            mirror.catch_up()
        Admin(target).create_acls(Acl("copier", "alter_configs", "topic", "_schemas"))
        assert mirror.catch_up().schemas == 1
        assert pa.table(headwater.scan("orders", target, value_format="avro"))["orders"].to_pylist() == [7]
