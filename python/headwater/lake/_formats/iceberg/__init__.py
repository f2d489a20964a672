"""An Iceberg table. pyiceberg reads and writes its files; the commits are made here. Begin with `table.py`."""
