"""Progress of an export: on a terminal, in a notebook, by a callable, and disabled."""

from __future__ import annotations

import html
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import nbformat
import pytest
from headwater._runtime.waits import wait_while
from headwater.lake import Progress
from nbclient import NotebookClient

pytestmark = pytest.mark.strict_warnings

COUNT = 200_000


@pytest.fixture(scope="module")
def large(broker: headwater.Broker) -> str:
    """A topic that is exported in several Arrow batches."""
    headwater.Admin(broker).create_topic("large", partitions=2)
    with headwater.Producer(broker) as producer:
        producer.produce_many("large", [b"v"] * COUNT)
    return "large"


def test_a_callable_gets_done_and_total(broker: headwater.Broker, large: str, tmp_path: Path) -> None:
    calls: list[tuple[int, int]] = []

    def progress(at: Progress) -> None:
        if at.lag is not None:
            calls.append((at.records + at.uncommitted, at.records + at.lag))

    report = headwater.export(large, broker, tmp_path / "out", progress=progress)
    assert report.records == COUNT
    assert calls[-1] == (COUNT, COUNT)
    assert calls == sorted(calls)
    assert {total for _, total in calls} == {COUNT}


def test_progress_of_an_empty_topic(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    calls: list[tuple[int, int]] = []
    headwater.export(topic, broker, tmp_path / "out", progress=lambda at: calls.append((at.records, at.lag)))
    assert calls[-1] == (0, 0)


def test_a_callable_is_called_at_most_ten_times_a_second(broker: headwater.Broker, large: str, tmp_path: Path) -> None:
    calls: list[int] = []
    began = time.monotonic()
    headwater.export(large, broker, tmp_path / "out", progress=lambda at: calls.append(at.records))
    # The first and the last call are always made.
    assert len(calls) <= 2 + 10 * (time.monotonic() - began)


@pytest.fixture
def stalled(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps an export from finishing its file."""
    monkeypatch.setattr(
        "headwater.lake._tables.file_writer.FileWriter.close", lambda *_: wait_while(lambda: True, "the test")
    )


@pytest.mark.usefixtures("stalled")
def test_a_callable_that_raises_ends_the_export(broker: headwater.Broker, large: str, tmp_path: Path) -> None:
    def stop(at: Progress) -> None:
        if at.uncommitted:
            raise LookupError(f"at {at.uncommitted} of {at.lag}")

    with pytest.raises(LookupError, match=f"of {COUNT}"):
        headwater.export(large, broker, tmp_path / "out", progress=stop)
    assert list(tmp_path.iterdir()) == [], "temporary files remain"


@pytest.mark.usefixtures("stalled")
def test_ctrl_c_during_a_callable_ends_the_export(
    broker: headwater.Broker, large: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    # Shells ignore SIGINT in background processes.
    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, former))
    calls = 0

    def interrupt(at: Progress) -> None:
        nonlocal calls
        calls += 1
        signal.raise_signal(signal.SIGINT)

    with pytest.raises(KeyboardInterrupt):
        headwater.export(large, broker, tmp_path / "out", progress=interrupt)
    assert calls == 1
    assert list(tmp_path.iterdir()) == [], "temporary files remain"
    request.getfixturevalue("monkeypatch").undo()
    assert headwater.export(large, broker, tmp_path / "out", progress=False).records == COUNT


@pytest.mark.parametrize("wrong", ["bar", 7, ["x"]])
def test_other_values_are_rejected(broker: headwater.Broker, large: str, tmp_path: Path, wrong: Any) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="`progress` expects"):
        headwater.export(large, broker, tmp_path / "out", progress=wrong)


EXPORT = """
    import sys, headwater
    with headwater.Broker() as broker:
        with headwater.Producer(broker) as producer:
            producer.produce_many("large", [b"v"] * 200_000)
        headwater.export("large", broker, sys.argv[1])
        print("exported")
"""


@pytest.mark.long
def test_no_progress_without_a_terminal(tmp_path: Path) -> None:
    command = [sys.executable, "-W", "ignore", "-c", textwrap.dedent(EXPORT), str(tmp_path / "out")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=True)
    assert (done.stdout, done.stderr) == ("exported\n", "")


@pytest.mark.long
def test_a_terminal_has_a_bar(tmp_path: Path) -> None:
    ours, theirs = os.openpty()
    command = [sys.executable, "-W", "ignore", "-c", textwrap.dedent(EXPORT), str(tmp_path / "out")]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=theirs, env={**os.environ, "TERM": "xterm"})
    os.close(theirs)
    shown = b""
    while True:
        try:
            more = os.read(ours, 4096)
        except OSError:
            # Linux reports a closed terminal as an error.
            break
        if not more:
            break
        shown += more
    os.close(ours)
    assert process.stdout is not None
    assert process.stdout.read() == b"exported\n"
    process.stdout.close()
    assert process.wait(60) == 0
    assert "large" in shown.decode()
    assert "200,000" in shown.decode()


@pytest.fixture
def run_notebook(tmp_path: Path) -> Callable[..., list[list[dict[str, Any]]]]:
    def run(*sources: str) -> list[list[dict[str, Any]]]:
        notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(textwrap.dedent(s)) for s in sources])
        NotebookClient(
            notebook, timeout=100, kernel_name="python3", resources={"metadata": {"path": str(tmp_path)}}
        ).execute()
        return [cell.outputs for cell in notebook.cells]

    return run


def html_outputs(outputs: list[dict[str, Any]]) -> list[str]:
    return [output["data"]["text/html"] for output in outputs if "text/html" in output.get("data", {})]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
def test_a_notebook_shows_progress_tables_and_hints(run_notebook: Callable[..., Any]) -> None:
    outputs = run_notebook(
        """
        import warnings
        warnings.simplefilter("ignore")
        import headwater
        broker = headwater.Broker()
        with headwater.Producer(broker) as producer:
            producer.produce_many("large", [b"<script>alert(1)</script>"] * 200_000)
        broker
        """,
        "headwater.export('large', broker, 'out')",
        "broker.topics['large'].head(3)",
        """
        try:
            headwater.export("large", broker, "again", progress=True, start=0, partitions=[0])
            headwater.export("larger", broker, "never")
        except headwater.HeadwaterError as error:
            print(error)
        """,
        "broker.close()",
    )
    assert "<b>127.0.0.1:" in html_outputs(outputs[0])[0]
    bar, report = html_outputs(outputs[1])
    assert re.search(r"<progress value=.200000. max=.200000.", bar)
    assert "200,000 of 200,000" in bar
    assert "Exported <b>200,000 records</b>" in report
    assert [output["output_type"] for output in outputs[1]] == ["display_data", "execute_result"]
    assert "<script>" not in html_outputs(outputs[2])[0]
    assert "<script>alert(1)</script>" in html.unescape(html_outputs(outputs[2])[0])
    assert any("did you mean" in output.get("text", "") for output in outputs[3])


@pytest.mark.filterwarnings("ignore")
def test_an_interrupted_export_in_a_notebook_shows_stopped(run_notebook: Callable[..., Any]) -> None:
    outputs = run_notebook(
        """
        import warnings
        warnings.simplefilter("ignore")
        import signal, headwater
        broker = headwater.Broker()
        with headwater.Producer(broker) as producer:
            producer.produce_many("large", [b"v"] * 200_000)
        """,
        """
        outputs = get_ipython().display_pub
        def publish_and_interrupt(*arguments, **options):
            del outputs.publish
            outputs.publish(*arguments, **options)
            signal.raise_signal(signal.SIGINT)
        outputs.publish = publish_and_interrupt
        try:
            headwater.export("large", broker, "out")
        except KeyboardInterrupt:
            print("interrupted")
        broker.close()
        """,
    )
    assert any(output.get("text") == "interrupted\n" for output in outputs[1])
    assert "stopped" in html_outputs(outputs[1])[-1]
