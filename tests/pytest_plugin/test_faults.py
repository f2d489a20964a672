"""`headwater.testing.Faults`."""

import contextlib
import errno
import socket
import threading
import time

import headwater
import pytest
from headwater._faults.fault import PERMANENT_ERRORS, TEMPORARY_ERRORS
from headwater._faults.link import STRANGERS_MAX
from headwater.errors import BrokerError, ClosedError, HeadwaterError, MisuseError
from headwater.testing import Faults, wait_for_records
from support import REPOSITORY, wire
from support.server import QUICK_GROUPS

pytestmark = pytest.mark.strict_warnings


@pytest.fixture(scope="module")
def headwater_broker_config():
    """No member sends a heartbeat within the timeout of a test, unless a rejected commit makes it."""
    return {
        **QUICK_GROUPS,
        "group.consumer.heartbeat.interval.ms": 600_000,
        "group.consumer.max.heartbeat.interval.ms": 600_000,
        "group.consumer.session.timeout.ms": 900_000,
        "group.consumer.max.session.timeout.ms": 900_000,
    }


@pytest.fixture
def faults(broker):
    with Faults(broker) as faults:
        yield faults


def values(topic, cluster, count=0):
    return [record.value for record in wait_for_records(topic, cluster, count, timeout=60)]


def member(target, topic, **settings):
    return headwater.Consumer(
        target, topic, group=topic, auto_offset_reset="earliest", enable_auto_commit=False, **settings
    )


@pytest.mark.parametrize(
    ("action", "stored", "sentence"),
    [
        ("lose_answer", b"abbbc", "was stored, but its acknowledgement was lost"),
        ("fail", b"abc", "failed with NOT_LEADER_OR_FOLLOWER"),
        ("disconnect", b"abc", "was lost, because its connection broke"),
    ],
)
def test_a_write_of_the_chosen_topic(faults, target, topic, headwater_topic, *, action, stored, sentence):
    getattr(faults, action)("produce", topic=headwater_topic, times=2, after=1)
    with headwater.Producer(target, enable_idempotence=False, retry_backoff_ms=1) as producer:
        for value in "abc":
            producer.send(topic, value).result()
            producer.send(headwater_topic, value).result()
    assert b"".join(values(headwater_topic, target)) == stored
    assert len(values(topic, target)) == 3
    assert faults.happened == [f"the {nth} write to `{headwater_topic}` {sentence}" for nth in ("second", "third")]


def test_an_error_spares_the_other_topics_of_its_request(faults, broker, topic, headwater_topic):
    faults.fail("produce", "INVALID_RECORD", topic=topic)
    data = [
        {"name": name, "partition_data": [{"index": 0, "records": wire.batch()}]} for name in (topic, headwater_topic)
    ]
    with wire.Connection(broker.bootstrap_servers) as connection:
        assert wire.errors(connection.call("Produce", 9, acks=-1, topic_data=data)) == ["INVALID_RECORD"]
    assert (values(topic, broker), values(headwater_topic, broker)) == ([], [b"value"])


def test_the_batches_behind_a_rejected_first_one_are_rejected_too(faults, broker, headwater_topic):
    def write(sequence):
        partitions = [{"index": 0, "records": wire.batch(str(sequence).encode(), 77, 0, sequence=sequence)}]
        data = [{"name": headwater_topic, "partition_data": partitions}]
        return wire.errors(connection.call("Produce", 9, acks=-1, topic_data=data))

    faults.fail("produce")
    with wire.Connection(broker.bootstrap_servers) as connection:
        assert [write(0), write(1)] == [["NOT_LEADER_OR_FOLLOWER"]] * 2
        assert [write(0), write(1)] == [[], []]
    assert values(headwater_topic, broker) == [b"0", b"1"]


