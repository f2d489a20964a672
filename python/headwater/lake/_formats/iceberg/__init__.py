"""An Iceberg table. pyiceberg reads and writes its files, and the commits are put together here.

table          the loaded version; begin here
backend        the interface for loads and commits
in_directory   the backend of a table that is only a directory
in_catalog     the backend of a table in a catalog, with the helpers `catalogs` and `glue`
version        reads the state of the export and the list of files
transaction    one commit, which takes its parts from the next three
columns        changes of the columns and of the partitioning
manifests      writes a snapshot
updates        the content of the request
snapshots      searches and expires snapshots
own_files      finds the files that exports have written, for a purge
files          how pyiceberg accesses disks and buckets
"""
