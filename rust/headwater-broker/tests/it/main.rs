//! Tests of the broker through the Kafka protocol, over TCP and in memory, on real and simulated disks.

// The futures that start and stop a broker are nested too deeply for the default.
#![recursion_limit = "256"]

mod administration;
mod backup;
mod client;
mod cluster;
mod compression;
mod configs;
mod consumers;
mod coordinators;
mod fetch;
mod group_offsets;
mod hostile;
mod local;
mod metadata;
mod network;
mod pipelining;
mod produce;
mod reassignments;
mod restart;
mod settings;
mod share;
mod share_requests;
mod simulated;
mod support;
mod topics;
mod transactional;
mod transactions;
mod versions;
