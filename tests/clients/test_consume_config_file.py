"""`headwater consume -F` starts where the file says, and never joins the group of the file."""

import headwater
import pytest
from support import server


@pytest.fixture
def consume(broker, topic, tmp_path):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "old", partition=0, timestamp=1000)
        producer.produce(topic, "new", partition=0)

    def run(reset, *options):
        file = tmp_path / "client.properties"
        file.write_text(
            f"auto.offset.reset={reset}\ngroup.id=application\ngroup.instance.id=a\nenable.auto.commit=true"
        )
        done = server.headwater(
            "consume", topic, "-b", broker.bootstrap_servers, "-F", str(file), *options, check=False
        )
        return done.stderr.decode() if done.returncode else done.stdout.decode().split()

    yield run
    with headwater.Admin(broker) as admin:
        assert "application" not in [listing.group for listing in admin.list_groups()]


@pytest.mark.parametrize("kind", [None, "--group", pytest.param("--share-group", marks=pytest.mark.long)])
def test_the_file_chooses_the_start_unless_an_option_does(consume, topic, kind):
    def group(name):
        return [kind, f"{topic}-{name}"] if kind else []

    assert consume("latest", *group("a")) == []
    assert consume("by_duration:P1D", *group("b")) == ["new"]
    assert consume("latest", "--start", "earliest", *group("c")) == ["old", "new"]


def test_none_needs_an_offset(consume, topic):
    assert "pass `--start`" in consume("none")
    assert consume("none", "--start", "1") == ["new"]
    assert "auto.offset.reset" in consume("none", "--group", topic)
