"""Rust writes the rows of a SQL source as Python's `json` and `repr` do, because stored keys and hashes need that."""

import random
import struct
from decimal import Decimal
from hashlib import blake2b
from zlib import crc32

import pytest
from headwater._headwater import sqlite_fingerprints
from headwater.connect._json import dumps, objects

DRAW = random.Random(1)
COLUMNS = [
    [1, None, -(2**63), 2**70, True, False],
    [0.1, 0.0, -0.0, 2.0, 1125899906842624.25, float("inf"), float("nan"), Decimal("1.10")],
    [sign * digits * 10.0**power for sign in (1, -1) for digits in (1, 1.5, 9.999) for power in range(-8, 24)],
    [round(DRAW.random() * 10 ** DRAW.randrange(-4, 16), DRAW.randrange(18)) for _ in range(5000)],
    list(struct.unpack("1000d", DRAW.randbytes(8000))),
    ["", "a\nb", '"%s", \\', "it's", "'\"", "é\u2028\xa0😀", b"\xff" * 100, *map(chr, range(200))],
    [[], [1], {"a": None}, {"a": 1, "b": "\n"}],
]


@pytest.mark.parametrize("values", COLUMNS)
def test_columns_give_the_text_of_their_rows(values):
    rows = [{"100% \n": value, "n": number} for number, value in enumerate(values)]
    assert objects({name: [row[name] for row in rows] for name in rows[0]}) == list(map(dumps, rows))


@pytest.mark.parametrize("values", COLUMNS)
@pytest.mark.parametrize("width", [1, 2])
def test_the_stored_fingerprints_of_sqlite(values, width):
    def expected(value):
        key = blake2b(repr((value,) * width).encode(), digest_size=8).digest()
        row = () if value is None else (None, value)
        return key + struct.pack(">II", crc32(repr(value).encode()), crc32(repr(row).encode()))

    nulls = [None] * len(values)
    assert sqlite_fingerprints(values, [values] * width, [nulls, values, nulls]) == list(map(expected, values))
