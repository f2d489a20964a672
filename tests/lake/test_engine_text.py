"""Pins the wording of the decoder's errors. Exports rely on it to keep values out of the errors that they store."""

from __future__ import annotations

from typing import Any

import headwater
import pytest
from headwater.errors import CorruptRecordError
from headwater.lake._records.engine_text import advice_for_exports, is_about_key, is_misfit, without_values


@pytest.mark.parametrize("value", ['"private"', '["private, got private"]'])
@pytest.mark.parametrize("type", ["long", "timestamp", "array<long>"])
def test_the_parts_of_a_decoding_error(broker: Any, topic: str, type: str, value: str) -> None:
    with headwater.Producer(broker) as producer:
        # The hint only suggests `bad_rows` if other records are good.
        producer.produce(topic, '{"n": null}', partition=0)
        producer.produce(topic, f'{{"n": {value}}}', partition=0)
    with pytest.raises(CorruptRecordError, match="private") as caught:
        headwater.scan(topic, broker, value_format="json", value_schema=f"n {type}").to_arrow()
    error = caught.value
    assert "expected" in without_values(error.message)
    assert "private" not in without_values(error.message)
    assert is_misfit(error.message)
    assert not is_about_key(error.message)
    assert "bad_rows" in error.hint
    assert advice_for_exports(error) == ""
