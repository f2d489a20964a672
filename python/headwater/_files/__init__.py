"""Reads a user's files as records, for `Producer.send_file`, `headwater produce`, `replay` and `FileSource`.

`opening` finds the files and their bytes, and DuckDB splits CSV into text fields (`csv_file`). `files` in
headwater-arrow chooses the types and writes the records, so no Python object is made for a row.
"""
