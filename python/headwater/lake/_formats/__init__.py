"""The table formats: a Parquet directory, Iceberg and Delta.

A format implements `Table`, has its name in `Format`, and is opened in `detection.py`. If its metadata has the columns,
`SharedTable` does much of the work.
"""
