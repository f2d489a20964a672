"""The lake sink of `headwater.connect`: dead letters, and kills of the runner and the broker."""

from __future__ import annotations

import random
import subprocess
import sys
import time
from pathlib import Path

import headwater
import pytest
from headwater import connect, lake
from support.lakes import FORMATS, Lake
from support.pipelines import Pipeline
from support.server import QUICK_GROUPS, Server
from support.waiting import until

RUN = "import sys; from headwater import connect; connect.Runner(connect.load(sys.argv[2]), sys.argv[1]).run()"


@pytest.mark.long
@pytest.mark.parametrize("schema", [None, "n long"])
def test_bad_records_go_to_the_dead_letter_topic(directory: Lake, schema: str | None) -> None:
    pipeline = Pipeline(directory.target, directory.topic)
    options = {"value_format": "json", "value_schema": schema, "key_format": "json"}
    sink = connect.LakeSink(topic=directory.topic, to=directory.to, dead_letters=pipeline.dead, **options)
    with headwater.Producer(directory.target) as producer:
        producer.send(directory.topic, "{", key='{"id": 1}', partition=1, headers=[("trace", b"7")]).result()
        directory.send(4)
        producer.produce(directory.topic, '{"n": -1}', key=b"\xff", partition=1)
    for counts in [(4, 2), (0, 0)]:
        status = pipeline.run(sink)
        assert (status.records, status.dead_letters) == counts
    directory.check_complete()
    assert "__value_error" not in directory.read().column_names
    letters = pipeline.records(pipeline.dead)
    assert [(letter.key, letter.value) for letter in letters] == [(b'{"id": 1}', b"{"), (b"\xff", b'{"n": -1}')]
    headers = dict(letters[0].headers)
    assert headers["trace"] == b"7"
    assert (headers["headwater.partition"], headers["headwater.offset"]) == (b"1", b"0")


def test_no_commit_before_the_dead_letters_are_stored(directory: Lake) -> None:
    directory.send([{}, {"n": "text"}])
    dead = f"{directory.topic}-dead"
    headwater.Admin(directory.target).create_topic(f"{dead}-small", topic_config={"max.message.bytes": 100})
    with pytest.raises(headwater.errors.BrokerError):
        directory.export(value_schema="n long", dead_letters=f"{dead}-small")
    done = directory.export(value_schema="n long", columns=["n"], dead_letters=dead, config={"linger.ms": 1})
    assert (done.records, done.dead_letters, lake.describe_table(directory.to).columns) == (1, 1, ["n"])
    (letter,) = headwater.Topic(dead, directory.target).head()
    headers = {name.removeprefix("headwater."): value.decode() for name, value in letter.headers}
    assert "expected long" in headers.pop("error")
    assert headers == {"h": "v", "topic": directory.topic, "partition": "1", "offset": "0"}
    assert letter.value == b'{"n": "text"}'


@pytest.mark.slow
def test_runner_and_broker_are_killed(tmp_path: Path) -> None:
    chance = random.Random(28)
    file = tmp_path / "pipelines.toml"
    bad = set()
    file.write_text(
        "".join(
            f'[{name}]\ntype="lake-sink"\ntopic="numbers"\nto="{tmp_path / name}"\ndead_letters="{name}-dead"\n'
            f'commit_interval=0.05\nformat="{name}"\ncommit_records=15\n'
            for name in FORMATS
        )
    )
    with Server(tmp_path / "data", *(f"{name}={value}" for name, value in QUICK_GROUPS.items())) as server:
        table = Lake(server.bootstrap, "numbers", str(tmp_path / "delta"), "delta").create_topic()

        def exported() -> int:
            return getattr(lake.describe_table(table.to), "records", 0)

        def await_the_middle_of_an_export() -> None:
            before = exported()
            for _ in range(4):
                table.send(14)
                bad.add(value := b"bad %d" % table.sent)
                Pipeline(server.bootstrap, table.topic).send((None, value))
            until(lambda: exported() > before, lambda: connect.status(server.bootstrap))
            time.sleep(chance.uniform(0, 0.1))

        for kills_broker in (False, True, False):
            with subprocess.Popen([sys.executable, "-c", RUN, server.bootstrap, file]) as runner:
                try:
                    await_the_middle_of_an_export()
                    if kills_broker:
                        server.kill()
                        server.start()
                        await_the_middle_of_an_export()
                finally:
                    runner.kill()
        connect.Runner(connect.load(file), server.bootstrap).catch_up()
        for name in FORMATS:
            Lake(server.bootstrap, table.topic, str(tmp_path / name), name, table.sent).check_complete()
            assert {letter.value for letter in Pipeline(server.bootstrap, f"{name}-dead").records()} == bad
