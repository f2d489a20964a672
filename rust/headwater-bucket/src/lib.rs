//! Buckets, and the format of the backups in them.
