//! The tests of backups that take too long for `make test`, because they simulate many faults.

mod faults;

use super::*;
