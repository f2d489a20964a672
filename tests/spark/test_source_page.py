"""docs/reference/spark-options.md is up to date and consistent with the table of options."""

from __future__ import annotations

from pathlib import Path

from pyspark_headwater.kafka_settings import CONSUMER, PRODUCER, REJECTED_IN_READS, REJECTED_IN_WRITES
from pyspark_headwater.options import OPTIONS, Relation
from pyspark_headwater.options_page import page

PAGE = Path(__file__).parents[2] / "docs/reference/spark-options.md"


def test_the_page_is_up_to_date() -> None:
    command = "python -m pyspark_headwater.options_page > docs/reference/spark-options.md"
    assert PAGE.read_text() == page(), f"run `{command}`"


def test_differences_are_described() -> None:
    assert [option.name for option in OPTIONS if option.relation in (Relation.DIFFERENT, Relation.REJECTED)] == [
        option.name for option in OPTIONS if option.note
    ]


def test_the_page_lists_every_rejected_setting() -> None:
    named = {name for option in OPTIONS if option.relation is Relation.REJECTED for name in option.name.split(", ")}
    assert named == {f"kafka.{name}" for name in {**REJECTED_IN_READS, **REJECTED_IN_WRITES}}
    assert not (CONSUMER | PRODUCER) & {name.removeprefix("kafka.") for name in named}
