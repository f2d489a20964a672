"""The fast paths of the JSON encoder write what its general ones write."""

import datetime as dt
import json
import random

import headwater
import numpy as np
import pytest
from headwater.errors import MisuseError


class Subclass(np.ndarray):
    pass


class Time(dt.datetime):
    pass


@pytest.fixture
def encode(broker, topic, read_all):
    def encode(values):
        with headwater.Producer(broker) as producer:
            producer.produce_many(topic, values, partition=0)
        return [record.value.decode() for record in read_all(broker, topic, len(values))]

    return encode


def test_arrays_of_any_type_and_layout(encode):
    rng = np.random.default_rng(1)
    arrays = [np.array([np.nan, np.inf, -np.inf, -0.0, 0.1], dtype) for dtype in "efd"]
    for dtype in [*"bBhHiIlLqQfd", ">i4", ">f4"]:
        cube = np.frombuffer(rng.bytes(24 * np.dtype(dtype).itemsize), dtype).reshape(2, 3, 4)
        unaligned = np.frombuffer(b" " + cube.tobytes(), dtype, offset=1)
        views = [cube.T, cube[::-1, 1, ::2], cube[:, :0], cube[0, 0, 0, ...], np.broadcast_to(cube[0, 0], (2, 4))]
        arrays += [cube, unaligned, *views]
    written = encode([{"v": one} for array in arrays for one in (array, array.view(Subclass))])
    assert written[::2] == written[1::2]
    assert written[2] == '{"v":[null,"Infinity","-Infinity",-0.0,0.1]}'


def test_a_mask_hides_its_items(encode):
    assert encode([np.ma.array([1, 2], dtype, mask=[0, 1]) for dtype in "lf"]) == ["[1,null]", "[1.0,null]"]


def test_floats_have_their_shortest_digits(encode):
    rng = np.random.default_rng(1)
    doubles = rng.normal(size=2000) * 10.0 ** rng.integers(-8, 13, 2000)
    edges = [1e-5, 1e-4, 9.999e-5, 999999999.0, 1e9, 1e10, 100.0]
    written = encode([doubles, doubles.astype("f"), edges])
    for array, text in zip([doubles, doubles.astype("f")], written, strict=False):
        assert json.loads(text) == [float(str(number)) for number in array]
    assert written[2] == "[0.00001,0.0001,0.00009999,999999999.0,1000000000.0,1.0e10,100.0]"


def test_a_special_character_at_each_place_of_a_string(encode):
    texts = [
        "a" * before + character + "b" * after
        for before in range(18)
        for after in range(10)
        for character in ["", '"', "\\", "\x1f", "\x00", "\x7f", "ø"]
    ]
    values = [texts, dict.fromkeys(texts, 2**64)]
    assert encode(values) == [json.dumps(value, ensure_ascii=False, separators=(",", ":")) for value in values]


def test_times(encode):
    rng = random.Random(1)
    fields = [(1, 1, 1, 0, 0, 0), (9999, 12, 31, 23, 59, 59), *((rng.randrange(1, 9999), 7, 8, 9, 10, 11),) * 3]
    times = [
        [kind(*one, micros, zone, fold=1) for one in fields for micros in (0, 1, 120_000) for zone in (None, dt.UTC)]
        for kind in (dt.datetime, Time)
    ]
    exact, derived = encode(times)
    assert exact == derived
    assert [dt.datetime.fromisoformat(text) for text in json.loads(exact)] == times[0]


def test_a_dict_that_changes_is_an_error(encode):
    class Clearing(tuple):
        __slots__ = ()

        def __iter__(self):
            value.clear()
            return iter([1])

    value = {"a": "x" * 100, "b": Clearing(), "c": "y" * 100}
    with pytest.raises(MisuseError, match="changed while it was written"):
        encode([value])
