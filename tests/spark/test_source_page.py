"""docs/reference/spark-options.md is consistent with the options of the source."""

from __future__ import annotations

from pyspark_headwater.kafka_settings import CONSUMER, PRODUCER, REJECTED_IN_READS, REJECTED_IN_WRITES
from pyspark_headwater.options import OPTIONS
from support.spark.option_page import ROWS


def test_the_page_has_every_option() -> None:
    accepted = {name: row.use for row in ROWS if row.compared != "rejected" for name in row.names}
    assert {name: use for name, use in accepted.items() if not name.endswith("*")} == OPTIONS


def test_differences_are_described() -> None:
    for row in ROWS:
        assert ("**Difference:**" in row.meaning) == (row.compared in ("different", "rejected")), row.names


def test_the_page_lists_every_rejected_setting() -> None:
    named = {name for row in ROWS if row.compared == "rejected" for name in row.names}
    assert named == {f"kafka.{name}" for name in {**REJECTED_IN_READS, **REJECTED_IN_WRITES}}
    assert not (CONSUMER | PRODUCER) & {name.removeprefix("kafka.") for name in named}
