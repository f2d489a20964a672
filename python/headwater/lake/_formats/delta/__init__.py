"""A Delta table. Begin with `table.py`."""
