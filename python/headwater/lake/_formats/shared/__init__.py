"""What Iceberg and Delta have in common: their metadata has the columns, and other programs also write to them.

table          the base class, which protects the values of other programs
schema         fits an export into the table's columns
layout         the result of that for one commit
partitioning   finds the folders of an export in the table's partitioning
partitioner    divides new rows by that partitioning
nested_types   functions on Arrow types
arrow          the columns of a state and the bounds of a file, through pyarrow
"""

# The table property with the state of the export.
STATE_PROPERTY = "headwater.state"
# How long replaced files stay at least, for running queries, unless a property of the table says otherwise.
KEPT_SECONDS = 600
