"""The marker `headwater_faults`. Each test runs pytest in another process."""

import re
import shlex
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
from support import REPOSITORY
from support.snippets import compare, snippets

MISTAKES = Path(__file__).with_name("classic_mistakes.py")
# The fault that finds each mistake.
FOUND_BY = {
    "confluent_kafka_retries_without_idempotence": "lose_answer:produce:1:invoices",
    "confluent_kafka_repeats_a_slow_transaction": "delay:end_transaction:1:@1",
    "confluent_kafka_stops_at_a_rebalance": "rebalance:commit:1:billing",
    "kafka_python_sends_again_after_a_timeout": "delay:produce:1:invoices",
    "kafka_python_commits_before_the_work": "rebalance:commit:3:billing",
    "aiokafka_does_not_wait_for_acknowledgements": "fail:produce:1:invoices",
    "aiokafka_counts_a_redelivered_record": "rebalance:commit:1:billing",
    "headwater_commits_outside_its_transaction": "rebalance:commit:1:billing",
}
HEAD = """
import headwater, pytest
from headwater.testing import Faults, wait_for_records
def write(broker, topic, **settings):
    with headwater.Producer(broker, retry_backoff_ms=1, **settings) as producer:
        producer.produce(topic, "a")
    assert len(wait_for_records(topic, broker)) == 1
"""


def run_pytest(directory, code, *options, name="test_it.py"):
    """Returns the output, and by test the text of its failure or None."""
    (directory / name).write_text(code, "utf-8")
    (directory / "pytest.ini").touch()
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "pytest_headwater"]
    command += ["--strict-markers", "--junit-xml=report.xml", *options]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1), done.stdout + done.stderr
    failures = {
        case.get("name"): case.findtext("failure") or case.findtext("error")
        for case in ElementTree.parse(directory / "report.xml").iter("testcase")
    }
    return done.stdout, failures


def test_a_failure_says_what_was_done_and_how_to_repeat_it(tmp_path):
    code = """
@pytest.mark.headwater_faults
def test(headwater_broker, headwater_topic):
    write(headwater_broker, "audit")
    write(headwater_broker, headwater_topic, enable_idempotence=False)
"""
    output, failures = run_pytest(tmp_path, HEAD + code)
    sentence = r"the first write to `topic-\w+` was stored, but its acknowledgement was lost"
    assert re.search(f"(?s)assert 2 == 1.*{sentence}.*enable.idempotence=true", failures["test"])
    assert "test_it.py::test: run 3 of 7 failed" in output
    # The name of the topic is random, so the command has its position.
    command = shlex.split(failures["test"].splitlines()[-1])
    assert command == ["pytest", "test_it.py::test", "--headwater-fault=lose_answer:produce:1:@2"]
    output, failures = run_pytest(tmp_path, HEAD + code, *command[1:])
    assert re.search(sentence, failures["test"])
    assert "1 run, in which" in output


