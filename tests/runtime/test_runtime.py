"""The runtime of jobs, pipelines and exporters, with workers that need no cluster."""

from __future__ import annotations

import logging
import signal
import threading
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import pytest
from headwater._runtime.runnable import Runnable
from headwater._runtime.waits import wait_while
from headwater._runtime.worker import Worker
from headwater.errors import BrokerError, ClosedError, TimedOutError
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

# Makes an attempt commit something before its next error.
COMMIT = None


class Report(NamedTuple):
    attempts: int
    closed: int

    def _counts(self) -> tuple[int, int]:
        return 0, 0

    def _line(self) -> str:
        return "the last state"


class ScriptedWorker(Worker):
    def __init__(self, script: Script) -> None:
        super().__init__("script", logging.getLogger("headwater.test"))
        self.script = script

    def attempt(self) -> None:
        self.script.attempts += 1
        while self.script.errors:
            if (error := self.script.errors.pop(0)) is not COMMIT:
                raise error
            self.succeeded()
        wait_while(lambda: self.script.is_locked, "the lock")
        while not self.stopping.is_set():
            for goal in self.open_goals():
                goal.is_reached = True
            self.pause(1000)

    def close(self) -> None:
        self.script.closed += 1


class Script(Runnable[ScriptedWorker, Report]):
    """Raises one error in each attempt. Afterwards it waits for a lock, and then reaches every goal."""

    def __init__(self, *errors: BaseException | None, is_locked: bool = False) -> None:
        super().__init__("script")
        self.errors = list(errors)
        self.is_locked = is_locked
        self.attempts = 0
        self.closed = 0

    def _create_workers(self) -> Sequence[ScriptedWorker]:
        return [ScriptedWorker(self)]

    @property
    def progress(self) -> Report:
        return Report(self.attempts, self.closed)


@pytest.fixture(autouse=True)
def _no_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater._runtime.worker.BACKOFF_SECONDS_MIN", 0)
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0)


@pytest.fixture
def _ctrl_c() -> Iterator[None]:
    """Enables SIGINT, which a shell disables for a command in the background."""
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, earlier)


def test_temporary_errors_are_logged_and_retried(caplog: pytest.LogCaptureFixture) -> None:
    assert Script(ConnectionError(), TimeoutError(), BrokerError(retriable=True)).catch_up() == (4, 1)
    assert caplog.text.count("script: retrying") == 3


def test_only_catch_up_limits_the_failures_in_a_row() -> None:
    outage = [ConnectionError()] * 8
    assert Script(*outage, COMMIT, *outage).catch_up().attempts == 17
    with pytest.raises(TimeoutError, match="ninth"):
        Script(*outage, TimeoutError("ninth")).catch_up()
    with Script(*outage, *outage) as script:
        assert script.catch_up() == (17, 0)


def test_stop_ends_the_wait_for_a_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater._runtime.worker.BACKOFF_SECONDS_MIN", 1000)
    script = Script(ConnectionError()).start()
    until(lambda: script.attempts)
    assert script.stop() == (1, 1)


def test_a_wait_is_logged_once_and_stop_ends_it(caplog: pytest.LogCaptureFixture) -> None:
    with Script(is_locked=True) as script:
        until(lambda: caplog.text)
    assert (script.closed, caplog.text.count("script: waiting for the lock")) == (1, 1)


def test_stop_from_another_thread() -> None:
    script = Script(is_locked=True)

    def stop(report: Report) -> None:
        thread = threading.Thread(target=script.stop)
        thread.start()
        thread.join()

    assert script.run(progress=stop).closed == 1
    with pytest.raises(ClosedError, match="before it had caught up"):
        script.catch_up(progress=stop)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.usefixtures("_ctrl_c")
def test_a_signal_ends_run_in_the_background(number: int) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    handler = signal.getsignal(number)
    assert Script().run(progress=lambda report: report.closed or signal.raise_signal(number)).closed == 1
    assert signal.getsignal(number) == handler


@pytest.mark.usefixtures("_ctrl_c")
def test_ctrl_c_interrupts_catch_up() -> None:
    script = Script(is_locked=True)
    with pytest.raises(KeyboardInterrupt):
        script.catch_up(progress=lambda _: signal.raise_signal(signal.SIGINT))
    assert script.closed == 1


def test_a_timeout_stops_only_what_the_call_has_started() -> None:
    script = Script(is_locked=True)
    with pytest.raises(TimedOutError, match="the last state"):
        script.catch_up(timeout="1ms")
    assert script.closed == 1
    with script:
        with pytest.raises(TimedOutError):
            script.catch_up(timeout=0.001)
        script.is_locked = False
        assert script.catch_up().closed == 1


def test_it_runs_again_after_a_failure_and_after_a_stop(caplog: pytest.LogCaptureFixture) -> None:
    script = Script(ValueError("broken"))
    with pytest.raises(ValueError, match="broken"):
        script.catch_up()
    assert "broken" not in caplog.text
    with script.start():
        assert script.catch_up() == (2, 1)
    assert script.catch_up() == (3, 3)


@pytest.mark.parametrize("call", ["catch_up", "run", "start", "stop"])
@pytest.mark.parametrize("kind", [ValueError, SystemExit])
def test_a_failure_in_the_background_is_logged_and_raised_once(
    caplog: pytest.LogCaptureFixture, call: str, kind: type[BaseException]
) -> None:
    script = Script(kind("broken")).start()
    until(lambda: not script._is_running)
    assert "script: failed: broken" in caplog.text
    with pytest.raises(kind, match="broken"):
        getattr(script, call)()
    assert script.stop() == (1, 1)
