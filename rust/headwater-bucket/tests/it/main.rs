//! Tests of the stores and of the format.

mod commits;
mod conformance;
mod forged;
mod logs;
mod merging;
mod reading;
mod year;
