//! The tests that take too long for `make test`, because they run the suite of invariants with many seeds.

mod invariants;
