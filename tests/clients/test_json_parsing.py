"""`Record.json` gives the results and the errors of Python's `json`, except that a bare `NaN` is `None`."""

import json
import math
import random
import struct

import headwater
import pytest
from headwater.errors import MisuseError

WORDS = {"NaN": None, "Infinity": math.inf, "-Infinity": -math.inf}
NUMBERS = [
    *("0", "-0", "-0.0", "0e0", "1E+2", "1e-400", "1e400", "-1e400", "5e-324", "2.4703282292062327e-324", "1.0"),
    *("9007199254740993.0", "0.1" + "0" * 800 + "1", "1e" + "9" * 30, "1" + "0" * 400 + ".5", "9" * 4300, "9" * 4301),
    *(str(sign * 2**bits + step) for bits in (31, 63, 64, 127, 128) for step in (-1, 0, 1) for sign in (1, -1)),
]
INVALID = ["01", "1.", ".5", "+1", "-", "1e", "1e+", "0x1", "1_0", "nan", "-NaN", "tru", "None", "'a'", "\u0661"]
PIECES = [
    *("a", "key", "ø", "日本", "😀", " ", "\x7f", "x" * 70, r"\"", r"\\", r"\/", r"\b\f\n\r\t", r"\u0000", r"\u00e9"),
    *(r"\ud83d\ude00", r"\uD83D\uDE00", r"\uffff"),
]
RARE_PIECES = [r"\ud83d", r"\ude00", r"\ud83d\u0041", r"\u12", r"\u+123", r"\x", "\n", "\x00"]


def text(rng):
    pieces = RARE_PIECES if rng.random() < 0.02 else PIECES
    return '"' + "".join(rng.choices(pieces, k=rng.randrange(3))) + '"'


def document(rng, depth=0):
    def spaced(part):
        return rng.choice(["", "", " ", "\n\t\r"]) + part + rng.choice(["", "", " "])

    def items():
        return [spaced(document(rng, depth + 1)) for _ in range(rng.randrange(6))]

    kinds = [
        lambda: text(rng),
        lambda: rng.choice([*NUMBERS, *WORDS, *INVALID] if rng.random() < 0.2 else ["true", "false", "null"]),
        lambda: str(rng.randrange(-(10 ** rng.randrange(45)), 10 ** rng.randrange(45))),
        lambda: json.dumps(struct.unpack("d", rng.randbytes(8))[0]),
        lambda: f"{rng.randrange(10 ** rng.randrange(25))}.{rng.randrange(10**25)}e{rng.randrange(-340, 300)}",
        lambda: f"{rng.uniform(-1000, 1000):.{rng.randrange(1, 18)}f}",
        lambda: "[" + ",".join(items()) + "]",
        lambda: "{" + ",".join(f"{spaced(text(rng))}:{item}" for item in items()) + "}",
    ]
    return rng.choice(kinds if depth < 3 else kinds[:-2])()


def check(value):
    record = headwater.Record("t", 0, 0, value=value)
    try:
        expected = json.JSONDecoder(parse_constant=WORDS.get).decode(value.decode())
    except ValueError as error:
        expected = error
    if isinstance(expected, ValueError):
        with pytest.raises(MisuseError) as raised:
            record.json()
        assert f"is not JSON: {expected}" in str(raised.value), value
    else:
        # Unlike `==`, this compares types, the sign of zero and the order of keys.
        assert ascii(record.json()) == ascii(expected), value


def test_special_values():
    for value in [*NUMBERS, *WORDS, *INVALID, *(f'"{piece}"' for piece in PIECES + RARE_PIECES)]:
        check(value.encode())
        check(f'{{"a": [{value}], "b": 1, "a": {value}}}'.encode())
    for value in ["[" * 300 + "]" * 300, "[1,]", '{"a":1,}', "{1:2}", "[] []", "\x0c1", "\xa01", " "]:
        check(value.encode())
    check(b'"\xed\xa0\xbd"')


def test_random_and_damaged_documents():
    rng = random.Random(1)
    for _ in range(1500):
        value = document(rng).encode()
        check(value)
        at = rng.randrange(len(value))
        check(value[:at] + bytes(rng.choices(b'"\\,:[]{}0e.- \xff\xc3', k=rng.randrange(2))) + value[at + 1 :])
