"""The commands `headwater export` and `headwater lake`, and the metrics of a following export."""

# Kafka's default of one minute is too long at a terminal.
DEFAULT_CONFIG = {"default.api.timeout.ms": 15_000}
