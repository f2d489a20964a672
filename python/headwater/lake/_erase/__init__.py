"""`erase.py` deletes the rows that `matching.py` finds. `raw_search.py` searches the bytes of bad records for it."""
