"""What changes a table: new records, new types, merged files and expired days.

A commit stores new files together with their offsets, and only succeeds if no other writer has changed the table. An
export only deletes files that a commit lists, or whose names prove that it has made them (`_stores/file_names.py`).
"""
