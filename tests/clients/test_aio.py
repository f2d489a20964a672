"""`headwater.aio`: the same API as the blocking clients, a free event loop, and cancellation at any point.

Nothing here measures time. A call that blocked the loop would hang, because only the loop can end its wait.
"""

import ast
import asyncio
import functools
import gc
import importlib.util
import inspect
import os
import random
import re
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
import requests
from headwater import aio
from headwater._process.platforms import IS_WINDOWS
from headwater.aio import _loop
from headwater.testing import fresh_topic, wait_for_records
from support.server import Server
from support.waiting import until_async

pytestmark = pytest.mark.strict_warnings

ROOT = Path(__file__).parents[2]
GROUP = {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 20, "fetch_max_wait_ms": 20}
SMALL_BUFFER = {"buffer_memory": 4096, "batch_size": 512, "linger_ms": 0}
CANCELLED = object()
# Windows has no uvloop.
LOOPS = {name: importlib.import_module(name) for name in ("asyncio", "uvloop") if importlib.util.find_spec(name)}


def on_both_loops(test):
    @functools.wraps(test)
    def wrapper(run, **fixtures):
        run(test(**fixtures))

    parameters = [
        *inspect.signature(test).parameters.values(),
        inspect.Parameter("run", inspect.Parameter.KEYWORD_ONLY),
    ]
    wrapper.__signature__ = inspect.Signature(parameters)
    return pytest.mark.parametrize("run", [loop.run for loop in LOOPS.values()], ids=list(LOOPS))(wrapper)


@pytest.fixture
def topic(headwater_topic):
    return headwater_topic


