"""The sources of rows, which scans, SQL and exports share. Rust reads and decodes the records, through `Plan`.

A plan does each of these steps once, when it is first needed:

1. *Pin:* look up the offsets, so that all later reads see the same records.
2. *Recognize:* read a sample, to resolve the formats that the user has left open.
3. *Infer:* read the values, to find their fields and types, unless a schema is given.

It can then be narrowed to some columns and records, and read any number of times. Before the third step, `restrict`
limits inference to the records that a query selects and a sample, and `look` to its first rows and a sample.

- `source.py`: the interface of everything that a `Scan` can read, and its implementation for a topic.
- `order.py`: the order of changes in several partitions, for all readers that keep a table.
- `names.py`: the names of the record's columns in raw and decoded tables.
- `projection.py`: the base of the sources that build their rows with pyarrow.
- `pushdown.py`: turns the condition of a query into partitions, offsets and times.
- `preview.py`: decodes a few records for a notebook.
- `resuming.py`: where a job or a sink continues.
- `changes.py`: reduces records to the last change of each key.
"""