@pytest.mark.long
def test_state_limits_and_misuse(tmp_path):
    code = """
import threading, time
import pytest_headwater._marker as marker
quick = pytest.mark.headwater_faults(skip="delay")
events = []
@pytest.fixture(scope="session")
def unrelated():
    events.append("unrelated")
@pytest.fixture(scope="session")
def application(headwater_broker):
    yield headwater_broker.bootstrap_servers
    events.append("application")
def test_before(application):
    write(application, "fixed")
@quick
def test_fresh(unrelated, application):
    write(application, "fixed")
@quick
def test_after(application):
    assert events == ["application", "unrelated", "application", "application", "application"]
@quick
def test_leak(application, calls=[]):
    calls.append(write(application, "fixed"))
    assert len(calls) == 1
@quick
def test_broken(application):
    assert False
@quick
@pytest.mark.xfail(strict=True)
def test_expected(application):
    write(application, "fixed", enable_idempotence=False)
@quick
@pytest.mark.timeout(200)
def test_timeout(application):
    import signal
    if hasattr(signal, "setitimer"):
        assert signal.setitimer(signal.ITIMER_REAL, 100)[0] > 100
    write(application, "fixed")
@quick
def test_bounded(application, monkeypatch):
    marker.FAULTS_MAX = 1
    write(application, "fixed")
@quick
def test_endless(application):
    marker._RUN_SECONDS_MAX = 3
    try:
        write(application, "fixed", enable_idempotence=False)
    except AssertionError:
        time.sleep(1000)
@quick
def test_idle(application):
    pass
@quick
def test_no_broker():
    pass
@quick
def test_own_faults(headwater_broker):
    Faults(headwater_broker).close()
@pytest.mark.headwater_faults(skip=["rebalancing"])
def test_misspelled(application):
    pass
"""
    output, failures = run_pytest(tmp_path, HEAD + code, "-v", "-p", "pytest_timeout")
    expected = {
        "test_leak": "also without a fault",
        "test_broken": "assert False",
        "test_endless": "and was interrupted",
        "test_no_broker": "needs one Broker or Cluster",
        "test_own_faults": "cannot use `Faults` itself",
        "test_misspelled": "only takes `skip`",
    }
    assert {name for name, text in failures.items() if text} == set(expected), output
    assert all(part in failures[name] for name, part in expected.items()), output
    assert "What was done" not in failures["test_leak"] + failures["test_broken"]
    assert "test_fresh: 3 runs, passed with 2 of 2 faults\n  passed: the first write to `fixed` was stored" in output
    assert "test_bounded: 2 runs, passed with 1 of 2 faults; at most 1 are tried" in output
    assert "test_idle: 1 run; no fault applies" in output
    assert "1 xfailed" in output


def test_other_tests_keep_their_broker_and_a_cached_client_is_explained(tmp_path):
    code = """
addresses = []
def use_cached_address(broker):
    addresses.append(broker.bootstrap_servers)
    assert addresses[0] == broker.bootstrap_servers
@pytest.mark.headwater_faults
def test_first(headwater_broker):
    use_cached_address(headwater_broker)
def test_before(headwater_broker):
    use_cached_address(headwater_broker)
@pytest.mark.headwater_faults
def test_between(headwater_broker):
    use_cached_address(headwater_broker)
def test_after(headwater_broker):
    use_cached_address(headwater_broker)
"""
    output, failures = run_pytest(tmp_path, HEAD + code)
    assert {name for name, text in failures.items() if text} == {"test_first", "test_between"}, output
    assert "a cached client" in failures["test_between"]


HANGS = """
import asyncio, contextlib, time
import pytest_headwater._marker as marker
marker._RUN_SECONDS_MAX = 2
pytestmark = pytest.mark.headwater_faults(skip=["delay", "fail"])
def is_duplicated(broker):
    with headwater.Producer(broker, retry_backoff_ms=1, enable_idempotence=False) as producer:
        producer.produce("fixed", "a")
    return len(wait_for_records("fixed", broker)) > 1
def test_catches(headwater_broker):
    with contextlib.suppress(KeyboardInterrupt):
        time.sleep(1000 * is_duplicated(headwater_broker))
def test_awaits(headwater_broker):
    async def wait_forever():
        await asyncio.sleep(1000 * is_duplicated(headwater_broker))
    asyncio.run(wait_forever())
def test_slow(headwater_broker):
    is_duplicated(headwater_broker)
    time.sleep(4.5)
def test_debugged(headwater_broker):
    if is_duplicated(headwater_broker):
        breakpoint()
"""


@pytest.mark.parametrize(
    "options",
    [
        pytest.param(["-k", "catches or awaits"], marks=pytest.mark.long, id="all faults"),
        pytest.param(["--headwater-fault=lose_answer:produce:1:fixed"], marks=pytest.mark.slow, id="one fault"),
    ],
)
def test_a_run_that_hangs_fails_but_a_slow_or_debugged_one_does_not(tmp_path, options):
    (tmp_path / ".pdbrc").write_text("time.sleep(5)\ncontinue\n")
    output, failures = run_pytest(tmp_path, HEAD + HANGS, *options)
    assert {name for name, text in failures.items() if text} == {"test_catches", "test_awaits"}, output
    assert "the test still ran after" in failures["test_catches"]
    assert re.search("> +await asyncio.sleep", failures["test_awaits"])


