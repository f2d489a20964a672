"""Rejects an unsuitable Spark on import, before another module fails with a less helpful error."""

try:
    import pyspark
except ModuleNotFoundError as error:
    if error.name != "pyspark":
        raise
    raise ImportError(
        "headwater-spark needs Spark 4.0 or later, but pyspark is not installed\nhint: pip install 'pyspark[sql]>=4'"
    ) from None

# Python data sources exist since Spark 4.0.
if int(pyspark.__version__.partition(".")[0]) < 4:
    raise ImportError(
        f"headwater-spark needs Spark 4.0 or later, but this is Spark {pyspark.__version__}\n"
        'hint: use `format("kafka")` from spark-sql-kafka, or read the table that `headwater export` writes; '
        'see the guide "Use Spark 3.5"'
    )
