"""The dates, timestamps and maps of plain JSON in tables that grow."""

from __future__ import annotations

from datetime import date, datetime

import pytest
from support.lakes import Lake

pytestmark = pytest.mark.strict_warnings


def test_a_struct_becomes_a_map(local: Lake) -> None:
    values = [{"cart": {"a": 1, "b": 2}, "empty": {}, "any": {"x": [1], "y": True}}, {"cart": {}}, {}]
    local.send(values)
    local.export()
    local.send({"cart": {f"k{n}": 0.5}, "empty": {f"k{n}": n}, "any": {f"k{n}": "z"}} for n in range(300))
    with pytest.warns(RuntimeWarning, match="`any`, so they are read as text"):
        before = local.scan()
    with pytest.warns(RuntimeWarning, match="`any`, so they are read as text"):
        local.export()
    for table in (before, local.scan()):
        assert table["cart"].to_pylist()[:4] == [[("a", 1), ("b", 2)], [], None, [("k0", 0.5)]]
        assert table["empty"].to_pylist()[:4] == [[], None, None, [("k0", 0)]]
        assert table["any"].to_pylist()[0] == [("x", "[1]"), ("y", "true")]
    local.send([{"cart": {"gift": "yes"}}])
    with pytest.warns(RuntimeWarning, match="as text"):
        local.export()
    assert [len(cart) for cart in local.column("cart") if cart] == [2, *[1] * 301]


def test_times_widen_without_a_loss(local: Lake) -> None:
    time = "2024-05-01T09:00:00Z"
    local.send([{"day": "2024-05-01", "at": time}])
    local.export(partition_by="at")
    assert local.column("day") == [date(2024, 5, 1)]
    assert local.column("at") == [datetime.fromisoformat("2024-05-01T09:00+00:00")]
    local.send([{"day": "2024-05-02 10:00", "at": "2024-05-01T10:00"}])
    with pytest.warns(RuntimeWarning, match="as text"):
        local.export()
    assert list(map(str, local.column("day"))) == ["2024-05-01 00:00:00", "2024-05-02 10:00:00"]
    assert local.column("at") == [time, "2024-05-01T10:00"]


def test_times_with_nanoseconds_are_times(local: Lake) -> None:
    # Go writes nanoseconds, and the year 1 for a time that is not set.
    texts = ["2024-05-01T09:00:00.123456789Z", "2024-05-01T15:00:00.999999999+02:00", "0001-01-01T00:00:00Z"]
    expected = list(map(datetime.fromisoformat, texts))
    local.send({"created": text} for text in texts)
    with pytest.warns(RuntimeWarning, match="`created` lose digits") as caught:
        local.export()
    assert (local.column("created"), len(caught)) == (expected, 1)
    local.send([{"created": texts[0]}])
    with pytest.warns(RuntimeWarning, match="`created` lose digits"):
        assert local.scan()["created"].to_pylist() == [*expected, expected[0]]


def test_a_field_with_unrelated_types_becomes_text_as_in_a_scan(local: Lake) -> None:
    local.send([{"amount": 1, "repo": {"url": "x", "URL": "y"}, "extra": [], "deep": [{"id": {"a": 1}}]}])
    with pytest.warns(RuntimeWarning, match="confuse"):
        local.export()
    local.send([{"amount": "n/a", "repo": "z", "extra": 7, "deep": [{"id": 2}]}])
    expected = {
        "amount": ["1", "n/a"],
        "repo": ['{"url":"x","URL":"y"}', "z"],
        "extra": ["[]", "7"],
        "deep": [[{"id": '{"a":1}'}], [{"id": "2"}]],
    }
    with pytest.warns(RuntimeWarning, match="as text"):
        assert local.scan().select(list(expected)).to_pydict() == expected
    with pytest.warns(RuntimeWarning, match="as text"):
        local.export()
    assert local.read().select(list(expected)).to_pydict() == expected


@pytest.mark.filterwarnings("ignore:readers would confuse")
@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"a": 1, "A": 2}, 3, {"a": 1, "A": 2}),
        ({"a": {"x": 1}, "b": {"X": 2}}, {"x": 3}, {"a": {"x_1": 1, "X_2": None}, "b": {"x_1": None, "X_2": 2}}),
    ],
)
def test_a_map_gets_the_names_that_differ_in_case(local: Lake, old: object, new: object, expected: object) -> None:
    local.send([{"cart": old}])
    local.export()
    local.send({"cart": {f"k{n}": new}} for n in range(300))
    local.export()
    assert dict(local.column("cart")[0]) == expected
