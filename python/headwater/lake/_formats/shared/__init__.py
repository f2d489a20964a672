"""What Iceberg and Delta have in common: their metadata has the columns, and other programs also write to them.

table              the base class, which protects the values of other programs
schema             fits an export into the table's columns
schema_change      the result of that for one commit
partition_fields   maps `partition_by` to the table's partitioning
partitioner        groups new rows by that partitioning
nested_types       functions on Arrow types
bounds             the minimum and the maximum of a file's columns
"""

# The table property with the state of the export.
STATE_PROPERTY = "headwater.state"
# How long replaced files stay at least, for running queries, unless a property of the table says otherwise.
KEPT_SECONDS = 600
