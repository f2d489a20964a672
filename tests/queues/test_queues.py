"""`ShareConsumer`, `headwater consume` and other clients in share groups. The slow tests also run on Apache Kafka."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
import warnings
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import headwater as hw
import headwater.aio
import pytest
from headwater._process.platforms import IS_WINDOWS
from support.apache_kafka import Kafka
from support.java import java, java_command
from support.programs import GO_CLIENTS, PROGRAMS, running
from support.secured_server import SERVERS
from support.server import HEADWATER, QUICK_GROUPS, Server, shared_server
from support.server import headwater as command
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning", "ignore:share group .* has no back-off")

BACKOFF = "headwater.retry.backoff.ms"
SETTINGS = {
    **QUICK_GROUPS,
    "group.share.min.record.lock.duration.ms": 1000,
    "group.share.min.heartbeat.interval.ms": 500,
    "group.share.heartbeat.interval.ms": 500,
}
WORKERS = {
    "ours": [sys.executable, str(PROGRAMS / "share_worker.py"), "ours"],
    "confluent": [sys.executable, str(PROGRAMS / "share_worker.py"), "confluent"],
    "franz_go": [GO_CLIENTS, "franz_go_share"],
    "java": java_command(str(PROGRAMS / "ShareWorker.java")),
}
# How often the workers get each value, with a delivery limit of 3.
DELIVERIES = {"accept": [1], "reject": [1], "retry": [1, 2], "fail": [1, 2, 3]}


@pytest.fixture(scope="module", params=SERVERS)
def address(request, tmp_path_factory):
    if request.param == "headwater":
        with shared_server(tmp_path_factory.mktemp("server") / "data", SETTINGS) as server:
            yield server.bootstrap
        return
    kafka = Kafka(tmp_path_factory.mktemp("kafka"), 1)
    settings = {**SETTINGS, "share.coordinator.state.topic.num.partitions": 1}
    kafka.env["KAFKA_SETTINGS"] = "\n".join(f"{name}={value}" for name, value in settings.items())
    try:
        yield kafka.start()
    finally:
        kafka.run("stop")


class Work:
    """A topic with one partition, and a share group of the same name. On Headwater, it retries at once."""

    def __init__(self, address, name, stack):
        self.address = address
        self.name = name
        self.stack = stack
        self.admin = stack.enter_context(hw.Admin(address))
        self.admin.create_topic(name, partitions=1)
        if BACKOFF in self.admin.describe_group_config(name):
            self.configure({BACKOFF: 0, "errors.deadletterqueue.topic.name": ""})

    def add(self, *values, **settings):
        with hw.Producer(self.address, **settings) as producer:
            producer.produce_many(self.name, values)

    def configure(self, changes):
        self.admin.alter_group_config(self.name, changes)
        name, value = next(iter(changes.items()))
        until(lambda: self.admin.describe_group_config(self.name)[name].value == str(value))

    def worker(self, **settings):
        return self.stack.enter_context(hw.ShareConsumer(self.address, self.name, group=self.name, **settings))

    def until_finished(self):
        until(lambda: {row.lag for row in self.admin.lag(self.name)} == {0}, lambda: self.admin.lag(self.name))


@pytest.fixture
def work(address, fresh):
    with ExitStack() as stack:
        yield Work(address, fresh("queue"), stack)


def take(queue, count=1):
    records = []
    while len(records) < count:
        polled = queue.poll(max_records=count - len(records), timeout=60)
        assert polled, f"only {records}"
        records += polled
    return records


def deliveries(records):
    return sorted((record.offset, record.delivery_count) for record in records)


@pytest.mark.parametrize("compression", ["none", "zstd"])
def test_a_new_queue_starts_with_the_waiting_records(work, compression):
    with hw.Producer(work.address, compression_type=compression) as producer:
        for number in range(3):
            producer.produce(work.name, f"[{number}]", key="k", headers={"h": b"v"})
    queue = work.worker(key_deserializer=bytes.decode, value_deserializer=json.loads)
    for number, record in zip(range(3), queue, strict=False):
        assert (record.key, record.value, record.headers) == ("k", [number], [("h", b"v")])
        assert (record.topic, record.offset, record.delivery_count) == (work.name, number, 1)
        assert queue.holds(record)
        assert queue.accept(record)
        assert not queue.holds(record)
    assert [member.member_id for member in work.admin.describe_group(work.name).members] == [queue.member_id]
    queue.close()
    assert work.admin.describe_group(work.name).members == []
    work.until_finished()


@pytest.mark.parametrize("chosen_by", ["group", "client"])
def test_a_queue_can_start_at_the_end(work, chosen_by):
    work.add("old")
    if chosen_by == "group":
        work.configure({"share.auto.offset.reset": "latest"})
    queue = work.worker(**{"auto_offset_reset": "latest"} if chosen_by == "client" else {})
    while not (records := queue.poll(timeout=0.2)):
        work.add("new")
    assert records[0].value == b"new"


@pytest.mark.filterwarnings("ignore:no records yet")
def test_a_worker_follows_a_recreated_topic(work):
    work.add("a")
    queue = work.worker()
    assert queue.accept(take(queue))
    work.admin.delete_topics(work.name)
    assert queue.poll(timeout=0.2) == []
    work.admin.create_topic(work.name, partitions=2)
    with hw.Producer(work.address) as producer:
        for partition in range(2):
            producer.produce(work.name, "new", partition=partition)
    assert deliveries(take(queue, 2)) == [(0, 1), (0, 1)]


@pytest.mark.filterwarnings("ignore:no records yet")
def test_an_unknown_error_of_a_fetch_is_only_a_warning(distant):
    _, relay = distant
    # In an answer to ShareFetch, a partition's error is followed by a null message, another error, and its message.
    only_partition = b"\2" + bytes(4)
    with ExitStack() as stack:
        work = Work(relay.address, "unready", stack)
        topic_id = work.admin.describe_topic(work.name).topic_id
        start = base64.urlsafe_b64decode(topic_id + "==") + only_partition
        relay.edit = lambda answer: answer.replace(start + bytes(6), start + b"\xff\xff" + bytes(4))
        queue = work.worker()
        with warnings.catch_warnings(record=True, action="always") as caught:
            until(lambda: queue.poll(timeout=0.2) or any("UNKNOWN_SERVER_ERROR" in str(w.message) for w in caught))
        relay.edit = lambda answer: answer
        work.add("a")
        assert take(queue)[0].value == b"a"


def test_more_workers_than_partitions_each_take_only_what_they_ask_for(work):
    work.add(*"abcdef")
    queues = [work.worker() for _ in range(3)]
    held = [take(queue, count) for count, queue in enumerate(queues, 1)]
    assert [deliveries(records) for records in held] == [[(0, 1)], [(1, 1), (2, 1)], [(3, 1), (4, 1), (5, 1)]]


def test_polls_without_a_wait_get_records_and_leave_no_fetch_behind(work):
    work.add("a")
    queue = work.worker()
    until(lambda: (records := queue.poll(timeout=0)) and queue.accept(records))
    assert queue.poll(timeout=0.05) == []
    work.add("b")
    assert deliveries(take(work.worker())) == [(1, 1)]


@pytest.mark.parametrize("failure", [ValueError, KeyboardInterrupt, None])
def test_leaving_the_loop_releases_its_record(work, failure):
    work.add("a")
    queue = work.worker()
    with suppress(ValueError, KeyboardInterrupt):
        for _record in queue:
            if failure:
                raise failure
            break
    assert deliveries(take(queue)) == [(0, 2)]
    with pytest.raises(hw.errors.MisuseError, match="already accepted, released or rejected"):
        queue.accept(_record)


def test_a_forgotten_acknowledgement_is_reported(work):
    work.add("a")
    queue = work.worker()
    with pytest.raises(hw.errors.MisuseError, match="did not acknowledge the record at offset 0"):
        list(queue)
    take(queue)
    with pytest.warns(RuntimeWarning, match="released 1 record that the program dropped"):
        assert deliveries(take(queue)) == [(0, 3)]


@pytest.mark.parametrize("ending", [pytest.param("interrupt", marks=pytest.mark.unix("signals")), "kill", None])
def test_the_end_of_the_process_releases_its_record(work, ending):
    work.add("a")
    program = f"""
