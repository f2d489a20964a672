"""What a table stores for later exports. `tools/docs/contributing/export-format.md` describes the JSON.

state             `State`, the immutable value that each commit stores, with its position and its schema
  reading         the options that turn records into rows, including the `rules`
  partitioning    the folders
  coverage        which records the table lacks, including its `dead_letters`
run_options       combines the options of a run with the stored ones
document          checks the types of stored JSON
earlier_formats   converts the JSON of earlier releases
failure           the last error, which is stored outside the commits
"""
