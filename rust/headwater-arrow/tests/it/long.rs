//! The tests that take too long for `make test`, because they compare many ways to read the same records.

mod threads;
