"""A plain directory of Parquet files, whose readers take every `*.parquet` and know nothing of commits.

    _headwater/timestamp_day=…/table.parquet   the manifest: offsets, files, and what the last commit publishes
    _headwater/staged/7-…                      files of commit 7, under names that readers skip
    timestamp_day=2026-03-01/part-….parquet

Replacing the manifest is the commit. Only then do the files get their names, so readers never see an uncommitted
record. Only the files that a manifest lists are replaced or deleted, and staged ones whose names prove they are ours.

    table           the steps of a commit; begin here
    manifest        the content of a manifest, and how a commit changes it
    manifest_file   finds, replaces and moves the file that holds it
    publishing      gives the files of a commit their names
    layout          the folders and the columns of the files
"""
