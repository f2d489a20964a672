"""Encoding rows a column at a time gives the same text as encoding each row."""

from decimal import Decimal

import pytest
from headwater.connect._json import dumps, objects


@pytest.mark.parametrize(
    "values",
    [
        [1, None, -(2**63), True],
        [0.1, float("inf"), float("nan"), Decimal("1.10")],
        ["", "a\nb", '"%s", \\', "é\u2028", b"\xff" * 100],
        [[], [1], {"a": None}],
        [[1, 2], {"a": 1, "b": "\n"}, 3],
    ],
)
def test_columns_give_the_text_of_their_rows(values):
    rows = [{"100% \n": value, "n": number} for number, value in enumerate(values)]
    assert objects({name: [row[name] for row in rows] for name in rows[0]}) == list(map(dumps, rows))
