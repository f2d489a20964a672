"""Someone notices a table that is behind, has bad rows, or has stopped."""

from __future__ import annotations

import gc
import json
import re
import subprocess
import sys
import weakref
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.request import urlopen

import headwater
import polars as pl
import pytest
from headwater import lake
from headwater.errors import AuthorizationError, CorruptRecordError, HeadwaterError
from headwater.lake._commits.writer import Writer
from headwater.lake._formats.detection import open_existing
from headwater.lake._records.plans import Plans
from headwater.lake._state.failure import Failure
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import Lake
from support.server import headwater as command
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")


def march(day: int) -> datetime:
    return datetime(2026, 3, day, tzinfo=UTC)


def test_a_table_stops_and_recovers(local: Lake) -> None:
    before = datetime.now(UTC).replace(microsecond=0)
    local.send([{"v": 1}, {"v": 2}])
    local.export()
    (healthy,) = lake.status(local.to, local.target)
    assert (healthy.topic, healthy.rows, healthy.bad_rows, healthy.lag, healthy.error) == (local.topic, 2, 0, 0, None)
    assert before <= healthy.last_commit <= healthy.complete_until

    # In each partition, the later record has the earlier time.
    local.send([{"v": "ann@example.com"}, {"v": 3}], days=[5])
    local.send(2, days=[3])
    with pytest.raises(CorruptRecordError):
        local.export()
    (stopped,) = lake.status(local.to, local.target)
    assert (stopped.rows, stopped.lag, stopped.complete_until) == (2, 4, march(4))
    assert stopped.last_commit == healthy.last_commit <= stopped.error_time
    assert "field `v`" in stopped.error
    assert "ann" not in stopped.error
    assert len(local.polars().collect()) == 2

    local.export(bad_rows="column")
    (recovered,) = lake.status(local.to, local.target)
    assert (recovered.rows, recovered.bad_rows, recovered.lag, recovered.error) == (6, 1, 0, None)


@pytest.mark.parametrize("others", [[], ["__key_raw"], ["__key_error"]], ids=str)
def test_bad_rows_without_their_reasons(directory: Lake, others: list[str]) -> None:
    with headwater.Producer(directory.target) as producer:
        for key, value in [("{}", '{"n": 0}'), ("{}", "cut"), ("cut", "cut"), ("{}", None)]:
            producer.produce(directory.topic, value, key=key, partition=0)
    key_format = "json" if others else None
    done = directory.export(columns=["n", "__value_raw", *others], key_format=key_format, bad_rows="column")
    assert lake.status(directory.to, directory.target)[0].bad_rows == 2
    assert done.bad_rows == 2


def test_a_table_in_a_catalog(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())

    def export(**options: str) -> None:
        headwater.export([directory.topic], directory.target, "raw", catalog=catalog, **options)

    directory.send([{"v": 1}])
    export()
    directory.send([{"v": "x"}])
    with pytest.raises(CorruptRecordError):
        export()
    assert "field `v`" in lake.status("raw", directory.target, catalog=catalog)[0].error
    export(bad_rows="column")
    assert [(each.rows, each.error) for each in lake.status("raw", directory.target, catalog=catalog)] == [(2, None)]