def test_a_slow_write_is_stored_before_its_answer(faults, broker, headwater_topic):
    faults.delay("produce", "300ms")
    with headwater.Producer(broker) as producer:
        started = time.monotonic()
        producer.send(headwater_topic, "a").result()
        assert time.monotonic() - started >= 0.3
    assert faults.happened[0].endswith("was stored, but its acknowledgement took 0.3 s")


def test_reads_fail_but_not_those_of_wait_for_records(faults, target, headwater_topic):
    faults.disconnect("fetch")
    faults.fail("fetch")
    faults.fail("fetch", "TOPIC_AUTHORIZATION_FAILED", topic=headwater_topic)
    with headwater.Producer(target) as producer:
        producer.produce(headwater_topic, "a")
    assert values(headwater_topic, target) == [b"a"]
    assert faults.happened == []
    with headwater.Consumer(target, headwater_topic) as consumer, pytest.raises(HeadwaterError) as raised:
        consumer.poll(60)
    assert raised.value.code == "TOPIC_AUTHORIZATION_FAILED"


def test_a_commit_fails_or_loses_its_answer(faults, broker, headwater_topic):
    partition = (headwater_topic, 0)
    faults.fail("commit", "OFFSET_METADATA_TOO_LARGE", group="chosen")
    faults.lose_answer("commit", topic=headwater_topic, group="chosen")
    with headwater.Consumer(broker, group="other") as other, headwater.Consumer(broker, group="chosen") as chosen:
        other.commit({partition: 1})
        with pytest.raises(BrokerError, match="OFFSET_METADATA_TOO_LARGE"):
            chosen.commit({partition: 1})
        assert chosen.committed([partition]) == {partition: None}
        chosen.commit({partition: 1})
    assert faults.happened[1] == "the first commit of the group `chosen` was stored, but its answer was lost"


@pytest.mark.parametrize(
    "settings",
    [{"heartbeat_interval_ms": 280_000, "session_timeout_ms": 290_000}, {"group_protocol": "consumer"}],
    ids=["classic", "consumer"],
)
def test_a_rebalance_rejects_the_commit_and_delivers_again(faults, broker, headwater_topic, settings):
    with headwater.Producer(broker) as producer:
        producer.produce(headwater_topic, "a")
    faults.rebalance(group=headwater_topic)
    with member(broker, headwater_topic, **settings) as consumer:
        assert len(consumer.poll(60)) == 1
        with pytest.raises(BrokerError, match="the group rebalanced"):
            consumer.commit()
        assert [record.offset for record in consumer.poll(60)] == [0]
        consumer.commit()


def test_the_end_of_a_transaction_is_chosen_by_its_topic(faults, broker, topic, headwater_topic):
    faults.fail("end_transaction", topic=headwater_topic)
    faults.lose_answer("end_transaction", topic=headwater_topic, times=2)
    with headwater.Producer(broker, transactional_id=topic) as producer:
        for name in (topic, headwater_topic):
            assert faults.happened == []
            with producer.transaction():
                producer.produce(name, "a")
    assert values(headwater_topic, broker, 1) == [b"a"]
    assert faults.happened[0] == "the second end of a transaction failed with COORDINATOR_LOAD_IN_PROGRESS"
    assert faults.happened[1] == "the second end of a transaction succeeded, but its answer was lost"


def test_a_fault_that_never_happens_is_reported(broker, headwater_topic):
    faults = Faults(broker)
    faults.lose_answer("produce", topic="misspelled", times=2)
    with headwater.Producer(broker) as producer:
        producer.produce(headwater_topic, "a")
    assert faults.pending == ["lose_answer('produce', topic='misspelled') happened 0 of 2 times"]
    with pytest.raises(AssertionError, match=f"(?s)misspelled.*requests were: produce `{headwater_topic}`"):
        faults.close()


def test_an_exception_is_kept_and_gets_a_note(broker):
    with pytest.raises(KeyError) as raised, Faults(broker) as faults:
        raise KeyError(faults.rebalance())
    assert "pending: rebalance()" in raised.value.__notes__[0]


