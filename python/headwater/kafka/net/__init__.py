"""The part of `kafka.net` that programs import."""
