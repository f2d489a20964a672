//! One file per command, with its arguments and its `run` function.

pub(crate) mod acl;
pub(crate) mod backup;
pub(crate) mod clone;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod connect;
pub(crate) mod console;
pub(crate) mod consume;
pub(crate) mod copy;
pub(crate) mod doctor;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod lake;
pub(crate) mod mirror;
pub(crate) mod produce;
pub(crate) mod quota;
pub(crate) mod repair;
pub(crate) mod schema;
pub(crate) mod secure;
pub(crate) mod sql;
pub(crate) mod start;
pub(crate) mod topic;
pub(crate) mod user;
pub(crate) mod verify;
