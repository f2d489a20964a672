"""Times a test with a fresh topic and a consumer group, including its fixtures. The aim is under 100 ms.

python benches/pytest_fixtures.py [--tests 100]
"""

import argparse
import statistics
from collections import defaultdict

import pytest


def test_a_group_reads_a_record(headwater_broker, headwater_topic, number):
    import headwater

    address, topic = headwater_broker.bootstrap_servers, headwater_topic
    with headwater.Producer(address) as producer:
        producer.produce(topic, str(number))
    with headwater.Consumer(address, topic, group=topic, auto_offset_reset="earliest") as consumer:
        assert int(next(consumer).value) == number


class Timer:
    """Repeats the test, and adds up the setup, call and teardown of each."""

    def __init__(self, tests: int) -> None:
        self.tests = tests
        self.milliseconds: dict[str, float] = defaultdict(float)

    def pytest_generate_tests(self, metafunc: pytest.Metafunc) -> None:
        metafunc.parametrize("number", range(self.tests + 2))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.milliseconds[report.nodeid] += 1000 * report.duration


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tests", type=int, default=100)
    timer = Timer(parser.parse_args().tests)
    options = "-qq -c /dev/null --rootdir . --disable-plugin-autoload -p no:cacheprovider -p pytest_headwater"
    if status := pytest.main([*options.split(), __file__], [timer]):
        raise SystemExit(status)
    first, *others, last = timer.milliseconds.values()
    print(f"a test with a topic and a group: median {statistics.median(others):.0f} ms, slowest {max(others):.0f} ms")
    print(f"with the start of the broker {first:.0f} ms, with its stop {last:.0f} ms")