import headwater, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)
queue = headwater.ShareConsumer({work.address!r}, {work.name!r}, group={work.name!r})
held = queue.poll()
print(flush=True)
if {bool(ending)}:
    queue.poll()
"""
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        if ending == "interrupt":
            process.send_signal(signal.SIGINT)
        elif ending == "kill":
            process.kill()
    killed = 1 if IS_WINDOWS else -signal.SIGKILL
    assert process.returncode == {"interrupt": -signal.SIGINT, "kill": killed, None: 0}[ending]
    assert deliveries(take(work.worker())) == [(0, 2)]


@pytest.mark.unix("fork")
def test_a_forked_child_cannot_touch_the_records_of_its_parent(work):
    work.add("a")
    program = f"""
import headwater, os, sys
with headwater.ShareConsumer({work.address!r}, {work.name!r}, group={work.name!r}) as queue:
    for record in queue:
        if os.fork() == 0:
            try:
                queue.reject(record)
            except RuntimeError as error:
                sys.exit("before the process forked" not in str(error))
        print(os.wait()[1], queue.accept(record))
        break
"""
    assert subprocess.check_output([sys.executable, "-c", program]) == b"0 True\n"


# It needs a renewal in real time. `make test` checks the same in the simulation, in the broker's tests/it/share.rs.
@pytest.mark.slow
def test_a_task_that_outlasts_its_lock_runs_once(work):
    work.configure({"share.record.lock.duration.ms": 4000})
    work.add("a")
    slow = work.worker()
    other = work.worker()
    [record] = take(slow)
    assert other.poll(timeout=6) == []
    assert slow.holds(record)
    assert slow.accept(record)


@pytest.mark.long
def test_a_lost_lock_is_reported_and_does_not_fail_other_records(work):
    work.configure({"share.record.lock.duration.ms": 3000, "share.renew.acknowledge.enable": False})
    work.add("a")
    slow = work.worker()
    other = work.worker()
    [expired] = take(slow)
    assert other.accept(take(other))
    until(lambda: not slow.holds(expired))
    work.add("b")
    [fresh] = take(slow)
    with pytest.warns(hw.errors.LockLostWarning, match=f"offset 0 of {work.name}-0, which may be delivered again"):
        assert not slow.accept([expired, fresh])
    assert slow.accept(fresh)


@pytest.mark.long
@pytest.mark.unix("SIGSTOP")
@pytest.mark.parametrize(
    ("pause", "is_deleted"), [(0, False), (1, False), (1, True)], ids=["at once", "after a renewal", "deleted"]
)
def test_a_suspended_worker_learns_that_another_has_finished_its_record(work, pause, is_deleted):
    work.configure({"share.record.lock.duration.ms": 3000})
    work.add("a")
    program = f"""
