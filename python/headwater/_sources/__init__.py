"""The sources of rows, which scans, SQL and exports share. Rust reads and decodes the records, through `Plan`.

- `source.py`: the interface of everything that a `Scan` can read, and its implementation for a topic.
- `names.py`: the names of the record's columns in raw and decoded tables.
- `projection.py`: the base of the sources that build their rows with pyarrow.
- `pushdown.py`: turns the condition of a query into partitions, offsets and times.
- `preview.py`: decodes a few records for a notebook.
- `formats.py`: recognizes the format of a topic from a few records.
"""
