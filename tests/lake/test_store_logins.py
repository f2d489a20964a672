"""The logins of the clouds, `storage_options`, and that no message or table shows a secret."""

from __future__ import annotations

import base64
import json
import pickle
import re
import sys
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock
from urllib.parse import parse_qs, urlencode

import headwater
import pyarrow as pa
import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from headwater import copies, lake
from headwater.connect import LakeSink
from headwater.errors import HeadwaterError, MisuseError, StorageError
from headwater.lake._stores.urls import store_at
from pyiceberg.catalog.sql import SqlCatalog
from support import server
from support.lakes import FORMATS, Lake
from support.stores import Answer, Azurite, Call, GoogleStorage, HttpServer, certificates, isolate, rejection
from support.waiting import until

pytestmark = pytest.mark.unix("a shell script as `credential_process`")

SECRET = "a-secret-of-this-test"
KEY = Azurite.KEY
Set = Callable[..., None]


@pytest.fixture(autouse=True)
def variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Set:
    isolate(monkeypatch, tmp_path)
    for library in ("azure.identity", "google.auth"):
        monkeypatch.setitem(sys.modules, library, None)
    return lambda **values: [monkeypatch.setenv(name, str(value)) for name, value in values.items()]


def tool(path: Path, script: str) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def stand_in(monkeypatch: pytest.MonkeyPatch, module: str, **members: object) -> None:
    """Replaces a module of a cloud's library. `tests/security/test_cloud_logins.py` uses the real ones."""
    library = SimpleNamespace(**members)
    monkeypatch.setitem(sys.modules, module, library)
    if "." in module:
        parent, _, name = module.rpartition(".")
        stand_in(monkeypatch, parent, **{name: library})


def as_json(status: int, **fields: object) -> Answer:
    return status, {}, json.dumps(fields).encode()


def failure(location: str, options: Any = None) -> str:
    """Returns the text of an error that is final and shows no secret."""
    with pytest.raises(HeadwaterError) as caught:
        store_at(location, options).write("file", b"")
    assert not caught.value.retriable
    assert SECRET not in str(caught.value)
    return str(caught.value)


def jwt(**claims: object) -> str:
    parts = (base64.urlsafe_b64encode(json.dumps(part).encode()) for part in ({"alg": "none"}, claims, ""))
    return ".".join(part.decode().rstrip("=") for part in parts)


@pytest.fixture
def azure(variables: Set) -> Iterator[HttpServer]:
    """Entra ID, a managed identity, and an account that is empty for everyone."""

    def answer(call: Call) -> Answer:
        form = parse_qs(call.body.decode())
        if call.path == "/tenant/oauth2/v2.0/token":
            if form.get("client_secret", form.get("client_assertion")) == ["right"]:
                return as_json(200, access_token="of-entra", expires_in=3600)
            return as_json(401, error="invalid_client", error_description=f"AADSTS7000215: invalid: {SECRET}\r\nTrace")
        if call.path == "/identity":
            return as_json(200, access_token=f"of-{call.query.get('client_id')}", expires_on=str(2**32))
        return (
            rejection(404, "BlobNotFound") if call.method == "GET" else rejection(412, "LeaseIdMissing", "Leased.\nId")
        )

    with HttpServer(answer) as service:
        variables(AZURE_STORAGE_ENDPOINT=service.url, AZURE_STORAGE_ACCOUNT="shop")
        variables(AZURE_AUTHORITY_HOST=f"{service.url}/")
        yield service


def login(service: HttpServer, location: str, options: Any = None) -> str:
    """Returns the login that a request has."""
    assert store_at(location, options).read("file") is None
    return service.calls[-1].query.get("sig") or service.calls[-1].headers.get("Authorization", "")