import headwater, os, signal, time
with headwater.ShareConsumer({work.address!r}, {work.name!r}, group={work.name!r}) as queue:
    [record] = queue.poll()
    os.kill(os.getpid(), signal.SIGSTOP)
    time.sleep({pause})
    print(queue.holds(record), queue.accept(record))
"""
    worker = [sys.executable, "-c", program]
    with subprocess.Popen(worker, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as suspended:
        try:
            os.waitpid(suspended.pid, os.WUNTRACED)
            time.sleep(3)
            other = work.worker()
            assert other.accept(take(other))
            if is_deleted:
                work.admin.delete_records({(work.name, 0): 1})
            suspended.send_signal(signal.SIGCONT)
            output, errors = suspended.communicate(timeout=60)
        finally:
            suspended.kill()
    assert output == "False False\n"
    assert "LockLostWarning" in errors


@pytest.mark.long
@pytest.mark.unix("SIGSTOP")
def test_a_worker_that_was_suspended_in_a_poll_skips_a_record_whose_lock_has_expired(work):
    work.configure({"share.record.lock.duration.ms": 3000})
    work.add("first")
    program = f"""
import headwater
with headwater.ShareConsumer({work.address!r}, {work.name!r}, group={work.name!r}, fetch_max_wait_ms=1000) as queue:
    for record in queue:
        print(record.value.decode(), queue.accept(record), flush=True)
