//! Converts the arguments and results that several classes share.

pub(crate) mod bytes_like;
pub(crate) mod client_settings;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod duration;
pub(crate) mod json;
pub(crate) mod kerberos;
pub(crate) mod offset_spec;
pub(crate) mod serializer;
pub(crate) mod size_limit;
pub(crate) mod tokens;
pub(crate) mod tuples;