def test_the_order_of_azures_logins(
    azure: HttpServer, variables: Set, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "found no credentials" in (text := failure("az://lake"))
    assert "needs the package `azure-identity`, which is part of the extra `azure`" in text
    cli = Mock()
    stand_in(monkeypatch, "azure.identity", AzureCliCredential=lambda: cli)
    cli.get_token.side_effect = RuntimeError("please log in")
    assert "please log in\nhint: run `az login`" in failure("az://lake")
    cli.get_token = lambda scope: SimpleNamespace(token="of-cli", expires_on=2**32)
    assert login(azure, "az://lake") == "Bearer of-cli"
    variables(IDENTITY_ENDPOINT=f"{azure.url}/identity", AZURE_CLIENT_ID="app")
    assert login(azure, "az://lake") == "Bearer of-app"
    (token := tmp_path / "token").write_text("right")
    variables(AZURE_FEDERATED_TOKEN_FILE=token)
    assert "incomplete" in failure("az://lake")
    variables(AZURE_TENANT_ID="tenant")
    assert login(azure, "az://lake") == "Bearer of-entra"
    variables(AZURE_STORAGE_KEY=KEY)
    assert login(azure, "az://lake").startswith("SharedKey shop:")
    # That key belongs to another account.
    assert login(azure, "abfss://lake@other.dfs.core.windows.net", {"endpoint": azure.url}) == "Bearer of-entra"
    for options, expected in [
        ({"sas_token": "?sv=1&sig=a%2Bb"}, "a+b"),
        ({"connection_string": f"BlobEndpoint={azure.url}/shop;SharedAccessSignature=sig=c"}, "c"),
        ({"AZURE_CLIENT_SECRET": "right", "aws_region": "of another store"}, "Bearer of-entra"),
        ({"use_azure_cli": True}, "Bearer of-cli"),
        ({"anon": True}, ""),
    ]:
        assert login(azure, "az://lake", options) == expected
    variables(AZURITE_BLOB_STORAGE_URL=azure.url)
    for text in ("UseDevelopmentStorage=true", f"AccountKey={KEY};BlobEndpoint={azure.url}/shop/"):
        assert login(azure, "az://lake", {"connection_string": text}).startswith("SharedKey shop:")
        assert azure.calls[-1].path == "/shop/lake/file"
    azure.calls.clear()
    assert "the login was rejected: AADSTS7000215" in failure("az://lake", {"client_secret": SECRET})
    assert len(azure.calls) == 1
    assert "Leased (LeaseIdMissing)" in failure("az://lake")


@pytest.fixture
def google(variables: Set, tmp_path: Path) -> Iterator[GoogleStorage]:
    """A bucket behind a private CA."""
    authority, certificate = certificates(tmp_path / "tls")
    with GoogleStorage(certificate) as service:
        variables(GOOGLE_BASE_URL=service.url, REQUESTS_CA_BUNDLE=authority)
        yield service


def test_the_order_of_googles_logins(
    google: GoogleStorage, variables: Set, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "found no credentials\nhint: run `gcloud auth" in failure("gs://lake")
    with HttpServer(lambda _: as_json(200, access_token="of-machine", expires_in=3600)) as metadata:
        variables(GCE_METADATA_HOST=metadata.url.removeprefix("http://"))
        assert login(google, "gs://lake") == "Bearer of-machine"
    (default := tmp_path / ".config/gcloud/application_default_credentials.json").parent.mkdir(parents=True)
    default.write_text('{"type": "external_account"}')
    assert "needs the package `google-auth`, which is part of the extra `google`" in failure("gs://lake")
    stand_in(monkeypatch, "google.auth.transport.requests", Request=Mock)
    federated = Mock(token="of-library", expiry=datetime.max)
    sys.modules["google.auth"].default = lambda scopes: (federated, "project")
    assert login(google, "gs://lake") == "Bearer of-library"

    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    account = {"type": "service_account", "private_key": pem.decode(), "private_key_id": "1", "client_email": "a@b"}
    (file := tmp_path / "key.json").write_text(json.dumps(account))
    variables(GOOGLE_APPLICATION_CREDENTIALS=file)
    for options in (None, {"token": account}, {"service_account": file}):
        signed, _, signature = login(google, "gs://lake", options).removeprefix("Bearer ").rpartition(".")
        raw = base64.urlsafe_b64decode(f"{signature}==")
        key.public_key().verify(raw, signed.encode(), padding.PKCS1v15(), hashes.SHA256())
    assert login(google, "gs://lake", {"token": "given"}) == "Bearer given"
    assert login(google, "gs://lake", {"token": "anon"}) == ""
    assert "create the bucket" in failure("gs://absent")
    variables(REQUESTS_CA_BUNDLE="")
    assert "hint: check GOOGLE_BASE_URL and REQUESTS_CA_BUNDLE" in failure("gs://lake")


@pytest.fixture
def aws(variables: Set) -> Iterator[HttpServer]:
    """STS, the credentials of a container, and a bucket that is empty for everyone."""
    keys = {"AccessKeyId": "of-role", "SecretAccessKey": SECRET, "Expiration": "2999-01-01T00:00:00Z"}

    def answer(call: Call) -> Answer:
        if call.path == "/container":
            return as_json(200, **keys | {"AccessKeyId": "of-container", "Token": "t"})
        if b"Action=AssumeRole" not in call.body:
            return rejection(404, "NoSuchKey")
        fields = "".join(f"<{name}>{value}</{name}>" for name, value in (keys | {"SessionToken": "t"}).items())
        return 200, {}, f"<_><AssumeRoleResult><Credentials>{fields}</Credentials></AssumeRoleResult></_>".encode()

    with HttpServer(answer) as service:
        variables(AWS_ENDPOINT_URL=service.url)
        yield service


def configure(home: Path, profiles: str) -> None:
    (home / ".aws").mkdir(exist_ok=True)
    (home / ".aws/config").write_text(profiles)


def test_the_order_of_amazons_logins(aws: HttpServer, variables: Set, tmp_path: Path) -> None:
    # No command can run.
    variables(PATH=tmp_path, AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{aws.url}/container")
    assert "Credential=of-container/" in login(aws, "s3://lake")
    configure(
        tmp_path,
        f"[default]\naws_access_key_id = of-default\naws_secret_access_key = {SECRET}\n"
        "[profile work]\nrole_arn = arn:aws:iam::123456789012:role/app\nsource_profile = default\nregion = here\n"
        "[profile sso]\nsso_session = absent\nsso_account_id = 1\nsso_role_name = app\n",
    )
    assert "Credential=of-default/" in login(aws, "s3://lake")
    variables(AWS_PROFILE="work")
    assert re.search(r"Credential=of-role/\d+/here/s3/", login(aws, "s3://lake"))
    assert "Credential=of-default/" in aws.calls[-2].headers["Authorization"]
    variables(AWS_ACCESS_KEY_ID="of-variable", AWS_SECRET_ACCESS_KEY=SECRET)
    assert "Credential=of-variable/" in login(aws, "s3://lake")
    assert "Credential=of-role/" in login(aws, "s3://lake", {"profile": "work"})
    assert "the AWS profile `sso` gets no credentials" in failure("s3://lake", {"profile": "sso"})
    assert "there is no AWS profile `other`" in failure("s3://lake", {"profile": "other"})
    configure(tmp_path, f"secret {SECRET}")
    assert "Unable to parse" in failure("s3://lake")


def test_only_a_profile_needs_amazons_library(
    aws: HttpServer, variables: Set, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "botocore", None)
    store_at("s3://lake")
    configure(tmp_path, "[default]\nregion = here\n")
    assert re.search("cannot read the AWS profile `default`: .*`botocore`.* the extra `aws`", failure("s3://lake"))
    variables(AWS_ACCESS_KEY_ID="of-variable", AWS_SECRET_ACCESS_KEY=SECRET)
    with pytest.warns(RuntimeWarning, match="ignoring the default AWS profile, .*`endpoint_url`.* the extra `aws`"):
        assert "Credential=of-variable/" in login(aws, "s3://lake")


@pytest.mark.external
def test_a_credential_process_runs_again_before_the_expiry(aws: HttpServer, tmp_path: Path) -> None:
    def print_keys(key_id: str, lifetime: timedelta) -> None:
        expiry = (datetime.now(UTC) + lifetime).isoformat()
        keys = {"Version": 1, "AccessKeyId": key_id, "SecretAccessKey": SECRET, "Expiration": expiry}
        tool(program, f"echo '{json.dumps(keys)}'")

    def key_id() -> str:
        assert store.read("file") is None
        return aws.calls[-1].headers["Authorization"].partition("Credential=")[2].partition("/")[0]

    program = tmp_path / "my login"
    configure(tmp_path, f'[default]\ncredential_process = "{program}"\n')
    store = store_at("s3://lake")
    print_keys("first", timedelta(seconds=4))
    assert key_id() == "first"
    print_keys("second", timedelta(days=1))
    until(lambda: key_id() == "second")
    tool(program, f"echo {SECRET}")
    assert key_id() == "second"
    assert "the AWS profile `default` gets no credentials" in failure("s3://lake")


@pytest.mark.parametrize(
    ("location", "options", "message"),
    [
        (f"az://lake/table?sv=1&sig={SECRET}", None, "a SAS belongs in"),
        (f"abfss://lake:{SECRET}@shop.dfs.core.windows.net/table", None, "no valid bucket"),
        ("az://lake/table", None, "the storage account is unknown"),
        ("abfss://lake@shop.dfs.core.windows.net", {"account_name": "other"}, "different accounts"),
        ("az://lake", {"account_name": "shop", "account_key": SECRET}, "cannot use `az://lake`"),
        ("az://lake", {"account_name": "shop", "token": f"{SECRET}\n"}, "a line break"),
        ("az://lake", {"account_name": "shop", "endpoint": f"https://host?sig={SECRET}"}, "ENDPOINT is invalid"),
        ("az://lake", {"connection_string": SECRET}, "names no account"),
        ("az://lake", {"acount_key": SECRET}, "unknown name `acount_key`\nhint: .*account_key"),
        ("az://lake", {"credential": object()}, "expects text for `credential`"),
        ("gs://lake", {"service_account": SECRET}, "cannot read the file"),
        ("gs://lake", {"service_account_key": f'{{"private_key": "{SECRET}'}, "not valid JSON"),
        ("gs://lake", {"service_account_key": {"private_key": SECRET}}, "missing field"),
        ("s3://lake", SECRET, "expects a dict"),
        ("s3://lake", {"role_arn": "arn"}, "name it in a profile"),
        ("s3://lake", {"secret": SECRET}, "AccessKeyId"),
        ("s3://lake", {"proxy_excludes": "host"}, "set NO_PROXY"),
    ],
)
def test_mistakes(location: str, options: Any, message: str) -> None:
    with pytest.raises(MisuseError, match=message) as caught:
        store_at(location, options)
    assert SECRET not in str(caught.value)


def test_a_proxy_that_quotes_the_url_shows_no_signature() -> None:
    with HttpServer(lambda call: (403, {}, f"blocked: {urlencode(call.query)} {call.query}".encode())) as service:
        options = {"account_name": "shop", "endpoint": service.url, "sas_token": f"?sp=r&sig=hunter2%2b{'x' * 8}%3d"}
        with pytest.raises(StorageError, match="blocked") as caught:
            store_at("az://lake", options).read("file")
    assert "hunter2" not in str(caught.value)


def test_options_of_deltalake_and_pandas() -> None:
    with HttpServer(lambda _: rejection(404, "NoSuchKey")) as service:
        options = {"anon": True, "endpoint_url": service.url, "use_ssl": False, "AWS_STORAGE_ALLOW_HTTP": "true"}
        for style in ("path", "virtual"):
            store_at("s3://lake", options | {"AWS_S3_ADDRESSING_STYLE": style}).read("file")
    assert [call.path for call in service.calls] == ["/lake/file", "/file"]


def test_options_replace_the_login_and_the_endpoint_of_the_variables(variables: Set) -> None:
    variables(AWS_ACCESS_KEY_ID="old", AWS_SECRET_ACCESS_KEY="old", AWS_SESSION_TOKEN="old", AWS_REGION="old")
    variables(AWS_ENDPOINT_URL_S3="http://127.0.0.1:9")
    with HttpServer(lambda _: rejection(404, "NoSuchKey")) as service:
        options = {
            "key": "new",
            "secret": SECRET,
            "client_kwargs": {"endpoint_url": service.url, "region_name": "here"},
        }
        assert "Credential=new/" in (header := login(service, "s3://lake", options))
    assert "/here/s3/" in header
    assert "security-token" not in header


@pytest.mark.long
@pytest.mark.parametrize("format", FORMATS)
def test_a_table_uses_its_options_and_keeps_them_secret(
    google: GoogleStorage, new_lake: Callable[..., Lake], format: str
) -> None:
    google.accepts = f"Bearer {SECRET}".__eq__
    given = {"storage_options": {"bearer_token": SECRET}}
    (table := new_lake(format)).send(2)
    table.to = "gs://lake/table"
    with pytest.raises(StorageError, match="AuthenticationRequired") as caught:
        table.exporter(storage_options={"bearer_token": "wrong"}).run()
    assert (caught.value.retriable, len(google.calls)) == (False, 1)
    exporter = table.exporter(commit_records=1, **given)
    assert (
        exporter.catch_up().records == lake.merge(table.to, **given) == lake.describe_table(table.to, **given).records
    )
    scan = headwater.scan(table.topic, table.target, lake=table.to, **given)
    assert len(pa.table(pickle.loads(pickle.dumps(scan)))) == 2
    assert headwater.sql(f'SELECT count(*) FROM "{table.topic}"', table.target, lake=table.to, **given).fetchall() == [
        (2,)
    ]
    sink = LakeSink(topic=table.topic, to=table.to, **given)
    assert sink._describe().topic == table.topic
    assert SECRET not in f"{exporter!r}{scan!r}{sink!r}{sink.identity()}"
    store = store_at(table.to, given["storage_options"])
    assert not any(SECRET.encode() in store.read(path) for path in store.paths())


def test_a_table_in_a_catalog_uses_the_same_client(google: GoogleStorage, directory: Lake, tmp_path: Path) -> None:
    google.accepts = f"Bearer {SECRET}".__eq__
    options = {"bearer_token": SECRET}
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse="gs://lake/warehouse")
    directory.to = "shop.orders"
    directory.format = "iceberg"
    for _ in range(2):
        directory.send(2)
        directory.export(catalog=catalog, storage_options=options, merge=True)
    assert directory.scan(catalog=catalog, storage_options=options)["n"].to_pylist() == [0, 1, 2, 3]
    catalog.engine.dispose()


def test_a_catalog_without_settings_says_where_they_belong(directory: Lake) -> None:
    with pytest.raises(HeadwaterError, match=r"`absent` has no settings\n.*`~/.pyiceberg.yaml`"):
        headwater.export(directory.topic, directory.target, "shop.orders", catalog="absent")


def test_an_iceberg_table_names_the_location_that_it_expects(directory: Lake, tmp_path: Path) -> None:
    directory.send(1)
    headwater.export(directory.topic, directory.target, tmp_path / "first", format="iceberg")
    with pytest.raises(MisuseError, match=r"was created as `.*first`\n.*exactly that form"):
        lake.describe_table((tmp_path / "first").rename(tmp_path / "second"))


def test_backups_and_commands_use_the_options(google: GoogleStorage, directory: Lake) -> None:
    google.accepts = f"Bearer {SECRET}".__eq__
    given = {"storage_options": {"bearer_token": SECRET}}
    location = "gs://lake/backup"
    topic = directory.topic
    flag = f"--storage-option=bearer_token={SECRET}"
    directory.send(2)
    assert copies.backup(directory.target, location, topics=topic, **given).manifest >= 0
    assert copies.check_backup(location, **given).backup == copies.describe_backup(location, **given)
    assert copies.restore(location, directory.target, topics=topic, prefix="a-", **given).records == 2
    snapshot = pickle.loads(pickle.dumps(copies.BackupSnapshot(location, **given)))
    assert SECRET not in repr(snapshot)
    assert headwater.scan(topic, snapshot).count() == headwater.scan(topic, location, **given).count() == 2
    assert headwater.export(topic, location, "gs://lake/first", **given).records == 2
    assert server.headwater_json("backup", "describe", location, flag)["topics"][0]["records"] == 2
    assert (
        server.headwater_json("export", topic, "--backup", location, "--to", "gs://lake/second", flag)["records"] == 2
    )


@pytest.mark.slow
@pytest.mark.external
def test_logins_at_azurite(variables: Set, new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    authority, certificate = certificates(tmp_path / "tls")
    now = int(time.time())
    token = jwt(aud="https://storage.azure.com", iss="https://sts.windows.net/t/", iat=now, nbf=now, exp=now + 86400)
    with Azurite(certificate) as azure, HttpServer(lambda _: as_json(200, access_token=token, expires_in=1)) as entra:
        variables(REQUESTS_CA_BUNDLE=authority, AZURE_AUTHORITY_HOST=entra.url)
        account = {"account_name": "shop", "endpoint": azure.url}
        logins = [
            {"connection_string": f"AccountName=shop;AccountKey={KEY};BlobEndpoint={azure.url};"},
            account | {"sas_token": azure.sas("rwdl")},
            account | {"tenant_id": "t", "client_id": "app", "client_secret": SECRET},
        ]
        for format in FORMATS:
            table = new_lake(format)
            table.to = f"az://lake/{format}"
            for options in logins:
                table.send(2)
                assert table.export(storage_options=options, merge=True).records == 2
            assert len(table.scan(storage_options=account | {"sas_token": azure.sas("rl")})) == 6
        assert len(entra.calls) > len(FORMATS), "the token is renewed"
        for wrong, message in [
            ({"sas_token": azure.sas("rl")}, "Storage Blob Data Contributor"),
            ({"sas_token": azure.sas("rwdl", "2001-01-01T00:00:00Z")}, "check the key or the SAS"),
            ({"account_key": "AAAA"}, "hint: check the"),
        ]:
            assert message in (text := failure("az://lake", account | wrong))
            assert "sig=" not in text
        assert "create the container" in failure("az://absent", logins[0])
