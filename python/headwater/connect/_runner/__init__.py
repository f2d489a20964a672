"""Runs connectors as pipelines: their owner, their transactions and their status."""
