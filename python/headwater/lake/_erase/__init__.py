"""`erase.py` deletes the rows that `matching.py` finds, in columns (`conditions.py`) and bytes (`raw_search.py`)."""