"""
    worker = [sys.executable, "-c", program]
    with hw.Producer(work.address) as producer, subprocess.Popen(worker, stdout=subprocess.PIPE, text=True) as idle:
        try:
            assert idle.stdout.readline() == "first True\n"
            # Its next fetch is then waiting at the broker, and acquires the record.
            time.sleep(0.2)
            idle.send_signal(signal.SIGSTOP)
            os.waitpid(idle.pid, os.WUNTRACED)
            producer.produce_many(work.name, ["expired"])
            time.sleep(3)
            other = work.worker()
            assert other.accept(take(other))
            other.close()
            idle.send_signal(signal.SIGCONT)
            work.add("last")
            assert idle.stdout.readline() == "last True\n"
        finally:
            idle.kill()


@pytest.mark.long
@pytest.mark.parametrize("is_busy", [False, True], ids=["idle", "busy"])
def test_a_stalled_broker_costs_a_waiting_worker_no_delivery(tmp_path, is_busy):
    settings = (f"{name}={value}" for name, value in SETTINGS.items())
    with Server(tmp_path / "data", *settings) as server, ExitStack() as stack:
        work = Work(server.bootstrap, "stalled", stack)
        # The back-off keeps the first record away after its lock has expired.
        work.configure({"share.record.lock.duration.ms": 4000, BACKOFF: 60_000})
        work.add("first")
        queue = work.worker()
        first = take(queue)
        assert is_busy or queue.accept(first)
        work.add("second")
        server.pause()
        threading.Timer(5, server.resume).start()
        records = take(queue)
        assert deliveries(records) == [(1, 1)]
        assert queue.accept(records)


def test_a_failed_deserializer_costs_only_its_own_record_a_delivery(work):
    work.configure({"share.delivery.count.limit": 2})
    work.add("1", "x", "3")
    queue = work.worker(value_deserializer=int)
    records = []
    failures = 0
    while len(records) < 2 or failures < 2:
        try:
            records += queue.poll(max_records=3)
        except ValueError:
            failures += 1
    assert deliveries(records) == [(0, 1), (2, 1)]
    assert queue.accept(records)
    work.until_finished()


def test_records_that_no_poll_takes_go_to_another_worker(work, request):
    work.add("x", "2")
    queue = work.worker(value_deserializer=int)
    with pytest.raises(ValueError, match="invalid literal"):
        queue.poll(max_records=2)
    records = take(work.worker(), 2)
    if request.node.callspec.params["address"] == "kafka":
        assert deliveries(records) == [(0, 2), (1, 2)]
        with pytest.warns(RuntimeWarning, match="waited 30 s for a poll, which uses up a delivery"):
            queue.poll(timeout=0)
    else:
        assert deliveries(records) == [(0, 2), (1, 1)]
        assert not queue.poll(timeout=0)


def test_a_deserializer_that_ends_the_program_costs_its_record_a_delivery(work):
    work.add("a")
    with pytest.raises(SystemExit), work.worker(value_deserializer=sys.exit) as queue:
        queue.poll()
    assert deliveries(take(work.worker())) == [(0, 2)]


def test_a_new_queue_backs_off_and_keeps_what_it_gives_up(work):
    work.add("a")
    group = f"{work.name}-new"
    with hw.ShareConsumer(work.address, work.name, group=group) as queue:
        records = take(queue)
        began = time.monotonic()
        assert queue.release(records)
        assert queue.reject(take(queue))
        assert time.monotonic() - began > 0.9
    with hw.Consumer(work.address, f"dlq.{group}") as letters:
        assert [letter.value for letter in letters.poll(timeout=60)] == [b"a"]


def test_markers_and_aborted_records_are_skipped(work):
    work.configure({"share.isolation.level": "read_committed"})
    with hw.Producer(work.address, transactional_id=work.name) as producer:
        for value in ("first", "aborted", "last"):
            with suppress(AssertionError), producer.transaction():
                producer.send(work.name, value).result()
                assert value != "aborted"
    work.add("plain")
    queue = work.worker()
    records = take(queue, 3)
    assert [record.value for record in records] == [b"first", b"last", b"plain"]
    assert queue.accept(records)
    work.until_finished()


def test_mistakes_say_what_to_do(work):
    work.add("a")
    queue = work.worker()
    [record] = take(queue)
    copy = pickle.loads(pickle.dumps(record))
    assert copy == record
    for call in (lambda: queue.accept(copy), lambda: work.worker().accept(record)):
        with pytest.raises(hw.errors.MisuseError, match="does not come from this consumer"):
            call()
    with pytest.raises(hw.errors.MisuseError, match="expects a Record"):
        queue.accept(record.value)
    with pytest.raises(hw.errors.MisuseError, match="needs a group"):
        hw.ShareConsumer(work.address, work.name)
    with pytest.raises(hw.errors.ConfigError, match=r"`share\.isolation\.level` for the group"):
        work.worker(isolation_level="read_committed")
    queue.close()
    with pytest.raises(hw.errors.ClosedError):
        queue.accept(record)


def test_the_name_of_a_consumer_group_is_an_error(work):
    work.add("a")
    with hw.Consumer(work.address, work.name, group=work.name, auto_offset_reset="earliest") as consumer:
        next(consumer)
        with pytest.raises(hw.errors.BrokerError, match="GROUP_ID_NOT_FOUND"):
            work.worker().poll()


def test_threads_run_their_own_loops_until_the_consumer_closes(work):
    work.add(*"abcdefgh")
    queue = work.worker()
    together = threading.Barrier(4, timeout=60)
    done = []

    def loop():
        for record in queue:
            together.wait()
            assert queue.accept(record)
            done.append(record)

    with ThreadPoolExecutor(4) as pool, queue:
        loops = [pool.submit(loop) for _ in range(4)]
        until(lambda: len(done) == 8)
    assert {type(one.exception()) for one in loops} == {hw.errors.ClosedError}
    assert deliveries(done) == [(offset, 1) for offset in range(8)]


def test_cancelled_tasks_release_their_records_and_cancelled_polls_lose_none(work):
    async def main():
        async with hw.aio.ShareConsumer(work.address, work.name, group=work.name) as queue:
            started = asyncio.Queue()

            async def loop():
                async for record in queue:
                    started.put_nowait(record)
                    await asyncio.Event().wait()

            tasks = [asyncio.create_task(loop()) for _ in range(3)]
            first = [await started.get() for _ in tasks]
            for task in tasks:
                task.cancel()
            records = []
            while len(records) < 6:
                poll = asyncio.create_task(queue.poll())
                await asyncio.sleep(0.001)
                records += [] if poll.cancel() else poll.result()
            assert await queue.accept(records)
            return deliveries(first), deliveries(records)

    work.add(*"abcdef")
    assert asyncio.run(main()) == ([(0, 1), (1, 1), (2, 1)], [(0, 2), (1, 2), (2, 2), (3, 1), (4, 1), (5, 1)])


def test_the_command_accepts_only_what_it_has_printed(work):
    work.add(*"abcde")
    consume = ["consume", work.name, "-b", work.address, "--share-group", work.name]
    assert command(*consume, "-n", "2").stdout == b"a\nb\n"
    reader, writer = os.pipe()
    os.close(reader)
    subprocess.run([*HEADWATER, *consume], stdout=writer, check=False)
    os.close(writer)
    assert command(*consume).stdout == b"c\nd\ne\n"
    work.until_finished()
    assert b"there is no topic" in command("consume", "missing", *consume[2:], check=False).stderr


@pytest.mark.parametrize(
    "clients",
    [
        "confluent",
        "ours confluent",
        pytest.param("franz_go", marks=pytest.mark.external),
        pytest.param("java", marks=pytest.mark.slow),
        pytest.param("ours confluent franz_go java", marks=pytest.mark.slow),
    ],
)
def test_clients_accept_release_and_reject(work, clients):
    work.configure({"share.auto.offset.reset": "earliest", "share.delivery.count.limit": 3})
    seen = {client: [] for client in clients.split()}
    processes = [
        work.stack.enter_context(
            running([*WORKERS[client], work.address, work.name, work.name], lambda *line, into=into: into.append(line))
        )
        for client, into in seen.items()
    ]
    values = []
    while len(values) < 40 or not all(seen.values()):
        assert all(process.poll() is None for process in processes)
        # The keys make the batch so large that Headwater cuts the retries out of it.
        with hw.Producer(work.address, linger_ms=1000) as producer:
            for value in [*DELIVERIES, *DELIVERIES]:
                producer.produce(work.name, value, key="k" * 200)
        values += [*DELIVERIES, *DELIVERIES]
        time.sleep(0.2)
    expected = {offset: DELIVERIES[value] for offset, value in enumerate(values)}
    until(lambda: sum(map(len, seen.values())) >= sum(map(len, expected.values())), lambda: seen)
    work.until_finished()
    counts = defaultdict(list)
    for _, offset, count in sorted(line for lines in seen.values() for line in lines):
        counts[offset].append(int(count))
    assert counts == expected
    assert all(process.poll() is None for process in processes)


@pytest.mark.slow
def test_the_tools_of_kafka(work):
    def tool(name, *arguments):
        return java(f"org.apache.kafka.tools.consumer.{name}", "--bootstrap-server", work.address, *arguments)

    def groups(*arguments):
        return tool("group.ShareGroupCommand", "--group", work.name, *arguments)

    work.add(*"abc")
    topic = ["--topic", work.name]
    with work.worker() as queue:
        assert queue.accept(take(queue))
        assert queue.member_id in groups("--describe", "--members")
        until(lambda: work.admin.lag(work.name).total == 2)
        *_, name, partition, _start, lag = groups("--describe").split()
        assert (name, partition, lag) == (work.name, "0", "2")
    assert tool("ConsoleShareConsumer", "--group", work.name, *topic, "--max-messages", "2").split() == ["b", "c"]
    work.until_finished()
    groups("--reset-offsets", *topic, "--to-earliest", "--execute")
    with work.worker() as queue:
        assert deliveries(take(queue, 3)) == [(0, 1), (1, 1), (2, 1)]
    assert "Successful" in groups("--delete-offsets", *topic)
    assert work.name in tool("group.ShareGroupCommand", "--list")
    assert "successful" in groups("--delete")