@pytest.fixture
def silent():
    """The address of a server that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def fill(broker, topic, count):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, map(str, range(count)))


def numbers(broker, topic, count=0):
    return [int(record.value) for record in wait_for_records(topic, broker, count, timeout=60)]


def committed(broker, topic):
    return sum(found.offset for found in headwater.Admin(broker).list_group_offsets(topic).values())


async def cancel_after(call, steps=1, seconds=0):
    """Returns the result of a call, or `CANCELLED` if it takes more iterations of the loop."""
    task = asyncio.ensure_future(call)
    for _ in range(steps):
        await asyncio.sleep(seconds)
    task.cancel()
    await asyncio.wait([task])
    return CANCELLED if task.cancelled() else task.result()


async def cancel_at_random(call, rng):
    return await cancel_after(call, rng.randrange(6), rng.choice([0, 0, 0.001]))


@pytest.mark.parametrize("name", aio.__all__)
def test_both_styles_have_the_same_api(name):
    def public(cls):
        return {member for member in dir(cls) if not member.startswith("_")}

    def parameters(function):
        return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()][1:]

    blocking = getattr(headwater, name)
    ours = getattr(aio, name)
    assert public(ours) == public(blocking)
    methods = {member for member in public(blocking) if callable(getattr(blocking, member))}
    for method in methods:
        assert parameters(getattr(ours, method)) == parameters(getattr(blocking, method)), method

    stub = ast.parse(Path(headwater.__file__).with_name("_headwater.pyi").read_text())
    [new] = [node.body[1] for node in stub.body if getattr(node, "name", "") == name]
    init = ast.parse(inspect.getsource(ours)).body[0].body[1]
    assert ast.unparse(init.args).removeprefix("self") == ast.unparse(new.args).removeprefix("cls")

    listed = "".join(re.findall(rf"- \*\*{name}:.*", (ROOT / "docs/reference/python/asyncio.md").read_text()))
    plain = {method for method in methods if not inspect.iscoroutinefunction(getattr(ours, method))}
    # The consumer's `close` is a plain function that returns a coroutine.
    assert plain - {"close"} == set(re.findall(r"`(\w+)`", listed))


@pytest.mark.parametrize("name", ["produce", "send"])
def test_the_fast_paths_take_every_argument(name):
    method = getattr(aio.Producer, name)
    actual = inspect.signature(method, follow_wrapped=False).parameters
    assert [one for one in actual if one != "_"] == list(inspect.signature(method).parameters)
    with pytest.raises(TypeError, match="by position"):
        asyncio.run(method(None, "topic", "value", "key"))


@on_both_loops
async def test_results_and_errors(target, topic):
    partition = (topic, 0)
    reports = []
    fields = {"key": b"k", "headers": [("h", b"v")], "partition": 0, "timestamp": 7}
    async with aio.Producer(target, value_serializer=lambda number: b"%d" % number) as producer:
        await producer.produce(topic, 0, **fields, on_delivery=lambda error, metadata: reports.append(metadata.offset))
        deliveries = [await producer.send(topic, number, **fields) for number in range(1, 200)]
        assert [metadata.offset for metadata in await asyncio.gather(*deliveries)] == list(range(1, 200))
    assert reports == [0]
    async with aio.Consumer(target, topic, value_deserializer=int) as consumer:
        for number in range(2):
            record = await anext(consumer)
            assert (record.value, {name: getattr(record, name) for name in fields}) == (number, fields)
        assert await consumer.position(partition) == 2
        assert await consumer.seek(partition, 199) is None
        assert [record.value for record in await consumer.poll()] == [199]
    async with aio.Admin(target) as admin:
        assert await admin.describe_topic(topic) == headwater.Admin(target).describe_topic(topic)
        with pytest.raises(headwater.errors.BrokerError, match="exists"):
            await admin.create_topic(topic)
    for call in (producer.produce(topic), consumer.poll(), anext(consumer), admin.list_topics()):
        with pytest.raises(headwater.errors.ClosedError):
            await call


@on_both_loops
async def test_mixing_the_styles_is_explained(broker, topic):
    with headwater.Producer(broker) as blocking, pytest.raises(headwater.errors.MisuseError, match=r"aio\.Producer"):
        await blocking.send(topic)
    async with aio.Producer(broker, linger_ms=60_000) as producer:
        delivery = await producer.send(topic)
        with pytest.raises(headwater.errors.MisuseError, match="await delivery"):
            delivery.result()
        assert await cancel_after(delivery) is CANCELLED
    assert await delivery == delivery.result()
    with pytest.raises(headwater.errors.MisuseError, match="value_deserializer"):
        aio.Consumer(broker, value_deserializer=asyncio.sleep)


@on_both_loops
async def test_waiting_calls_use_neither_the_loop_nor_threads(silent):
    producer = aio.Producer(silent)
    consumer = aio.Consumer(silent, "t")
    admin = aio.Admin(silent)
    threads = set(threading.enumerate())
    for call in (
        producer.produce("t"),
        producer.produce_many("t", ["a"]),
        producer.send_arrow("t", pa.table({"a": [1]})),
        producer.send_arrow("u", pa.table({"a": [1]}), value_format="avro", schema_registry=f"http://{silent}"),
        producer.poll(None),
        consumer.poll(),
        consumer.poll_arrow(),
        consumer.seek(("t", 0), 0),
        admin.list_topics(),
    ):
        assert await cancel_after(call, 5) is CANCELLED
    # On Windows, one thread for each loop waits for its socket.
    assert [new.name for new in set(threading.enumerate()) - threads] == ["headwater-reader"] * IS_WINDOWS
    # aiokafka #628: each poll that timed out left a waiter behind.
    assert _loop._by_loop[asyncio.get_running_loop()].operations == {}


@pytest.mark.long
@on_both_loops
async def test_the_timeouts_of_queued_sends_do_not_add_up(silent):
    async with aio.Producer(silent, max_block_ms=500) as producer:
        errors = await asyncio.gather(*(producer.produce("t") for _ in range(600)), return_exceptions=True)
    assert {type(error) for error in errors} == {headwater.errors.TimedOutError}


@on_both_loops
async def test_calls_that_are_always_ready_let_other_tasks_run(broker, topic):
    fill(broker, topic, 400)
    async with aio.Producer(broker) as producer, aio.Consumer(broker, topic) as consumer:
        for call in (lambda: anext(consumer), lambda: producer.produce(topic), lambda: consumer.poll(timeout=0)):
            await call()
            other = asyncio.create_task(asyncio.sleep(0))
            for _ in range(10):
                threading.Event().wait(0.005)
                await call()
            assert other.done()


@on_both_loops
async def test_tasks_keep_their_order_through_a_full_buffer_and_close(broker, topic):
    producer = aio.Producer(broker, **SMALL_BUFFER)
    values = [f"{number:50}" for number in range(700)]
    await asyncio.gather(
        *(producer.produce(topic, value) for value in values[:300]),
        producer.produce_many(topic, values[300:450]),
        producer.send_arrow(topic, pa.table({"v": values[450:600]}), value="v"),
        *(producer.send(topic, value) for value in values[600:]),
        producer.close(),
    )
    assert numbers(broker, topic) == list(range(700))


@on_both_loops
async def test_exactly_the_sends_that_returned_arrive(broker, topic):
    rng = random.Random(1)
    unsent = iter(range(600))
    sent = []

    async def work():
        for number in unsent:
            call = rng.choice([producer.produce, producer.send])(topic, f"{number:200}")
            if await cancel_at_random(call, rng) is not CANCELLED:
                sent.append(number)

    async with aio.Producer(broker, **SMALL_BUFFER) as producer:
        await producer.partitions_for(topic)
        await asyncio.gather(*(work() for _ in range(8)))
        await cancel_after(producer.close())
    assert 0 < len(sent) < 600
    assert numbers(broker, topic) == sorted(sent)


@on_both_loops
async def test_cancelled_polls_lose_nothing_and_commit_only_received_records(broker, topic):
    fill(broker, topic, 1000)
    rng = random.Random(2)
    received = []

    async def read(kind):
        if kind == 0:
            received.append((await anext(consumer)).offset)
        elif kind == 1:
            received.extend(record.offset for record in await consumer.poll(max_records=20))
        else:
            received.extend(
                pa.table(await consumer.poll_arrow(max_records=20, value_format="bytes"))["offset"].to_pylist()
            )

    async def work():
        while len(received) < 500:
            await cancel_at_random(read(rng.randrange(3)), rng)
            if rng.random() < 0.1 and received:
                await cancel_at_random(consumer.commit(), rng)
                assert committed(broker, topic) <= len(received)

    async with aio.Consumer(broker, topic, group=topic, auto_commit_interval_ms=10, **GROUP) as consumer:
        await asyncio.gather(work(), work(), work())
    assert received == list(range(committed(broker, topic)))


@on_both_loops
async def test_a_cancellation_that_arrives_with_the_records(broker, topic):
    async with aio.Consumer(broker, topic, group=topic, **GROUP) as consumer:
        polling = asyncio.create_task(consumer.poll())
        await until_async(consumer.positions)
        fill(broker, topic, 1)
        while not consumer.high_watermark((topic, 0)):
            threading.Event().wait(0.005)
        assert await cancel_after(polling, 0) is CANCELLED
    assert committed(broker, topic) == 0


@on_both_loops
async def test_a_slow_registry_and_a_cancelled_decoding(broker, topic, headwater_registry):
    asked = asyncio.Event()
    may_answer = asyncio.Event()

    async def forward(reader, writer):
        path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
        asked.set()
        await may_answer.wait()
        body = requests.get(headwater_registry + path).content
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        writer.close()

    async with aio.Producer(broker) as producer:
        await producer.send_arrow(topic, pa.table({"n": [7]}), value_format="avro")
    consumer = aio.Consumer(broker, topic, group=topic, **GROUP)
    async with await asyncio.start_server(forward, "127.0.0.1") as server, consumer:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        poll = functools.partial(consumer.poll_arrow, value_format="avro", schema_registry=url)
        while not asked.is_set():
            assert await cancel_after(poll(), 2, 0.001) is CANCELLED
        assert (await consumer.commit())[topic, 0].offset == 0
        may_answer.set()
        # Each call is too short to fetch and decode again.
        while (batch := await cancel_after(poll())) is CANCELLED:
            pass
        assert pa.table(batch)["n"].to_pylist() == [7]


@on_both_loops
async def test_callbacks_outlive_cancelled_polls_and_hold_back_the_rebalance(broker, topic):
    fill(broker, topic, 10)
    rng = random.Random(3)
    events = []
    may_commit = asyncio.Event()

    async def on_assign(partitions):
        await asyncio.sleep(0.02)
        await first.seek(partitions[0], 9)
        events.append("assigned")

    async def on_revoke(partitions):
        events.append("revoking")
        await may_commit.wait()
        await first.commit()

    settings = {"group": topic, "enable_auto_commit": False, "partition_assignment_strategy": "range", **GROUP}
    async with aio.Consumer(broker, **settings) as first, aio.Consumer(broker, **settings) as second:
        first.subscribe(topic, on_assign=on_assign, on_revoke=on_revoke)
        while (record := await cancel_at_random(anext(first), rng)) is CANCELLED:
            pass
        assert record.offset == 9
        second.subscribe(topic)
        while "revoking" not in events:
            await cancel_at_random(first.poll(), rng)
        for call in (first.poll(), first.poll_arrow(), first.close()):
            assert await cancel_after(call, 3, 0.005) is CANCELLED
        may_commit.set()
    assert (events, committed(broker, topic)) == (["assigned", "revoking"], 10)


@on_both_loops
async def test_a_callback_that_polls_fails_the_poll_instead_of_hanging(broker, topic):
    async with aio.Consumer(broker, group=topic) as consumer:
        consumer.subscribe(topic, on_assign=lambda _: consumer.poll())
        with pytest.raises(headwater.errors.MisuseError, match="cannot poll"):
            await consumer.poll()


@on_both_loops
async def test_close_ends_the_polls_of_other_tasks(broker, topic):
    async with aio.Consumer(broker, topic, group=topic) as consumer:
        polls = asyncio.gather(consumer.poll(), anext(consumer), consumer.poll_arrow(), return_exceptions=True)
        await until_async(consumer.assignment)
        assert len(await consumer.poll(timeout=0.01)) == len(await consumer.poll_arrow(timeout=0)) == 0
    assert [type(error) for error in await polls] == [headwater.errors.ClosedError] * 3


@on_both_loops
async def test_a_second_cancellation_during_a_callback_leaves_the_group(broker, topic):
    async def on_assign(_):
        while task.cancel():
            await asyncio.sleep(0.001)

    async def work():
        async with consumer:
            await consumer.poll()

    consumer = aio.Consumer(broker, group=topic, **GROUP)
    consumer.subscribe(topic, on_assign=on_assign)
    await asyncio.wait([task := asyncio.create_task(work())])
    assert "closed" in repr(consumer)
    await until_async(lambda: not headwater.Admin(broker).describe_group(topic).members)


@on_both_loops
@pytest.mark.parametrize("wrap", [lambda call: call, asyncio.shield], ids=["same task", "other task"])
async def test_close_in_finally_awaits_on_revoke_without_the_record_in_progress(broker, topic, wrap):
    async def on_revoke(_):
        await asyncio.sleep(0)
        with pytest.raises(headwater.errors.ClosedError):
            await asyncio.create_task(consumer.poll())
        await consumer.commit()

    async def work():
        try:
            async for record in consumer:
                if record.offset == 3:
                    asyncio.current_task().cancel()
                    await asyncio.sleep(600)
        finally:
            await wrap(consumer.close())

    fill(broker, topic, 10)
    consumer = aio.Consumer(broker, group=topic, enable_auto_commit=False, **GROUP)
    consumer.subscribe(topic, on_revoke=on_revoke)
    await asyncio.wait([task := asyncio.create_task(work())])
    assert (task.cancelled(), committed(broker, topic)) == (True, 3)


@on_both_loops
async def test_the_record_in_progress_is_not_committed(broker, topic):
    async def work():
        async with aio.Consumer(broker, topic, group=topic, **GROUP) as consumer:
            async for record in consumer:
                if record.offset == 3:
                    asyncio.current_task().cancel()
                    await asyncio.sleep(600)

    fill(broker, topic, 10)
    await asyncio.wait([asyncio.create_task(work())])
    assert committed(broker, topic) == 3


@on_both_loops
async def test_commits_of_several_tasks_keep_their_order(broker, topic):
    async with aio.Consumer(broker, group=topic) as consumer:
        await asyncio.gather(*(consumer.commit({(topic, 0): offset}) for offset in range(20)))
    assert committed(broker, topic) == 19


@on_both_loops
async def test_cancelled_transactions_copy_each_record_once(broker, topic):
    async def copy():
        records = await consumer.poll(max_records=5)
        async with producer.transaction():
            await producer.produce_many(output, [record.value for record in records])
            await producer.send_offsets_to_transaction(consumer.positions(), consumer)

    fill(broker, topic, 30)
    rng = random.Random(4)
    partition = (topic, 0)
    position = 0
    patience = 2
    consumer = aio.Consumer(broker, group=topic, enable_auto_commit=False, **GROUP)
    with fresh_topic(broker) as output:
        async with aio.Producer(broker, transactional_id=topic) as producer, consumer:
            consumer.assign([partition])
            while position < 30:
                patience += 2
                await cancel_after(copy(), rng.randrange(patience), 0.001)
                await producer.init_transactions()
                found = (await consumer.committed([partition]))[partition]
                await consumer.seek(partition, position := found.offset if found else 0)
        assert numbers(broker, output, 30) == list(range(30))


@on_both_loops
async def test_tasks_take_turns_in_transactions(broker, topic):
    async def write(number):
        async with producer.transaction():
            await producer.produce(topic, str(number))
            if number == 1:
                await write(9)

    async with aio.Producer(broker, transactional_id=topic) as producer:
        results = await asyncio.gather(*map(write, range(3)), return_exceptions=True)
    assert isinstance(results[1], headwater.errors.MisuseError)
    assert numbers(broker, topic, 2) == [0, 2]


@on_both_loops
async def test_a_commit_continues_after_a_cancellation_and_its_failure_is_raised(broker):
    async def write(value):
        async with producer.transaction():
            await producer.produce(topic, value)
            asyncio.current_task().cancel()

    with fresh_topic(broker, topic_config={"max.message.bytes": 1000}) as topic:
        async with aio.Producer(broker, transactional_id=topic) as producer:
            calls = map(write, ["1", bytes(2000), "3"])
            results = await asyncio.gather(*calls, return_exceptions=True)
        assert headwater.errors.TransactionError in map(type, results)
        assert numbers(broker, topic, 1)[0] == 1


@on_both_loops
async def test_dropped_clients_close_in_the_background(broker, topic):
    producer = aio.Producer(broker, linger_ms=60_000)
    consumer = aio.Consumer(broker, topic, group=topic, **GROUP)
    await producer.produce(topic, "1")
    del producer
    assert (await anext(consumer)).value == b"1"
    del consumer
    await until_async(lambda: not headwater.Admin(broker).describe_group(topic).members)
    assert committed(broker, topic) == 0


@pytest.mark.slow
def test_a_dropped_producer_warns_of_lost_records_without_blocking(tmp_path):
    async def main():
        producer = aio.Producer(server.bootstrap)
        await producer.partitions_for("t")
        server.pause()
        await producer.produce("t")
        with pytest.warns(RuntimeWarning, match="not delivered") as caught:  # noqa: PT031
            del producer
            assert not caught
            await until_async(lambda: len(caught))
        server.resume()

    with Server(tmp_path) as server:
        asyncio.run(main())


@on_both_loops
async def test_closing_a_generator_or_a_coroutine_inside_the_block(broker, topic):
    async def stream(consumer):
        async with consumer:
            yield

    async def follow(consumer):
        async with consumer:
            await consumer.poll()

    generator = stream(consumer := aio.Consumer(broker, topic, group=topic))
    await anext(generator)
    await generator.aclose()
    assert "closed" in repr(consumer)
    coroutine = follow(aio.Consumer(broker, topic, group=topic))
    coroutine.send(None)
    # Raises if the block awaits.
    coroutine.close()


@on_both_loops
async def test_a_poll_that_the_memory_limit_ends_early_loses_nothing(broker, topic):
    async with aio.Producer(broker, compression_type="zstd") as producer:
        await producer.produce_many(topic, [bytes(100_000)] * 30)
    offsets = []
    async with aio.Consumer(broker, topic, headwater_decoded_bytes_max=1 << 20) as consumer:
        while len(offsets) < 30:
            batch = await consumer.poll_arrow(timeout=60)
            assert 0 < len(batch) < 30
            offsets += pa.table(batch)["offset"].to_pylist()
    assert offsets == list(range(30))


def test_tls_and_logins():
    async def main(address, settings):
        async with aio.Admin(address, **settings) as admin, aio.Producer(address, **settings) as producer:
            await admin.set_scram_credentials("alice", "secret")
            await producer.produce("t", "1")
        assert len(wait_for_records("t", address, timeout=60, config=settings)) == 1
        async with aio.Consumer(address, "t", **broker.client_settings("alice", "wrong")) as consumer:
            with pytest.raises(headwater.errors.AuthenticationError):
                await consumer.poll()

    with headwater.Broker(secure=True) as broker:
        asyncio.run(main(broker.bootstrap_servers, broker.client_settings()))


@pytest.mark.parametrize("new_loop", [loop.new_event_loop for loop in LOOPS.values()])
def test_a_client_outlives_a_loop_that_was_closed_during_a_poll(broker, topic, new_loop):
    consumer = aio.Consumer(broker, topic)
    loop = new_loop()
    loop.set_exception_handler(lambda *_: None)
    polling = loop.create_task(consumer.poll())
    loop.run_until_complete(asyncio.wait([polling], timeout=0.05))
    loop.close()
    fill(broker, topic, 1)
    assert len(asyncio.run(consumer.poll())) == 1
    assert loop not in _loop._by_loop
    del polling
    gc.collect()


@pytest.mark.parametrize(
    "end", ["pass", "del producer", "asyncio.create_task(producer.close()); await asyncio.sleep(0)"]
)
def test_the_end_of_the_program_delivers_records(broker, topic, end):
    code = f"""
