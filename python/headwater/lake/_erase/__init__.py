"""`erase.py` deletes the rows that `matching.py` finds, with `raw_search.py` for bytes that are not decoded."""
