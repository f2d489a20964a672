"""Runs a test with the marker `headwater_faults`: once without faults, and then once for each fault that applies.

All runs are one test for pytest, because only the first run shows how many there are. So they stay in one worker of
pytest-xdist, and any plug-in can call the test function, also an asynchronous one.
"""

from __future__ import annotations

import asyncio
import shlex
import signal
import sys
import textwrap
import threading
from collections.abc import Generator
from types import TracebackType
from typing import Any

import pytest
from _pytest.runner import runtestprotocol
from headwater import Broker, Cluster
from headwater._process.platforms import interrupt_main_thread

from pytest_headwater import MARKER, SUMMARY, TIMEOUT
from pytest_headwater._trials import ACTIONS, ADVICE, Trial, TrialFaults

FAULTS_MAX = 30
# A run with a fault is stopped after this time, plus a multiple of the time of the run without faults.
_RUN_SECONDS_MAX = 30
_SLOWDOWN_MAX = 3
_LINE_WIDTH = 100
_ONLY_WITH_FAULT = "The test passes against a healthy broker, but fails with a fault that a real cluster can have."
_NOT_REPEATABLE = (
    "The test passed in its first run, but fails when it runs again, also without a fault.\n\n"
    "Each run gets a new broker and new function-scoped fixtures. Look for other state that a run leaves\n"
    "behind, such as a cached client, a global variable or a file, and for a wait that is sometimes too short."
)
_NO_REQUESTS = (
    "The test function has not written, read or committed anything in the broker of this run.\n\n"
    "With the marker, each run gets a new broker with a new address, which a cached client does not know.\n"
    "Create your clients in the test or in a fixture, or clear their cache there."
)


class Run:
    """One run of a test, from its setup to its teardown. It is a plug-in of pytest for that time."""

    def __init__(self, item: pytest.Function, trial: Trial | None, seconds_max: float | None = None) -> None:
        self.trial = trial
        self.faults: TrialFaults | None = None
        self.has_passed = True
        self.time_limit = _TimeLimit(seconds_max)
        self._item = item
        # Keep only the output of this run.
        item._report_sections.clear()
        if settings := item.stash.get(TIMEOUT, None):
            item.config.hook.pytest_timeout_cancel_timer(item=item)
            item.config.hook.pytest_timeout_set_timer(item=item, settings=settings)
        item.config.pluginmanager.register(self)
        try:
            # With the parent as the next item, pytest only ends the fixtures of this one function.
            self.reports = runtestprotocol(item, log=False, nextitem=item.parent)  # type: ignore[arg-type]
        finally:
            item.config.pluginmanager.unregister(self)

    @property
    def happened(self) -> str | None:
        return self.faults.happened[0] if self.faults and self.faults.happened else None

    @property
    def has_unread_records(self) -> bool:
        return bool(self.faults and self.faults.unread_topics)

    def pytest_enter_pdb(self) -> None:
        self.time_limit.is_lifted.set()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        """Ends the broker of earlier tests and runs. pytest first ends the fixtures that use it."""
        for definitions in self._item._fixtureinfo.name2fixturedefs.values():
            for definition in definitions:
                if definition.cached_result and isinstance(definition.cached_result[0], Broker | Cluster):
                    definition.finish(self._item._request)  # type: ignore[arg-type]

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtest_call(self) -> Generator[None, None, None]:
        __tracebackhide__ = True
        # This fails the test if the arguments of the marker are invalid.
        _skipped_actions(self._item)
        self.faults = TrialFaults(_broker_of(self._item), self.trial)
        try:
            with self.time_limit:
                yield
            if not self.faults._is_open:
                pytest.fail(f"a test with the marker `{MARKER}` cannot use `Faults` itself", pytrace=False)
        finally:
            self.faults._end()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any, Any]:
        """Notes a failure. Looks at the exception, because `xfail` inverts the outcome of the report."""
        report = yield
        if call.excinfo is not None:
            self.has_passed = False
        return report


