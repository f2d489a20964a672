"""Calls the libraries of Amazon, Microsoft, Google and Kerberos for Rust."""
