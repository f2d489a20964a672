"""Where the files of a table are: on a disk or in a bucket.

store        the interface, which `local` and `bucket` implement
urls         opens the store for a location
disk         syncs, renames and locks
scratch      directories for unfinished files
file_names   names that prove that an export has created a file
"""
