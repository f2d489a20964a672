"""The sources of rows, which scans, SQL and exports share. Rust reads and decodes the records, through `Plan`.

- `source.py`: the interface of everything that a `Scan` can read, and its implementation for a topic.
- `names.py`: the names of the record's columns in raw and decoded tables.
- `projection.py`: the base of the sources that build their rows with pyarrow.
- `pushdown.py`: turns the condition of a query into partitions, offsets and times.
- `preview.py`: decodes a few records for a notebook.
- `options.py`: the options that all readers share.
- `formats.py`: resolves the formats that those options leave open, and opens a topic.
- `changes.py`: reduces records to the last change of each key.
"""