def run_with_faults(item: pytest.Function, next_item: pytest.Item | None) -> None:
    """Runs a test, and reports the first run that fails, or else the run without faults."""
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    if chosen := item.config.getoption("headwater_fault"):
        shown, summary = _repeat(item, chosen)
    else:
        shown, summary = _try_all(item)
    # Now end the fixtures that the next test does not share.
    ending = pytest.CallInfo.from_call(lambda: item.session._setupstate.teardown_exact(next_item), "teardown")
    if ending.excinfo:
        shown.reports[-1] = pytest.TestReport.from_item_and_call(item, ending)
    if summary:
        shown.reports[-1].user_properties.append((SUMMARY, "\n".join(summary)))
    for report in shown.reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)


def _repeat(item: pytest.Function, text: str) -> tuple[Run, list[str]]:
    try:
        trial = Trial.parse(text)
    except ValueError:
        raise pytest.UsageError(f"invalid --headwater-fault `{text}`; copy it from the report of a failure") from None
    first_limit = 2 * _RUN_SECONDS_MAX
    run = Run(item, trial, first_limit)
    # Only a run without faults shows whether the test is just slow.
    if run.time_limit.has_expired:
        limit = _seconds_max(Run(item, None))
        if limit > first_limit:
            run = Run(item, trial, limit)
    if run.happened:
        _explain(run, _fault_report(item, run))
    elif run.has_passed:
        run.reports[1].outcome = "failed"
        run.reports[1].longrepr = f"the fault `{text}` has not happened, because no client sent that request"
    return run, [f"1 run, in which {run.happened or 'the fault has not happened'}"]


def _try_all(item: pytest.Function) -> tuple[Run, list[str]]:
    """Returns the run to report, and a summary: its first line, and one more line for each fault."""
    healthy = Run(item, None)
    if healthy.faults is None:
        return healthy, []
    if not healthy.has_passed:
        if not healthy.faults._counts:
            _explain(healthy, _NO_REQUESTS)
        return healthy, ["1 run; no fault was tried, because the test does not pass without one"]
    trials = [trial for trial in healthy.faults.trials() if trial.action not in _skipped_actions(item)]
    if not trials:
        return healthy, ["1 run; no fault applies, because the test function neither writes nor commits"]
    seconds_max = _seconds_max(healthy)
    runs: list[Run] = []
    for count, trial in enumerate(trials[:FAULTS_MAX], 2):
        run = Run(item, trial, seconds_max)
        if not run.has_passed:
            lines = [_outcome(earlier) for earlier in runs]
            # Blame the fault only if the test can pass a second time at all.
            if run.happened and Run(item, None, seconds_max).has_passed:
                _explain(run, f"{_ONLY_WITH_FAULT}\n\n{_fault_report(item, run)}")
                return run, [f"run {count} of {len(trials[:FAULTS_MAX]) + 1} failed: {run.happened}", *lines]
            _explain(run, _NOT_REPEATABLE)
            return run, ["fails when it runs again, also without a fault", *lines]
        healthy.reports[1].duration += sum(report.duration for report in run.reports)
        runs.append(run)
    return healthy, [_headline(runs, len(trials)), *map(_outcome, runs)]


def _headline(runs: list[Run], trial_count: int) -> str:
    missed = sum(run.happened is None for run in runs)
    unread = sum(run.has_unread_records for run in runs)
    headline = f"{len(runs) + 1} runs, passed with {len(runs) - missed - unread} of {trial_count} faults"
    if missed:
        headline += f"; {missed} did not happen, because the clients sent other requests"
    if unread:
        headline += f"; after {unread} {'rebalance' if unread == 1 else 'rebalances'}, no record was read again"
        headline += " (to test that, start the consumer a second time)"
    if trial_count > FAULTS_MAX:
        headline += f"; at most {FAULTS_MAX} are tried"
    return headline


