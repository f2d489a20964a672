"""The table formats: a Parquet directory, Iceberg and Delta.

A format implements `Table`, has its name in `Format`, and is opened in `detection.py`. If its metadata has the columns,
`SharedTable` and `SharedSchema` do much of the work.

Begin with `directory.py`, `delta.py` or `iceberg.py`. The files with the same prefix are their parts.
"""
