"""Drops and hashes fields, and keeps them from reaching the table in another way.

`options.py` parses the rules, and `_state/rules.py` stores them. Each commit, and each query of records that are not
yet exported, passes four steps:

    checks.py    could a column or an option reveal a removed field?    an error
    rows.py      can the rules be applied to each record?               a bad record
    copies.py    does a remaining field contain a removed one?          an error
    masking.py   drops and hashes

`schema.py` applies the rules to the stored columns. The last three steps need pyarrow, so import them only for rules.
"""
