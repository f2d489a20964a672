"""The benchmarks give a ratio to Apache Kafka only once it is warm, and report what they measured."""

from __future__ import annotations

import argparse
import itertools
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace

import compare_apache_kafka
import latency
import latency_probe
import produce_load
import pytest
import report
import results
import storage
from compare_apache_kafka import Contestant, Kafka, Sample, compare, warm_up_note
from support.server import Server
from warm_up import Run, warm_up

pytestmark = pytest.mark.strict_warnings


def runs_until_warm(runs: Iterable[Run]) -> int | None:
    """Returns the number of runs after which the warm-up ends, or `None` if 30 are not enough."""
    remaining = iter(runs)
    done = []

    def run() -> Run:
        done.append(next(remaining))
        return done[-1]

    return len(done) if warm_up(run, 30, clock=lambda: len(done)) else None


def rates(*values: float) -> Iterator[Run]:
    """Returns runs without compilation. The last rate repeats."""
    return (Run([rate], 1, 0) for rate in itertools.chain(values, itertools.repeat(values[-1])))


def test_the_warm_up_lasts_until_the_rate_has_stopped_rising() -> None:
    assert runs_until_warm(rates(100)) == 6
    assert runs_until_warm(rates(10, 20, 40, 60, 80, 100)) == 10


def test_one_slow_run_does_not_end_the_warm_up() -> None:
    assert runs_until_warm(rates(10, 20, 30, 40, 50, 1, 70, 80, 90, 100)) == 14


def test_a_rate_that_rises_slowly_is_not_warm() -> None:
    assert runs_until_warm(Run([1.02**n], 1, 0) for n in itertools.count()) is None


def test_every_part_of_a_workload_must_be_warm() -> None:
    assert runs_until_warm(Run([100, 1.1**n], 1, 0) for n in itertools.count()) is None


def test_a_level_rate_is_not_warm_while_the_jvm_compiles() -> None:
    assert runs_until_warm(itertools.chain([Run([100], 1, 0.4)] * 10, rates(100))) == 13


class FakeKafka(Kafka):
    """Has no process, and a warm-up with a given result."""

    def __init__(self, *, becomes_warm: bool) -> None:
        self.becomes_warm = becomes_warm

    def warm_up(self, *_: object) -> bool:
        return self.becomes_warm


@pytest.mark.parametrize("becomes_warm", [True, False])
def test_there_is_a_ratio_only_if_kafka_became_warm(becomes_warm: bool) -> None:
    kafka = FakeKafka(becomes_warm=becomes_warm)
    contestants = [Contestant("Apache Kafka", kafka), Contestant("Headwater", None)]

    def workload(contestant: Contestant) -> list[Sample]:
        return [Sample("produce", contestant.name, {"rate": 100 if contestant.server is kafka else 150})]

    samples = compare(kafka, contestants, workload, argparse.Namespace(rounds=1, warm_up_seconds=60))
    expected = "100 | 150 | **1.50**" if becomes_warm else "100† | 150 | "
    assert compare_apache_kafka.table(samples).splitlines()[2:] == [f"| produce | records/s | {expected} |"]
    assert ("†" in warm_up_note(samples, 60)) != becomes_warm


def test_durable_writes_are_compared_with_the_appending_disk() -> None:
    measured = {"Apache Kafka": 9, "Headwater": 1000, produce_load.APPEND: 500, produce_load.OVERWRITE: 2000}
    others = {"median": 1, "99th": 2, "server": 0.5, "generator": 0.1}
    samples = [Sample("one at a time", server, {"rate": rate, **others}, False) for server, rate in measured.items()]
    kafka, headwater = produce_load.table(samples, ["Apache Kafka", "Headwater"]).splitlines()[2:4]
    assert kafka.startswith("| one at a time | Apache Kafka | 9† |")
    assert headwater == "| one at a time | Headwater | 1,000 | 1.0 | 1.00 / 2.00 | 0.50 / 0.10 |  | **2.00** |"


def test_each_round_has_its_own_share_of_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    rates = {"Headwater": [300, 100], produce_load.KAFKA_FSYNC: [40, 50], produce_load.APPEND: [400, 200]}
    samples = [Sample("large", server, {"rate": rate}) for server, rounds in rates.items() for rate in rounds]
    saved = []
    monkeypatch.setattr(produce_load, "record", lambda _workload, _unit, values, **_: saved.append(values))
    produce_load.save_shares_of_disk(samples)
    assert saved == [{"Headwater": [75, 50], produce_load.KAFKA_FSYNC: [10, 25]}]


@pytest.mark.parametrize(("overwrites", "file_bytes"), [(False, 600), (True, 3000)])
def test_the_disk_syncs_the_values_of_all_requests_in_flight(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, overwrites: bool, file_bytes: int
) -> None:
    synced = []
    monkeypatch.setattr(os, "fdatasync", lambda file: synced.append(os.fstat(file).st_size), raising=False)
    monkeypatch.setattr(produce_load, "OVERWRITTEN_BYTES", 3000)
    workload = produce_load.Workload(connections=2, in_flight=5, partitions=3, batch_records=2, record_bytes=10)
    values = produce_load.write_synchronously(tmp_path / "disk", workload, 0, overwrites=overwrites)
    assert synced == [file_bytes]
    assert values["rate"] == pytest.approx(60 / (values["median"] / 1000))


