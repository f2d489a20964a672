"""Keeps DuckDB 1.5 from passing our rows through pyarrow's scanner. Later versions read an Arrow stream directly.

That scanner compares NaN and JSON differently, reads far ahead in separate threads, and rejects fields such as
`__filename`. DuckDB only does without it if it is given a dataset, so we pretend to be one.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.dataset as ds

# No condition is pushed through a sample, so DuckDB applies all of them itself.
BARRIER = "USING SAMPLE 100% (system)"


class Dataset(ds.Dataset):  # type: ignore[misc]
    """Has only the members that DuckDB uses."""

    def __init__(self, rows: Any) -> None:
        self._rows = rows

    @property
    def schema(self) -> pa.Schema:
        return self._rows.schema

    def scanner(self, columns: list[str] | None = None) -> Any:
        reader = pa.RecordBatchReader.from_stream(self._rows)
        if columns not in (None, reader.schema.names):
            schema = pa.schema(map(reader.schema.field, columns))
            reader = pa.RecordBatchReader.from_batches(schema, (batch.select(columns) for batch in reader))
        return SimpleNamespace(to_reader=lambda: reader)
