"""What the package does on other systems, and the extras of the wheel."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from importlib.metadata import requires
from pathlib import Path

import headwater
import pytest
from headwater.connect._sql.sqlite import Sqlite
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


def new_modules(first: str, then: str) -> set[str]:
    """Returns the modules that the statements `then` import in a new process, after those of `first`."""
    program = f"import sys; {first}; known = set(sys.modules); {then}; print(); print(*set(sys.modules) - known)"
    return set(subprocess.check_output([sys.executable, "-c", program], text=True).splitlines()[-1].split())


def test_a_native_command_imports_little_besides_the_native_module() -> None:
    """Imports would take most of the time of a small command, and a server would keep them in memory."""
    command = "sys.argv[1:] = ['--version']; sys.exit = id; from headwater.__main__ import main; main()"
    ours = {"headwater", "headwater.__main__", "headwater._headwater", "headwater._provided"}
    assert new_modules("import __future__, importlib, signal", command) == ours


@pytest.mark.parametrize(
    ("use", "module"), [("headwater.Admin", "errors"), ("import headwater.aio", "_clients.at_exit")]
)
def test_a_client_has_what_cannot_be_imported_later(use: str, module: str) -> None:
    """An error can occur when no more files can be opened, and a dropped asyncio client closes at the exit."""
    assert f"headwater.{module}" in new_modules("import headwater", use)


def test_a_star_imports_all_public_names() -> None:
    assert "headwater.lake" in new_modules("import headwater", "from headwater import *; headwater.copies.promote")
