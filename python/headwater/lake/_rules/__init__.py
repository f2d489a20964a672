"""Applies the rules that `_state/rules.py` stores. Only a table with rules imports the modules that need pyarrow.

options ─► `Rules` ─► leaks: stops the commit, or marks bad records ─► masking ─► the rows of the table
"""
