"""The table formats: a Parquet directory, Iceberg and Delta. Each implements `Table`."""
