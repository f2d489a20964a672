"""The table formats. Each implements `Table`, has its name in `Format`, and is opened by `detection.py`.

parquet/   a plain directory of Parquet files
iceberg/   an Iceberg table, in its own directory or in a catalog
delta/     a Delta table
shared/    what Iceberg and Delta have in common, because other programs also write to them
in_store   the files of the tables outside a catalog
locations  the names of the tables of many topics
"""
