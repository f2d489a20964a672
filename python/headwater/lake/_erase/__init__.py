"""`erase.py` deletes the rows that `matching.py` finds, with tests from `compiler.py` and with `raw_search.py`."""
