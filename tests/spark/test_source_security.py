"""The Spark source with TLS and SASL."""

from __future__ import annotations

from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from pyspark.sql import SparkSession
from pyspark.sql.types import StructType
from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import OptionError, SourceError
from pyspark_headwater.options import ReadOptions, Use, WriteOptions
from support.secured_kafka import MODULES, PASSWORD, make_keys, secured_kafka
from support.spark.without_jvm import Frame, source

JAAS = f'{MODULES}.scram.ScramLoginModule required username="alice" password="{PASSWORD}";'


@pytest.mark.filterwarnings("ignore:ignoring `")
def test_plans_show_no_secrets(
    spark: SparkSession, bootstrap: str, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "kafka.security.protocol": "PLAINTEXT"}
    options |= {"kafka.sasl.jaas.config": JAAS, "kafka.ssl.keystore.key": PASSWORD}
    rows = spark.read.format("headwater").options(**options, subscribe=topic).load()
    rows.explain("extended")
    rows.explain("formatted")
    plans = capsys.readouterr().out
    assert "headwater" in plans
    parsed = [ReadOptions.parse(options | {"subscribe": topic}, Use.BATCH), WriteOptions.parse(options)]
    assert PASSWORD not in plans + repr(parsed)


def test_the_plan_of_a_stream_hides_the_login_of_the_registry(
    spark: SparkSession, bootstrap: str, capsys: pytest.CaptureFixture[str]
) -> None:
    secret = "hunter2"  # Spark also hides every value that contains a word such as "secret"
    login = {"url": f"http://a:{secret}@host", "user": "a", "password": secret, "bearer.auth.token": secret}
    options = {f"schemaRegistry.{name}": value for name, value in login.items()}
    options |= {"kafka.bootstrap.servers": bootstrap, "subscribe": "t", "valueFormat": "avro"}
    spark.readStream.format("headwater").schema("id long").options(**options).load().explain(True)
    plans = capsys.readouterr().out
    assert "schemaregistry.url" in plans.lower()
    assert secret not in plans + repr([ReadOptions.parse(options, Use.STREAM), WriteOptions.parse(options)])


def test_options_that_spark_would_print(bootstrap: str, capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("schemaRegistry", "schemaRegistry.basic.auth.user.info", "schemaRegistry.ssl.key.pem"):
        with pytest.raises(OptionError, match="\nhint: ") as error:
            source(bootstrap, **{name: PASSWORD})
        assert PASSWORD not in str(error.value)
    source(bootstrap, **{"kafka.ssl.keystore.key": PASSWORD})
    assert "Spark prints the secret in the option kafka.ssl.keystore.key" in capsys.readouterr().err


def test_a_registry_with_a_login_and_its_own_ca(bootstrap: str, topic: str) -> None:
    with headwater.Broker(secure=True) as registry:
        login = registry.client_settings()
        options = {"valueFormat": "avro", "schemaRegistry.url": registry.schema_registry_url}
        options |= {"schemaRegistry.user": "admin", "schemaRegistry.password": login["sasl_plain_password"]}
        trusting = options | {"schemaRegistry.ssl.ca.location": login["ssl_cafile"]}
        writer = source(bootstrap, topic=topic, **trusting).writer(StructType().add("id", "long"), overwrite=False)
        writer.write(iter([pa.record_batch({"id": [1]})]))
        assert Frame(bootstrap, subscribe=topic, **trusting).rows("id") == [(1,)]
        with pytest.raises(SourceError, match="certificate"):
            Frame(bootstrap, subscribe=topic, **options)
        with pytest.raises(SourceError, match=r"needs a valid login.*\nhint: .*schemaRegistry.password") as error:
            Frame(bootstrap, subscribe=topic, **trusting | {"schemaRegistry.password": "hunter2"})
        assert "hunter2" not in str(error.value)


def test_avro_needs_only_the_acls_of_the_topic() -> None:
    with headwater.Broker(secure=True) as broker, headwater.Admin(broker) as admin:
        admin.create_topic("t")
        admin.set_scram_credentials("alice", PASSWORD)
        admin.create_acls([headwater.types.Acl("alice", operation, "topic", "t") for operation in ("read", "write")])
        login = broker.client_settings("alice", PASSWORD)
        address = broker.bootstrap_servers
        options = {f"kafka.{name.replace('_', '.')}": value for name, value in login.items()} | {"valueFormat": "avro"}
        writer = source(address, topic="t", **options).writer(StructType().add("id", "long"), overwrite=False)
        writer.write(iter([pa.record_batch({"id": [1]})]))
        assert Frame(address, subscribe="t", **options).rows("id") == [(1,)]


def test_planning_uses_the_security_settings(bootstrap: str, tmp_path: Path) -> None:
    (tmp_path / "client.properties").write_text(f"sasl.jaas.config={JAAS}\n")
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": "t", "kafka.sasl.mechanism": "PLAIN"}
    options |= {"kafka.security.protocol": "SASL_PLAINTEXT", "kafka.config.file": str(tmp_path / "client.properties")}
    read = ReadOptions.parse(options, Use.BATCH)
    with pytest.raises(headwater.errors.AuthenticationError, match="does not use SASL"):
        Cluster(read, first=True)


@pytest.mark.slow
def test_a_secured_apache_kafka(spark: SparkSession, tmp_path: Path) -> None:
    make_keys(tmp_path)
    settings = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": JAAS}
    settings["ssl.truststore.location"] = str(tmp_path / "trust.jks")
    file = tmp_path / "client.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()) + "group.id=unused\n")
    with secured_kafka(tmp_path, tmp_path) as addresses:
        cluster = {"kafka.bootstrap.servers": addresses["sasltls"]}
        options = cluster | {f"kafka.{name}": value for name, value in settings.items()}
        rows = spark.range(10).selectExpr("to_json(struct(id)) as value")
        rows.write.format("headwater").mode("append").options(**options, topic="t").save()
        for given in (options, cluster | {"kafka.config.file": str(file)}):
            read = spark.read.format("headwater").options(**given, subscribe="t", valueFormat="json").load()
            assert sorted(row.id for row in read.collect()) == list(range(10))
