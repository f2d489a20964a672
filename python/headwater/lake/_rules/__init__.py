"""Drops and hashes fields, and keeps them from reaching the table in another way.

`options.py` parses the rules, and `_state/rules.py` stores them. Each commit, and each query of records that are not
yet exported, passes four steps:

    checks.py    could a column or an option reveal a removed field?    an error
    rows.py      can the rules be applied to each record?               a bad record
    guesses.py   does a removed field seem to appear again?             an error or a bad record
    masking.py   drops and hashes

Only `guesses.py` has heuristics. `schema.py` applies the rules to the stored columns. All steps need pyarrow.
"""
