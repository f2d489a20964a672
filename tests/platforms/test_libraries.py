"""Each feature has its own lowest versions of libraries, which pyproject.toml declares."""

from __future__ import annotations

import importlib
import re
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import streams
from headwater.errors import MissingLibraryError

ROOT = Path(__file__).parents[2]
DECLARED = tomllib.loads((ROOT / "pyproject.toml").read_text())
EXTRAS: dict[str, list[str]] = DECLARED["project"]["optional-dependencies"]


def floors(requirements: list[str]) -> dict[str, str]:
    return dict(re.findall(r"([\w-]+)>=([\d.]+)", " ".join(requirements)))


def test_the_declarations_agree() -> None:
    highest: dict[str, str] = {}
    for extra in EXTRAS.keys() - {"all", "aws", "azure", "google", "kerberos"}:
        for name, floor in floors(EXTRAS[extra]).items():
            highest[name] = max(floor, highest.get(name, "0"), key=lambda text: [*map(int, text.split("."))])
    assert floors(EXTRAS["all"]) == highest
    spark = tomllib.loads((ROOT / "spark-connector/pyproject.toml").read_text())["project"]["dependencies"]
    assert floors(EXTRAS["pandas"]).items() <= floors(spark).items()


def test_the_install_page_has_the_declared_versions() -> None:
    page = (ROOT / "docs/start/install.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\|.*\| `(\w+)` \| (.*) \|$", page, re.MULTILINE)
    shown = {extra: dict(re.findall(r"`([\w-]+)` ([\d.]+)", libraries)) for extra, libraries in rows}
    assert shown == {extra: floors(EXTRAS[extra]) for extra in EXTRAS.keys() - {"all"}}
    assert all(f"`{name}` {floor}" in page for name, floor in floors(DECLARED["dependency-groups"]["kernel"]).items())


@pytest.mark.parametrize(
    ("library", "extra", "call"),
    [
        ("pyarrow", "arrow", lambda topic: topic.to_arrow()),
        ("pandas", "pandas", lambda topic: topic.to_pandas()),
        ("polars", "polars", lambda topic: topic.to_polars()),
        ("polars", "streams", lambda _: importlib.reload(streams)),
        ("duckdb", "sql", lambda topic: headwater.sql("SELECT 1", topic.cluster)),
    ],
)
def test_an_old_library_is_named(
    broker: Any, topic: str, monkeypatch: pytest.MonkeyPatch, *, library: str, extra: str, call: Callable[[Any], object]
) -> None:
    module = importlib.import_module(library)
    floor = floors(EXTRAS[extra])[library]
    monkeypatch.setattr(module, "__version__", "0.9.1")
    message = rf'{library} {floor} or later.* has 0\.9\.1\nhint: .*--upgrade "{library}>={floor}"'
    with pytest.raises(MissingLibraryError, match=message):
        call(broker.topics[topic])
    monkeypatch.setattr(module, "__version__", floor)
    call(broker.topics[topic])


def test_a_library_beyond_its_upper_bound_is_named(
    broker: Any, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyiceberg.__version__", "0.13.0")
    with pytest.raises(MissingLibraryError, match=r'pyiceberg before 0\.13.* has 0\.13\.0\nhint: .*"pyiceberg.*<0\.13'):
        headwater.export(topic, broker, tmp_path, format="iceberg")


@pytest.mark.parametrize("schema", ["a struct<b: map<string, long>>", "a struct<b: array<variant>>"])
def test_maps_and_json_in_a_job_need_polars_2(broker: Any, monkeypatch: pytest.MonkeyPatch, schema: str) -> None:
    monkeypatch.setattr("polars.__version__", "1.44.0")
    job = streams.Job("job", broker)
    with pytest.raises(MissingLibraryError, match=r"`a\.b.*` of `t` needs polars 2 or later"):
        job.stream("t", schema)
    job.stream("t", "a struct<b: array<long>>")
