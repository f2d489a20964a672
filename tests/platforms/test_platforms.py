"""What the package does on other systems, and the extras of the wheel."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from importlib.metadata import requires
from pathlib import Path

import headwater
import pytest
from headwater.connect._sql.database import Sqlite
from packaging.requirements import Requirement

pytestmark = pytest.mark.strict_warnings


def test_sqlite_flushes_with_f_fullfsync(tmp_path: Path) -> None:
    with closing(Sqlite(tmp_path / "db", create=True).connection) as connection:
        assert connection.execute("pragma fullfsync").fetchone() == (1,)


def test_isolate_says_that_it_needs_linux(monkeypatch: pytest.MonkeyPatch) -> None:
    with headwater.Cluster(1) as cluster, monkeypatch.context() as patch:
        patch.setattr("headwater._process.platforms.IS_LINUX", False)
        with pytest.raises(headwater.errors.MisuseError, match=r"only works on Linux.*\nhint: use pause\(0\)"):
            cluster.isolate(0)
        assert cluster.nodes[0].state == "running"


def test_all_dependencies_are_optional_and_the_extra_all_only_lacks_the_logins() -> None:
    needed = list(map(Requirement, requires("headwater")))

    def installed_by(extra: str) -> set[str]:
        setup = {"extra": extra, "sys_platform": "win32"}
        return {f"{one.name}{one.specifier}" for one in needed if not one.marker or one.marker.evaluate(setup)}

    assert installed_by("") == set()
    everything = {one.name: one.specifier for one in map(Requirement, installed_by("all"))}
    logins = ("aws", "azure", "google", "kerberos")
    of_logins = {Requirement(one).name for login in logins for one in installed_by(login)}
    assert of_logins.isdisjoint(everything)
    for one in (one for one in needed if one.name not in of_logins):
        # One feature may work with an older version than another.
        [lowest] = [bound.version for bound in everything[one.name] if bound.operator == ">="] or ["0"]
        assert lowest in one.specifier, one
    # pip might look for this name on PyPI.
    assert "headwater" not in {one.name for one in needed}


def test_the_command_imports_no_exporter_sql_or_cluster() -> None:
    """A server that starts from the wheel would keep them in memory."""
    program = "import sys, headwater.__main__; print(*sys.modules); from headwater import *; headwater.copies.promote"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {f"headwater.{name}" for name in ("lake", "copies", "_scans", "_sources", "_duckdb", "_cluster")}.isdisjoint(
        modules
    )
