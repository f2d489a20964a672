"""Drops and hashes fields, and keeps them from reaching the table in another way.

`options.py` parses the rules, and `_state/rules.py` stores them. Each commit of a table with rules passes four steps:

    checks     its columns and options: could one reveal a removed field?    stops the commit
    bad_rows   each record: can the rules be applied to it?                  a bad record
    copies     each remaining field: does it contain a removed one?          stops the commit
    masking    drops and hashes, with `hashes.py`                            the rows of the table

`rows.py` runs the last three on new rows, and checks the stored rows when a table gets a new rule.
A query with `lake=` stores nothing, and only needs `masking`. `schema.py` applies the rules to the stored columns.
The last three steps and `fields.py`, which flattens rows for them, need pyarrow. Import them only if there are rules.
"""