def _outcome(run: Run) -> str:
    if run.happened is None:
        return f"did not happen: {run.trial}"
    outcome = "no record was read again" if run.has_unread_records else "passed"
    return f"{outcome}: {run.happened}"


def _seconds_max(healthy: Run) -> float:
    return _RUN_SECONDS_MAX + _SLOWDOWN_MAX * sum(report.duration for report in healthy.reports)


def _fault_report(item: pytest.Function, run: Run) -> str:
    assert run.trial is not None
    assert run.faults is not None
    start = item.config.invocation_params.dir
    file = item.path.relative_to(start) if item.path.is_relative_to(start) else item.path
    test = f"{file}::{item.nodeid.partition('::')[2]}"
    command = shlex.join(["pytest", test, f"--headwater-fault={run.trial.text(run.faults.name)}"])
    advice = textwrap.fill(ADVICE[run.trial.action, run.trial.request], _LINE_WIDTH - 2, break_on_hyphens=False)
    parts = {"What was done": run.happened, "What usually prevents this": advice, "To repeat only this run": command}
    return "\n\n".join(f"{title}:\n{textwrap.indent(str(text), '  ')}" for title, text in parts.items())


def _explain(run: Run, text: str) -> None:
    """Adds text below the traceback of a run, where options such as `--show-capture` do not hide it."""
    for report in run.reports:
        if not report.failed:
            continue
        if add_section := getattr(report.longrepr, "addsection", None):
            add_section("Headwater's faults", text)
        else:
            report.longrepr = f"{report.longrepr}\n\n{text}"


def _skipped_actions(item: pytest.Function) -> list[str]:
    marker: Any = item.get_closest_marker(MARKER)
    skipped = marker.kwargs.get("skip", [])
    skipped = [skipped] if isinstance(skipped, str) else list(skipped)
    if marker.args or set(marker.kwargs) - {"skip"} or set(skipped) - set(ACTIONS):
        pytest.fail(f"the marker `{MARKER}` only takes `skip`, with some of {ACTIONS}", pytrace=False)
    return skipped


def _broker_of(item: pytest.Function) -> Broker | Cluster:
    found = {id(value): value for value in item.funcargs.values() if isinstance(value, Broker | Cluster)}
    if len(found) != 1:
        pytest.fail(
            f"the marker `{MARKER}` needs one Broker or Cluster among the fixtures of the test, found {len(found)}\n"
            "hint: use either `headwater_broker`, which `headwater_topic` includes, or `headwater_cluster`",
            pytrace=False,
        )
    return found.popitem()[1]


class _TimeLimit:
    """Fails a test that waits forever, as for a lost record. Uses SIGINT, because pytest-timeout has SIGALRM."""

    def __init__(self, seconds: float | None) -> None:
        self.has_expired = False
        self.is_lifted = threading.Event()
        self._seconds = seconds

    def __enter__(self) -> None:
        # The debuggers of PyCharm and VS Code do not tell pytest when they pause a test.
        if self._seconds is None or "pydevd" in sys.modules or threading.current_thread() != threading.main_thread():
            return
        # A shell starts background jobs with SIGINT ignored.
        if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        threading.Thread(target=self._interrupt_until_lifted, daemon=True).start()

    def _interrupt_until_lifted(self) -> None:
        while not self.is_lifted.wait(self._seconds):
            self.has_expired = True
            interrupt_main_thread()

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        __tracebackhide__ = True
        self.is_lifted.set()
        # Whatever the test has done since does not count: many programs catch the interruption and end normally.
        if not self.has_expired:
            return
        # asyncio first cancels its main task, and only that error knows where the task was waiting.
        if error and isinstance(error.__context__, asyncio.CancelledError):
            traceback = error.__context__.__traceback__
        message = f"the test still ran after {self._seconds:.0f} s, and was interrupted"
        raise TimeoutError(message).with_traceback(traceback) from None
