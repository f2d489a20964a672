//! The tests of clusters that take too long for `make test`, because they simulate many faults or much time.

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

use super::*;
