"""The scripts of a release. Those of `make release-check` get a wheel whose small library prints a backtrace."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import headwater
import pytest
from support import REPOSITORY
from wheel.wheelfile import WheelFile

LIBRARY = "headwater/_headwater.abi3.so"
SOURCE = """
fn private_function() { println!("{}", std::backtrace::Backtrace::force_capture()) }
#[no_mangle] pub extern "C" fn print_backtrace() { private_function() }
"""


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    path = tmp_path_factory.mktemp("library") / "library.so"
    command = ["rustc", "--crate-type=cdylib", "-Cstrip=debuginfo", "-o", path, "-"]
    subprocess.run(command, input=SOURCE, text=True, check=True)
    return path


@pytest.fixture
def wheel(library, tmp_path):
    path = tmp_path / "headwater-1.0-cp311-abi3-linux_x86_64.whl"
    with WheelFile(path, "w") as archive:
        archive.write(library, LIBRARY)
        archive.writestr("headwater-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nTag: cp311-abi3-linux_x86_64\n")
    return path


def script(name, *arguments):
    path = f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"
    command = ["env", path, REPOSITORY / "tools/scripts" / name, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def backtrace(library):
    code = f"import ctypes; ctypes.CDLL({library!r}).print_backtrace()"
    return subprocess.check_output([sys.executable, "-c", code], text=True)


def test_the_sizes_are_printed(wheel):
    done = script("wheel-size", wheel, "--code-mb-max=5", "--wheel-mb-max=5")
    assert done.returncode == 0, done.stderr
    assert f": {wheel.stat().st_size / 1e6:.1f} MB, with 0." in done.stdout


@pytest.mark.parametrize(("option", "name"), [("--code-mb-max", "machine code"), ("--wheel-mb-max", "wheel")])
def test_a_size_above_its_limit_fails(wheel, option, name):
    done = script("wheel-size", wheel, option, "0.01")
    assert done.returncode == 1
    assert done.stderr.startswith(f"error: the {name} has 0.")
    assert "its limit is 0.01 MB" in done.stderr


@pytest.mark.linux("links to symbol files")
def test_the_symbol_file_makes_a_backtrace_readable(wheel, tmp_path):
    done = script("split-symbols", wheel, tmp_path / "symbols")
    assert done.returncode == 0, done.stderr
    # This also verifies the library's hash in the wheel.
    with WheelFile(wheel) as archive:
        installed = archive.extract(LIBRARY, tmp_path / "installed")
    assert "private_function" not in backtrace(installed)

    # A second run must not replace the symbols with an empty file.
    assert "has no symbols" in script("split-symbols", wheel, tmp_path / "symbols").stderr
    shutil.copy(tmp_path / "symbols" / f"{wheel.stem}.debug", Path(installed).parent)
    assert "private_function" in backtrace(installed)


def test_a_release_needs_the_right_tag_and_gets_absolute_links(tmp_path: Path) -> None:
    for name in ("spark-connector", "deploy/charts"):
        shutil.copytree(REPOSITORY / name, tmp_path / name)
    for name in ("Cargo.toml", "pyproject.toml", "README.md", "CHANGELOG.md"):
        shutil.copy(REPOSITORY / name, tmp_path)
    command = [sys.executable, REPOSITORY / "tools/scripts/prepare-release", "a/b"]
    tag = f"v{headwater.__version__}"
    wrong = subprocess.run([*command, "v99.0.0"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "the tag is `v99.0.0`" in wrong.stderr
    assert subprocess.check_output([*command, tag], cwd=tmp_path).strip()
    for folder in (tmp_path, tmp_path / "spark-connector"):
        assert tomllib.loads((folder / "pyproject.toml").read_text())["project"]["urls"]
        readme = (folder / "README.md").read_text()
        assert f"](https://github.com/a/b/blob/{tag}/docs/" in readme
        assert re.findall(r"\]\((?!https:|#).*|pip install '?\.", readme) == []
    chart = tmp_path / "deploy/charts/headwater"
    assert "repository: ghcr.io/a/b\n" in (chart / "values.yaml").read_text()
    (chart / "Chart.yaml").write_text(f'version: {headwater.__version__}\nappVersion: "0.0.1"\n')
    stale = subprocess.run([*command, tag], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "Chart.yaml has the version 0.0.1" in stale.stderr
