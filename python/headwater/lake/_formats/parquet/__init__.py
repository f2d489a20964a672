"""A plain directory of Parquet files. Begin with `table.py`."""