def guide_code(page, part):
    return next(block.code for block in snippets(REPOSITORY / "docs/guides" / page) if part in block.code)


@pytest.mark.long
def test_an_automatic_commit_is_only_tested_by_a_second_start(tmp_path):
    code = guide_code("testing.md", "def add_up") + guide_code("testing.md", "def store_orders")
    code = code.replace("if order.value not in rows:", "if True:")
    code += """
@pytest.mark.headwater_faults(skip="fail")
def test_one_start(headwater_broker, orders):
    store_orders(headwater_broker, orders, [])
"""
    output, failures = run_pytest(tmp_path, code, "-k", "stored_once or one_start")
    assert "--headwater-fault=rebalance:commit:1:archive" in failures["test_each_order_is_stored_once"]
    assert "test_one_start: 2 runs, passed with 0 of 1 faults; after 1 rebalance, no record was read again" in output


def test_the_guide_finds_a_commit_before_the_work(tmp_path):
    code = guide_code("testing.md", "def add_up") + guide_code("testing.md", "def write_invoice")
    code = code.replace('    producer.send("invoices"', '    consumer.commit()\n    producer.send("invoices"')
    _, failures = run_pytest(tmp_path, code, "-k", "invoice")
    assert re.search("> +assert consumer.committed", failures["test_an_order_stays_until_it_has_an_invoice"])


@pytest.mark.long
def test_the_loops_of_the_guides_survive_the_faults(tmp_path):
    code = f"""
pytestmark = pytest.mark.headwater_faults(skip="delay")
@pytest.fixture
def broker(headwater_broker):
    with headwater.Producer(headwater_broker) as producer:
        producer.produce_many("orders", list("12345678"))
    return headwater_broker
def test_commit(broker):
    exec({guide_code("consumer-groups.md", "consumer.commit()")!r}, {{"headwater": headwater, "broker": broker}})
def test_transaction(broker):
    with headwater.Producer(broker, transactional_id="billing-1") as producer:
        names = {{"headwater": headwater, "broker": broker, "producer": producer}}
        exec({guide_code("transactions.md", "send_offsets_to_transaction")!r}, names)
        names["consumer"].close()
    assert len(wait_for_records("letters", broker, 8)) == 8
"""
    output, failures = run_pytest(tmp_path, HEAD + code, "-v")
    assert failures == {"test_commit": None, "test_transaction": None}, output
    assert output.count("the first commit of the group `billing` was rejected") == 2


@pytest.mark.long
def test_the_wrong_consumer_of_the_guide_fails_as_shown(tmp_path):
    guide = REPOSITORY / "docs/guides/testing.md"
    code = guide_code(guide.name, "def add_up")
    shown = re.search(r"it fails:\n\n```text\n(.*?)```", guide.read_text("utf-8"), re.S)[1]
    _, failures = run_pytest(tmp_path, code, name="test_billing.py")
    compare("..." + shown, failures["test_each_order_counts_once"], guide.name)


@pytest.mark.parametrize(
    "round_number",
    [
        pytest.param(0, marks=pytest.mark.long),
        *(pytest.param(number, marks=pytest.mark.slow) for number in range(1, 21)),
    ],
)
def test_it_finds_the_classic_mistakes_and_passes_their_corrections(tmp_path, round_number):
    options = ["-p", "anyio.pytest_plugin", "-p", "xdist.plugin", "-n", "3"]
    output, failures = run_pytest(tmp_path, MISTAKES.read_text("utf-8"), *options)
    assert {name.partition("[")[0] for name in failures} == {f"test_{name}" for name in FOUND_BY}
    for name, text in failures.items():
        fault = FOUND_BY[name.removeprefix("test_").partition("[")[0]]
        if "corrected" in name:
            assert text is None, output
        elif fault.startswith("delay"):
            # On a busy machine, the short timeout of the program can expire before that fault.
            assert "AssertionError" in (text or ""), output
        else:
            # Only a test that passes without faults gets this line.
            assert f"--headwater-fault={fault}" in (text or ""), output