import asyncio, sys
from headwater import aio
async def main(address, topic):
    global producer
    producer = aio.Producer(address, linger_ms=60_000)
    asyncio.create_task(aio.Consumer(address, topic, group=topic).poll())
    await producer.produce(topic, "1")
    {end}
asyncio.run(main(*sys.argv[1:]))
"""
    command = [sys.executable, "-W", "error", "-c", code, broker.bootstrap_servers, topic]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr, numbers(broker, topic)) == (0, "", [1])


@pytest.mark.slow
def test_top_level_await_in_jupyter(broker, topic):
    cells = [
        f"from headwater import aio\naddress, topic = {broker.bootstrap_servers!r}, {topic!r}",
        "import asyncio\npolling = asyncio.create_task(aio.Consumer(address, topic).poll())",
        "async with aio.Producer(address) as producer:\n    await producer.produce(topic, '1')",
        "assert (await polling)[0].value == b'1'",
    ]
    code = "import nbclient, sys; from nbformat import v4\n"
    code += "nbclient.execute(v4.new_notebook(cells=list(map(v4.new_code_cell, sys.argv[1:]))))"
    subprocess.run([sys.executable, "-c", code, *cells], check=True)
    assert numbers(broker, topic) == [1]


@pytest.mark.slow
def test_the_fastapi_service_with_concurrent_requests_and_a_restart(broker):
    headwater.Admin(broker).create_topic("orders")
    for before, loop in [(0, "uvloop"), (50, "asyncio")]:
        with socket.create_server(("127.0.0.1", 0)) as port, ThreadPoolExecutor(10) as pool:
            url = f"http://127.0.0.1:{port.getsockname()[1]}"
            service = subprocess.Popen(
                [sys.executable, "-m", "uvicorn", "web_service:app", "--fd", str(port.fileno()), "--loop", loop],
                cwd=ROOT / "examples",
                env={**os.environ, "KAFKA": broker.bootstrap_servers},
                pass_fds=[port.fileno()],
                stderr=subprocess.PIPE,
                text=True,
            )
            try:
                replies = pool.map(functools.partial(requests.post, json={"price": 1}), [f"{url}/orders"] * 50)
                assert sorted(reply.json()["offset"] - before for reply in replies) == list(range(50))
                while requests.get(f"{url}/total").json() != {"total": before + 50}:
                    pass
            finally:
                service.send_signal(signal.SIGINT)
                log = service.communicate()[1]
        assert "shutdown complete" in log
        assert "Traceback" not in log


def test_blocking_habits_get_a_hint(broker, topic):
    async def main():
        async with aio.Producer(broker) as producer:
            with pytest.raises(headwater.errors.MisuseError, match="async with"), producer:
                pass
            await producer.produce(topic, "a", on_delivery=lambda *_: None)
            await producer.produce(topic, "b", on_delivery=lambda *_: asyncio.sleep(0))
            with pytest.raises(headwater.errors.MisuseError, match="`on_delivery` must not be a coroutine"):
                await producer.flush()

    asyncio.run(main())
