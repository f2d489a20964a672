"""Separates the tests that need only Python packages (`make test`) from those that need other software.

The latter have the marker `external`, which a test also gets from its folder or from one of its fixtures. A test
without it fails if it starts another program, so a missing marker is noticed on machines that have the program, too.

Also loads our own pytest plug-in, and defines the fixtures that several folders use.
"""

from __future__ import annotations

import atexit
import gc
import itertools
import os
import re
import secrets
import signal
import sys
import warnings
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater._display import notebook
from headwater._process import platforms
from headwater.testing import fresh_topic, wait_for_records
from support.distance import Relay, distant_broker
from support.server import QUICK_GROUPS, shared_server

EXTERNAL_FOLDERS = {"network", "spark"}
EXTERNAL_FIXTURES = {"chromium", "postgres", "s3"}
# Our own programs, the compilers, and the programs of every Unix system.
ALWAYS_INSTALLED = re.compile(r"python[\d.]*|headwater|cc|rustc|bash|sh|env|uname|ldconfig")
# The only files to collect, if `make test-changed` has selected some.
CHANGED = os.environ.get("HEADWATER_TEST_FILES", "").split()

_other_programs: set[str] = set()
_numbers = itertools.count()


def _note_program(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen":
        program = Path(os.fsdecode(arguments[0]))
        if program.parent != Path(sys.executable).parent and not ALWAYS_INSTALLED.fullmatch(program.name):
            _other_programs.add(program.name)


def pytest_configure(config: pytest.Config) -> None:
    # Windows passes the whole command line as one text.
    if not platforms.IS_WINDOWS:
        sys.addaudithook(_note_program)
    # A shell starts background jobs with Ctrl-C ignored. The programs that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Each process that imports numpy would start a spinning thread for each core.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    # For a source tree without an installed wheel. Does nothing if the entry point has loaded it.
    config.pluginmanager.import_plugin("pytest_headwater")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Hides the imported libraries from the garbage collector, which would spend 0.4 s on them in each full run."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
        # DuckDB reports leaks if its objects are not collected at the exit.
        atexit.register(gc.unfreeze)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Lets one worker at a time import a module. In a new environment, all would compile the same libraries."""
    if isinstance(collector, pytest.Session) or platforms.IS_WINDOWS:
        return (yield)
    import fcntl

    descriptor = os.open(collector.path, os.O_RDONLY)
    try:
        # Some file systems have no locks.
        with suppress(OSError):
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        return (yield)
    finally:
        os.close(descriptor)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if CHANGED and collection_path.match("test_*.py"):
        return collection_path.relative_to(config.rootpath).as_posix() not in CHANGED or None
    return None


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """The files of `make test-changed` may have no test for this suite."""
    if CHANGED and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


def pytest_itemcollected(item: pytest.Function) -> None:
    if item.path.parent.name in EXTERNAL_FOLDERS or EXTERNAL_FIXTURES.intersection(item.fixturenames):
        item.add_marker(pytest.mark.external)
    if item.get_closest_marker("strict_warnings"):
        ignored = ["ignore::DeprecationWarning:kafka.*", "ignore::DeprecationWarning:importlib.*"]
        # Before the filters of the test, because later ones take precedence.
        item.add_marker(pytest.mark.filterwarnings("error", *ignored), append=False)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _other_programs.clear()
    if not platforms.IS_LINUX and (marker := item.get_closest_marker("linux")):
        pytest.skip(f"only Linux has {marker.args[0]}")
    if platforms.IS_WINDOWS and (marker := item.get_closest_marker("unix")):
        pytest.skip(f"Windows does not have {marker.args[0]}")
    if item.get_closest_marker("polars_2"):
        pytest.importorskip("polars", minversion="2")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    yield
    if _other_programs and not (item.get_closest_marker("external") or item.get_closest_marker("slow")):
        pytest.fail(f"the test starts {sorted(_other_programs)}, so it needs `@pytest.mark.external`", pytrace=False)


@pytest.fixture(scope="module")
def broker(headwater_broker: Any) -> Any:
    """The broker of the plug-in, unless a test module defines its own."""
    return headwater_broker


@pytest.fixture(scope="module")
def distant(request: pytest.FixtureRequest) -> Iterator[tuple[headwater.Broker, Relay]]:
    """A broker behind a relay, which delays each answer by the `DELAY_SECONDS` of the test module, if it has any."""
    with distant_broker(getattr(request.module, "DELAY_SECONDS", 0)) as both:
        yield both


@pytest.fixture(scope="module", autouse=True)
def _without_earlier_garbage(request: pytest.FixtureRequest) -> None:
    """An open socket that another module has left would fail the strict test that happens to collect it."""
    if request.node.get_closest_marker("strict_warnings"):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            gc.collect()


@pytest.fixture(scope="session", autouse=True)
def _like_macos() -> None:
    """Unlike that of a Mac, the file system of `like-macos` cannot exchange paths, and exports would warn about it."""
    if os.environ.get("HEADWATER_WITHOUT_LINUX"):
        pytest.MonkeyPatch().setattr("headwater.lake._stores.local.CAN_EXCHANGE_PATHS", False)


@pytest.fixture(scope="session")
def headwater_broker_config() -> dict[str, object]:
    return {**QUICK_GROUPS, "headwater.flush": "fsync"}


@pytest.fixture(params=["memory", "tcp"])
def target(request: pytest.FixtureRequest, broker: headwater.Broker) -> headwater.Broker | str:
    """Runs a test twice: in memory and over TCP."""
    if request.param == "memory":
        return broker
    assert broker.bootstrap_servers is not None
    return broker.bootstrap_servers


@pytest.fixture
def topic(broker: headwater.Broker) -> Iterator[str]:
    """A new topic with three partitions and unlimited retention."""
    with fresh_topic(broker, partitions=3) as name:
        yield name


@pytest.fixture(scope="module")
def shared_topic(broker: headwater.Broker) -> Iterator[Callable[[], str]]:
    """Returns a function that creates a topic like `topic`, for records that the tests of a module only read."""
    with ExitStack() as topics:
        yield lambda: topics.enter_context(fresh_topic(broker, partitions=3))


@pytest.fixture
def read_all() -> Callable[..., list[headwater.Record]]:
    return lambda target, topic, count: wait_for_records(topic, target, count, timeout=60)


@pytest.fixture(scope="session")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a shared `headwater start`, or `HEADWATER_TEST_BOOTSTRAP`."""
    data: Path = tmp_path_factory.mktemp("server") / "data"
    with shared_server(data) as server:
        yield server.bootstrap


@pytest.fixture(scope="session")
def run_id() -> str:
    """A random id in the names of topics and groups, so that test runs can share a server."""
    return secrets.token_hex(3)


@pytest.fixture
def fresh(run_id: str) -> Callable[[str], str]:
    """Returns a function that creates unique names."""
    return lambda stem: f"{stem}-{run_id}-{next(_numbers)}"


@pytest.fixture(scope="module")
def s3() -> Iterator[str]:
    # These imports are slow, and few tests need them.
    import boto3
    from support.lakes import Minio

    with Minio() as server, pytest.MonkeyPatch.context() as patch:
        for name, value in server.variables.items():
            patch.setenv(name, value)
        boto3.Session().client("s3").create_bucket(Bucket="lake")
        yield "s3://lake"


@pytest.fixture(params=["disk", pytest.param("s3", marks=pytest.mark.external)])
def store(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(autouse=True)
def _forget_notes() -> None:
    """A process shows a note once, but many tests use the same names of topics."""
    notebook.shown_notes.clear()