def test_the_page_and_the_plots_show_the_stored_results() -> None:
    for path, content in report.render().items():
        assert path.read_text() == content, "run `python tools/benches/report.py --render`"


@pytest.mark.parametrize("fails", [False, True])
def test_only_a_complete_run_replaces_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fails: bool) -> None:
    script = tmp_path / "bench.py"
    script.write_text(
        "from compare_apache_kafka import Sample, save\n"
        "save([Sample('tiny', 'Apache Kafka', {'rate': rate}, False) for rate in (10, 1234, 5000)])\n"
        f"raise SystemExit({int(fails)})"
    )
    monkeypatch.setenv("PYTHONPATH", str(report.REPOSITORY / "tools/benches"))
    monkeypatch.setattr(report, "RESULTS", shutil.copytree(report.RESULTS, tmp_path / "data"))
    monkeypatch.setitem(report.PARTS, "load", report.Part(str(script)))
    monkeypatch.setattr(report, "SUMMARY", [])
    assert report.measure("load", "Commit abc.") != fails
    files = report.render()
    for path in (report.PAGE, report.PLOTS / "overview.svg"):
        for text in ("1,230†", "Commit abc."):
            assert (text in files[path]) != fails


def test_the_summary_compares_the_largest_size_with_the_smallest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(report, "RESULTS", shutil.copytree(report.RESULTS, tmp_path / "data"))
    stored = report.RESULTS / "nodes.jsonl"
    stored.unlink(missing_ok=True)
    assert "(#more-nodes), MB/s" not in report.render()[report.PAGE]

    stored.write_text('{"source": "Commit abc."}\n')
    monkeypatch.setenv(results.VARIABLE, str(stored))
    measured = results.Results()
    for nodes in (3, 6, 24):
        measured.add(f"{nodes} nodes", {"writes: MB/s": nodes / 3})
    measured.publish()
    page = report.render()[report.PAGE]
    assert "(#more-nodes), MB/s | 8 with 24 nodes | 1 with 3 nodes |" in page
    assert "|  | 3 nodes | 6 nodes | 24 nodes |" in page


@pytest.mark.long
@pytest.mark.linux("/proc and posix_fadvise")
def test_the_storage_benchmark_measures_each_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "SPARE_BYTES", 0)
    # It would wait for the files of all other tests.
    monkeypatch.setattr(os, "sync", lambda: None)
    arguments = storage.parse_arguments(["--quick", "--gigabytes", "0.002", "0.012", "--reads", "10"])
    rows = storage.measure(tmp_path, arguments).rows
    assert all(list(values) == ["0.002 GB", "0.012 GB"] for values in rows.values())
    assert rows["after filling: segments"]["0.012 GB"][0] >= 12
    for headline in report.SUMMARY:
        if headline.part == "storage":
            assert len([title for title in rows if re.search(headline.pattern, title)]) == 1


@pytest.mark.linux("os.sysconf")
def test_the_storage_benchmark_checks_the_free_space_first(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match=r"needs \d+ GB in .*, but only \d+ GB are free"):
        storage.measure(tmp_path, storage.parse_arguments(["--gigabytes", "1", "1e9"]))
    assert not list(tmp_path.iterdir())


def test_a_stall_of_the_probe_skips_no_record(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(monotonic=iter([0, 0, 9, 9, 9, 9]).__next__, sleep=lambda _: None)
    monkeypatch.setattr(latency_probe, "time", clock)
    assert list(latency_probe.on_schedule(2, lambda due: due >= 2)) == [0, 0.5, 1, 1.5]


def test_latency_counts_the_records_that_were_due_during_the_work() -> None:
    before = [(0, 50)]
    prompt = [(1, 1.001)] * 98
    late = [(2, 2.5), (2, 9)]
    values = latency.percentiles(before + prompt + late, 1, 2) | {"seconds": 1}
    row = latency.table([Sample("idle", "Headwater", values)]).splitlines()[2]
    assert row == "| nothing | 1.0 / 500.0 / 7000 (1.0 s) |"


@pytest.mark.long
@pytest.mark.linux("/proc and posix_fadvise")
def test_the_latency_cases_wait_until_the_space_is_free(tmp_path: Path) -> None:
    with Server(tmp_path / "node1", *latency.SETTINGS) as node:
        cluster = latency.Cluster(SimpleNamespace(bootstrap=node.bootstrap, pids=[node.pid], data=tmp_path), 0, 30)
        with latency_probe.probing(node.bootstrap, "probe") as records:
            for topic, case in [("load1", latency.deletion), ("load2", latency.retention)]:
                with case(cluster) as work:
                    assert cluster.uses_space(topic)
                    work()
                    assert not any(path.stat().st_size for path in node.data.glob(f"{topic}-*/*.log"))
    assert min(received - due for due, received in records) > 0
