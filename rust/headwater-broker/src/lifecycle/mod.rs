//! The life of a node: it joins a cluster, creates its parts, serves, hands over its partitions and stops.
//!
//! Only this module sees the whole node. No other module imports it.

mod broker;
mod certificates;
mod copies;
mod initial_topics;
mod joining;
mod last_run;
mod membership;
mod node;
mod recovery;
mod scrape;
mod slow_start;

pub use broker::{Broker, BrokerHandle};
pub use recovery::{Recovery, RecoveryError};
