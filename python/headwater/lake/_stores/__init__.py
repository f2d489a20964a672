"""Where the files of a table are: on a disk or in a bucket."""
