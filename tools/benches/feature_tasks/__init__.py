"""The tasks of features.py, one module for each group of interfaces."""
