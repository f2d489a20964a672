"""The records of tables.py: orders as JSON, uniform or as untidy as real logs. DuckDB generates them."""

from __future__ import annotations

from typing import NamedTuple

import duckdb

DRAW = "CREATE MACRO draw(n, salt, count) AS (hash(hash(n) // 3 + hash(salt) // 3) % count)::bigint"
ORDER = """
    n AS order_id, 'customer-' || draw(n, 'customer', 100000) AS customer,
    ['DE', 'FR', 'US', 'JP', 'BR', 'IN'][1 + draw(n, 'country', 6)] AS country,
    ['created', 'paid', 'shipped', 'returned'][1 + draw(n, 'status', 4)] AS status,
    draw(n, 'amount', 50000) / 100 AS amount, TIMESTAMP '2026-01-01' + to_seconds(n) AS created_at
"""
FLAT = f"""{ORDER}, 1 + draw(n, 'quantity', 9) AS quantity, draw(n, 'gift', 10) = 0 AS is_gift,
    left(sha256(n::text) || ' leave it at the door', 40 + draw(n, 'note', 46)) AS note"""
NESTED = f"""{ORDER},
    {{'city': 'city-' || draw(n, 'city', 500), 'zip': draw(n, 'zip', 90000), 'geo': {{'zone': n % 12}}}} AS address,
    [{{'sku': 'sku-' || draw(n + i, 'sku', 5000), 'count': i + 1}} FOR i IN range(1 + n % 3)] AS items"""


class Shape(NamedTuple):
    #: The fields, as a select list over the record's number `n`.
    columns: str
    #: An expression that changes `line`, the JSON text of these fields.
    text: str = "line"
    #: With a codec, each record is its own batch, as a slow producer writes them.
    codec: str | None = None
    #: The options that DuckDB's `read_json` needs for this shape.
    options: str = ""
    #: The select list with which DuckDB gets the same fields as Headwater.
    fields: str = "*"


def appended(members: str) -> str:
    """Returns the text of a line with further members, given as a list of strings."""
    return f"concat(line[:-2], array_to_string([',' || member FOR member IN {members}], ''), '}}')"


def labels(keys: str) -> str:
    """Returns the text of a line with an object of five labels. `keys` gives the name of label `i`."""
    pairs = f"""['"' || {keys} || '":"value-' || draw(n + i, 'value', 50) || '"' FOR i IN range(5)]"""
    return appended(f"""['"labels":{{' || array_to_string({pairs}, ',') || '}}']""")


def sentence(words: str) -> str:
    return f"array_to_string([{words}[1 + draw(8 * n + i, 'word', 6)] FOR i IN range(14)], ' ')"


UNIFORM = {
    "flat JSON": Shape(FLAT),
    "nested JSON": Shape(NESTED),
    "number-heavy JSON": Shape(ORDER + "".join(f", draw(n, 'x{at}', 1e15::bigint) / 7e12 AS x{at}" for at in range(8))),
    "Avro": Shape(FLAT),
}
_SHUFFLED = "list_sort([(draw(n, i, 1000), member) FOR member, i IN string_split(line[2:-2], ',')])"
_TEXT = sentence("['Größe', 'доставка', '配送', 'café', 'ok', '😀']")
_VALUE = """CASE i % 3 WHEN 0 THEN '"text-' || draw(n, i, 100) || '"' ELSE draw(n, i, 10000)::text END"""
_FRAME = """'	at com.example.shop.Orders.place(Orders.java:' || draw(n, i, 900) || ') "a\\b"'"""
_SOURCE = """{'version': '3.3.1.Final', 'connector': 'postgresql', 'name': 'shop', 'ts_ms': 1767225600000 + 7 * n,
    'snapshot': 'false', 'db': 'shop', 'sequence': '["' || 24023128 + 312 * n || '"]', 'schema': 'public',
    'table': 'orders', 'txId': 555 + n // 3, 'lsn': 24023128 + 312 * n, 'xmin': NULL}"""
_EVENT = f"""json_object(
    'before', if(n % 3 = 0, NULL, line::json), 'after', if(n % 30 = 1, NULL, line::json), 'source', {_SOURCE},
    'op', if(n % 3 = 0, 'c', if(n % 30 = 1, 'd', 'u')), 'ts_ms', 1767225600100 + 7 * n, 'transaction', NULL)::text"""
