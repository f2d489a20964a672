"""Empty text among numbers, booleans or times is null, whichever commit meets it."""

from datetime import UTC, date, datetime

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

SENT = {"price": 9, "paid": True, "day": "2024-05-01", "at": "2024-05-01T09:00:00Z", "note": "x"}
READ = SENT | {"day": date(2024, 5, 1), "at": datetime(2024, 5, 1, 9, tzinfo=UTC)}


def nested(row):
    return row | {"inner": row, "prices": [row["price"]]}


@pytest.mark.parametrize("first", [0, 1])
def test_empty_text_in_an_earlier_or_a_later_commit(local, first):
    sent = [nested(dict.fromkeys(SENT, "")), nested(SENT)]
    read = [nested(dict.fromkeys(SENT) | {"note": ""}), nested(READ)]
    expected = [{"n": 0} | read[first], {"n": 1} | read[1 - first]]
    local.send([sent[first]])
    local.export()
    local.send([sent[1 - first]])
    assert local.scan().select(list(expected[0])).to_pylist() == expected
    query = f'SELECT max(price), count(price) FROM "{local.topic}"'
    assert headwater.sql(query, local.target, lake=local.to).fetchall() == [(9, 1)]
    assert local.export().bad_rows == 0
    assert local.read().select(list(expected[0])).to_pylist() == expected
