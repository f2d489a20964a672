"""Exports to Iceberg's REST server, through a proxy that restricts it as hosted catalogs do, and to Glue in moto."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import traceback
from collections.abc import Iterator
from typing import Any

import boto3
import headwater
import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from headwater import lake
from headwater.errors import ConfigError, MisuseError, StorageError
from pyiceberg.catalog import load_catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.transforms import BucketTransform, HourTransform, IdentityTransform
from support.catalogs import Gateway, IcebergRest, Moto, Request, Response, rejection
from support.governed import IcebergOwner
from support.lakes import Lake, Minio, stored_bytes

pytestmark = [pytest.mark.slow, pytest.mark.unix("the servers of the tests")]

_numbers = itertools.count()


@pytest.fixture(scope="module")
def server() -> Iterator[IcebergRest]:
    with IcebergRest() as started:
        yield started


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with Moto() as started:
        yield started


@pytest.fixture
def gateway(server: IcebergRest) -> Iterator[Gateway]:
    with Gateway(server.url) as started:
        yield started


@pytest.fixture
def rest(directory: Lake, server: IcebergRest, gateway: Gateway) -> IcebergOwner:
    """The owner uses the server, and exports use the gateway."""
    catalog = RestCatalog("owner", uri=server.url)
    namespace = f"shop{next(_numbers)}"
    catalog.create_namespace(namespace)
    owner = IcebergOwner(directory, catalog, f"{namespace}.orders")
    owner.options = {"catalog": RestCatalog("exporter", uri=gateway.url, token="the-static-token")}
    return owner


@pytest.fixture
def glue(directory: Lake, moto: Moto, monkeypatch: pytest.MonkeyPatch) -> IcebergOwner:
    for name, value in moto.variables.items():
        monkeypatch.setenv(name, value)
    boto3.Session().client("s3").create_bucket(Bucket="lake")
    settings = {"type": "glue", "glue.endpoint": moto.url, "s3.endpoint": moto.url, "s3.region": "us-east-1"}
    catalog = load_catalog("owner", **settings)
    namespace = f"shop{next(_numbers)}"
    catalog.create_namespace(namespace, {"location": f"s3://lake/{namespace}"})
    owner = IcebergOwner(directory, catalog, f"{namespace}.orders")
    owner.options = {"catalog": load_catalog("exporter", **settings)}
    return owner


@pytest.fixture(params=["rest", "glue"])
def owner(request: pytest.FixtureRequest) -> IcebergOwner:
    return request.getfixturevalue(request.param)


def is_complete(owner: IcebergOwner) -> bool:
    return owner.rows("n") == [(n,) for n in range(owner.lake.sent)]


def test_governance_between_exports(owner: IcebergOwner) -> None:
    def head() -> int:
        return owner.table().current_snapshot().snapshot_id

    owner.add({"amount": 1, "tags": [{"a": 1}]}, partition_by="__timestamp")
    actions = [
        lambda: owner.comment("amount", "in euros"),
        lambda: owner.set_property("owner", "finance"),
        lambda: owner.table().manage_snapshots().create_tag(head(), "audit").commit(),
        lambda: owner.table().manage_snapshots().create_branch(head(), "trial").commit(),
        lambda: owner.table().append(owner.read(), branch="trial"),
        lambda: owner.table().update_sort_order().asc("amount", IdentityTransform()).commit(),
        lambda: owner.add_column("note", pa.string()),
        lambda: (owner.compact(), owner.expire()),
        lambda: owner.table().update_spec().add_field("n", BucketTransform(2)).commit(),
        owner.remove_properties,
    ]
    for action in actions:
        # Each one also happens between the load of the table and the commit.
        assert owner.add({"amount": 2}, before_commit=action).records == 1
    owner.add({"amount": 0.5, "tags": [{"b": "x"}]}, merge=True)
    assert owner.rows("amount") == [(1,), *[(2,)] * len(actions), (0.5,)]
    assert owner.comment_of("amount") == "in euros"
    assert len(owner.lake.scan(**owner.options)) == owner.lake.sent


@pytest.mark.parametrize("has_columns", [False, True])
def test_a_prepared_table(owner: IcebergOwner, has_columns: bool) -> None:
    columns = [pa.field("n", pa.int32(), nullable=False), ("at", pa.timestamp("us", "UTC")), ("city", pa.string())]
    owner.create(pa.schema(columns if has_columns else []), *["city"] * has_columns)
    if has_columns:
        owner.table().update_spec().add_field("at", HourTransform()).commit()
    for _ in range(2):
        owner.add(*({"at": f"2026-03-01T0{hour}:30:00Z", "city": "Oslo"} for hour in (1, 2)), partition_by="at")
    assert lake.merge(owner.lake.to, **owner.options) == (4 if has_columns else 2)
    assert owner.where("at >= '2026-03-01T02:00:00+00:00' and city = 'Oslo'") == [1, 3]
    assert is_complete(owner)


def test_two_exporters_create_the_table(owner: IcebergOwner) -> None:
    assert owner.add({}, {}, before_commit=owner.add).records == 0
    assert is_complete(owner)


def test_a_missing_namespace_is_created(owner: IcebergOwner) -> None:
    owner.lake.to = f"new{owner.lake.to}"
    if hasattr(owner.catalog, "glue"):
        owner.options["catalog"].properties["warehouse"] = "s3://lake/warehouse"
    owner.add({})
    assert is_complete(owner)


@pytest.mark.parametrize("verb", ["create", "update"])
def test_glue_names_the_command_for_a_database_with_a_location(glue: IcebergOwner, verb: str) -> None:
    glue.lake.to = f"new{glue.lake.to}"
    client = glue.catalog.glue
    database = glue.lake.to.partition(".")[0]
    if verb == "update":
        glue.catalog.create_namespace(database)
    before = glue.catalog.list_namespaces()
    with pytest.raises(ConfigError, match=f"aws glue {verb}-database.* --database-input Name={database},LocationUri="):
        glue.add({})
    assert glue.catalog.list_namespaces() == before
    name = {"Name": database} if verb == "update" else {}
    getattr(client, f"{verb}_database")(**name, DatabaseInput={"Name": database, "LocationUri": "s3://lake/chosen"})
    glue.add({})
    assert is_complete(glue)
    assert glue.table().location() == "s3://lake/chosen/orders"


def test_the_rest_endpoint_of_glue_gets_no_database_without_a_location(rest: IcebergOwner) -> None:
    rest.lake.to = f"new{rest.lake.to}"
    before = rest.catalog.list_namespaces()
    rest.options["catalog"].properties |= {"rest.signing-name": "glue", "warehouse": "123456789012"}
    with pytest.raises(ConfigError, match="aws glue create-database"):
        rest.add({})
    assert rest.catalog.list_namespaces() == before


def allow_only(gateway: Gateway, *actions: str) -> None:
    def rule(request: Request) -> Response | None:
        if request.action == "POST tables" and request.body.get("stage-create"):
            return rejection(400, "Stage create is not supported")
        return None if request.action in actions else rejection(403, f"{request.action} is not allowed")

    gateway.rule = rule


def test_the_rights_of_each_step(rest: IcebergOwner, gateway: Gateway) -> None:
    allow_only(gateway, "GET table", "POST table")
    with pytest.raises(StorageError, match=r"(?s)cannot create the table.*let its owner create the empty table"):
        rest.add({"amount": 1})
    allow_only(gateway, "GET table", "POST table", "POST tables")
    rest.add()
    allow_only(gateway, "GET table", "POST table")
    rest.add({"amount": 0.5}, merge=True)
    allow_only(gateway, "GET table")
    with pytest.raises(StorageError, match="cannot commit to the table") as raised:
        rest.add({})
    assert not raised.value.retriable
    assert len(rest.lake.scan(**rest.options)) == 3
    allow_only(gateway, "GET table", "POST tables")
    rest.lake.to = "missing.orders"
    with pytest.raises(StorageError, match="cannot create the missing namespace `missing`"):
        rest.add()


def allow_updates(gateway: Gateway, *allowed: str) -> None:
    def rule(request: Request) -> Response | None:
        updates = {each["action"] for each in request.body["updates"]} if request.action == "POST table" else set()
        return rejection(403, "not allowed") if updates - {"add-snapshot", "set-snapshot-ref", *allowed} else None

    gateway.rule = rule


def test_without_the_right_to_change_columns(rest: IcebergOwner, gateway: Gateway) -> None:
    rest.create(pa.schema([("n", pa.int64())]))
    allow_updates(gateway, "set-properties")
    with pytest.raises(StorageError, match="choose the columns that it has with `columns`"):
        rest.add({"other": 1})
    rest.add(columns=["n"])
    assert rest.read().to_pylist() == [{"n": 0}]


def test_without_the_right_to_expire(rest: IcebergOwner, gateway: Gateway, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.transaction.KEPT_SECONDS", -60)

    def change(n: int) -> None:
        with headwater.Producer(rest.lake.target) as producer:
            producer.produce(rest.lake.topic, f'{{"n": {n}}}', key="k")
        rest.add(current_state=True)
        assert rest.rows("n") == [(n,)]

    change(0)
    allow_updates(gateway, "set-properties")
    with pytest.warns(RuntimeWarning, match="replaced files stay"):
        change(1)
    allow_updates(gateway, "set-properties", "remove-snapshots")
    change(2)
    assert len(rest.table().snapshots()) == 1


def test_a_purge_removes_the_schemas_with_an_erased_field(rest: IcebergOwner, gateway: Gateway) -> None:
    email = "ann@example.com"
    rest.add({"email": email, email: 1}, {"email": "bob@example.com"})
    rest.add({"email": "bob@example.com", "note": "a"})
    updates = []
    gateway.rule = lambda request: updates.extend(request.body["updates"] if request.action == "POST table" else [])
    assert lake.erase(rest.lake.to, f"email = {email}", purge=True, **rest.options).rows == 1
    assert "remove-schemas" in [update["action"] for update in updates]
    assert len(rest.table().schemas()) == len(rest.table().snapshots()) == 1
    assert email.encode() not in stored_bytes(rest.table().location().removeprefix("file:"))
    rest.add({"email": "bob@example.com", "amount": 1})
    assert rest.rows("n", "amount") == [(1, None), (2, None), (3, 1)]


def test_a_catalog_that_wants_a_location(rest: IcebergOwner, gateway: Gateway, server: IcebergRest) -> None:
    def rule(request: Request) -> Response | None:
        is_rejected = request.action == "POST tables" and not request.body.get("location")
        return rejection(400, "Location information cannot be null") if is_rejected else None

    gateway.rule = rule
    location = f"file://{server.folder}/chosen"
    rest.catalog.update_namespace_properties(rest.lake.to.partition(".")[0], updates={"location": location})
    rest.add({})
    assert rest.table().location() == f"{location}/orders"


def test_a_hidden_table_and_a_newer_format(rest: IcebergOwner, gateway: Gateway) -> None:
    rest.create(pa.schema([("n", pa.int64())]), properties={"format-version": "3"})
    with pytest.raises(MisuseError, match="cannot write version 3"):
        rest.add({})
    gateway.rule = lambda request: rejection(404, "not found") if request.action == "GET table" else None
    with pytest.raises(MisuseError, match="is taken"):
        rest.add()


@pytest.mark.parametrize("status", [409, 429, 500, 504])
def test_lost_responses(rest: IcebergOwner, gateway: Gateway, status: int) -> None:
    """The server carries out each first request, but the client receives an error."""
    seen = set()

    def rule(request: Request) -> Response | None:
        if request.method != "POST" or request.action in seen:
            return None
        seen.add(request.action)
        assert request.forward()[0] == 200
        return rejection(status, "failed")

    gateway.rule = rule
    rest.add({}, {}, {}, commit_records=2)
    assert seen == {"POST tables", "POST table"}
    assert is_complete(rest)


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_kills_at_each_change(rest: IcebergOwner, gateway: Gateway, is_forwarded: bool) -> None:
    """The command is killed before or after the creation, the first commit and the second one."""
    posts = itertools.count()

    def rule(request: Request) -> Response | None:
        if request.method != "POST" or next(posts) not in ((0, 1, 2) if is_forwarded else (0, 2, 4)):
            return None
        if is_forwarded:
            request.forward()
        process.kill()
        return rejection(500, "killed")

    gateway.rule = rule
    rest.lake.send([{"amount": 1}, {"amount": 1}, {"amount": 0.5}, {"new": 1}])
    command = [sys.executable, "-m", "headwater", "export", rest.lake.topic, "-b", rest.lake.target]
    command += ["--to", rest.lake.to, "--catalog", "hosted", "--commit-records", "2", "--value-format", "json"]
    for _ in range(3):
        process = subprocess.Popen(command, env=os.environ | {"PYICEBERG_CATALOG__HOSTED__URI": gateway.url})
        assert process.wait() == -9
    rest.add()
    assert is_complete(rest)
    assert rest.rows("amount") == [(1,), (1,), (0.5,), (None,)]


def test_vended_credentials(rest: IcebergOwner, gateway: Gateway, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_catalog.CREDENTIALS_SECONDS", 0)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with Minio() as minio:
        url, user, password, region = minio.variables.values()
        session = boto3.Session(user, password, region_name=region)
        session.client("s3", endpoint_url=url).create_bucket(Bucket="lake")
        role = {"RoleArn": "arn:minio:iam:::role/exporter", "RoleSessionName": "exporter"}
        issued = session.client("sts", endpoint_url=url).assume_role(**role)["Credentials"]
        valid = {"s3.endpoint": url, "s3.region": region, "s3.access-key-id": issued["AccessKeyId"]}
        valid |= {"s3.secret-access-key": issued["SecretAccessKey"], "s3.session-token": issued["SessionToken"]}
        vended = valid | {"s3.secret-access-key": "no-longer-valid"}

        def rule(request: Request) -> Response:
            status, body = request.forward()
            return status, body | {"config": vended} if request.action == "GET table" else body

        gateway.rule = rule
        rest.create(pa.schema([]), properties={"write.data.path": "s3://lake/data"})
        with pytest.raises(StorageError) as raised:
            rest.add({})
        assert not [secret for secret in ("no-longer-valid", issued["SessionToken"]) if secret in str(raised.value)]
        rest.add(before_commit=lambda: vended.update(valid))
        rest.add({}, merge=True)
        assert rest.lake.scan(**rest.options)["n"].to_pylist() == [0, 1]
        assert issued["SecretAccessKey"] not in rest.table().metadata.model_dump_json()


def test_errors_have_no_secrets(rest: IcebergOwner, gateway: Gateway) -> None:
    def check(*responses: Response) -> None:
        for response in responses:
            gateway.rule = lambda request, response=response: (
                (200, {"access_token": "the-issued-token", "token_type": "bearer"})
                if "oauth" in request.path
                else response
            )
            with pytest.raises(StorageError) as raised:
                rest.add()
            assert "the-" not in "".join(traceback.format_exception(raised.value.with_traceback(None)))

    check(rejection(401, "bad token the-static-token"), (200, {"config": {"s3.secret-access-key": "the-vended-key"}}))
    login = {"credential": "id:the-client-secret", "oauth2-server-uri": f"{gateway.url}/v1/oauth/tokens"}
    gateway.rule = lambda request: (
        (200, {"access_token": "the-issued-token", "token_type": "bearer"}) if "oauth" in request.path else None
    )
    rest.options = {"catalog": RestCatalog("exporter", uri=gateway.url, **login)}
    check(rejection(403, "the-issued-token of the-client-secret"))

    gateway.rule = lambda request: (401, {"error": "invalid_client", "error_description": "not the-client-secret"})
    variables = {"URI": gateway.url.replace("//", "//user:the-password@"), "CREDENTIAL": login["credential"]}
    variables = {f"PYICEBERG_CATALOG__HOSTED__{name}": value for name, value in variables.items()}
    command = [sys.executable, "-m", "headwater", "export", rest.lake.topic, "-b", rest.lake.target]
    command += ["--to", rest.lake.to, "--catalog", "hosted"]
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert "cannot load the Iceberg catalog `hosted`: invalid_client" in done.stderr
    assert "the-" not in done.stderr


def test_glue_with_few_rights_keeps_its_notes(glue: IcebergOwner) -> None:
    def check_right(model: Any, **_: object) -> None:
        if model.name not in allowed:
            raise ClientError({"Error": {"Code": "AccessDeniedException"}}, model.name)

    glue.options["catalog"].glue.meta.events.register("before-call.glue", check_right)
    allowed = {"GetDatabase", "GetTable", "CreateTable", "UpdateTable"}
    glue.add({})
    client = glue.catalog.glue
    (database, name) = glue.lake.to.split(".")
    old = client.get_table(DatabaseName=database, Name=name)["Table"]
    old["StorageDescriptor"]["Columns"][0]["Comment"] = "a number"
    notes = {"Description": "all orders", "Owner": "finance"}
    kept = {key: old[key] for key in ("Name", "TableType", "Parameters", "StorageDescriptor")}
    client.update_table(DatabaseName=database, TableInput=kept | notes)
    allowed = {"GetTable", "UpdateTable"}
    glue.add({})
    new = client.get_table(DatabaseName=database, Name=name)["Table"]
    assert {key: new[key] for key in notes} == notes
    assert new["StorageDescriptor"]["Columns"][0]["Comment"] == "a number"
    allowed = {"GetTable"}
    with pytest.raises(StorageError, match=r"(?s)cannot commit to the table.*ask for the right"):
        glue.add({})
    assert glue.rows("n") == [(0,), (1,)]