UNTIDY = {
    "varying order": Shape(FLAT, f"'{{' || array_to_string([pair[2] FOR pair IN {_SHUFFLED}], ',') || '}}'"),
    "labels of 3,000 keys": Shape(ORDER, labels("'label-' || (600 * i + draw(n, i, 600))")),
    # DuckDB needs minutes to infer a map from its default sample of these.
    "ids as keys": Shape(ORDER, labels("'user-' || (5 * draw(n, i, 1000000) + i)"), options=", sample_size = 300"),
    "optional fields": Shape(
        ORDER, appended(f"""['"option_' || i || '":' || {_VALUE} FOR i IN range(24) IF draw(n, -i, 3) = 0]""")
    ),
    "nulls": Shape(ORDER + "".join(f", nullif(draw(n, {at}, 3) // 2, 0) AS field_{at}" for at in range(12))),
    "40 event types": Shape(
        ORDER,
        appended(f"""['"type' || draw(n, 'type', 40) || '_' || i || '":' || {_VALUE} FOR i IN range(4)]"""),
        options=", map_inference_threshold = -1, field_appearance_threshold = 0",
    ),
    "new fields over time": Shape(
        ORDER,
        appended(f"""['"new_' || i || '":' || {_VALUE} FOR i IN range(12) IF n > 25000 * i]"""),
        options=", sample_size = -1",
    ),
    "non-ASCII text": Shape(f"{ORDER}, {_TEXT} AS note"),
    "escaped Unicode": Shape(
        f"{ORDER}, {_TEXT} AS note",
        r"""line.replace('доставка', '\u0434\u043e\u0441\u0442').replace('配送', '\u914d\u9001')
            .replace('😀', '\ud83d\ude00').replace('é', '\u00e9').replace('öß', '\u00f6\u00df')""",
    ),
    "stack traces": Shape(f"{ORDER}, array_to_string([{_FRAME} FOR i IN range(12)], chr(10)) AS trace"),
    "long strings": Shape(f"{ORDER}, repeat(sha256(n::text), 30 + n % 30) AS body"),
    "arrays of objects": Shape(
        f"{ORDER}, [{{'id': draw(n, i, 5000), 'tags': ['a', 'b'][:i % 3], 'price': i / 4}} FOR i IN range(n % 20)] AS a"
    ),
    "mixed types": Shape(
        f"""{ORDER}, if(n % 3 = 0, to_json('n/a'), to_json(draw(n, 'code', 600))) AS code,
        if(n % 4 = 0, to_json('none'), to_json({{'id': n, 'url': '/item/' || n % 977, 'tags': ['a']}})) AS detail"""
    ),
    "64-bit ids and exponents": Shape(
        f"{ORDER}, hash(n) AS trace_id, hash(-n) AS span_id, (1 + draw(n, 'rate', 99999)) / 1e12 AS rate"
    ),
    "a few broken lines": Shape(
        FLAT,
        "if(n % 5000 = 4999, 'out of memory', line)",
        options=", format = 'newline_delimited', ignore_errors = true",
    ),
    "pretty printing": Shape(NESTED, "json_pretty(line)"),
    "Debezium": Shape(
        FLAT, _EVENT, fields="unnest(coalesce(after, before)), op AS __op, source.ts_ms AS __source_ts_ms"
    ),
    **{f"a batch for each record, {codec}": Shape(NESTED, codec=codec) for codec in ("none", "lz4", "zstd", "gzip")},
}
SHAPES = UNIFORM | UNTIDY


def lines_of(shape: str, rows: int) -> list[bytes]:
    columns, text, *_ = SHAPES[shape]
    fields = f"SELECT {columns} FROM range({rows}) AS numbers(n)"
    query = f"SELECT encode({text}) FROM (SELECT order_id AS n, to_json(fields)::text AS line FROM ({fields}) fields)"
    return duckdb.connect().execute(DRAW).sql(query).to_arrow_table().column(0).to_pylist()


def rows_in(shape: str, megabytes: float) -> int:
    """Returns about how many records have this size."""
    sample = lines_of(shape, 2000)
    return int(megabytes * 1e6 * len(sample) / sum(map(len, sample)))
