"""Calls the libraries of Amazon, Microsoft and Google for Rust."""