def test_new_faults_end_the_previous_ones_and_nothing_is_left(broker, headwater_topic):
    previous = Faults(broker)
    previous.fail("produce", "INVALID_RECORD")
    with Faults(broker), headwater.Producer(broker) as producer:
        producer.produce(headwater_topic, "a")
    with pytest.raises(ClosedError):
        previous.rebalance()
    assert "headwater-faults" not in [thread.name for thread in threading.enumerate()]


def test_a_connection_without_the_secret_is_closed(faults):
    port, secret = faults._link.address.split()
    with socket.create_connection(("127.0.0.1", int(port))) as stranger:
        stranger.sendall(b"0" * len(secret) + b"\n")
        assert stranger.recv(1) == b""


def test_strangers_can_neither_use_up_the_files_nor_free_the_port(faults, broker, monkeypatch):
    errors = [OSError(errno.EMFILE, "Too many open files")]
    accept = socket.socket.accept

    def accept_after_an_error(listener):
        if errors:
            raise errors.pop()
        return accept(listener)

    monkeypatch.setattr(socket.socket, "accept", accept_after_an_error)
    monkeypatch.setattr("headwater._faults.link._SECRET_SECONDS_MAX", 1000)
    address = ("127.0.0.1", int(faults._link.address.split()[0]))
    with contextlib.ExitStack() as stack:
        strangers = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(STRANGERS_MAX + 1)]
        assert strangers[0].recv(1) == b""
        faults.fail("produce")
        with headwater.Producer(broker) as producer:
            producer.produce("among-strangers", "a")
    assert not errors
    assert faults.happened


def test_wrong_arguments_get_a_hint(faults, broker):
    for call, text in [
        (lambda: Faults(broker.bootstrap_servers), "not its address"),
        (lambda: faults.fail("write"), "one of 'produce'"),
        (lambda: faults.fail("produce", "NOT_COORDINATOR"), "use one of NOT_LEADER"),
        (lambda: faults.fail("commit", "ILLEGAL_GENERATION"), "call `rebalance"),
        (lambda: faults.disconnect("fetch", group="billing"), "has no group"),
        (lambda: faults.rebalance(times=0), "≥ 1"),
    ]:
        with pytest.raises(MisuseError, match=text):
            call()


def test_the_reference_lists_the_errors():
    page = (REPOSITORY / "docs/reference/python/testing.md").read_text("utf-8")
    for request, temporary in TEMPORARY_ERRORS.items():
        errors = temporary + PERMANENT_ERRORS[request]
        assert set(errors) <= set(wire.ERRORS.values())
        cells = [", ".join(f"`{name}`" for name in names) for names in (temporary, PERMANENT_ERRORS[request])]
        assert f"| `{request}` | {' | '.join(cells)} |" in page


@pytest.mark.long
def test_a_secure_cluster_counts_across_its_nodes_and_their_restarts():
    with headwater.Cluster(2, secure=True) as cluster, Faults(cluster) as faults:
        address = cluster.bootstrap_servers
        settings = cluster.client_settings()
        with headwater.Admin(address, **settings) as admin:
            admin.create_topic("orders", partitions=2, replication_factor=2)
        faults.lose_answer("produce")
        faults.lose_answer("produce", after=2)
        # Followers fetch too, but get no faults.
        faults.disconnect("fetch")
        with headwater.Producer(address, enable_idempotence=False, **settings) as producer:
            producer.send("orders", "a", partition=0).result()
            cluster.restart(1)
            producer.send("orders", "b", partition=1).result()
        records = wait_for_records("orders", address, 4, timeout=60, config=settings)
        assert [record.value for record in records] == [b"a", b"a", b"b", b"b"]
        assert len(faults.pending) == 1
        with headwater.Consumer(address, "orders", **settings) as consumer:
            assert consumer.poll(60)
