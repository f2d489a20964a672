"""What the rest of `lake` knows about a table, whatever its format.

table           the interface that each format implements
files           its data files, and their storage
commit          collects the files of one commit, and commits them
file_writer     divides rows into those files
stored_rows     reads the rows of a file
folders         checks `partition_by` against the columns
folder_values   limits the values that get a folder
"""
