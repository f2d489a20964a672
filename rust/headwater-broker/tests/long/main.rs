//! The tests of clusters that take too long for `make test`, because they simulate many faults or much time.

// The futures that start and stop a broker are nested too deeply for the default.
#![recursion_limit = "256"]

mod broken_links;
mod damage;
mod full_disks;
mod isolated_brokers;
mod queues;
mod restored_backups;
mod silent_brokers;
mod unfit_nodes;
mod voters;
mod year;

#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/backup.rs"]
mod backup;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/client.rs"]
mod client;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/cluster/clients.rs"]
mod clients;
#[allow(dead_code, unused_imports, reason = "shared with `tests/it`")]
#[path = "../it/cluster/machines.rs"]
mod cluster;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/group_offsets.rs"]
mod group_offsets;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/cluster/quorum.rs"]
mod quorum;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/support.rs"]
mod support;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/cluster/traffic.rs"]
mod traffic;
#[allow(dead_code, reason = "shared with `tests/it`")]
#[path = "../it/cluster/verdict.rs"]
mod verdict;

use cluster::*;
