"""The mistakes of beginners explain themselves, and nothing is red unless there is a problem."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import aio
from headwater.errors import MisuseError
from support import REPOSITORY
from support.notebook import Notebook, open_notebook
from support.server import Server, free_port
from support.snippets import snippets

pytestmark = pytest.mark.strict_warnings


@pytest.fixture(scope="module")
def notebook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Notebook]:
    with open_notebook(tmp_path_factory.mktemp("notebook")) as opened:
        [example] = [each.code for each in snippets(REPOSITORY / "README.md") if "./events" in each.code]
        opened.first_outputs = opened.run(example)
        yield opened


def test_the_readme_shows_nothing_red(notebook: Any) -> None:
    *notes, result = notebook.first_outputs
    assert ([each["kind"] for each in notes], result["kind"]) == (["display_data"], "execute_result")
    assert notes[0].text == "reading flights as JSON; value schema: carrier string, delay long"


def test_an_error_shows_only_the_users_lines(notebook: Notebook) -> None:
    code = "def ask():\n    return headwater.sql('SELECT carier FROM flights', broker)\nask()"
    text = notebook.run(code)[-1].text
    assert "return headwater.sql(" in text
    assert text.rstrip().endswith("write text in single quotes")
    assert ("site-packages" in text, len(text.splitlines()) < 25) == (False, True), text


@pytest.mark.long
def test_a_group_that_has_read_everything_gets_a_note(notebook: Notebook) -> None:
    notebook.value("headwater.Admin(broker).alter_group_offsets('old', {('flights', 0): 3})")
    [note] = notebook.run("records = headwater.Consumer(broker, 'flights', group='old').poll(timeout=8)")
    assert (note["kind"], note.text.split(";")[0]) == (
        "display_data",
        'no new records: the group "old" continues after 3 earlier ones',
    )


def first_warnings(calls: dict[str, Callable[[], object]]) -> dict[str, str]:
    """Runs the calls at the same time, each until it warns."""

    def run(call: Callable[[], object]) -> str:
        try:
            return f"returned {call()!r}"
        except Exception as error:
            return str(error.__cause__ or error)

    with ThreadPoolExecutor(len(calls)) as pool:
        return dict(zip(calls, pool.map(run, calls.values()), strict=True))


@pytest.mark.long
def test_every_client_explains_a_closed_port() -> None:
    address = f"127.0.0.1:{free_port()}"
    found = first_warnings(
        {
            "produce": lambda: headwater.Producer(address).produce("t", "x"),
            "send_arrow": lambda: headwater.Producer(address).send_arrow("t", pa.table({"a": [1]})),
            "admin": lambda: headwater.Admin(address).list_topics(),
            "asyncio": lambda: asyncio.run(aio.Admin(address).list_topics()),
            "position": lambda: headwater.Consumer(address).partitions_for("t"),
            "head": lambda: headwater.Topic("t", address).head(),
            "scan": lambda: headwater.scan("t", address).count(),
            "sql": lambda: headwater.sql("FROM t", address),
        }
    )
    pattern = f"still waiting: .*{address}.*\nhint: is a broker running there"
    assert {name: text for name, text in found.items() if not re.search(pattern, text)} == {}


@pytest.mark.long
def test_a_long_wait_warns_once(tmp_path: Path) -> None:
    config = {"auto.create.topics.enable": False}
    with headwater.Broker(config=config) as broker, headwater.Producer(broker) as producer:
        threading.Timer(6.5, headwater.Admin(broker).create_topic, ["late"]).start()
        with pytest.warns(RuntimeWarning, match='still waiting: topic "late" does not exist') as caught:
            producer.send("late", "x").result(60)
    assert len(caught) == 1


@pytest.mark.long
def test_a_forgotten_consumer_is_named(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ["x"] * 5)

    def join(group: str, cluster: Any = broker, **settings: Any) -> headwater.Consumer:
        return headwater.Consumer(cluster, topic, group=group, auto_offset_reset="earliest", **settings)

    def in_a_variable(group: str, **settings: Any) -> None:
        with join(group, **settings) as old:
            old.poll(timeout=60)
            with join(group, **settings) as new:
                new.poll(timeout=600)

    def in_a_list() -> None:
        consumers = [join("list")]
        consumers[0].poll(timeout=60)
        join("list").poll(timeout=600)

    async def with_asyncio() -> None:
        first = aio.Consumer(broker, topic, group="asyncio", auto_offset_reset="earliest")
        await first.poll(timeout=60)
        await aio.Consumer(broker, topic, group="asyncio", auto_offset_reset="earliest").poll(timeout=600)

    def on_another_cluster() -> object:
        with headwater.Broker() as other, join("elsewhere") as old:
            old.poll(timeout=60)
            with headwater.Consumer(other, group="elsewhere") as new:
                new.subscribe(pattern="nothing")
                return new.poll(timeout=5)

    def in_another_thread() -> object:
        with ThreadPoolExecutor(1) as worker, join("busy") as busy:
            worker.submit(busy.poll, 60).result()
            with join("busy") as new:
                return new.poll(timeout=5)

    found = first_warnings(
        {
            "classic": lambda: in_a_variable("classic"),
            "consumer": lambda: in_a_variable("consumer", group_protocol="consumer"),
            "list": in_a_list,
            "asyncio": lambda: asyncio.run(with_asyncio()),
            "cluster": on_another_cluster,
            "thread": in_another_thread,
        }
    )
    assert (found["cluster"], found["thread"]) == ("returned []", "returned []")
    for group in ("classic", "consumer"):
        assert f'the consumer `old` is still a member of the group "{group}"' in found[group]
        assert re.search(r"\nhint: call close\(\) .* 300 s", found[group])
    assert re.search(r"the consumer from line \d+ of .*test_first_hour.py is still", found["list"])
    assert "the consumer `first` is still" in found["asyncio"]


@pytest.mark.long
def test_a_consumer_that_has_the_other_partitions_gets_a_note(notebook: Notebook) -> None:
    notebook.value("import time; headwater.Admin(broker).create_topic('two', partitions=2)")
    join = "headwater.Consumer(broker, 'two', group='two', heartbeat_interval_ms=100, auto_offset_reset='earliest')"
    notebook.value(f"kept = [{join}]; used = {join}")
    notebook.run("while not (kept[0].assignment() and used.assignment()): kept[0].poll(0.05), used.poll(0.05)")
    [note] = notebook.run("time.sleep(3); records = used.poll(timeout=1)")
    assert re.match(
        r'no records: the consumer from line 1 of In\[\d+] has other partitions of the group "two"', note.text
    )


def test_a_cell_with_a_fixed_port_can_run_again() -> None:
    address = f"localhost:{free_port()}"
    with headwater.Broker(listen=address) as first, headwater.Producer(address) as producer:
        producer.send("t", "x").result(60)
        with headwater.Broker(listen=address) as second:
            assert (second.data, second.topics["t"].count()) == (first.data, 1)
        with pytest.raises(headwater.errors.StorageError, match="another listen or config"):
            headwater.Broker(listen=address, config={"num.partitions": 2})
        done = subprocess.run(
            [sys.executable, "-c", f"import headwater; headwater.Broker(listen={address!r})"],
            capture_output=True,
            text=True,
            check=False,
        )
        assert f'`headwater.Producer("{address}")`' in done.stderr
    assert not Path(first.data).exists()


def test_a_second_process_learns_the_address_of_a_directory(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        for use in (headwater.Broker, lambda path: headwater.scan("t", path).count()):
            with pytest.raises(
                headwater.errors.StorageError, match=re.escape(f'`headwater.Producer("{server.bootstrap}")`')
            ):
                use(server.data)
    program = f"import headwater; headwater.Broker({str(server.data)!r})"
    for listen in ("127.0.0.1:0", None):
        with headwater.Broker(server.data, listen=listen) as broker:
            error = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False).stderr
            assert re.findall(r'Producer\("(.*?)"', error) == [broker.bootstrap_servers] * bool(listen)


@pytest.mark.parametrize(
    "text", ["localhost:9092", "a:9092,b:9092", "PLAINTEXT://kafka:29092", "localhost", "s3://b/x"]
)
def test_an_address_is_no_directory(text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for create in (headwater.Broker, lambda data: headwater.Cluster(1, data)):
        with pytest.raises(MisuseError, match=r"expects a (local )?directory"):
            create(text)
    assert list(tmp_path.iterdir()) == []
