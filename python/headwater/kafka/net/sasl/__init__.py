"""The part of `kafka.net.sasl` that programs import."""