def test_a_table_that_fails_from_its_start_has_its_lag(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    blocked = new_lake()
    misfit = new_lake()
    blocked.send(3)
    misfit.send([{"v": "x"}] * 2)
    Path(blocked.to).touch()
    exporter = lake.Exporter([blocked.topic, misfit.topic], blocked.target, tmp_path, value_schema="v long")
    with pytest.raises(HeadwaterError, match="2 of 2 topics"):
        exporter.catch_up()
    assert [exporter.progress.topics[each.topic].lag for each in (blocked, misfit)] == [3, 2]
    (found,) = lake.status(tmp_path, misfit.target)
    assert (found.topic, found.rows, found.lag, found.complete_until) == (misfit.topic, 0, 2, None)
    assert "field `v`" in found.error

    misfit.export()
    assert lake.status(tmp_path, misfit.target)[0].error is None
    assert len(pl.read_parquet(misfit.to)) == 2


def test_lost_records_and_deleted_topics_are_never_complete(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    directory.send(2)
    admin = headwater.Admin(directory.target)
    admin.delete_records(directory.topic)
    assert lake.status(directory.to, directory.target)[0].complete_until is None
    admin.delete_topics(directory.topic)
    (found,) = lake.status(directory.to, directory.target)
    assert (found.rows, found.lag, found.complete_until) == (2, None, None)


def test_the_command_names_the_tables_of_one_topic_by_their_locations(directory: Lake, tmp_path: Path) -> None:
    directory.send(2)
    for name in ("north", "south"):
        headwater.export(directory.topic, directory.target, tmp_path / "both" / name)
    lines = command("lake", "status", str(tmp_path / "both"), "-b", directory.target).stdout.decode().splitlines()
    assert [Path(line.split()[0]).name for line in lines[1:]] == ["north", "south"]


def test_the_command(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    directory.send(1, days=[1])
    status = ["lake", "status", str(Path(directory.to).parent), "-b", directory.target, "--complete-until"]
    (table,) = json.loads(command(*status, "2026-03-02", "--json").stdout)
    assert (table["rows"], table["lag"], table["complete_until"]) == (2, 1, "2026-03-02T00:00:00+00:00")
    behind = command(*status, "2026-03-03", check=False)
    assert behind.returncode == 1
    assert re.search(rf"{directory.topic} +2 +0 +1 +\S+ +2026-03-02T00:00:00Z", behind.stdout.decode())
    assert f"not complete until that time: {directory.topic}" in behind.stderr.decode()


def test_a_following_export_serves_metrics(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    good = new_lake()
    blocked = new_lake()
    good.send(2)
    blocked.send(3)
    Path(blocked.to).touch()
    arguments = [good.topic, blocked.topic, "--to", tmp_path, "-b", good.target, "--follow", "--metrics", "127.0.0.1:0"]
    expected = {
        f'headwater_export_records_total{{topic="{good.topic}"}} 2',
        f'headwater_export_stopped{{topic="{good.topic}"}} 0',
        f'headwater_export_stopped{{topic="{blocked.topic}"}} 1',
        f'headwater_export_lag{{topic="{blocked.topic}"}} 3',
    }
    with subprocess.Popen([sys.executable, "-m", "headwater", "export", *arguments], stderr=subprocess.PIPE) as process:
        try:
            url = process.stderr.readline().decode().removeprefix("metrics: ").strip()

            def scrape() -> set[str]:
                with urlopen(url) as response:
                    return set(response.read().decode().splitlines())

            until(lambda: expected <= scrape(), scrape)
        finally:
            process.kill()


def test_a_denied_topic_only_fails_its_own_table(
    new_lake: Callable[..., Lake], tmp_path: Path, broker: headwater.Broker
) -> None:
    denied = new_lake()
    allowed = new_lake()
    for table in (denied, allowed):
        table.send(2)
        table.export()
        table.send(1)
    plan = Plans.plan

    def deny(plans: Plans, *arguments: Any) -> Any:
        if plans.topic == denied.topic:
            raise AuthorizationError("not allowed")
        return plan(plans, *arguments)

    with patch.object(Plans, "plan", deny):
        found = {each.topic: (each.rows, each.lag, each.error) for each in lake.status(tmp_path, broker)}
    assert found == {denied.topic: (2, None, "not allowed"), allowed.topic: (2, 1, None)}


def test_a_cluster_that_does_not_answer_fails_the_whole_status(directory: Lake) -> None:
    directory.send(1)
    directory.export()
    with headwater.Broker() as stopped:
        address = stopped.bootstrap_servers
    with pytest.raises(HeadwaterError, match=address):
        lake.status(directory.to, address, config={"default.api.timeout.ms": 200})


def error_of(table: Lake) -> str | None:
    return lake.status(table.to, table.target)[0].error


def test_an_old_error_is_cleared_after_an_outage(directory: Lake) -> None:
    directory.send(1)
    directory.export()
    table, _ = open_existing(directory.to, None)
    table.set_failure(Failure(directory.topic, "stopped", 0))
    exporter = lake.Exporter(directory.topic, directory.target, directory.to)
    try:
        with patch.object(type(table), "set_failure", side_effect=OSError):
            exporter.start()
            exporter.catch_up()
            assert error_of(directory) == "stopped"
        exporter.catch_up()
    finally:
        exporter.stop()
    assert error_of(directory) is None


def test_a_run_that_ends_before_the_cause_keeps_the_error(directory: Lake) -> None:
    directory.send([{"v": 1}])
    before = directory.export().end_offsets
    directory.send([{"v": "x"}])
    with pytest.raises(CorruptRecordError):
        directory.export()
    directory.export(end=before)
    assert "field `v`" in str(error_of(directory))
    directory.export(end=headwater.scan(directory.topic, directory.target).end_offsets, bad_rows="column")
    assert error_of(directory) is None


def test_a_run_that_commits_must_pass_the_cause_to_clear_the_error(directory: Lake) -> None:
    directory.send([{"v": 1}])
    directory.export()
    directory.send([{"v": 2}])
    before = headwater.scan(directory.topic, directory.target).end_offsets
    # A record from the future must not hide the older ones behind it.
    future_ms = 1000 * (int(datetime.now(UTC).timestamp()) + 1800)
    with headwater.Producer(directory.target) as producer:
        for partition in before:
            producer.produce(directory.topic, '{"v": 3}', partition=partition, timestamp=future_ms)
    directory.send([{"v": "x"}])
    after = headwater.scan(directory.topic, directory.target).end_offsets
    with pytest.raises(CorruptRecordError):
        directory.export()
    assert directory.export(end=before).records == 1
    assert "field `v`" in str(error_of(directory))

    # A busy topic always has unread records. Those from after the error cannot have caused it.
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, '{"v": 3}')
    directory.export(end=after, bad_rows="column")
    (status,) = lake.status(directory.to, directory.target)
    assert (status.lag, status.error) == (1, None)


def test_an_unexpected_error_is_stored_without_its_text(directory: Lake) -> None:
    directory.send(1)
    directory.export()
    directory.send(1)
    with patch.object(Writer, "commit", side_effect=ValueError("Ann")), pytest.raises(ValueError, match="Ann"):
        directory.export()
    assert error_of(directory) == "unexpected `ValueError`"


def test_a_refused_hold_is_stored(directory: Lake) -> None:
    directory.send(2)
    directory.export(partitions=[0])
    with pytest.raises(HeadwaterError, match="hold_retention"):
        headwater.export([directory.topic], directory.target, Path(directory.to).parent, hold_retention=True)
    assert "hold_retention" in str(error_of(directory))


def test_a_denied_lookup_is_stored(directory: Lake) -> None:
    directory.send(1)
    directory.export()
    denied = AuthorizationError("not allowed")
    with (
        patch("headwater.lake._workers.selection.topic_ends", return_value={directory.topic: denied}),
        patch("headwater.lake._records.feed.start_offsets_of", side_effect=denied),
        pytest.raises(AuthorizationError),
    ):
        headwater.export([directory.topic], directory.target, Path(directory.to).parent)
    assert error_of(directory) == "not allowed"


def test_a_failed_topic_frees_its_rows(directory: Lake) -> None:
    directory.send(1)
    held = []

    def fail(*arguments: Any, **options: Any) -> None:
        rows = pl.DataFrame()
        held.append(weakref.ref(rows))
        try:
            raise ValueError
        except ValueError:
            raise CorruptRecordError("bad") from None

    exporter = lake.Exporter([directory.topic], directory.target, Path(directory.to).parent)
    with patch.object(Writer, "commit", fail), pytest.raises(CorruptRecordError):
        exporter.catch_up()
    gc.collect()
    assert [each() is None for each in held] == [True]
