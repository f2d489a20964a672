"""Our clients with GSSAPI, against Apache Kafka in a realm of MIT Kerberos. Its sessions end every two seconds."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import headwater
import pyarrow.parquet as pq
import pytest
from headwater.errors import AuthenticationError, ConfigError, HeadwaterError, MissingLibraryError
from support import TESTS, server
from support.kerberos import MODULE, REALM, SESSION_SECONDS, Realm, kerberized_kafka
from support.waiting import until

pytestmark = [pytest.mark.external, pytest.mark.filterwarnings("error::UserWarning")]

GSSAPI = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI"}
TICKET_SECONDS = 4


@pytest.fixture(scope="module", autouse=True)
def realm(tmp_path_factory):
    realm = Realm(tmp_path_factory.mktemp("realm"))
    realm.start()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in realm.variables.items():
            patch.setenv(name, value)
        yield realm
    realm.close()


@pytest.fixture(scope="module")
def addresses(tmp_path_factory, realm):
    with kerberized_kafka(tmp_path_factory.mktemp("kafka"), realm) as both:
        yield both


@pytest.fixture(scope="module")
def kafka(addresses):
    return addresses[0]


@pytest.fixture(scope="module")
def alice(realm):
    """The settings of librdkafka for a keytab."""
    return GSSAPI | {"sasl.kerberos.keytab": str(realm.add("alice")), "sasl.kerberos.principal": "alice"}


@pytest.fixture
def topic(addresses, fresh):
    name = fresh("kerberos")
    with headwater.Admin(addresses[1]) as admin:
        admin.create_topic(name, partitions=1)
    return name


@pytest.fixture
def send(addresses, topic):
    """Sends a record without Kerberos."""
    with headwater.Producer(addresses[1]) as producer:

        def send():
            producer.produce(topic, {"n": 1})
            producer.flush()

        yield send


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/cache")
    return tmp_path / "cache"


def jaas(keytab, principal):
    return f'{MODULE} useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}@{REALM}";'


def options(settings):
    return [f"-X{name}={value}" for name, value in settings.items()]


def list_topics(kafka, settings):
    with headwater.Admin(kafka, config=settings) as admin:
        return admin.list_topics()


def rows_in(table):
    return sum(pq.read_metadata(file).num_rows for file in table.rglob("*.parquet"))


@contextmanager
def running(command, **arguments):
    with subprocess.Popen(command, **arguments) as process:
        try:
            yield process
        finally:
            process.kill()


def test_all_clients_log_in_with_a_keytab(kafka, topic, alice, cache):
    with headwater.Producer(kafka, config=alice) as producer:
        producer.produce(topic, {"n": 7})
    with headwater.Consumer(kafka, topic, group=topic, config=alice) as consumer:
        assert next(consumer).value == b'{"n":7}'
    assert topic in list_topics(kafka, alice)
    assert headwater.scan(topic, kafka, config=alice).to_polars()["n"].to_list() == [7]
    assert headwater.sql(f'select sum(n) from "{topic}"', kafka, config=alice).fetchall() == [(7,)]
    assert not cache.exists()


def test_the_command_line_takes_a_file_for_java_without_a_mechanism(kafka, topic, send, alice, tmp_path):
    send()
    login = jaas(alice["sasl.kerberos.keytab"], "alice").replace(";", " serviceName=kafka;")
    file = tmp_path / "client.properties"
    file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={login}\n")
    done = server.headwater("consume", topic, "-b", kafka, "-F", str(file))
    assert (done.stdout, done.stderr) == (b'{"n":1}\n', b"")


def test_the_ticket_cache(kafka, topic, *, realm, alice, cache, tmp_path):
    with pytest.raises(AuthenticationError, match=r"there is no Kerberos ticket.*\nhint: run `kinit`"):
        list_topics(kafka, GSSAPI)
    realm.kinit("alice", cache)
    assert topic in list_topics(kafka, GSSAPI)
    with pytest.raises(AuthenticationError, match=r"there is no Kerberos ticket.*bob"):
        list_topics(kafka, GSSAPI | {"sasl.kerberos.principal": "bob"})
    other = cache.rename(tmp_path / "other")
    login = f'{MODULE} useTicketCache=true renewTGT=true ticketCache="{other}";'
    assert topic in list_topics(kafka, GSSAPI | {"sasl.jaas.config": login})


def test_a_client_that_has_logged_in_waits_for_a_new_ticket(kafka, topic, realm, alice, cache):
    realm.kinit("alice", cache)
    list_topics(kafka, GSSAPI)
    cache.unlink()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(list_topics, kafka, GSSAPI)
        with pytest.raises(HeadwaterError, match="there is no Kerberos ticket") as error:
            list_topics(kafka, GSSAPI | {"default.api.timeout.ms": 1000, "request.timeout.ms": 1000})
        assert error.value.retriable
        realm.kinit("alice", cache)
    assert topic in waiting.result()


def test_an_export_outlasts_the_tickets_of_a_keytab(kafka, topic, send, realm, tmp_path):
    config = GSSAPI | {"sasl.jaas.config": jaas(realm.add("brief", TICKET_SECONDS), "brief")}
    with headwater.lake.Exporter(topic, kafka, tmp_path, config=config, commit_interval=0.2).start() as exporter:
        send()
        until(lambda: exporter.progress.records == 1)
        time.sleep(TICKET_SECONDS + SESSION_SECONDS)
        send()
        until(lambda: exporter.progress.records == 2, lambda: exporter.progress)
    assert realm.tickets_of("brief") >= 2


def test_errors_name_the_cause(kafka, realm, alice, cache):
    realm.add("other/localhost")
    outdated = realm.add("rotated")
    realm.run("kadmin.local", "cpw", "-randkey", "rotated")
    for settings, message in [
        ({"sasl.kerberos.service.name": "kafak"}, r"know the service `kafak/localhost`.*\nhint: .*service\.name"),
        ({"sasl.kerberos.domain.name": "elsewhere"}, "know the service `kafka/elsewhere`"),
        ({"sasl.kerberos.service.name": "other"}, r"rejected the GSSAPI login.*\nhint: .*service\.name.*clock"),
        ({"sasl.kerberos.principal": "bob"}, r"alice\.keytab` has no key for `bob`"),
        ({"sasl.kerberos.principal": "rotated", "sasl.kerberos.keytab": str(outdated)}, "Preauthentication failed"),
    ]:
        with pytest.raises(AuthenticationError, match=message):
            list_topics(kafka, alice | settings)


def test_a_kdc_that_is_down(kafka, realm):
    config = GSSAPI | {"sasl.kerberos.keytab": str(realm.add("early"))}
    with realm.outage(), pytest.raises(AuthenticationError, match="cannot reach the KDC"):
        list_topics(kafka, config)
    list_topics(kafka, config)


@pytest.mark.linux("faketime")
@pytest.mark.parametrize(("shift", "message"), [("+1h", "the clocks of this machine"), ("+11h", "ticket has expired")])
def test_a_wrong_clock(kafka, realm, alice, cache, *, shift, message):
    realm.kinit("alice", cache)
    command = ["faketime", "--exclude-monotonic", "-f", shift, *server.HEADWATER, "topic", "list", "-b", kafka]
    assert message in subprocess.run([*command, *options(GSSAPI)], capture_output=True, text=True, check=False).stderr


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"sasl.kerberos.keytab": "missing.keytab"}, r"cannot read the keytab `.*missing\.keytab`: No such file"),
        ({"sasl.jaas.config": f"{MODULE} useKeyTab=true;"}, "add the option `keyTab`"),
        ({"sasl.jaas.config": f"{MODULE} serviceName=a;", "sasl.kerberos.service.name": "b"}, "both `sasl.kerberos"),
        ({"sasl.jaas.config": f"{MODULE} keyTab=a;"}, "add `useKeyTab=true`"),
        ({"sasl.kerberos.service.name": f"kafka/localhost@{REALM}"}, "only its first part"),
        ({"sasl.jaas.config": "PlainLoginModule required;"}, "use Krb5LoginModule"),
        ({"sasl.username": "alice", "sasl.password": "hunter2"}, "`sasl.password` does not fit"),
    ],
)
def test_unusable_settings(settings, message):
    with pytest.raises(ConfigError, match=message):
        headwater.Admin("127.0.0.1:1", config=GSSAPI | settings)


def test_no_setting_starts_a_program():
    with pytest.warns(UserWarning, match="ignoring `sasl.kerberos.kinit.cmd`"):
        headwater.Admin("127.0.0.1:1", config=GSSAPI | {"sasl.kerberos.kinit.cmd": "false"}).close()


def test_the_missing_library_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "gssapi", None)
    with pytest.raises(MissingLibraryError, match=r"the extra `kerberos`\nhint: .*pip install .?gssapi"):
        headwater.Admin("127.0.0.1:1", config=GSSAPI)


def test_callers_of_a_server_never_get_its_ticket(kafka):
    done = server.headwater("console", "--login", "-b", kafka, *options(GSSAPI), check=False)
    assert b"which GSSAPI cannot check" in done.stderr


@pytest.mark.slow
def test_an_export_waits_for_the_kdc_after_its_ticket_has_expired(kafka, topic, send, realm, tmp_path):
    config = GSSAPI | {"sasl.jaas.config": jaas(realm.add("patient", TICKET_SECONDS), "patient")}
    with headwater.lake.Exporter(topic, kafka, tmp_path, config=config, commit_interval=0.2).start() as exporter:
        send()
        until(lambda: exporter.progress.records == 1)
        with realm.outage():
            time.sleep(TICKET_SECONDS + SESSION_SECONDS)
            send()
            with pytest.raises(HeadwaterError, match="cannot reach the KDC"):
                list_topics(kafka, config | {"default.api.timeout.ms": 2000, "request.timeout.ms": 2000})
        until(lambda: exporter.progress.records == 2, lambda: exporter.progress)


@pytest.mark.slow
def test_an_export_renews_the_ticket_of_the_cache(kafka, topic, send, *, realm, cache, tmp_path):
    realm.add("renewed")
    send()
    realm.kinit("renewed", cache, "-l", "20s", "-r", "1h")
    table = tmp_path / "table"
    command = ["export", topic, "--to", table, "--follow", "--commit-interval", "200ms", "-b", kafka, *options(GSSAPI)]
    with running([*server.HEADWATER, *command]):
        until(lambda: realm.tickets_of("renewed", "TGS_REQ") >= 3)
        send()
        until(lambda: rows_in(table) == 2)
    assert realm.tickets_of("renewed") == 1


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_spark_stream_outlasts_its_tickets(addresses, topic, send, realm, tmp_path):
    send()
    with headwater.Admin(addresses[1]) as admin:
        admin.create_topic(f"{topic}-copy", partitions=1)
    copy = headwater.Topic(f"{topic}-copy", addresses[1])
    login = jaas(realm.add("spark", TICKET_SECONDS), "spark")
    command = [sys.executable, "-m", "support.kerberos_job", tmp_path, addresses[0], topic, login]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with running(command, env=os.environ | {"PYTHONPATH": str(TESTS)}, **pipes) as job:
        assert job.stdout.readline() == "rows: 1\n"
        until(lambda: len(copy.head()) == 1, seconds_max=240)
        time.sleep(TICKET_SECONDS + SESSION_SECONDS)
        send()
        until(lambda: len(copy.head()) == 2, seconds_max=240)
        job.stdin.close()
        assert job.wait() == 0
